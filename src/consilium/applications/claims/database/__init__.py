"""The claims store in the institution's database: its tables, its queries and the import of earlier files."""
