"""Network creation: the founders' cards, their agreed terms, and the genesis file."""
