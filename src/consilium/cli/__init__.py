"""The `consilium` command. Commands parse their arguments, call the client library or the node, and print."""

from consilium.cli import errors  # noqa: F401 (declares the package's error codes)
