"""The in-memory network, for tests that need a ledger but no sockets or processes."""
