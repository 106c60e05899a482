"""The `consilium vaccination` commands."""
