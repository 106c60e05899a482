"""The saved slips in the institution's database: their tables, their queries and the import of earlier files."""
