"""Pending payments and notes in the institution's database, and the import of earlier files."""
