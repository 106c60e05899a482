"""Speed up command start-up by deferring work that imports would otherwise do.

aiohttp creates TLS contexts on import, and each loads the system's CA certificates. That dominates the start-up of
most commands and is not needed for a local node, so here a context loads them before its first connection. Imports
also create many long-lived objects, which are excluded from garbage collection during and after the import.
"""

from __future__ import annotations

import gc
import ssl
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import Any

from consilium.runtime import lazy_exports


@contextmanager
def fast_imports() -> Iterator[None]:
    """Defer loading CA certificates and suspend garbage collection while a module is imported.

    The same applies to the modules that `lazy_module` imports later.
    """
    lazy_exports.around_import = fast_imports
    was_collecting = gc.isenabled()
    ssl.SSLContext.set_default_verify_paths = _defer_ca_loading  # type: ignore[method-assign,assignment]
    gc.disable()
    try:
        yield
    finally:
        with suppress(AttributeError):  # A nested use has already restored the inherited method.
            del ssl.SSLContext.set_default_verify_paths
        gc.freeze()
        if was_collecting:
            gc.enable()


def _defer_ca_loading(context: ssl.SSLContext) -> None:
    context.__class__ = _DeferredCaContext


class _DeferredCaContext(ssl.SSLContext):
    """A TLS context that loads the CA certificates before its first connection, then becomes a plain one."""

    def wrap_bio(self, *arguments: Any, **settings: Any) -> ssl.SSLObject:
        """Load the CA certificates, then wrap the BIO pair."""
        self._load_certificates()
        return self.wrap_bio(*arguments, **settings)

    def wrap_socket(self, *arguments: Any, **settings: Any) -> ssl.SSLSocket:
        """Load the CA certificates, then wrap the socket."""
        self._load_certificates()
        return self.wrap_socket(*arguments, **settings)

    def _load_certificates(self) -> None:
        self.__class__ = ssl.SSLContext  # type: ignore[assignment]
        self.set_default_verify_paths()
