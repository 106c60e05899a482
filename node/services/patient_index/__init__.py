"""Finding patients: this institution's share of the tag key, its directory, and who asked for what."""
