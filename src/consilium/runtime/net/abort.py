"""Abort a connection immediately, in whatever state the peer has left it."""

from __future__ import annotations

import asyncio
from contextlib import suppress


def abort_transport(transport: asyncio.BaseTransport | None) -> None:
    """Abort a transport, if there is one. Unsent data is lost."""
    if isinstance(transport, asyncio.WriteTransport):
        # Up to 3.11.2, Python raises this for a TLS transport that the other end has closed.
        with suppress(AttributeError):
            transport.abort()
