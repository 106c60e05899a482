"""The assignments of devices to patients: functions for `DeviceDatabase.ask` and `DeviceDatabase.change`.

Every change is also appended to the gateway's log and anchored together with the readings.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.database.days import Day, Days, mark_days
from consilium.applications.devices.database.device_names import label_of, names_of, require_device
from consilium.applications.devices.database.log import append
from consilium.applications.devices.database.reading_rows import (
    details_of,
    is_row,
    next_rejected_index,
    stored_number,
)
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.errors import BOUND_ALREADY, BOUND_TO_NOBODY, NOT_BOUND, NOT_KEPT
from consilium.applications.devices.model.acceptance import (
    RUNS_OF_A_MEMORY,
    UNCOUNTED,
    Binding,
    SequencePosition,
)
from consilium.applications.devices.model.entries import Bound, Revoked
from consilium.contracts.api import GENERAL
from consilium.ledger.api import codec

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction, PatientRef

ERASED: Final = b""
"""The patient of an assignment after their erasure."""


class DeviceStatus(NamedTuple):
    """A device and its current patient, or None if it is unassigned. `heard_ms` is when it last sent data."""

    device: int
    name: str
    heard_ms: int | None
    revoked_ms: int | None
    person: bytes | None
    since_ms: int | None

    @property
    def quiet_ms(self) -> int:
        """When the device's silence began: its last contact or the start of this assignment, whichever is later."""
        return max(self.heard_ms or 0, self.since_ms or 0)


class Holder(NamedTuple):
    """The encrypted part of an assignment."""

    person: bytes
    sensitivity: int


# --- patients ---------------------------------------------------------------------------------------------------------


def person_of(transaction: DatabaseTransaction, who: bytes) -> PatientRef:
    """Return the reference under which a patient's rows are stored."""
    return transaction.database.patient_ref(who)


def register_patient(transaction: DatabaseTransaction, who: bytes) -> PatientRef:
    """Store a patient's id, so that `identity_of` finds it, and return their reference."""
    person = person_of(transaction, who)
    transaction.insert_new(tables.PATIENTS, {"patient": person, "identity": transaction.encrypt(person, who)})
    return person


def identity_of(transaction: DatabaseTransaction, person: PatientRef) -> bytes:
    """Return a registered patient's id on the ledger."""
    c = tables.PATIENTS.c
    return transaction.decrypt(
        transaction.execute(sa.select(c.identity).where(c.patient == person)).scalar_one()
    )


def bindings_of(transaction: DatabaseTransaction, device: int) -> tuple[Binding, ...]:
    """Return a device's assignments, oldest first."""
    return tuple(bindings_by_device(transaction, [device])[device])


def bindings_by_device(
    transaction: DatabaseTransaction, devices: Collection[int]
) -> dict[int, list[Binding]]:
    """Return the assignments of each of the devices, oldest first."""
    rows = transaction.execute(_select_bindings(), {"devices": list(devices)}).all()
    if len(rows) > 1:
        transaction.load_keys(list({row.patient for row in rows if row.patient}))
    found: dict[int, list[Binding]] = {device: [] for device in devices}
    for row in rows:
        who, sensitivity = transaction.unpack(row.details, Holder) if row.details else (ERASED, GENERAL)
        found[row.device].append(Binding(who, row.since_ms, row.until_ms, row.is_cleared, sensitivity))
    return found


@cache
def _select_bindings() -> sa.Executable:
    periods, holders = tables.ASSIGNMENTS, tables.HOLDERS
    query = sa.select(periods, holders.c.patient, holders.c.details).outerjoin(holders, is_holder())
    return query.where(periods.c.device.in_(sa.bindparam("devices", expanding=True))).order_by(
        periods.c.since_ms
    )


def is_holder() -> sa.ColumnElement[bool]:
    """Return the condition that joins an assignment with its patient."""
    periods, holders = tables.ASSIGNMENTS.c, tables.HOLDERS.c
    return sa.and_(holders.device == periods.device, holders.since_ms == periods.since_ms)


# --- changes ----------------------------------------------------------------------------------------------------------


