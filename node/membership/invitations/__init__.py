"""Letting an institution into a network that runs: one file, and one command on each side
(docs/guides/users/cli.md)."""
