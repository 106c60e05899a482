"""Abort a connection immediately, in whatever state the peer has left it."""

from __future__ import annotations

import asyncio


def abort_transport(transport: asyncio.BaseTransport | None) -> None:
    """Abort a transport, if there is one. Unsent data is lost."""
    if isinstance(transport, asyncio.WriteTransport):
        transport.abort()
