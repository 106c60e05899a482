"""The assignments of devices to patients: functions for `DeviceDatabase.ask` and `DeviceDatabase.change`.

Every change is also appended to the gateway's log and anchored together with the readings.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, Final, NamedTuple

from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.database import list_order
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
from consilium.applications.devices.errors import (
    BOUND_ALREADY,
    BOUND_TO_NOBODY,
    NOT_BOUND,
    NOT_KEPT,
    UNCONFIRMED,
)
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
"""The placeholder that replaces the patient's id in an assignment after the patient is erased."""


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
    """The encrypted part of a device assignment: the patient's id and the sensitivity category of the readings."""

    person: bytes
    sensitivity: int


# --- patients ---------------------------------------------------------------------------------------------------------


def person_of(transaction: DatabaseTransaction, patient_id: bytes) -> PatientRef:
    """Return the reference under which a patient's rows are stored."""
    return transaction.database.patient_ref(patient_id)


def register_patient(transaction: DatabaseTransaction, patient_id: bytes) -> PatientRef:
    """Store a patient's id, so that `identity_of` finds it, and return their reference."""
    patient_ref = person_of(transaction, patient_id)
    transaction.insert_new(
        tables.PATIENTS, {"patient": patient_ref, "identity": transaction.encrypt(patient_ref, patient_id)}
    )
    return patient_ref


def identity_of(transaction: DatabaseTransaction, patient_ref: PatientRef) -> bytes:
    """Return a registered patient's id on the ledger."""
    columns = tables.PATIENTS.c
    return transaction.decrypt(
        transaction.execute(sa.select(columns.identity).where(columns.patient == patient_ref)).scalar_one()
    )


def bindings_of(transaction: DatabaseTransaction, device_id: int) -> tuple[Binding, ...]:
    """Return a device's assignments, oldest first."""
    return tuple(bindings_by_device(transaction, [device_id])[device_id])


def bindings_by_device(
    transaction: DatabaseTransaction, device_ids: Collection[int]
) -> dict[int, list[Binding]]:
    """Return the assignments of each of the devices, oldest first."""
    rows = transaction.execute(_select_bindings(), {"devices": list(device_ids)}).all()
    if len(rows) > 1:
        transaction.load_keys(list({row.patient for row in rows if row.patient}))
    bindings: dict[int, list[Binding]] = {device_id: [] for device_id in device_ids}
    for row in rows:
        patient_id, sensitivity = (
            transaction.unpack(row.details, Holder) if row.details else (ERASED, GENERAL)
        )
        bindings[row.device].append(
            Binding(patient_id, row.since_ms, row.until_ms, row.is_cleared, sensitivity)
        )
    return bindings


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


def bind(transaction: DatabaseTransaction, device_id: int, binding: Binding, now_ms: int) -> None:
    """Assign a device to a patient. Raises `devices.bound_already` if this overlaps another assignment.

    A backdated assignment removes readings that arrived since then from other patients' charts, until
    `DeviceDatabase.take_up` re-evaluates them. For the current patient, a call can move the start earlier or record
    that the memory was cleared.
    """
    devices = tables.DEVICES
    stopped_ms = transaction.execute(
        sa.select(devices.c.revoked_ms).where(devices.c.id == device_id)
    ).scalar()
    for existing_binding in bindings_of(transaction, device_id):
        if existing_binding.until_ms is None and (
            stopped_ms is not None or existing_binding.person == ERASED
        ):
            until_ms = binding.since_ms if stopped_ms is None else stopped_ms
            _write(
                transaction,
                device_id,
                existing_binding._replace(until_ms=max(existing_binding.since_ms, until_ms)),
                now_ms,
            )
    binding = _merge_repeated(transaction, device_id, binding, now_ms)
    existing_bindings = bindings_of(transaction, device_id)
    for existing_binding in existing_bindings:
        ends_before = existing_binding.until_ms is not None and existing_binding.until_ms <= binding.since_ms
        begins_after = binding.until_ms is not None and binding.until_ms <= existing_binding.since_ms
        if not (ends_before or begins_after):
            verb_phrase = "has it" if existing_binding.until_ms is None else "had it at that time"
            raise BOUND_ALREADY(
                f"{label_of(transaction, device_id)}: "
                f"{existing_binding.person.hex() or 'an erased patient'} {verb_phrase}"
            )
    if stopped_ms is not None:
        transaction.execute(devices.update().where(devices.c.id == device_id).values(revoked_ms=None))
    _write(transaction, device_id, binding, now_ms)
    if existing_bindings and binding.since_ms < now_ms:
        columns, entries = tables.READINGS.c, tables.ENTRIES.c
        _unassign_readings(
            transaction,
            device_id,
            now_ms,
            columns.patient != person_of(transaction, binding.person),
            columns.moment_ms < binding.since_ms,
            entries.number == columns.entry,
            entries.minute >= binding.since_ms // MINUTE_MS,
        )


