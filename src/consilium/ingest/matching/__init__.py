"""Patient matching and deduplication, based on the institution's import journal."""
