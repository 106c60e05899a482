"""Handle items in batches, and set aside only the items that fail.

Use this for work that must also run inside a request, where handling one event at a time would be too slow.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass

from consilium.database.connection import Database
from consilium.database.jobs import failed_items
from consilium.database.jobs.attempts import ITEM_TIMEOUT_S, attempt, is_outage, retry_stored_items
from consilium.database.jobs.failed_items import JobItem
from consilium.database.jobs.item_loop import failure_count
from consilium.runtime.jobs import JobProgress


@dataclass(frozen=True, slots=True)
class BatchWork:
    """The work of one job on encoded items. Its methods raise Refused during an outage.

    `handle` may get an item more than once, so it must be idempotent. A patient's later items wait behind her failed
    one.
    """

    database: Database
    job: str
    handle: Callable[[Sequence[bytes]], Awaitable[object]]
    clock_ms: Callable[[], int]

    async def has_failures(self) -> bool:
        """Return whether any item has been set aside."""
        return bool(await failure_count(self.database, self.job))

    async def add(self, payloads: Sequence[tuple[bytes, bytes | None]]) -> None:
        """Handle items, each with its patient or None. Afterwards each has either succeeded or been stored."""
        items = [self._item_for(payload, patient) for payload, patient in payloads]
        if items and await self.has_failures():
            items = await self.database.run(self._without_held, items)
        if not items or await self._attempt(items) is None:
            return
        for item in items:
            if await self.database.run(self._without_held, [item]) and (error := await self._attempt([item])):
                JobProgress(self.job).note_item_failure(error)
                await self.database.run(self._record, item, error)

    async def retry_due(self) -> None:
        """Try the stored items whose next attempt is due."""

        def finish(item: JobItem) -> None:
            with self.database.write() as transaction:
                failed_items.finish(transaction, item)

        async def retry(item: JobItem) -> None:
            await self.handle([item.payload])
            await self.database.run(finish, item)

        if await self.has_failures():
            await retry_stored_items(
                self.database, JobProgress(self.job), retry, self.clock_ms, ITEM_TIMEOUT_S
            )

    async def _attempt(self, items: Sequence[JobItem]) -> BaseException | None:
        error = await attempt(self.handle([item.payload for item in items]), ITEM_TIMEOUT_S)
        if error is not None and is_outage(error):
            raise error
        return error

    def _item_for(self, payload: bytes, patient: bytes | None) -> JobItem:
        item = JobItem(self.job, self.database.lookup("jobs.batched", payload), payload=payload)
        if patient is None:
            return item
        order_key = self.database.lookup("jobs.order", self.job, patient)
        return item._replace(patient=self.database.patient_ref(patient), order_key=order_key)

    def _without_held(self, items: Sequence[JobItem]) -> list[JobItem]:
        """Store the items that must wait for a failed one, and return the others."""
        free_items = []
        with self.database.write() as transaction:
            for item in items:
                if not failed_items.is_held(transaction, item.order_key):
                    free_items.append(item)
                elif failed_items.find(transaction, item) is None:
                    failed_items.record(transaction, item, None, self.clock_ms())
        return free_items

    def _record(self, item: JobItem, error: BaseException) -> None:
        with self.database.write() as transaction:
            failed_items.record(transaction, item, error, self.clock_ms())
