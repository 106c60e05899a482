"""A job that works through the due rows of a store's own table."""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Any, Final, TypeAlias, cast

import msgspec
import sqlalchemy as sa

from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.jobs import failed_items
from consilium.database.jobs.attempts import (
    ITEM_TIMEOUT_S,
    REVISIT_EVERY_S,
    attempt,
    claim_until_ms,
    is_outage,
)
from consilium.database.jobs.failed_items import JobItem
from consilium.database.keys import PatientRef
from consilium.database.schema import PATIENT
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s
from consilium.runtime.jobs import JobProgress
from consilium.runtime.periodic import until_next_round_s
from consilium.runtime.retry import Retry

ROWS_PER_QUERY: Final = 200
ROWS_PER_POLL_MAX: Final = 10_000
"""How far a poll looks past the due rows that cannot start yet."""
OUTAGE_PAUSE_S: Final = 1.0
"""After an outage, the queue starts no item for this long. The item moves to the back, so it starves no other."""
RENEW_BEFORE_MS: Final = 30_000
"""A queue that renews its claims does so when they have less than this time left."""
RELEASE_TIMEOUT_S: Final = 2.0
"""How long a process that stops waits to give up its claims."""

_Key: TypeAlias = tuple[Any, ...]


@dataclass(slots=True)
class _Claim[Item]:
    key: _Key
    item: JobItem
    until_ms: int
    has_failed: bool
    is_retry: bool
    value: Item | None = None
    error: BaseException | None = None


