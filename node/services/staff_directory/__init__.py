"""The institution's staff directory and its access rules. Names never reach the chain."""
