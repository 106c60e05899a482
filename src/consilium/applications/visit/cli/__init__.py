"""The `consilium visit` commands."""
