"""Write each completed day from the database to the patient's chart as an encrypted record.

A day is removed from the due list before its record is written, so data that arrives meanwhile makes it due again.
Each transaction is saved in an outbox before it is sent, so after a crash no day is recorded twice or lost.
"""

from __future__ import annotations

import asyncio
from collections.abc import Coroutine, Iterable, Sequence
from datetime import date
from functools import partial
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from consilium.appkit import ItemId, JobItems, Nature, Retry, nature_of
from consilium.applications.devices.database import alerts, assignments, device_names
from consilium.applications.devices.database.days import (
    Day,
    DayDetails,
    Days,
    gaps,
    is_day,
    readings,
    schedule,
)
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.database.store import DeviceDatabase, Owner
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
from consilium.database import TRANSIENT  # noqa: F401 (its module declares `database.erased`)
from consilium.ledger.api import TRANSACTION_BYTES_MAX, Refused, codec

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction

CONCURRENT_DAYS: Final = 32
"""The number of days that are recorded concurrently."""
DAYS_PER_ROUND_MAX: Final = 256
"""The number of days that one round of the job records, so that new alerts do not wait for a whole night's records."""
RETRY_DELAY_MS: Final = 6 * 60 * 60 * 1000
"""The delay before retrying a day that the ledger rejected."""
DAY_TIMEOUT_S: Final = 300.0
OUTBOX_ENTRY_BYTES_MAX: Final = TRANSACTION_BYTES_MAX + 1_024


class QueuedRecord(codec.Wire, frozen=True):
    """The outbox entry of a daily record.

    `transaction` is empty until it is signed, and `outdated` is the record id of the previous version.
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
    session: Session, database: DeviceDatabase, owner: Owner, now_ms: int
) -> list[DailyRecordResult]:
    """Write the records of all days that are due.

    Call this function while holding `database.exclusive()`, with a session that may write for the institution. Raises
    Refused if the network is unreachable. Nothing is lost, and the next call resumes.
    """
    all_results = await _resume(session, database, now_ms)
    batching_session, retry_ms = _batching(session), now_ms + RETRY_DELAY_MS
    while due_days := await database.ask(partial(_due_days, now_ms=now_ms, limit=CONCURRENT_DAYS)):
        batch_results = await all_of(
            _unless_erased(_record_day(batching_session, database, owner, day, now_ms, retry_ms))
            for day in due_days
        )
        all_results += [day_result for day_result in batch_results if day_result is not None]
    return all_results


async def record_in_job(
    session: Session, database: DeviceDatabase, owner: Owner, now_ms: int, job_items: JobItems
) -> bool:
    """Do a part of the work of `record_due` in a background job, and return whether more days may be due.

    A day that fails stays due until the job retries it.
    """
    batching_session = _batching(session)

    async def record(day: Day) -> None:
        outbox_entry = pending_days.get(day)
        day_result = (
            None if outbox_entry is None else await _resume_day(session, database, day, outbox_entry, now_ms)
        )
        if day_result is None:
            day_result = await _record_day(batching_session, database, owner, day, now_ms, now_ms)
        if (refusal := day_result.refusal) is not None and (day_result.record is None or _may_pass(refusal)):
            raise refusal

    pending_days, limit = (
        dict(await database.ask(_pending_days)),
        await job_items.page_size(DAYS_PER_ROUND_MAX),
    )
    due_days = await database.ask(partial(_due_days, now_ms=now_ms, limit=limit))
    await job_items.for_each(
        [*pending_days, *due_days],
        lambda day: _unless_erased(record(day)),
        lambda day: ItemId(day.person + f" {day.number} {day.sensitivity}".encode(), patient_ref=day.person),
        is_complete=len(due_days) < limit,
        items_at_once=CONCURRENT_DAYS,
        timeout_s=DAY_TIMEOUT_S,
        retry=lambda error: Retry(
            first_s=RETRY_DELAY_MS / 1_000 if isinstance(error, RefusedByLedger) else 1
        ),
        # The ledger may reject a day for ever. Its readings stay, and a later one makes the day due again.
        discard=partial(_discard, session, database),
    )
    return len(due_days) >= limit


async def _discard(session: Session, database: DeviceDatabase, day: Day) -> None:
    """Give up a day, or only its correction if the ledger has its record."""
    outbox_entry = dict(await database.ask(_pending_days)).get(day)
    outbox = Outbox[QueuedRecord](session, _DayOutbox(database, day, session.clock_ms))
    if (
        outbox_entry is not None
        and outbox_entry.transaction
        and await outbox.resume(outbox_entry) is not None
    ):
        await outbox.complete()
    else:
        await database.change(partial(_update_day, day=day, due_ms=None))


def _batching(session: Session) -> Session:
    return Together(
        session.rpc,
        session.genesis,
        session.wallet,
        clock_ms=lambda: session.clock_ms,
        sender=session.identity,
    )


async def all_of[T](coroutines: Iterable[Coroutine[Any, Any, T]]) -> list[T]:
    """Run calls concurrently and wait for all of them, even after an error or cancellation.

    A submitted transaction may still commit, and the next run must not treat it as abandoned.
    """
    tasks = [asyncio.create_task(coroutine) for coroutine in coroutines]
    if tasks:
        try:
            await asyncio.wait(tasks)
        except asyncio.CancelledError:
            await asyncio.wait(tasks)
            raise
    errors = [error for task in tasks if (error := task.exception()) is not None]
    if errors:
        raise errors[0]
    return [task.result() for task in tasks]


async def _unless_erased[T](coroutine: Coroutine[Any, Any, T]) -> T | None:
    """Return a call's result, or None if the patient is erased while it runs."""
    try:
        return await coroutine
    except Refused as refusal:
        if refusal.code != "database.erased":
            raise
        return None


