"""The backup of a whole institution. docs/adr/0092-institution-backup-format.md describes the design."""
