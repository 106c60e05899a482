"""The `consilium prescription` commands."""
