"""What a member without a copy of the ledger runs in place of a node, and what validators offer to it."""
