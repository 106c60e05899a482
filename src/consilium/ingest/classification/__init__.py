"""Assignment of records to sensitivity categories."""
