"""A node's stores on disk: opening, migration, verification, pruning, backup and receipt building."""
