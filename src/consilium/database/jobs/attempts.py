"""One attempt at a job's item: its time limit, and the meaning of its error."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable
from typing import Final

from consilium.ledger.errors import Refused, sole_error
from consilium.runtime import transient_errors
from consilium.runtime.jobs import in_own_task

ITEM_TIMEOUT_S: Final = 60.0
CLAIM_MARGIN_S: Final = 10.0
"""A claim lasts this much longer than its item's time limit."""
REVISIT_EVERY_S: Final = 5.0
"""How often a job looks for stored items that are due, or that an operator has retried or discarded."""


async def attempt(work: Awaitable[object], timeout_s: float) -> BaseException | None:
    """Await an item's work, and return its error."""
    try:
        async with asyncio.timeout(timeout_s):
            await in_own_task(work)
    except Exception as error:  # noqa: BLE001 - The caller stores it, and other items continue.
        cause = sole_error(error)
        if isinstance(cause, TimeoutError):
            return Refused("jobs.timeout", f"a step timed out, or the item took more than {timeout_s:g} s")
        return cause
    return None


def is_outage(error: BaseException | None) -> bool:
    """Return whether an error would probably affect every item."""
    return isinstance(error, Refused) and transient_errors.is_outage(error)


def claim_until_ms(now_ms: int, timeout_s: float) -> int:
    """Return the time until which other processes leave an item alone. After a crash, they take it up then."""
    return now_ms + round((timeout_s + CLAIM_MARGIN_S) * 1_000)
