"""The `consilium register` commands."""
