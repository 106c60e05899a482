"""Commands that import, list, read and move records."""
