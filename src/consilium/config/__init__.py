"""A node's configuration file and the layout of its folder."""

from consilium.config import errors  # noqa: F401 (declares the package's error codes)