def bind(transaction: DatabaseTransaction, device: int, binding: Binding, now_ms: int) -> None:
    """Assign a device to a patient. Raises `devices.bound_already` if this overlaps another assignment.

    A backdated assignment removes readings that arrived since then from other patients' charts, until
    `DeviceDatabase.take_up` re-evaluates them. For the current patient, a call can move the start earlier or record
    that the memory was cleared.
    """
    devices = tables.DEVICES
    stopped_ms = transaction.execute(sa.select(devices.c.revoked_ms).where(devices.c.id == device)).scalar()
    for one in bindings_of(transaction, device):
        if one.until_ms is None and (stopped_ms is not None or one.person == ERASED):
            until_ms = binding.since_ms if stopped_ms is None else stopped_ms
            _write(transaction, device, one._replace(until_ms=max(one.since_ms, until_ms)), now_ms)
    binding = _merge_repeated(transaction, device, binding, now_ms)
    earlier = bindings_of(transaction, device)
    for one in earlier:
        ends_before = one.until_ms is not None and one.until_ms <= binding.since_ms
        begins_after = binding.until_ms is not None and binding.until_ms <= one.since_ms
        if not (ends_before or begins_after):
            had = "has it" if one.until_ms is None else "had it at that time"
            raise BOUND_ALREADY(
                f"{label_of(transaction, device)}: {one.person.hex() or 'an erased patient'} {had}"
            )
    if stopped_ms is not None:
        transaction.execute(devices.update().where(devices.c.id == device).values(revoked_ms=None))
    _write(transaction, device, binding, now_ms)
    if earlier and binding.since_ms < now_ms:
        c, entries = tables.READINGS.c, tables.ENTRIES.c
        _take_out(
            transaction,
            device,
            now_ms,
            c.patient != person_of(transaction, binding.person),
            c.moment_ms < binding.since_ms,
            entries.number == c.entry,
            entries.minute >= binding.since_ms // MINUTE_MS,
        )


def _merge_repeated(transaction: DatabaseTransaction, device: int, binding: Binding, now_ms: int) -> Binding:
    """Reduce a repeated assignment to the same patient to the period that is new."""
    own = [one for one in bindings_of(transaction, device) if one.person == binding.person]
    after = next((one for one in own if one.since_ms > binding.since_ms), None)
    if after is not None and binding.until_ms is None:
        sensitivity = after.sensitivity if binding.sensitivity == GENERAL else binding.sensitivity
        return binding._replace(until_ms=after.since_ms, sensitivity=sensitivity)
    if own and own[-1].until_ms is None and own[-1].since_ms < binding.since_ms and binding.is_cleared:
        _write(transaction, device, own[-1]._replace(until_ms=binding.since_ms), now_ms)
    return binding


def release(transaction: DatabaseTransaction, device: int, until_ms: int, now_ms: int) -> Binding:
    """End a device's current assignment and return it as it was. Raises `devices.not_bound` if there is none.

    Readings taken after a backdated end are removed from the patient's chart. If the end is in the minute in which
    the assignment began, all its readings are removed.
    """
    for one in bindings_of(transaction, device):
        if (
            one.since_ms // MINUTE_MS <= until_ms // MINUTE_MS
            and one.until_ms is None
            and one.person != ERASED
        ):
            until_ms, c = max(until_ms, one.since_ms), tables.READINGS.c
            _write(transaction, device, one._replace(until_ms=until_ms), now_ms)
            person = person_of(transaction, one.person)
            _take_out(transaction, device, now_ms, c.patient == person, c.moment_ms >= until_ms)
            return one
    raise NOT_BOUND()


def revoke(transaction: DatabaseTransaction, device: int, since_ms: int, now_ms: int) -> None:
    """Revoke a device, so that the readings it sends from `since_ms` are rejected."""
    devices = tables.DEVICES
    transaction.execute(devices.update().where(devices.c.id == device).values(revoked_ms=since_ms))
    append(transaction, Revoked(names_of(transaction, device), since_ms), None, now_ms)


def store_binding(transaction: DatabaseTransaction, device: int, binding: Binding) -> PatientRef | None:
    """Write an assignment's rows without a log entry. Return its patient's reference, or None if they were erased."""
    key = {"device": device, "since_ms": binding.since_ms}
    transaction.upsert(
        tables.ASSIGNMENTS, {**key, "until_ms": binding.until_ms, "is_cleared": binding.is_cleared}
    )
    if binding.person == ERASED:
        return None
    person = register_patient(transaction, binding.person)
    details = transaction.pack(person, Holder(binding.person, binding.sensitivity))
    transaction.upsert(tables.HOLDERS, {**key, "patient": person, "details": details})
    return person


def _write(transaction: DatabaseTransaction, device: int, binding: Binding, now_ms: int) -> None:
    if (person := store_binding(transaction, device, binding)) is not None:
        append(transaction, Bound(names_of(transaction, device), *binding), person, now_ms)


