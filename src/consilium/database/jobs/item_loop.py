"""Handle the items that a periodic job has listed, so that a bad one stops only itself.

Use this for work that has no queue of its own, such as the recoveries whose waiting time has ended.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable
from typing import Any, Final
from weakref import WeakKeyDictionary

import sqlalchemy as sa

from consilium.database.connection import Database
from consilium.database.item_ids import ItemId
from consilium.database.jobs import failed_items
from consilium.database.jobs.attempts import ITEM_TIMEOUT_S, attempt, is_outage
from consilium.database.jobs.failed_items import ITEMS, JobItem
from consilium.runtime.cache import ExpiringCache
from consilium.runtime.jobs import JobProgress
from consilium.runtime.retry import Retry

FAILURES_COUNTED_MAX: Final = 10_000
NO_FAILURES_TRUSTED_S: Final = 20.0
"""How long a job without items assumes that no other process has stored a failure, which it would only delete."""
LISTS_MAX: Final = 1_000

_FAILURES: Final = sa.select(ITEMS.c.item, ITEMS.c.due_ms, ITEMS.c.is_discarded).where(
    ITEMS.c.job == sa.bindparam("of_job")
)
_COUNT: Final = sa.select(sa.func.count()).select_from(_FAILURES.limit(FAILURES_COUNTED_MAX).subquery())
_caches_by_database: Final = WeakKeyDictionary[Database, ExpiringCache[str, bool]]()


def _jobs_without_failures(database: Database) -> ExpiringCache[str, bool]:
    if database not in _caches_by_database:
        _caches_by_database[database] = ExpiringCache(LISTS_MAX, NO_FAILURES_TRUSTED_S)
    return _caches_by_database[database]


async def failure_count(database: Database, job: str) -> int:
    """Return how many items have failed."""

    def count() -> int:
        database.prepare(failed_items.SCHEMA)
        with database.read() as transaction:
            return int(transaction.execute(_COUNT, {"of_job": job}).scalar_one())

    return await database.query(count)


async def known_failure_count(database: Database, job: str) -> int:
    """Return `failure_count`, or 0 without a query if `for_each` has recently found no failure and had no item.

    A job adds this to its page size, so that the failed items cannot starve the others.
    """
    return 0 if job in _jobs_without_failures(database) else await failure_count(database, job)


async def forget_failures(database: Database, job: str) -> None:
    """Delete a job's stored failures. This writes nothing if there are none."""

    def delete() -> None:
        with database.write() as transaction:
            transaction.execute(ITEMS.delete().where(ITEMS.c.job == job))

    if job not in _jobs_without_failures(database):
        if await failure_count(database, job):
            await database.run(delete)
        _jobs_without_failures(database)[job] = True


async def for_each[Item](
    database: Database,
    job: str,
    items: Iterable[Item],
    handle: Callable[[Item], Awaitable[object]],
    *,
    identify: Callable[[Item], ItemId],
    clock_ms: Callable[[], int],
    is_complete: bool = True,
    items_at_once: int = 1,
    timeout_s: float = ITEM_TIMEOUT_S,
    retry: Retry | Callable[[BaseException], Retry] = failed_items.RETRY,
    delay_s_max: float | None = None,
    discard: Callable[[Item], Awaitable[object]] | None = None,
) -> int:
    """Handle items, and return how many have succeeded. Store each failure, and skip that item until it is due again.

    Args:
        job: The name under which operators see the failures. Use the job's name, with a suffix if it has several lists.
        is_complete: Whether `items` is all the waiting work. The failures of unlisted items are then forgotten.
        retry: The least delays after a failure, or a function that chooses them for an error.
        delay_s_max: Limits the delay after any error, for work that must continue soon after a repair.
        discard: Gives up a failed item at an operator's request. Without it, no item can be discarded.

    Raises:
        Refused: An outage. The next call begins with the other items, because the cause may be one other member.
    """

    def store_outcome(job_item: JobItem, error: BaseException | None) -> None:
        with database.write() as transaction:
            if error is None:
                failed_items.finish(transaction, job_item)
            else:
                delays = retry if isinstance(retry, Retry) else retry(error)
                failed_items.record(transaction, job_item, error, clock_ms(), delays, delay_s_max)

    async def attempt_item(job_item: JobItem, item: Item) -> BaseException | None:
        async def work() -> None:
            is_discarded = job_item.key in failures and failures[job_item.key].is_discarded
            await (discard if discard and is_discarded else handle)(item)

        return await attempt(work(), timeout_s)

    items = list(items)
    if not items and job in _jobs_without_failures(database):
        return 0
    _jobs_without_failures(database).pop(job, None)
    failures, progress = await database.query(_read_failures, database, job), JobProgress(job)
    if not (items or failures):
        _jobs_without_failures(database)[job] = True
    due_times = {key: row.due_ms for key, row in failures.items()}
    entries = []
    for item in items:
        key, patient, patient_ref = identify(item)
        owner = patient_ref if patient is None else database.patient_ref(patient)
        job_item = JobItem(
            job, database.lookup("jobs.listed", key), owner, is_discardable=discard is not None
        )
        entries.append((job_item, item))
    if is_complete:
        for unlisted_key in failures.keys() - {job_item.key for job_item, _ in entries}:
            await database.run(store_outcome, JobItem(job, unlisted_key), None)
    now_ms, success_count = clock_ms(), 0
    entries = [entry for entry in entries if due_times.get(entry[0].key, -1) <= now_ms]
    entries.sort(key=lambda entry: due_times.get(entry[0].key, -1))
    for start in range(0, len(entries), items_at_once):
        batch, outage = entries[start : start + items_at_once], None
        async with asyncio.TaskGroup() as group:
            attempts = [group.create_task(attempt_item(*entry)) for entry in batch]
        for (job_item, _), task in zip(batch, attempts, strict=True):
            error = task.result()
            # A call stores an outage for one new item, so that a long outage does not copy a whole queue.
            is_new_failure = error is not None and not (outage and is_outage(error))
            if is_new_failure or job_item.key in failures:
                await database.run(store_outcome, job_item, error)
            if error is None:
                success_count += 1
            elif is_outage(error):
                outage = error
            else:
                progress.note_item_failure(error)
        if outage is not None:
            raise outage
    return success_count


def _read_failures(database: Database, job: str) -> dict[bytes, sa.Row[Any]]:
    database.prepare(failed_items.SCHEMA)
    with database.read() as transaction:
        return {row.item: row for row in transaction.execute(_FAILURES, {"of_job": job})}
