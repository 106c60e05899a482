"""A fork server for cluster tests. `tests/preloaded.py` is the pytest plugin that uses it."""
