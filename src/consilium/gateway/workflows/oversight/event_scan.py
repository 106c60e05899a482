"""Read the events of a period within limits of count and time. Nodes keep the events of pruned blocks."""

from __future__ import annotations

import asyncio
from collections.abc import Mapping, Sequence
from typing import Any, Final, NamedTuple

from consilium.client.events import events_base_height
from consilium.client.rpc import Cursor, EventAt, RpcClient
from consilium.ledger.errors import Refused

DAY_MS: Final = 24 * 60 * 60 * 1_000
PAGE_EVENTS: Final = 1_000
EVENTS_MAX: Final = 50_000
SCAN_TIMEOUT_S: Final = 20.0


class Scan(NamedTuple):
    """A period's events, oldest first. `is_complete` is False if a limit ended the scan or the node lacks the start."""

    events: list[EventAt]
    is_complete: bool


def first_height(status: Mapping[str, Any]) -> int:
    """Return the lowest height whose events the node has. It is above 0 if a snapshot has skipped some."""
    base = events_base_height(status)
    return base + 1 if base else 0


async def next_event_ms(rpc: RpcClient, after: Cursor) -> int | None:
    """Return the time of the first event after a position, or None if there is none."""
    return next((event_at.event.time_ms for event_at in await rpc.events(after, 1)), None)


async def height_at(rpc: RpcClient, status: Mapping[str, Any], time_ms: int) -> int:
    """Return the lowest height from which all of the node's events are at or after a given time."""
    low, high = first_height(status), int(status["height"]) + 1
    while low < high:
        middle = (low + high) // 2
        first_events = await rpc.events(Cursor(middle, -1), 1)
        if first_events and first_events[0].event.time_ms < time_ms:
            low = first_events[0].cursor.height + 1
        else:
            high = middle
    return low


async def scan(
    rpc: RpcClient,
    status: Mapping[str, Any],
    kinds: Sequence[str],
    period: range,
    *,
    subject: bytes | None = None,
    timeout_s: float = SCAN_TIMEOUT_S,
) -> Scan:
    """Return at most EVENTS_MAX events of these kinds whose block times are in `period`."""
    start = await height_at(rpc, status, period.start)
    has_start = start == 0 or start > first_height(status)
    cursor, events = Cursor(start, -1), list[EventAt]()
    try:
        async with asyncio.timeout(timeout_s):
            while len(events) < EVENTS_MAX:
                page = await rpc.events(cursor, PAGE_EVENTS, kinds, subject)
                events += [event_at for event_at in page if event_at.event.time_ms in period]
                if len(page) < PAGE_EVENTS or page[-1].event.time_ms >= period.stop:
                    return Scan(events, has_start)
                cursor = page[-1].cursor
    except TimeoutError:
        pass
    except Refused as refusal:
        if refusal.code != "rpc.timeout":
            raise
    return Scan(events, False)