def _take_out(
    transaction: DatabaseTransaction, device: int, now_ms: int, *conditions: sa.ColumnElement[bool]
) -> None:
    """Remove the matching readings from their patients' charts, and mark them as taken by an unassigned device."""
    readings, runs, c = tables.READINGS, tables.RUNS, tables.READINGS.c
    rows = transaction.execute(
        readings.select().where(c.device == device, c.code.is_(None), *conditions)
    ).all()
    days, changed = Days.of(transaction), {}
    for row in rows:
        details = details_of(transaction, row)
        values: dict[str, Any] = {
            "nth": next_rejected_index(transaction, device, row.run, row.number),
            "patient": None,
            "code": BOUND_TO_NOBODY.code,
            "details": transaction.pack(None, details._replace(sensitivity=None)),
        }
        transaction.execute(readings.update().where(is_row(row)), values)
        changed[Day(row.patient, days.number(row.moment_ms), details.sensitivity or GENERAL)] = now_ms
    for run in {row.run for row in rows}:
        accepted = sa.select(c.number, c.moment_ms).where(c.device == device, c.run == run, c.nth == 0)
        newest = transaction.execute(accepted.order_by(c.number.desc()).limit(1)).first()
        is_run = sa.and_(runs.c.device == device, runs.c.run == run)
        if newest is None:
            transaction.execute(runs.delete().where(is_run))
        elif run != UNCOUNTED:
            transaction.execute(
                runs.update().where(is_run), {"newest": newest.number, "newest_ms": newest.moment_ms}
            )
    mark_days(transaction, changed, days)


# --- queries ----------------------------------------------------------------------------------------------------------


def held(transaction: DatabaseTransaction, time_ms: int) -> Sequence[DeviceStatus]:
    """Return all devices with their patients at `time_ms`, longest silent first."""
    found = []
    for rows in transaction.pages(tables.DEVICES):
        bindings = bindings_by_device(transaction, [row.id for row in rows])
        for row in rows:
            current = (one for one in bindings[row.id] if one.holds(time_ms) and one.person != ERASED)
            who, since_ms = next(((one.person, one.since_ms) for one in current), (None, None))
            name = transaction.unpack(row.name, str)
            found.append(DeviceStatus(row.id, name, row.heard_ms, row.revoked_ms, who, since_ms))
    return sorted(found, key=lambda one: (one.quiet_ms, one.name))


def is_stopped(transaction: DatabaseTransaction, device: int) -> bool:
    """Return whether a device has been reported as stolen, lost or broken."""
    c = tables.DEVICES.c
    return transaction.execute(sa.select(c.revoked_ms).where(c.id == device)).scalar() is not None


def refused(
    transaction: DatabaseTransaction, devices: Sequence[int], since_ms: int
) -> list[tuple[str, str, int]]:
    """Count these devices' rejected readings, as tuples of serial number, error code and count."""
    c = tables.READINGS.c
    counts = sa.select(c.code, sa.func.count().label("total")).where(
        c.code.is_not(None), c.moment_ms >= since_ms
    )
    return [
        (label_of(transaction, device), row.code, row.total)
        for device in devices
        for row in sorted(transaction.execute(counts.where(c.device == device).group_by(c.code)))
    ]


def devices_of(transaction: DatabaseTransaction, who: bytes) -> list[int]:
    """Return the devices that are currently assigned to a patient."""
    c = tables.HOLDERS.c
    query = sa.select(c.device).where(
        c.patient == person_of(transaction, who), is_holder(), tables.ASSIGNMENTS.c.until_ms.is_(None)
    )
    return sorted(transaction.execute(query).scalars())


def entry_of(transaction: DatabaseTransaction, device: str, run: int | None, number: int) -> int:
    """Return a reading's log entry number, in the given run or else the latest run that has it.

    Raises:
        Refused: `devices.unknown_device` or `devices.not_kept`.
    """
    known, c, runs = require_device(transaction, device), tables.READINGS.c, tables.RUNS.c
    newest_first = sa.select(runs.run).where(runs.device == known).order_by(runs.run.desc())
    for one in transaction.execute(newest_first).scalars().all():
        if number <= codec.UINT_MAX and run in (None, one if one == UNCOUNTED else one % RUNS_OF_A_MEMORY):
            stored = stored_number(transaction, SequencePosition(one, number))
            query = sa.select(c.entry).where(c.device == known, c.run == one, c.number == stored, c.nth == 0)
            if (entry := transaction.execute(query).scalar()) is not None:
                return int(entry)
    raise NOT_KEPT(f"{device} has sent no reading {number}")
