"""Commands that operate a node or a local cluster."""
