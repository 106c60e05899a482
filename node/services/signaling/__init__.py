"""Rooms: where the two sides of a thing in state tell each other how they can talk, without anybody between."""
