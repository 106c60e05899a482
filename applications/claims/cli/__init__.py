"""The `consilium claims` commands."""
