"""An institution's own records, read without waiting for the ledger: logged first, committed to within an hour."""
