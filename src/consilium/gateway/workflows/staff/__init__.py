"""The staff workspace: emergency declarations awaiting a co-signature, draft notes and shift handovers.

None of this is a medical record or on the ledger. Stored items are encrypted to the institution, visible only to
the people whom they name, and expire automatically.
"""
