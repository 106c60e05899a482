"""The `consilium questions` commands."""
