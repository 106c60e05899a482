"""The `consilium supply` commands."""
