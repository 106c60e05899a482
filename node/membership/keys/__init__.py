"""Keys that change while a node runs, and what ends by itself."""
