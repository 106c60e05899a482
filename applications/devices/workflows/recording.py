"""Write each completed day from the local database to the patient's chart as an encrypted record.

A day is removed from the due list before its record is written, so data that arrives meanwhile makes it due again.
Each transaction is saved in an outbox before it is sent, so after a crash no day is recorded twice or lost.
"""

from __future__ import annotations

import asyncio
import sqlite3
from collections.abc import Coroutine, Iterable, Sequence
from datetime import date
from functools import partial
from typing import Any, Final, NamedTuple, TypeVar

from consilium.applications.devices.store import alerts, assignments
from consilium.applications.devices.store.database import DeviceDatabase, Owner
from consilium.applications.devices.store.days import Day, Days, gaps, readings
from consilium.applications.devices.workflows import daily_record
from consilium.client import (
    Outbox,
    Outcome,
    Payload,
    RefusedByLedger,
    Session,
    Together,
    corrections,
    import_records,
    new_id,
)
from consilium.ledger.api import TRANSACTION_BYTES_MAX, Refused, codec

CONCURRENT_DAYS: Final = 32
"""The number of days that are recorded concurrently."""
RETRY_DELAY_MS: Final = 6 * 60 * 60 * 1000
"""The delay before retrying a day that the ledger rejected."""
OUTAGE_PREFIXES: Final = frozenset({"custodian", "mempool", "rpc", "transaction", "vault"})
"""Prefixes of error codes that indicate a problem with the network rather than with one day's record."""
GOING_BYTES_MAX: Final = TRANSACTION_BYTES_MAX + 1_024

_T = TypeVar("_T")


class Going(codec.Wire, frozen=True):
    """The outbox entry of a daily record.

    `transaction` is empty until signed, and `outdated` is the previous version.
    """

    record: codec.Bytes16
    outdated: codec.Bytes16 | None
    transaction: bytes = b""


class DailyRecordResult(NamedTuple):
    """The result for one day. `refusal` says why there is no record, or why it did not replace the previous version."""

    patient: bytes
    day: date
    record: bytes | None
    version: int
    refusal: Refused | None = None


async def record_due(
    session: Session, book: DeviceDatabase, owner: Owner, now_ms: int
) -> list[DailyRecordResult]:
    """Record all days that are due. Call it under `Book.alone`, with a session that may write for the institution.

    Raises Refused if the network is unreachable. Nothing is lost, and the next call resumes.
    """
    found = await _resume(session, book, now_ms)
    together = Together(
        session.rpc,
        session.genesis,
        session.wallet,
        clock_ms=lambda: session.clock_ms,
        sender=session.identity,
    )
    while due := await book.ask(lambda file: _due(file, now_ms)):
        found += await all_of(_record(together, book, owner, day, now_ms) for day in due)
    return found


async def all_of(calls: Iterable[Coroutine[Any, Any, _T]]) -> list[_T]:
    """Run calls concurrently and wait for all of them, even after an error or cancellation.

    A submitted transaction may still commit, and the next run must not treat it as abandoned.
    """
    tasks = [asyncio.create_task(one) for one in calls]
    if tasks:
        try:
            await asyncio.wait(tasks)
        except asyncio.CancelledError:
            await asyncio.wait(tasks)
            raise
    errors = [error for one in tasks if (error := one.exception()) is not None]
    if errors:
        raise errors[0]
    return [one.result() for one in tasks]


async def _record(
    session: Session, book: DeviceDatabase, owner: Owner, day: Day, now_ms: int
) -> DailyRecordResult:
    going, patient, version = await book.change(lambda file: _begin(file, day))
    content = await book.ask(lambda file: content_of(file, day))
    zone = Days(owner.zone).zone
    raw = await asyncio.to_thread(daily_record.record, content, patient, owner.who, zone, now_ms)

    payload = Payload(raw, daily_record.header(content), (day.sensitivity,), going.record)
    outbox = Outbox[Going](session, _DayOutbox(book, day, now_ms + RETRY_DELAY_MS))
    try:
        await outbox.run(
            lambda keep: import_records(session, patient, [payload], keep_last=keep, unsorted=True),
            partial(Going, going.record, going.outdated),
        )
    except Refused as refusal:
        if outbox.pending is not None or _is_outage(refusal):
            raise
        await book.change(lambda file: _put_off(file, day, now_ms + RETRY_DELAY_MS))
        return DailyRecordResult(patient, content.day, None, version, refusal)
    return await _complete(session, book, outbox, day, going)