async def _record_day(
    session: Session, database: DeviceDatabase, owner: Owner, day: Day, now_ms: int, retry_ms: int
) -> DailyRecordResult:
    outbox_entry, patient, version = await database.change(lambda transaction: _begin_day(transaction, day))
    content = await database.ask(lambda transaction: content_of(transaction, day))
    zone = Days(owner.zone).zone
    bundle_bytes = await asyncio.to_thread(
        daily_record.build_record, content, patient, owner.who, zone, now_ms
    )

    payload = Payload(bundle_bytes, daily_record.header(content), (day.sensitivity,), outbox_entry.record)
    outbox = Outbox[QueuedRecord](session, _DayOutbox(database, day, retry_ms))
    try:
        await outbox.run(
            lambda persist: import_records(session, patient, [payload], keep_last=persist, unsorted=True),
            partial(QueuedRecord, outbox_entry.record, outbox_entry.outdated),
        )
    except Refused as refusal:
        if outbox.pending is not None or _is_outage(refusal):
            raise
        await database.change(lambda transaction: _postpone(transaction, day, retry_ms))
        return DailyRecordResult(patient, content.day, None, version, refusal)
    return await _complete(session, database, outbox, day, outbox_entry)


async def _resume(session: Session, database: DeviceDatabase, now_ms: int) -> list[DailyRecordResult]:
    """Resume the days that an earlier run left pending, and return those whose correction was rejected."""
    results = [
        await _resume_day(session, database, day, outbox_entry, now_ms)
        for day, outbox_entry in await database.ask(_pending_days)
    ]
    return [day_result for day_result in results if day_result is not None and day_result.refusal is not None]


async def _resume_day(
    session: Session, database: DeviceDatabase, day: Day, outbox_entry: QueuedRecord, now_ms: int
) -> DailyRecordResult | None:
    """Complete a pending day if its record has committed. Otherwise make it due again, and return None."""
    outbox = Outbox[QueuedRecord](session, _DayOutbox(database, day, now_ms))
    if not outbox_entry.transaction:
        await database.change(partial(_postpone, day=day, until_ms=now_ms))
    elif await outbox.resume(outbox_entry) is not None:
        return await _unless_erased(_complete(session, database, outbox, day, outbox_entry))
    return None


async def _complete(
    session: Session,
    database: DeviceDatabase,
    outbox: Outbox[QueuedRecord],
    day: Day,
    outbox_entry: QueuedRecord,
) -> DailyRecordResult:
    """Mark a committed daily record as the correction of that day's previous record, and remove its outbox entry.

    If the ledger may accept a rejected correction later, the entry stays, so that the chart does not keep both records.
    """
    rejection = None
    try:
        if outbox_entry.outdated is not None and await corrections.can_correct(session):
            await corrections.correct(session, {outbox_entry.record: outbox_entry.outdated})
    except Refused as refusal:
        if _is_outage(refusal):
            raise
        rejection = refusal
    if rejection is None or not _may_pass(rejection):
        await outbox.complete()
    _, version, patient = await database.ask(partial(_latest_version, day=day))
    return DailyRecordResult(patient, date.fromordinal(day.number), outbox_entry.record, version, rejection)


def _may_pass(rejection: Refused) -> bool:
    """Return whether a correction was rejected for another reason than the state of its two records."""
    return not rejection.code.startswith(("corrections.", "erasure."))


def _is_outage(refusal: Refused) -> bool:
    """Return whether a day should wait for an error. A full quota may last for months, so that day is postponed."""
    if isinstance(refusal, RefusedByLedger) or refusal.code == "quota.patient_full":
        return False
    return nature_of(refusal) is not Nature.FINAL


