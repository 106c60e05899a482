"""The file formats of the questions application."""
