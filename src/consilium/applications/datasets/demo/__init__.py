"""The guided demo and the sample data of the datasets application."""
