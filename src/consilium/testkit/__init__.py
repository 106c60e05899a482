"""Tools for tests and local development: clusters, the pytest plugin, case replay and synthetic patients."""

from consilium.testkit import errors  # noqa: F401 (declares the package's error codes)
