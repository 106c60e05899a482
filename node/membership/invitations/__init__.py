"""Invite an institution to a running network with one file and one command on each side (docs/guides/users/cli.md)."""
