"""The `consilium rewards` commands."""
