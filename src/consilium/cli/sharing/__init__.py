"""The commands of `consilium sharing`."""
