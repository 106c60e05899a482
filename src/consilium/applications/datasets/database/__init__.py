"""The tables of the datasets application."""
