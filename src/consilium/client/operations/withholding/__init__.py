"""Withhold records or a whole stay from other institutions, and share them again."""