def _merge_repeated(
    transaction: DatabaseTransaction, device_id: int, binding: Binding, now_ms: int
) -> Binding:
    """Trim a new assignment so that it does not overlap the same patient's existing assignments of this device."""
    patient_bindings = [
        existing_binding
        for existing_binding in bindings_of(transaction, device_id)
        if existing_binding.person == binding.person
    ]
    next_binding = next(
        (
            existing_binding
            for existing_binding in patient_bindings
            if existing_binding.since_ms > binding.since_ms
        ),
        None,
    )
    if next_binding is not None and binding.until_ms is None:
        sensitivity = next_binding.sensitivity if binding.sensitivity == GENERAL else binding.sensitivity
        return binding._replace(until_ms=next_binding.since_ms, sensitivity=sensitivity)
    if (
        patient_bindings
        and patient_bindings[-1].until_ms is None
        and patient_bindings[-1].since_ms < binding.since_ms
        and binding.is_cleared
    ):
        _write(transaction, device_id, patient_bindings[-1]._replace(until_ms=binding.since_ms), now_ms)
    return binding


def release(transaction: DatabaseTransaction, device_id: int, until_ms: int, now_ms: int) -> Binding:
    """End a device's current assignment and return it as it was. Raises `devices.not_bound` if there is none.

    Readings taken after a backdated end are removed from the patient's chart. If the end is in the minute in which
    the assignment began, all its readings are removed.
    """
    for binding in bindings_of(transaction, device_id):
        if (
            binding.since_ms // MINUTE_MS <= until_ms // MINUTE_MS
            and binding.until_ms is None
            and binding.person != ERASED
        ):
            until_ms, columns = max(until_ms, binding.since_ms), tables.READINGS.c
            _write(transaction, device_id, binding._replace(until_ms=until_ms), now_ms)
            patient_ref = person_of(transaction, binding.person)
            _unassign_readings(
                transaction, device_id, now_ms, columns.patient == patient_ref, columns.moment_ms >= until_ms
            )
            return binding
    raise NOT_BOUND()


def revoke(transaction: DatabaseTransaction, device_id: int, since_ms: int, now_ms: int) -> None:
    """Revoke a device, so that the readings it sends from `since_ms` are rejected."""
    devices = tables.DEVICES
    transaction.execute(devices.update().where(devices.c.id == device_id).values(revoked_ms=since_ms))
    list_order.update(transaction, [device_id])
    append(transaction, Revoked(names_of(transaction, device_id), since_ms), None, now_ms)


def unconfirmed_devices(transaction: DatabaseTransaction) -> list[int]:
    """Return the devices whose assignments a restore has put in doubt, or whose readings still wait because of that."""
    devices, readings = tables.DEVICES.c, tables.READINGS.c
    in_doubt = sa.select(devices.id).where(devices.unconfirmed_ms.is_not(None))
    waiting = sa.select(readings.device).where(readings.code.is_not(None), readings.code == UNCONFIRMED.code)
    return sorted(transaction.execute(sa.union(in_doubt, waiting)).scalars())


def confirm(transaction: DatabaseTransaction, device_id: int) -> None:
    """Record that a device's assignments are right again after a restore."""
    devices = tables.DEVICES
    transaction.execute(devices.update().where(devices.c.id == device_id).values(unconfirmed_ms=None))


def store_binding(transaction: DatabaseTransaction, device_id: int, binding: Binding) -> PatientRef | None:
    """Write an assignment's rows without a log entry. Return its patient's reference, or None if they were erased."""
    key = {"device": device_id, "since_ms": binding.since_ms}
    transaction.upsert(
        tables.ASSIGNMENTS, {**key, "until_ms": binding.until_ms, "is_cleared": binding.is_cleared}
    )
    if binding.person == ERASED:
        list_order.update(transaction, [device_id])
        return None
    patient_ref = register_patient(transaction, binding.person)
    details = transaction.pack(patient_ref, Holder(binding.person, binding.sensitivity))
    transaction.upsert(tables.HOLDERS, {**key, "patient": patient_ref, "details": details})
    list_order.update(transaction, [device_id])
    reset_silence_checks(transaction, tables.WATCHES.c.patient == patient_ref)
    return patient_ref


def reset_silence_checks(transaction: DatabaseTransaction, condition: sa.ColumnElement[bool]) -> None:
    """Include the monitored patients who match a condition in the next search for silent devices."""
    transaction.execute(tables.WATCHES.update().where(condition).values(check_ms=0))


def _write(transaction: DatabaseTransaction, device_id: int, binding: Binding, now_ms: int) -> None:
    if (patient_ref := store_binding(transaction, device_id, binding)) is not None:
        append(transaction, Bound(names_of(transaction, device_id), *binding), patient_ref, now_ms)