async def _resume(session: Session, book: DeviceDatabase, now_ms: int) -> list[DailyRecordResult]:
    """Resume the days that an earlier run left pending, and return those whose correction was rejected."""
    found = []
    for day, going in await book.ask(_going):
        outbox = Outbox[Going](session, _DayOutbox(book, day, now_ms))
        if not going.transaction:
            await book.change(partial(_put_off, day=day, until_ms=now_ms))
        elif await outbox.resume(going) is not None:
            found.append(await _complete(session, book, outbox, day, going))
    return [one for one in found if one.refusal is not None]


async def _complete(
    session: Session, book: DeviceDatabase, outbox: Outbox[Going], day: Day, going: Going
) -> DailyRecordResult:
    """Replace the previous version with the committed record. The day counts as recorded even if that is rejected."""
    rejection = None
    try:
        if going.outdated is not None and await corrections.can_correct(session):
            await corrections.correct(session, {going.record: going.outdated})
    except Refused as refusal:
        if _is_outage(refusal):
            raise
        rejection = refusal
    await outbox.complete()
    _, version, patient = await book.ask(partial(_latest, day=day))
    return DailyRecordResult(patient, date.fromordinal(day.number), going.record, version, rejection)


def _is_outage(refusal: Refused) -> bool:
    return not isinstance(refusal, RefusedByLedger) and refusal.code.partition(".")[0] in OUTAGE_PREFIXES


class _DayOutbox(NamedTuple):
    """The outbox store of one day. If its transaction has no effect, the day is due again at `retry_ms`."""

    book: DeviceDatabase
    day: Day
    retry_ms: int

    async def save(self, going: Going) -> None:
        await self.book.change(partial(_note, day=self.day, going=going))

    async def settle(self, going: Going, outcome: Outcome) -> None:
        if outcome == "committed":
            await self.book.change(partial(_done, day=self.day, record=going.record))
        else:
            await self.book.change(partial(_put_off, day=self.day, until_ms=self.retry_ms))


# --- rows -------------------------------------------------------------------------------------------------------------


def content_of(file: sqlite3.Connection, day: Day) -> daily_record.Content:
    """Load the readings, gaps and alerts of one day."""
    days = Days.of(file)
    since_ms, until_ms = days.bounds(day.number)
    kept = readings(file, day.person, since_ms, until_ms, day.sensitivity)
    own = alerts.alerts_of(file, day.person, since_ms, until_ms, day.sensitivity)
    names = {one.device: assignments.names_of(file, one.device) for one in kept}
    return daily_record.Content(
        date.fromordinal(day.number), since_ms, until_ms, kept, gaps(file, kept), own, names
    )


def _due(file: sqlite3.Connection, now_ms: int) -> Sequence[Day]:
    asked = "SELECT person, day, sensitivity FROM days WHERE due_ms <= ? AND going IS NULL ORDER BY due_ms LIMIT ?"
    return [Day._make(row) for row in file.execute(asked, (now_ms, CONCURRENT_DAYS))]


def _going(file: sqlite3.Connection) -> list[tuple[Day, Going]]:
    asked = "SELECT person, day, sensitivity, going FROM days WHERE going IS NOT NULL"
    return [(Day._make(row[:3]), codec.decode(row[3], Going, GOING_BYTES_MAX)) for row in file.execute(asked)]


def _latest(file: sqlite3.Connection, day: Day) -> tuple[bytes | None, int, bytes]:
    """Return the day's latest record, its version and the patient."""
    asked = """SELECT record, version, who FROM days JOIN people ON people.id = person
        WHERE person = ? AND day = ? AND sensitivity = ?"""
    record, version, patient = file.execute(asked, day).fetchone()
    return record, version, patient


def _begin(file: sqlite3.Connection, day: Day) -> tuple[Going, bytes, int]:
    outdated, version, patient = _latest(file, day)
    going = Going(new_id(), outdated)
    said = "UPDATE days SET due_ms = NULL, going = ? WHERE person = ? AND day = ? AND sensitivity = ?"
    file.execute(said, (codec.encode(going), *day))
    return going, patient, version


def _note(file: sqlite3.Connection, day: Day, going: Going) -> None:
    said = "UPDATE days SET going = ? WHERE person = ? AND day = ? AND sensitivity = ?"
    file.execute(said, (codec.encode(going), *day))


def _done(file: sqlite3.Connection, day: Day, record: bytes) -> None:
    said = """UPDATE days SET going = NULL, record = ?, version = version + 1
        WHERE person = ? AND day = ? AND sensitivity = ?"""
    file.execute(said, (record, *day))


def _put_off(file: sqlite3.Connection, day: Day, until_ms: int) -> None:
    said = """UPDATE days SET going = NULL, due_ms = COALESCE(due_ms, ?)
        WHERE person = ? AND day = ? AND sensitivity = ?"""
    file.execute(said, (until_ms, *day))
