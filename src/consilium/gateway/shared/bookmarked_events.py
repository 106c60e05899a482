"""Follow the ledger for a collector that stores its findings in one transaction with its bookmark."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from typing import Final, TypeVar

from consilium.client.events import Bookmark, EventCursor
from consilium.client.rpc import EventAt, RpcClient

CURSOR_SAVE_INTERVAL: Final = 1_000
"""The cursor is also saved after this many irrelevant events."""

_Findings = TypeVar("_Findings")


async def resume(rpc: RpcClient, kinds: Sequence[str], stored: str | None) -> Bookmark:
    """Return the bookmark at which a collector continues. A new collector skips all earlier events."""
    bookmark = await Bookmark.resume(rpc, stored)
    return bookmark.at((await EventCursor.from_now(rpc, kinds)).position) if stored is None else bookmark


async def collect(
    rpc: RpcClient,
    kinds: Sequence[str],
    bookmark: Bookmark,
    find: Callable[[EventAt], Awaitable[_Findings]],
    save: Callable[[EventAt, _Findings], Awaitable[None]],
) -> None:
    """Call `save` for each event with findings, and after a long run of events without any, until cancelled."""
    skipped_count = 0
    async for entry in EventCursor(rpc, kinds, after=bookmark.position).follow():
        findings = await find(entry)
        skipped_count += 1
        if findings or skipped_count >= CURSOR_SAVE_INTERVAL:
            await save(entry, findings)
            skipped_count = 0