def _unassign_readings(
    transaction: DatabaseTransaction, device_id: int, now_ms: int, *conditions: sa.ColumnElement[bool]
) -> None:
    """Remove the matching readings from their patients' charts, and mark them as taken by an unassigned device."""
    readings, runs, columns = tables.READINGS, tables.RUNS, tables.READINGS.c
    rows = transaction.execute(
        readings.select().where(columns.device == device_id, columns.code.is_(None), *conditions)
    ).all()
    days, changed_days = Days.of(transaction), {}
    for row in rows:
        details = details_of(transaction, row)
        values: dict[str, Any] = {
            "nth": next_rejected_index(transaction, device_id, row.run, row.number),
            "patient": None,
            "code": BOUND_TO_NOBODY.code,
            "details": transaction.pack(None, details._replace(sensitivity=None)),
        }
        transaction.execute(readings.update().where(is_row(row)), values)
        changed_days[Day(row.patient, days.number(row.moment_ms), details.sensitivity or GENERAL)] = now_ms
    reset_silence_checks(transaction, tables.WATCHES.c.patient.in_({row.patient for row in rows}))
    for run_id in {row.run for row in rows}:
        accepted_query = sa.select(columns.number, columns.moment_ms).where(
            columns.device == device_id, columns.run == run_id, columns.nth == 0
        )
        newest_row = transaction.execute(accepted_query.order_by(columns.number.desc()).limit(1)).first()
        is_run = sa.and_(runs.c.device == device_id, runs.c.run == run_id)
        if newest_row is None:
            transaction.execute(runs.delete().where(is_run))
        elif run_id != UNCOUNTED:
            transaction.execute(
                runs.update().where(is_run), {"newest": newest_row.number, "newest_ms": newest_row.moment_ms}
            )
    mark_days(transaction, changed_days, days)


# --- queries ----------------------------------------------------------------------------------------------------------


def device_statuses(
    transaction: DatabaseTransaction, time_ms: int, device_ids: Collection[int] | None = None
) -> Sequence[DeviceStatus]:
    """Return the given devices, or else all, with their patients at `time_ms`, longest silent first."""
    statuses = []
    conditions = () if device_ids is None else (tables.DEVICES.c.id.in_(device_ids),)
    for rows in transaction.pages(tables.DEVICES, *conditions):
        bindings = bindings_by_device(transaction, [row.id for row in rows])
        for row in rows:
            current_bindings = (
                binding for binding in bindings[row.id] if binding.holds(time_ms) and binding.person != ERASED
            )
            patient_id, since_ms = next(
                ((binding.person, binding.since_ms) for binding in current_bindings), (None, None)
            )
            name = transaction.unpack(row.name, str)
            statuses.append(DeviceStatus(row.id, name, row.heard_ms, row.revoked_ms, patient_id, since_ms))
    return sorted(statuses, key=lambda status: (status.quiet_ms, status.name))


def is_stopped(transaction: DatabaseTransaction, device_id: int) -> bool:
    """Return whether a device has been reported as stolen, lost or broken."""
    columns = tables.DEVICES.c
    return (
        transaction.execute(sa.select(columns.revoked_ms).where(columns.id == device_id)).scalar() is not None
    )


def rejection_counts(
    transaction: DatabaseTransaction, device_ids: Sequence[int], since_ms: int
) -> list[tuple[str, str, int]]:
    """Count these devices' rejected readings, as tuples of serial number, error code and count."""
    columns = tables.READINGS.c
    count_query = sa.select(columns.code, sa.func.count().label("total")).where(
        columns.code.is_not(None), columns.moment_ms >= since_ms
    )
    return [
        (label_of(transaction, device_id), row.code, row.total)
        for device_id in device_ids
        for row in sorted(
            transaction.execute(count_query.where(columns.device == device_id).group_by(columns.code))
        )
    ]


def devices_of(transaction: DatabaseTransaction, patient_id: bytes) -> list[int]:
    """Return the devices that are currently assigned to a patient."""
    columns = tables.HOLDERS.c
    query = sa.select(columns.device).where(
        columns.patient == person_of(transaction, patient_id),
        is_holder(),
        tables.ASSIGNMENTS.c.until_ms.is_(None),
    )
    return sorted(transaction.execute(query).scalars())


def entry_of(transaction: DatabaseTransaction, device: str, run: int | None, number: int) -> int:
    """Return a reading's log entry number, in the given run or else the latest run that has it.

    Raises:
        Refused: `devices.unknown_device` or `devices.not_kept`.
    """
    device_id, columns, runs = require_device(transaction, device), tables.READINGS.c, tables.RUNS.c
    newest_first = sa.select(runs.run).where(runs.device == device_id).order_by(runs.run.desc())
    for run_id in transaction.execute(newest_first).scalars().all():
        if number <= codec.UINT_MAX and run in (
            None,
            run_id if run_id == UNCOUNTED else run_id % RUNS_OF_A_MEMORY,
        ):
            stored_sequence_number = stored_number(transaction, SequencePosition(run_id, number))
            query = sa.select(columns.entry).where(
                columns.device == device_id,
                columns.run == run_id,
                columns.number == stored_sequence_number,
                columns.nth == 0,
            )
            if (entry_number := transaction.execute(query).scalar()) is not None:
                return int(entry_number)
    raise NOT_KEPT(f"{device} has sent no reading {number}")
