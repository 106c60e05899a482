"""A trial registry that shows every version of each registration."""
