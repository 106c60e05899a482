"""Record ingestion: reading, validating, classifying and matching records, and writing them to the ledger."""
