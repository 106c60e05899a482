"""One attempt at a job's item: its time limit, and the meaning of its error."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from typing import Final

from consilium.database.connection import Database
from consilium.database.jobs import failed_items
from consilium.database.jobs.failed_items import JobItem
from consilium.ledger.errors import Refused, sole_error
from consilium.runtime import transient_errors
from consilium.runtime.jobs import JobProgress, in_own_task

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


async def retry_stored_items(
    database: Database,
    progress: JobProgress,
    retry: Callable[[JobItem], Awaitable[object]],
    clock_ms: Callable[[], int],
    timeout_s: float,
) -> bool:
    """Claim and try a job's stored items that are due. Return False if an outage has interrupted this.

    `retry` must call `failed_items.finish` once it has succeeded.
    """

    def has_due_item() -> bool:
        with database.read() as transaction:
            return bool(failed_items.due(transaction, progress.status.name, clock_ms()))

    def claim() -> JobItem | None:
        now_ms = clock_ms()
        with database.write() as transaction:
            for row in failed_items.due(transaction, progress.status.name, now_ms):
                item = failed_items.item_of(transaction, row)
                if not row.is_discarded:
                    failed_items.reschedule(transaction, item, claim_until_ms(now_ms, timeout_s))
                    return item
                failed_items.finish(transaction, item)
        return None

    def record_failure(item: JobItem, error: BaseException) -> None:
        with database.write() as transaction:
            if failed_items.find(transaction, item) is not None:
                failed_items.record(transaction, item, error, clock_ms())

    while await database.query_grouped(has_due_item):
        if (item := await database.run(claim)) is None:
            continue
        if (error := await attempt(retry(item), timeout_s)) is not None:
            progress.note_item_failure(error)
            await database.run(record_failure, item, error)
            if is_outage(error):
                return False
    return True
