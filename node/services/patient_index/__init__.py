"""Patient discovery: this institution's share of the lookup tag key, its patient index, and its lookup log."""
