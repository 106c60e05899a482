"""The `consilium devices` commands."""
