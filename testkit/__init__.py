"""Tools for tests and local development: clusters, the pytest plugin, case replay and synthetic patients."""
