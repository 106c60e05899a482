"""Private data: encrypted off-chain documents that state objects reference, served to the readers that they list."""
