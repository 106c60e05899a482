"""Run periodic background work that outlasts an outage of the database or the node."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable

import structlog

from consilium.ledger.errors import Refused

_log = structlog.get_logger("gateway")


async def periodically(interval_s: float, work: Callable[[], Awaitable[object]]) -> None:
    """Repeat `work` until cancelled. A failure is retried at the next interval, and logged once for each outage."""
    failure = ""
    while True:
        await asyncio.sleep(interval_s)
        try:
            await work()
            failure = ""
        except Refused as refusal:
            if refusal.code != failure:
                _log.warning("gateway.sweep_failed", code=refusal.code, detail=refusal.detail)
            failure = refusal.code
