"""A node's stores on disk: opening, pruning, backup and receipt building."""
