"""Data types and rules of the accounts application that do not run on the ledger."""
