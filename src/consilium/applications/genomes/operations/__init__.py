"""The operations that import, read and share a genome on a network."""
