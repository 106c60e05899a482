"""The records that the institution has accepted and the ledger does not have yet, as its own staff see them."""
