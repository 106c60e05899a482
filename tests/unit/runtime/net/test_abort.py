"""Connections are cut at once, on every Python that the product runs on."""

from __future__ import annotations

import asyncio

from consilium.runtime.net.abort import abort_transport


class Closed(asyncio.Transport):
    """A TLS transport of Python 3.11.2 whose other end is gone."""

    def __init__(self):
        super().__init__()
        self.aborted = 0

    def abort(self):
        self.aborted += 1
        raise AttributeError("'NoneType' object has no attribute '_abort'")


def test_aborting_an_already_closed_connection_does_not_raise() -> None:
    transport = Closed()
    abort_transport(transport)
    assert transport.aborted == 1
    abort_transport(None)
