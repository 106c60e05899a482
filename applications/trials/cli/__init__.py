"""The `consilium trials` commands."""
