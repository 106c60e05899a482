"""The institution's local database for this application."""
