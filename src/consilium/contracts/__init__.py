"""The shared contracts: the deterministic logic that executes transactions, one module per subject. They do no I/O."""
