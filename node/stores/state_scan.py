"""Scan the whole state in the background. State is ordered by hash, so finding all entries of a kind needs a full
scan.

Ten million keys hold the GIL for half a minute, which would double block times. The scan therefore reads a page at
a time and pauses. It does not use a snapshot, so a concurrent change may or may not be seen.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from consilium.runtime.clock import thread_cpu_s
from consilium.storage.chain import ChainStore

PAGE_ROWS: Final = 4_096
UNRESTED_PAGES: Final = 16
"""The number of pages read without pausing, so that a small state is scanned immediately."""
REST_FACTOR: Final = 30
"""The pause after a page, as a multiple of its CPU time."""

Row = tuple[bytes, bytes, bytes]
"""Key hash, key, value."""


async def search[T](chain: ChainStore, select_matches: Callable[[Iterator[Row]], Iterable[T]]) -> list[T]:
    """Apply `select_matches` to each page of state rows in a thread, and return all results."""
    matches: list[T] = []

    def read(after: bytes) -> tuple[bytes | None, float]:
        began_s = thread_cpu_s()
        page = list(chain.state_rows(after, PAGE_ROWS))
        matches.extend(select_matches(iter(page)))
        return page[-1][0] if len(page) == PAGE_ROWS else None, thread_cpu_s() - began_s

    after: bytes | None = b""
    page_count = 0
    while after is not None:
        after, cpu_s = await asyncio.to_thread(read, after)
        page_count += 1
        if page_count > UNRESTED_PAGES:
            await asyncio.sleep(REST_FACTOR * cpu_s)
    return matches
