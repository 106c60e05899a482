"""Searching all of the state in the background: it is ordered by hashes, so nothing less finds all entries of a kind.

Ten million keys take the interpreter for half a minute, and blocks would take twice as long meanwhile. So a search
reads a page at a time, and rests. The state is not held still: what changes is found as it was or as it is.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from typing import Final, TypeVar

from consilium.runtime.clock import thread_cpu_s
from consilium.storage.chain import ChainStore

PAGE_ROWS: Final = 4_096
UNRESTED_PAGES: Final = 16
"""A small state is searched at once."""
REST_FACTOR: Final = 30
"""The rest after a page is so many times the CPU time that it took."""

Row = tuple[bytes, bytes, bytes]
"""Key hash, key, value."""
_T = TypeVar("_T")


async def search(chain: ChainStore, pick: Callable[[Iterator[Row]], Iterable[_T]]) -> list[_T]:
    """What `pick` makes of each page of the state's rows. It is called in a thread."""
    found: list[_T] = []

    def read(after: bytes) -> tuple[bytes | None, float]:
        began_s = thread_cpu_s()
        page = list(chain.state_rows(after, PAGE_ROWS))
        found.extend(pick(iter(page)))
        return page[-1][0] if len(page) == PAGE_ROWS else None, thread_cpu_s() - began_s

    after: bytes | None = b""
    pages = 0
    while after is not None:
        after, took_s = await asyncio.to_thread(read, after)
        pages += 1
        if pages > UNRESTED_PAGES:
            await asyncio.sleep(REST_FACTOR * took_s)
    return found
