"""Complete the erasures that left parts of a record, and withhold those parts until they are erased."""
