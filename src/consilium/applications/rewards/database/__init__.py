"""Pending transactions in the institution's database, and the import of earlier files."""
