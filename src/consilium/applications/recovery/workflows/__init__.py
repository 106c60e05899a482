"""The calls that patients make to one institution."""
