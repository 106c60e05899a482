"""A fork server for cluster tests. `tests/support/running/preloaded.py` is the pytest plugin that uses it."""