@dataclass(kw_only=True, eq=False)
class WorkQueue[Item]:
    """Claims due rows by moving their due time, and handles several items at once.

    A claim survives a crash, and keeps other gateways away until it expires. If an item fails, its rows stay, and
    become due again after a delay. Items are independent, so make work that has an order one item, with `key`.

    Attributes:
        table: The queue. Its column `due_column` is indexed, and means nothing but the time of the next attempt.
        read: Returns the item of some rows, which are ordered by their due time. It blocks.
        handle: Does an item's work. It must delete or reschedule the rows in the transaction that stores its result.
            It may run again after a crash, or beside another gateway if the item's rows change in the meantime.
        key: The columns whose equal values make rows one item. The default is the primary key.
        condition: Selects the queue's rows, if the table has others too.
        items_at_once: The number of items that run at the same time. Failed ones get at most half of these places,
            unless they have a new row whose due time is 0.
        renews_claims: Whether `run` keeps extending a short claim, so that a long `timeout_s` does not delay the
            recovery from a crash.
        retry: The delays after an error that may pass.
        delay_s_max: Limits the delay after any error, for work that must continue soon after a repair.
        pauses_in_outage: Whether one item's outage pauses the others. Turn it off if items depend on other members.
        is_discardable: Whether an operator may discard a failed item, which deletes its rows.
    """

    name: str
    database: Database
    clock_ms: Callable[[], int]
    table: sa.Table
    read: Callable[[DatabaseTransaction, Sequence[sa.Row[Any]]], Item]
    handle: Callable[[Item], Awaitable[object]]
    key: Sequence[str] = ()
    due_column: str = "due_ms"
    condition: sa.ColumnElement[bool] = field(default_factory=sa.true)
    items_at_once: int = 1
    poll_interval_s: float = 1.0
    timeout_s: float = ITEM_TIMEOUT_S
    renews_claims: bool = False
    retry: Retry = failed_items.RETRY
    delay_s_max: float | None = None
    pauses_in_outage: bool = True
    is_discardable: bool = False
    is_critical: bool = field(default=False, init=False)

    def __post_init__(self) -> None:
        key_columns = [self.table.c[name] for name in self.key] or list(self.table.primary_key)
        due_column = self.table.c[self.due_column]
        is_item = sa.and_(
            self.condition,
            *(column == sa.bindparam(f"key_{index}") for index, column in enumerate(key_columns)),
        )
        self._select_due = (
            sa.select(due_column, *key_columns)
            .where(self.condition, due_column <= sa.bindparam("now_ms"))
            .order_by(due_column)
            .limit(ROWS_PER_QUERY)
            .offset(sa.bindparam("skipped", type_=sa.Integer))
        )
        self._select_item = self.table.select().where(is_item, due_column.is_not(None)).order_by(due_column)
        self._update_item = self.table.update().where(is_item, due_column.is_not(None))
        self._update_claimed = self.table.update().where(is_item, due_column == sa.bindparam("claim_ms"))
        self._delete_item = self.table.delete().where(is_item)
        self._progress = JobProgress(self.name)
        self._has_work = asyncio.Event()
        self._running: dict[_Key, _Claim[Item]] = {}
        self._resume_s = 0.0
        self._claim_s = ITEM_TIMEOUT_S if self.renews_claims else self.timeout_s

    def wake(self) -> None:
        """Look for due rows now."""
        self._has_work.set()

    async def run(self, progress: JobProgress) -> None:
        """Work until cancelled. Raises Refused during an outage of the database, and the next call resumes."""
        self._progress, revisit_s = progress, 0.0
        await self.database.query(self.database.prepare, failed_items.SCHEMA)
        try:
            async with asyncio.TaskGroup() as group:
                while True:
                    self._has_work.clear()
                    if monotonic_s() >= revisit_s:
                        await self._renew_claims()
                        await self._revisit()
                        revisit_s = monotonic_s() + REVISIT_EVERY_S
                    if (pause_s := self._resume_s - monotonic_s()) > 0:
                        await asyncio.sleep(pause_s)
                    for claim in await self._claim_due():
                        group.create_task(self._work_on(claim), name=self.name)
                    with suppress(TimeoutError):
                        async with asyncio.timeout(until_next_round_s(self.poll_interval_s)):
                            await self._has_work.wait()
        finally:
            await self._release_claims()

    async def run_once(self) -> None:
        """Handle each item that is due now, once. Raises Refused during an outage of the database."""
        await self.database.query(self.database.prepare, failed_items.SCHEMA)
        await self._revisit()
        handled_keys: set[_Key] = set()
        try:
            while claims := await self._claim_due(handled_keys):
                handled_keys.update(claim.key for claim in claims)
                async with asyncio.TaskGroup() as group:
                    for claim in claims:
                        group.create_task(self._work_on(claim), name=self.name)
        finally:
            await self._release_claims()

    async def _claim_due(self, skipped_keys: Collection[_Key] = ()) -> list[_Claim[Item]]:
        now_ms, running = self.clock_ms(), [*self._running.values()]
        oldest_ms, keys = await self.database.query_grouped(self._due_keys, now_ms, running, skipped_keys)
        if oldest_ms is not None:  # A new row may have the due time 0.
            self._progress.note_waiting(oldest_ms or self._progress.status.waiting_since_ms or now_ms)
        else:
            self._progress.note_waiting(None)
            if not self._running:
                self._progress.note_success()
        claims = await self.database.run(self._claim, keys) if keys else []
        self._running.update((claim.key, claim) for claim in claims)
        if len(claims) < len(keys):  # Another gateway was faster, and more rows may be due.
            self.wake()
        return claims

    def _due_keys(
        self, now_ms: int, running: Sequence[_Claim[Item]], skipped_keys: Collection[_Key]
    ) -> tuple[int | None, dict[_Key, bool]]:
        """Return the oldest due time, and the keys for the free places, each with whether it is a retry."""
        free_count = self.items_at_once - len(running)
        # An item that has failed may wait for a timeout again, so it must leave places for new ones.
        free_retry_count = max(1, self.items_at_once // 2) - sum(claim.is_retry for claim in running)
        seen_keys, oldest_ms = {*skipped_keys, *(claim.key for claim in running)}, None
        keys: dict[_Key, bool] = {}
        with self.database.read() as transaction:
            for offset in range(0, ROWS_PER_POLL_MAX, ROWS_PER_QUERY):
                rows = transaction.execute(self._select_due, {"now_ms": now_ms, "skipped": offset}).all()
                for row in rows:
                    due_ms: int = row[0]
                    key: _Key = tuple(row[1:])
                    oldest_ms = due_ms if oldest_ms is None else oldest_ms
                    if len(keys) >= free_count:
                        return oldest_ms, keys
                    if key in seen_keys:
                        continue
                    seen_keys.add(key)
                    is_retry = (
                        bool(due_ms) and failed_items.find(transaction, self._item_for(key)) is not None
                    )
                    if not is_retry or sum(keys.values()) < free_retry_count:
                        keys[key] = is_retry
                if len(rows) < ROWS_PER_QUERY:
                    break
        return oldest_ms, keys

    def _claim(self, keys: Mapping[_Key, bool]) -> list[_Claim[Item]]:
        now_ms, claims = self.clock_ms(), []
        with self.database.write() as transaction:
            for key, is_retry in keys.items():
                rows = transaction.execute(self._select_item, _parameters(key)).all()
                if not rows or getattr(rows[0], self.due_column) > now_ms:
                    continue
                item = self._item_for(key, getattr(rows[0], PATIENT, None))
                has_failed = failed_items.find(transaction, item) is not None
                claim = _Claim[Item](key, item, claim_until_ms(now_ms, self._claim_s), has_failed, is_retry)
                transaction.execute(self._update_item, {**_parameters(key), self.due_column: claim.until_ms})
                try:
                    with transaction.savepoint():
                        claim.value = self.read(transaction, rows)
                except Exception as error:  # noqa: BLE001 - An unreadable row is stored as a failed item.
                    claim.error = error
                claims.append(claim)
        return claims

    def _item_for(self, key: _Key, patient: PatientRef | None = None) -> JobItem:
        payload = msgspec.msgpack.encode(key)
        item_key = self.database.lookup("jobs.row", payload)
        return JobItem(self.name, item_key, patient, payload, None, self.is_discardable)

    async def _work_on(self, claim: _Claim[Item]) -> None:
        error = claim.error or await attempt(self.handle(cast(Item, claim.value)), self.timeout_s)
        if error is not None:
            self._progress.note_item_failure(error)
        else:
            self._progress.note_success()
        if self.pauses_in_outage and is_outage(error):
            self._resume_s = monotonic_s() + OUTAGE_PAUSE_S
        if error is not None or claim.has_failed:
            await self.database.run(self._store_outcome, claim, error)
        del self._running[claim.key]
        self.wake()

    def _store_outcome(self, claim: _Claim[Item], error: BaseException | None) -> None:
        with self.database.write() as transaction:
            if error is None or not transaction.execute(self._select_item, _parameters(claim.key)).first():
                failed_items.finish(transaction, claim.item)
            else:
                now_ms = self.clock_ms()
                due_ms = failed_items.record(transaction, claim.item, error, now_ms, self.retry)
                if due_ms is not None and self.delay_s_max is not None:
                    due_ms = min(due_ms, now_ms + round(self.delay_s_max * 1_000))
                self._move_claimed(transaction, claim, due_ms)

    def _move_claimed(
        self, transaction: DatabaseTransaction, claim: _Claim[Item], due_ms: int | None
    ) -> None:
        """Set the due time of a claim's rows. A row that was written in the meantime keeps its own."""
        values = {**_parameters(claim.key), "claim_ms": claim.until_ms, self.due_column: due_ms}
        transaction.execute(self._update_claimed, values)

    async def _renew_claims(self) -> None:
        soon_ms = self.clock_ms() + RENEW_BEFORE_MS
        claims = [claim for claim in self._running.values() if claim.until_ms < soon_ms]

        def renew() -> None:
            until_ms = claim_until_ms(self.clock_ms(), self._claim_s)
            with self.database.write() as transaction:
                for claim in claims:
                    self._move_claimed(transaction, claim, until_ms)
                    claim.until_ms = until_ms

        if self.renews_claims and claims:
            await self.database.run(renew)

    async def _release_claims(self) -> None:
        claims, self._running = [*self._running.values()], {}

        def release() -> None:
            with self.database.write() as transaction:
                for claim in claims:
                    self._move_claimed(transaction, claim, self.clock_ms())

        if claims:
            with suppress(Refused, TimeoutError):  # The claims then expire.
                async with asyncio.timeout(RELEASE_TIMEOUT_S):
                    await self.database.run(release)

    async def _revisit(self) -> None:
        """Carry out operators' requests, and forget the failures of rows that no longer exist."""

        def has_due() -> bool:
            with self.database.read() as transaction:
                return bool(failed_items.due(transaction, self.name, self.clock_ms()))

        def revisit() -> None:
            now_ms = self.clock_ms()
            with self.database.write() as transaction:
                for row in failed_items.due(transaction, self.name, now_ms):
                    item = failed_items.item_of(transaction, row)
                    key = tuple(msgspec.msgpack.decode(item.payload))
                    if row.is_discarded:
                        transaction.execute(self._delete_item, _parameters(key))
                    if transaction.execute(self._select_item, _parameters(key)).first() is None:
                        failed_items.finish(transaction, item)
                        continue
                    if row.due_ms == 0:  # An operator has asked for another attempt.
                        transaction.execute(self._update_item, {**_parameters(key), self.due_column: now_ms})
                    failed_items.reschedule(transaction, item, claim_until_ms(now_ms, self._claim_s))

        if await self.database.query_grouped(has_due):
            await self.database.run(revisit)


def _parameters(key: _Key) -> dict[str, object]:
    return {f"key_{index}": value for index, value in enumerate(key)}
