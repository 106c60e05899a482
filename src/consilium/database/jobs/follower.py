"""A job that handles each of the ledger's events once, although several gateways follow them."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from contextlib import aclosing
from dataclasses import dataclass, field
from functools import cache, partial
from typing import Final

import msgspec

from consilium.client.events import Bookmark, EventCursor
from consilium.client.rpc import EventAt, RpcClient
from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.jobs import failed_items
from consilium.database.jobs.attempts import (
    ITEM_TIMEOUT_S,
    REVISIT_EVERY_S,
    attempt,
    is_outage,
    retry_stored_items,
)
from consilium.database.jobs.failed_items import JobItem
from consilium.ledger.execution import Event
from consilium.runtime.jobs import JobProgress
from consilium.runtime.periodic import periodically

SAVE_AFTER_EVENTS: Final = 1_000
"""The bookmark is also saved after this many events without findings."""
OUTAGES_PER_EVENT_MAX: Final = 5
"""An event that keeps meeting an outage, although the node delivers it, is set aside. Another member may be down."""


class _StoredEvent(msgspec.Struct, frozen=True):
    bookmark: str
    event: Event


@dataclass(kw_only=True, eq=False)
class Follower[Findings]:
    """Finds what each certified event means, and stores that in one transaction with the bookmark.

    If an event fails, the follower stores it and moves on. It then tries that event again, and keeps later events
    with the same ordering key behind it. An outage pauses the follower instead.

    Attributes:
        kinds: The names of the events.
        load_bookmark: Returns the stored text of the `Bookmark`, or None for a new follower.
        save_bookmark: Stores that text.
        find: Returns an event's findings, or an empty value if it has none. It may run more than once for an event.
        apply: Stores findings. It blocks, and runs once for each event that has any.
        patient_of: Returns the patient whom an event concerns, so that her erasure deletes the event if it is stored.
        order_by: Returns an event's ordering key, or None if the event depends on no other.
        on_applied: Is called after `apply` has committed, for example to wake a queue.
        prepare: Is awaited whenever the follower resumes, before it loads the bookmark.
        subject: If given, only events about this subject are read.
        starts_now: Whether a new follower skips all earlier events.
        is_discardable: Whether an operator may discard a failed event. Leave it off if events carry restrictions.
    """

    name: str
    database: Database
    rpc: RpcClient
    clock_ms: Callable[[], int]
    kinds: Sequence[str]
    load_bookmark: Callable[[DatabaseTransaction], str | None]
    save_bookmark: Callable[[DatabaseTransaction, str], object]
    find: Callable[[EventAt], Awaitable[Findings | None]]
    apply: Callable[[DatabaseTransaction, Findings], object]
    patient_of: Callable[[Event], bytes | None]
    order_by: Callable[[Event], bytes | None] = lambda _: None
    on_applied: Callable[[], object] = lambda: None
    prepare: Callable[[], Awaitable[object]] | None = None
    subject: bytes | None = None
    starts_now: bool = False
    is_discardable: bool = False
    timeout_s: float = ITEM_TIMEOUT_S
    is_critical: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        self._progress = JobProgress(self.name)
        self._unsaved_count = 0
        self._outages: tuple[Bookmark | None, int] = (None, 0)
        """The last event that met an outage, and how often it has."""
        self._may_have_items = True
        """False if no event was stored when this process last resumed or wrote. It has had no findings since then, so
        no event that another process has stored in the meantime can change the meaning of the next one.
        """

    async def run(self, progress: JobProgress) -> None:
        """Follow the ledger until cancelled. Raises Refused during an outage, and the next call resumes."""
        self._progress = progress
        bookmark, cursor = await self._resume()
        async with asyncio.TaskGroup() as group, aclosing(cursor.follow()) as entries:
            group.create_task(periodically(REVISIT_EVERY_S, self._revisit, wait_first=True))
            async for entry in entries:
                await self._handle(bookmark.at(entry.cursor), entry)

    async def run_once(self) -> None:
        """Handle the events that are certified now, and the stored ones that are due. Raises Refused in an outage."""
        bookmark, cursor = await self._resume()
        async for entry in cursor.read():
            await self._handle(bookmark.at(entry.cursor), entry)
        if cursor.position > bookmark.position:
            await self.database.run(self._advance, bookmark.at(cursor.position), None, None, None)
        await self._revisit()

    async def _resume(self) -> tuple[Bookmark, EventCursor]:
        await self.database.query(self.database.prepare, failed_items.SCHEMA)
        if self.prepare is not None:
            await self.prepare()
        stored = await self.database.query(self._read, self.load_bookmark)
        self._may_have_items = await self.database.query(
            self._read, partial(failed_items.has_items, job=self.name)
        )
        bookmark = await Bookmark.resume(self.rpc, stored)
        if stored is None and self.starts_now:
            bookmark = bookmark.at((await EventCursor.from_now(self.rpc, self.kinds)).position)
        if str(bookmark) != stored:
            await self.database.run(self._advance, bookmark, None, None, None)
        return bookmark, EventCursor(self.rpc, self.kinds, self.subject, after=bookmark.position)

    async def _handle(self, bookmark: Bookmark, entry: EventAt) -> None:
        self._progress.note_waiting(entry.event.time_ms)
        item = cache(partial(self._item_for, bookmark, entry.event))  # Most events need none.

        async def find_and_apply() -> None:
            is_held = self._may_have_items and await self.database.query_grouped(
                self._read, partial(failed_items.is_held, order_key=item().order_key)
            )
            findings = None if is_held else await self.find(entry)
            self._unsaved_count += 1
            if is_held or findings or self._unsaved_count >= SAVE_AFTER_EVENTS:
                await self.database.run(self._advance, bookmark, item(), findings, None, is_held=is_held)
                self._unsaved_count = 0
            if findings:
                self.on_applied()

        if (error := await attempt(find_and_apply(), self.timeout_s)) is not None:
            if is_outage(error):
                last_bookmark, outage_count = self._outages
                self._outages = bookmark, outage_count + 1 if bookmark == last_bookmark else 1
                if self._outages[1] < OUTAGES_PER_EVENT_MAX:
                    raise error
            self._progress.note_item_failure(error)
            await self.database.run(self._advance, bookmark, item(), None, error)
        self._progress.note_waiting(None)
        self._progress.note_success()

    def _item_for(self, bookmark: Bookmark, event: Event) -> JobItem:
        payload = msgspec.msgpack.encode(_StoredEvent(str(bookmark), event))
        item = JobItem(self.name, self.database.lookup("jobs.event", str(bookmark)), payload=payload)
        try:
            patient, order_key = self.patient_of(event), self.order_by(event)
        except Exception as error:  # noqa: BLE001 - The event is still handled, without an owner or an order.
            self._progress.note_item_failure(error)
            patient = order_key = None
        return item._replace(
            patient=None if patient is None else self.database.patient_ref(patient),
            order_key=None if order_key is None else self.database.lookup("jobs.order", self.name, order_key),
            is_discardable=self.is_discardable,
        )

    def _read[Value](self, read: Callable[[DatabaseTransaction], Value]) -> Value:
        with self.database.read() as transaction:
            return read(transaction)

    def _advance(
        self,
        bookmark: Bookmark,
        item: JobItem | None,
        findings: Findings | None,
        error: BaseException | None,
        *,
        is_held: bool = False,
    ) -> None:
        """Store a bookmark with its event's findings or failure, unless another process has passed it."""
        with self.database.write() as transaction:
            stored = self.load_bookmark(transaction)
            self._may_have_items = (
                error is not None or is_held or failed_items.has_items(transaction, self.name)
            )
            if stored is not None and not bookmark.is_after(Bookmark.parse(stored)):
                return
            self.save_bookmark(transaction, str(bookmark))
            if item is None:
                return
            if failed_items.is_held(transaction, item.order_key):
                failed_items.record(transaction, item, None, self.clock_ms())
            elif error is not None or is_held:
                failed_items.record(transaction, item, error, self.clock_ms())
                if is_held:  # The earlier event has finished in the meantime.
                    failed_items.reschedule(transaction, item, 0)
            elif findings:
                self.apply(transaction, findings)

    async def _revisit(self) -> None:
        """Try the stored events that are due."""
        if await retry_stored_items(
            self.database, self._progress, self._retry, self.clock_ms, self.timeout_s
        ):
            self._progress.note_success()

    async def _retry(self, item: JobItem) -> None:
        stored = msgspec.msgpack.decode(item.payload, type=_StoredEvent)
        position = Bookmark.parse(stored.bookmark).position
        # A quorum recovery may have discarded the event's block.
        is_on_chain = (await Bookmark.resume(self.rpc, stored.bookmark)).position == position
        findings = await self.find(EventAt(position, stored.event)) if is_on_chain else None

        def finish() -> None:
            with self.database.write() as transaction:
                if failed_items.finish(transaction, item) and findings:
                    self.apply(transaction, findings)

        await self.database.run(finish)
        if findings:
            self.on_applied()
