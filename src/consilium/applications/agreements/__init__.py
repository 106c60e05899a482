"""Agreements that institutions write as state machines, sign, and run on the ledger."""
