"""The `consilium datasets` commands."""
