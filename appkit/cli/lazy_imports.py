"""Imports that do not wait for what a command may never need.

aiohttp makes its TLS contexts when it is imported, and each reads all certificate authorities of the system: for most
commands the longest part of their start, and nothing that a node on this computer needs. Here a context reads them
before its first connection. Importing also makes many objects that all stay: the collector of garbage looks at none of
them, neither meanwhile nor later.
"""

from __future__ import annotations

import gc
import ssl
from collections.abc import Iterator
from contextlib import contextmanager
from typing import Any


@contextmanager
def quickly() -> Iterator[None]:
    """Stand around the import of a module."""
    was_collecting = gc.isenabled()
    ssl.SSLContext.set_default_verify_paths = _later  # type: ignore[method-assign,assignment]
    gc.disable()
    try:
        yield
    finally:
        del ssl.SSLContext.set_default_verify_paths  # what it inherits holds again
        gc.freeze()
        if was_collecting:
            gc.enable()


def _later(context: ssl.SSLContext) -> None:
    context.__class__ = _Trusting


class _Trusting(ssl.SSLContext):
    """A context that reads the authorities before its first connection; from then on it is an ordinary one."""

    def wrap_bio(self, *arguments: Any, **settings: Any) -> ssl.SSLObject:
        """As an ordinary context does."""
        self._read()
        return self.wrap_bio(*arguments, **settings)

    def wrap_socket(self, *arguments: Any, **settings: Any) -> ssl.SSLSocket:
        """As an ordinary context does."""
        self._read()
        return self.wrap_socket(*arguments, **settings)

    def _read(self) -> None:
        self.__class__ = ssl.SSLContext  # type: ignore[assignment]
        self.set_default_verify_paths()
