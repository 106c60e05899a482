"""The `consilium accounts` commands."""
