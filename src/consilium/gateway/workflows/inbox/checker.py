"""Work through the queued checks, several patients at a time, so that one patient's failure delays no other."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from contextlib import nullcontext
from typing import Any, Final

import sqlalchemy as sa
from msgspec.structs import replace

from consilium.client.rpc.quorum import Quorum
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.database import Database, DatabaseTransaction, inbox
from consilium.database.inbox import CHECKS, Check
from consilium.database.jobs import WorkQueue
from consilium.database.schema import PATIENT
from consilium.gateway.workflows.inbox.delivery import Delivery
from consilium.gateway.workflows.inbox.missed import missed_checks
from consilium.gateway.workflows.inbox.reader import NoticeReader, audiences_of
from consilium.gateway.workflows.inbox.reading import Reading
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.errors import Refused

PATIENTS_AT_ONCE: Final = 16
CHECK_TIMEOUT_S: Final = 105.0
STORE_TIMEOUT_S: Final = 5.0
RETRY_MS_MAX: Final = 60_000
ANCHORING_RETRY_MS_MAX: Final = 3_600_000
ANCHORING_MS_MAX: Final = 7 * DAY_MS
"""A record that has not reached the ledger by then belongs to a failed import."""


class Checker:
    """Declares the `job` that runs the checks. A check is deleted in the transaction that stores its items.

    The constructor blocks.
    """

    def __init__(
        self,
        database: Database,
        reader: NoticeReader,
        clock_ms: Callable[[], int],
        quorum: Quorum | None = None,
    ) -> None:
        self._without_waiting = nullcontext if quorum is None else quorum.repeatable_work
        self._database = database
        self._reader = reader
        self._review = ReviewQueue(database)
        self._clock_ms = clock_ms
        self.job = WorkQueue(
            name="inbox.checks",
            database=database,
            clock_ms=clock_ms,
            table=CHECKS,
            key=[PATIENT],
            read=_read_checks,
            handle=self._check,
            items_at_once=PATIENTS_AT_ONCE,
            timeout_s=CHECK_TIMEOUT_S + STORE_TIMEOUT_S,
            delay_s_max=RETRY_MS_MAX / 1_000,
            pauses_in_outage=False,
        )

    async def _check(self, checks: Sequence[Check]) -> None:
        """Run one patient's checks. After a failure, the audiences that were read still get their items."""
        readings: list[Reading] = []
        try:
            async with asyncio.timeout(CHECK_TIMEOUT_S), self._without_waiting():
                finished_checks, next_checks = await self._read(checks[0].patient, checks, readings)
        except Exception:
            if readings:
                await self._database.run(self._finish, readings, (), ())
            raise
        await self._database.run(self._finish, readings, finished_checks, next_checks)

    async def _read(
        self, patient: bytes, checks: Sequence[Check], readings: list[Reading]
    ) -> tuple[list[Check], list[tuple[Check, int]]]:
        """Add each audience's reading. Return the finished checks, and the next ones with their due times.

        One audience's failure spares the others. An unfinished check waits for the node, or for a quorum.
        """
        situation, failure = await self._reader.situation(patient, checks), None
        for audience in audiences_of(situation):
            try:
                if (reading := await self._reader.read(situation, audience)) is not None:
                    readings.append(reading)
            except Refused as refusal:
                failure = refusal
        if failure is not None:
            raise failure
        repairing_ids, now_ms = await self._reader.repairing_ids(situation), self._clock_ms()
        finished_checks, retries = [], []
        for check in checks:
            if situation.waits_for_node(check, repairing_ids):
                retries.append(_retry(check, now_ms, RETRY_MS_MAX))
            elif situation.is_anchored(check):
                if check.asks_access:
                    await self._reader.ask_for_access(situation, check.record)
                finished_checks.append(check)
            elif check.record and check.queued_ms < now_ms - ANCHORING_MS_MAX:
                finished_checks.append(check)
            else:
                retries.append(
                    _retry(check, now_ms, ANCHORING_RETRY_MS_MAX if check.record else RETRY_MS_MAX)
                )
        # A patient's checks run together, so one that is due now would repeat the unfinished ones without a pause.
        earliest_ms = min(now_ms + RETRY_MS_MAX, *(due_ms for _, due_ms in retries)) if retries else 0
        missed = missed_checks(situation, readings, now_ms, repairing_ids)
        return finished_checks, [*retries, *((check, max(due_ms, earliest_ms)) for check, due_ms in missed)]

    def _finish(
        self,
        readings: Sequence[Reading],
        finished_checks: Sequence[Check],
        next_checks: Sequence[tuple[Check, int]],
    ) -> None:
        now_ms = self._clock_ms()
        with self._database.write() as transaction:
            for reading in readings:
                Delivery(transaction, reading, self._review, now_ms).run()
            for check in finished_checks:
                inbox.finish_check(transaction, check)
            for check, due_ms in next_checks:
                inbox.queue_check(transaction, check, due_ms)


def _retry(check: Check, now_ms: int, delay_ms_max: int) -> tuple[Check, int]:
    """Return an unfinished check's next attempt and its due time."""
    delay_ms = min(1_000 << min(check.attempts, 20), delay_ms_max)
    return replace(check, attempts=check.attempts + 1), now_ms + delay_ms


def _read_checks(transaction: DatabaseTransaction, rows: Sequence[sa.Row[Any]]) -> Sequence[Check]:
    return [transaction.unpack(row.value, Check) for row in rows]
