"""Store and stream content of any size in bounded memory (docs/adr/0231-documents-of-any-size.md)."""
