"""Local reads of an institution's own records, which are logged first and committed to the ledger within an hour."""
