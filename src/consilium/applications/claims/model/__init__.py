"""Data types and rules of the claims application that do not run on the ledger."""
