"""Handle the items that a periodic job has listed, so that a bad one stops only itself.

Use this for work that has no queue of its own, such as the recoveries whose waiting time has ended.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Iterable
from typing import NamedTuple, TypeVar

import sqlalchemy as sa

from consilium.database.connection import Database
from consilium.database.jobs import failed_items
from consilium.database.jobs.attempts import ITEM_TIMEOUT_S, attempt, is_outage
from consilium.database.jobs.failed_items import ITEMS, JobItem
from consilium.runtime.jobs import JobProgress
from consilium.runtime.retry import Retry

_Item = TypeVar("_Item")
_DUE_TIMES = sa.select(ITEMS.c.item, ITEMS.c.due_ms).where(ITEMS.c.job == sa.bindparam("of_job"))


class ItemId(NamedTuple):
    """What identifies an item among those of its job, and the patient whose erasure ends it."""

    key: bytes | str | int
    patient: bytes | None = None


async def for_each(
    database: Database,
    job: str,
    items: Iterable[_Item],
    handle: Callable[[_Item], Awaitable[object]],
    *,
    identify: Callable[[_Item], ItemId],
    clock_ms: Callable[[], int],
    is_complete: bool = True,
    timeout_s: float = ITEM_TIMEOUT_S,
    retry: Retry = failed_items.RETRY,
) -> None:
    """Handle items in order. Store each failure, and skip that item in later calls until its next attempt is due.

    Args:
        job: The name under which operators see the failures. Use the job's name, with a suffix if it has several lists.
        is_complete: Whether `items` is all the waiting work. The failures of unlisted items are then forgotten.

    Raises:
        Refused: An outage. The next call begins with the other items, because the cause may be one other member.
    """

    def read_due_times() -> dict[bytes, int]:
        database.prepare(failed_items.SCHEMA)
        with database.read() as transaction:
            return {row.item: row.due_ms for row in transaction.execute(_DUE_TIMES, {"of_job": job})}

    def store_outcome(job_item: JobItem, error: BaseException | None) -> None:
        with database.write() as transaction:
            if error is None:
                failed_items.finish(transaction, job_item)
            else:
                failed_items.record(transaction, job_item, error, clock_ms(), retry)

    due_times, progress = await database.query(read_due_times), JobProgress(job)
    entries = []
    for item in items:
        key, patient = identify(item)
        owner = None if patient is None else database.patient_ref(patient)
        entries.append((JobItem(job, database.lookup("jobs.listed", key), owner), item))
    if is_complete:
        for unlisted_key in due_times.keys() - {job_item.key for job_item, _ in entries}:
            await database.run(store_outcome, JobItem(job, unlisted_key), None)
    for job_item, item in sorted(entries, key=lambda entry: due_times.get(entry[0].key, -1)):
        has_failed = job_item.key in due_times
        if has_failed and due_times[job_item.key] > clock_ms():
            continue
        error = await attempt(handle(item), timeout_s)
        if error is not None or has_failed:
            await database.run(store_outcome, job_item, error)
        if error is not None:
            if is_outage(error):
                raise error
            progress.note_item_failure(error)