class _DayOutbox(NamedTuple):
    """Stores the outbox entry of one daily record. If its transaction has no effect, the record is attempted again at
    `retry_ms`.
    """

    database: DeviceDatabase
    day: Day
    retry_ms: int

    async def save(self, going: QueuedRecord) -> None:
        await self.database.change(partial(_save_outbox_entry, day=self.day, outbox_entry=going))

    async def settle(self, going: QueuedRecord, outcome: Outcome) -> None:
        if outcome == "committed":
            await self.database.change(partial(_mark_recorded, day=self.day, record_id=going.record))
        else:
            await self.database.change(partial(_postpone, day=self.day, until_ms=self.retry_ms))


# --- rows -------------------------------------------------------------------------------------------------------------


def content_of(transaction: DatabaseTransaction, day: Day) -> daily_record.DayContent:
    """Load the readings, gaps and alerts of one day."""
    days = Days.of(transaction)
    since_ms, until_ms = days.bounds(day.number)
    day_readings = readings(transaction, day.person, since_ms, until_ms, day.sensitivity)
    day_alerts = alerts.alerts_of(transaction, day.person, since_ms, until_ms, day.sensitivity)
    names_by_device = {
        stored_reading.device: device_names.names_of(transaction, stored_reading.device)
        for stored_reading in day_readings
    }
    return daily_record.DayContent(
        date.fromordinal(day.number),
        since_ms,
        until_ms,
        day_readings,
        gaps(transaction, day_readings),
        [alert for alert in day_alerts if alert.is_for_chart],
        names_by_device,
    )


def _due_days(transaction: DatabaseTransaction, now_ms: int, limit: int) -> Sequence[Day]:
    columns = tables.DAYS.c
    query = (
        tables.DAYS.select().where(columns.due_ms <= now_ms, columns.going.is_(None)).order_by(columns.due_ms)
    )
    return [_day_of(transaction, row) for row in transaction.execute(query.limit(limit))]


def _pending_days(transaction: DatabaseTransaction) -> list[tuple[Day, QueuedRecord]]:
    rows = transaction.execute(tables.DAYS.select().where(tables.DAYS.c.going.is_not(None)))
    return [
        (
            _day_of(transaction, row),
            codec.decode(transaction.decrypt(row.going), QueuedRecord, OUTBOX_ENTRY_BYTES_MAX),
        )
        for row in rows
    ]


def _day_of(transaction: DatabaseTransaction, row: sa.Row[Any]) -> Day:
    return Day(row.patient, row.day, transaction.unpack(row.details, DayDetails).sensitivity)


def _require_day_row(transaction: DatabaseTransaction, day: Day) -> sa.Row[Any]:
    """Return a day's row. Raises Refused `database.erased` if its patient has been erased."""
    row = transaction.execute(tables.DAYS.select().where(is_day(transaction, day))).first()
    if row is None:
        raise Refused("database.erased")
    return row


def _update_day(transaction: DatabaseTransaction, day: Day, **values: object) -> None:
    transaction.execute(tables.DAYS.update().where(is_day(transaction, day)), values)


def _latest_version(transaction: DatabaseTransaction, day: Day) -> tuple[bytes | None, int, bytes]:
    """Return the day's latest record, its version and the patient."""
    row = _require_day_row(transaction, day)
    return (
        transaction.unpack(row.details, DayDetails).record,
        row.version,
        assignments.identity_of(transaction, day.person),
    )


def _begin_day(transaction: DatabaseTransaction, day: Day) -> tuple[QueuedRecord, bytes, int]:
    previous_record_id, version, patient = _latest_version(transaction, day)
    outbox_entry = QueuedRecord(new_id(), previous_record_id)
    _update_day(
        transaction, day, due_ms=None, going=transaction.encrypt(day.person, codec.encode(outbox_entry))
    )
    return outbox_entry, patient, version


def _save_outbox_entry(transaction: DatabaseTransaction, day: Day, outbox_entry: QueuedRecord) -> None:
    _require_day_row(transaction, day)  # Encrypting for an erased patient would create a new key.
    _update_day(transaction, day, going=transaction.encrypt(day.person, codec.encode(outbox_entry)))


def _mark_recorded(transaction: DatabaseTransaction, day: Day, record_id: bytes) -> None:
    version = _require_day_row(transaction, day).version + 1
    _update_day(
        transaction,
        day,
        going=None,
        version=version,
        details=transaction.pack(day.person, DayDetails(day.sensitivity, record_id)),
    )


def _postpone(transaction: DatabaseTransaction, day: Day, until_ms: int) -> None:
    _update_day(transaction, day, going=None)
    schedule(transaction, day, until_ms)
