"""Write a batch of incoming readings within one database transaction.

`acceptance` decides each reading's outcome. This module appends a log entry for new data, stores the reading under
its device, run and number, and schedules the patient's daily record. Rejected readings are kept in case an
assignment is recorded later, up to a limit per device because senders are not authenticated.

The state of the batch's devices is loaded together and new rows are written together, so a new reading from a known
device needs no statement of its own.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from functools import cache
from typing import TYPE_CHECKING, Any, Final

import msgspec

from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.database import list_order
from consilium.applications.devices.database.alerts import (
    ReadingPosition,
    check_threshold,
    report_waiting_reading,
    rules_by_person,
)
from consilium.applications.devices.database.assignments import ERASED, bindings_by_device, identity_of
from consilium.applications.devices.database.days import Day, Days, ReadingFlag, mark_days
from consilium.applications.devices.database.device_names import (
    devices_named,
    label_of,
    recognise,
    senders_of,
)
from consilium.applications.devices.database.erased_accounts import erased_among
from consilium.applications.devices.database.log import Content, LogWriter, content_row
from consilium.applications.devices.database.reading_rows import (
    ReadingDetails,
    details_of,
    is_row,
    next_rejected_index,
    run_row,
    stored_number,
)
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.errors import (
    BOUND_TO_NOBODY,
    IN_THE_FUTURE,
    UNCONFIRMED,
    WHOSE_IS_UNKNOWN,
)
from consilium.applications.devices.model import acceptance
from consilium.applications.devices.model.acceptance import (
    UNCOUNTED,
    Binding,
    Clock,
    DeviceState,
    Outcome,
    Run,
    SequencePosition,
    Verdict,
)
from consilium.applications.devices.model.alert_rules import ThresholdRule
from consilium.applications.devices.model.entries import Came, Compared
from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.contracts.api import GENERAL

if TYPE_CHECKING:
    from consilium.applications.devices.model.alert_rules import Rule
    from consilium.database import DatabaseTransaction, PatientRef

REFUSED_KEPT_MAX: Final = 10_000
"""The maximum number of rejected readings stored per device. Further ones are only reported to the sender."""
REFUSED_ALIKE_MAX: Final = 100
"""The maximum number of rejected readings with the same sequence number that are checked for duplicates."""

_UNASSIGNED: Final = (BOUND_TO_NOBODY.code, WHOSE_IS_UNKNOWN.code, UNCONFIRMED.code)


def take(
    transaction: DatabaseTransaction, messages: Sequence[Reading | ClockNote], now_ms: int
) -> list[Outcome | None]:
    """Store readings and clock comparisons, and return their outcomes. See `DeviceDatabase.take`."""
    senders = list(dict.fromkeys(message.device for message in messages))
    devices_by_name = devices_named(transaction, {name for names in senders for name in names})
    devices_by_sender: dict[Names, int] = {}
    pending_devices: set[int] = set()
    for names in senders:
        registered_name = min(devices_by_name.keys() & names, default=None)
        devices_by_sender[names] = (
            recognise(transaction, names, pending_devices)
            if registered_name is None
            else devices_by_name[registered_name]
        )
        pending_devices.add(devices_by_sender[names])
    batch = _Batch(transaction, pending_devices, now_ms)
    outcomes = [
        batch.receive(batch.devices[devices_by_sender[message.device]], message, now_ms)
        for message in messages
    ]
    batch.finish()
    return outcomes


def stored_entries(
    transaction: DatabaseTransaction, readings: Sequence[Reading], now_ms: int
) -> list[int | None]:
    """Return the log entry of the stored reading with the same time and values as each of these, or None."""
    device_ids = senders_of(transaction, {reading.device for reading in readings})
    batch = _Batch(transaction, set(device_ids.values()), now_ms)

    def entry_of(reading: Reading) -> int | None:
        device = batch.devices[device_ids[reading.device]]
        outcome, _ = acceptance.take(reading, now_ms, device)
        for row in batch.rows_at(device, outcome.position):
            stored = details_of(transaction, row).reading
            if stored.taken_ms == reading.taken_ms and acceptance.same_values(stored.values, reading.values):
                return int(row.entry)
        return None

    return [entry_of(reading) if reading.device in device_ids else None for reading in readings]


def unassigned_entries(transaction: DatabaseTransaction, device_id: int) -> list[int]:
    """Return the log entries of a device's readings that were rejected for lack of a known patient, oldest first."""
    columns = tables.READINGS.c
    query = sa.select(columns.entry).where(
        columns.device == device_id, columns.code.is_not(None), columns.code.in_(_UNASSIGNED)
    )
    return sorted(transaction.execute(query).scalars())


def take_up(transaction: DatabaseTransaction, device_id: int, entry_numbers: Sequence[int]) -> int:
    """Re-evaluate readings from `unassigned_entries`, and return how many are accepted."""
    batch, columns, log = _Batch(transaction, [device_id], 0), tables.READINGS.c, tables.ENTRIES.c
    query = sa.select(tables.READINGS, log.minute).where(
        log.number == columns.entry, columns.code.in_(_UNASSIGNED)
    )
    accepted_count = 0
    for (
        entry_number
    ) in entry_numbers:  # Accepting one reading may delete a later one, so each is read when its turn comes.
        if (row := transaction.execute(query.where(columns.entry == entry_number)).first()) is not None:
            accepted_count += batch.reconsider(batch.devices[device_id], row)
    batch.finish()
    return accepted_count


class _Device:
    """The state of one device during a batch. Implements `acceptance.DeviceHistory`."""

    __slots__ = ("_batch", "changed_runs", "heard_ms", "id", "rejected", "runs", "state")

    def __init__(self, batch: _Batch, row: sa.Row[Any], bindings: Sequence[Binding]) -> None:
        self._batch = batch
        self.id: int = row.id
        self.state = DeviceState(
            bindings, row.revoked_ms, Clock(row.moved_ms, row.is_noted), row.run, row.unconfirmed_ms
        )
        self.heard_ms: int = row.heard_ms or 0
        self.rejected = 0
        self.runs: dict[int, Run | None] = {}
        self.changed_runs: dict[int, Run] = {}

    def run(self, run: int) -> Run | None:
        """Return the state of one run of the device's sequence counter, or None if the run is unknown."""
        if run not in self.runs:
            row = self._batch.transaction.execute(_select_run(), {"device": self.id, "run": run}).first()
            self.runs[run] = None if row is None else _run_of(row)
        return self.runs[run]

    def readings_at(self, position: SequencePosition) -> Sequence[Reading]:
        """Return the accepted readings that are stored at a sequence position."""
        run = self.run(position.run)
        if run is None or (position.run != UNCOUNTED and position.number > run.newest):
            return ()
        rows = self._batch.rows_at(self, position)
        return [details_of(self._batch.transaction, row).reading for row in rows]

    def patient_at(self, position: SequencePosition) -> bytes | None:
        """Return the id of the patient whose accepted reading is at a sequence position, or None."""
        rows = self._batch.rows_at(self, position)
        return identity_of(self._batch.transaction, rows[0].patient) if rows and rows[0].nth == 0 else None

    def neighbour_times(self, position: SequencePosition, minute: int) -> tuple[int, int] | None:
        """Return the times of the accepted readings before and after a sequence position. Return None if no reading
        with a higher sequence number had arrived by `minute`.
        """
        self._batch.flush()
        execute = self._batch.transaction.execute
        parameters = {"device": self.id, "run": position.run, "number": position.number}
        if (after_ms := execute(_select_next_time(), {**parameters, "minute": minute}).scalar()) is None:
            return None
        return execute(_select_previous_time(), parameters).scalar() or 0, after_ms

    def holder(self, time_ms: int) -> bytes | None:
        """Return the patient who had the device at a time, or ERASED, or None."""
        return next((binding.person for binding in self.state.bindings if binding.holds(time_ms)), None)

    def advance(self, outcome: Outcome, run: Run | None) -> None:
        """Record the state of the device and of the current run of its sequence counter after a reading."""
        run_id = outcome.position.run
        if run is not None and run is not self.runs.get(run_id):
            self.runs[run_id] = self.changed_runs[run_id] = run
        self.state = acceptance.state_after(self.state, outcome)


class _Batch:
    """The devices that one transaction concerns, and the rows that it has not written yet."""

    def __init__(self, transaction: DatabaseTransaction, device_ids: Collection[int], now_ms: int) -> None:
        self.transaction = transaction
        self._log = LogWriter(transaction, now_ms)
        self._days = Days.of(transaction)
        self._new_rows: list[dict[str, Any]] = []
        self._new_positions: set[tuple[int, SequencePosition]] = set()
        self._repeats: list[dict[str, int]] = []
        self._changed_days: dict[Day, int] = {}
        bindings = bindings_by_device(transaction, device_ids)
        patient_ids = {
            binding.person for device_bindings in bindings.values() for binding in device_bindings
        } - {ERASED}
        self._patient_refs_by_id = {
            patient_id: transaction.database.patient_ref(patient_id) for patient_id in patient_ids
        }
        erased_patients = erased_among(transaction, patient_ids)
        query_parameters = {"devices": list(device_ids)}
        self.devices = {
            row.id: _Device(
                self,
                row,
                [
                    binding._replace(person=ERASED) if binding.person in erased_patients else binding
                    for binding in bindings[row.id]
                ],
            )
            for row in transaction.execute(_select_devices(), query_parameters)
        }
        self._rules: dict[PatientRef, list[tuple[str, Rule]]] = rules_by_person(
            transaction, self._patient_refs_by_id.values()
        )
        for row in transaction.execute(_select_latest_runs(), query_parameters):
            self.devices[row.device].runs[row.run] = _run_of(row)
        for row in transaction.execute(_count_rejected(), query_parameters):
            self.devices[row.device].rejected = row.total

    def receive(self, device: _Device, message: Reading | ClockNote, now_ms: int) -> Outcome | None:
        """Process a reading or clock comparison that has just arrived."""
        if isinstance(message, ClockNote):
            device.state = device.state._replace(clock=acceptance.clock_of(message))
            self._log.add(Compared(message), None)
            return None
        arrived_ms = min(message.arrived_ms or now_ms, now_ms)
        device.heard_ms = max(device.heard_ms, arrived_ms)
        outcome, run = acceptance.take(message, arrived_ms, device, now_ms)
        if _is_erased(device, outcome, arrived_ms):
            return outcome._replace(verdict=Verdict.REFUSED, holder=None, refusal=BOUND_TO_NOBODY)
        device.advance(outcome, run)
        if outcome.refusal is UNCONFIRMED:
            self._check_waiting(device, message, outcome.moment_ms)
        if outcome.verdict is Verdict.REFUSED and (
            self._was_rejected(device, message, outcome) or device.rejected >= REFUSED_KEPT_MAX
        ):
            return outcome
        if outcome.verdict is Verdict.REPEATED:
            self._repeats.append(self._key(device, outcome.position))
        else:
            message = msgspec.structs.replace(message, arrived_ms=arrived_ms)
            self._add(device, message, outcome, *self._log.add_hash(Came(message)))
        return outcome

    def reconsider(self, device: _Device, row: sa.Row[Any]) -> bool:
        """Process a rejected reading again. Return whether it is now accepted."""
        details, readings = details_of(self.transaction, row), tables.READINGS
        reading = details.reading
        arrived_ms = reading.arrived_ms or 0
        heard_ms = arrived_ms if arrived_ms // MINUTE_MS == row.minute else (row.minute + 1) * MINUTE_MS - 1
        outcome, run = acceptance.take(reading, arrived_ms, device, heard_ms)
        patient_ref = self._likely_patient(device, outcome.moment_ms, arrived_ms)
        is_erased = _is_erased(device, outcome, arrived_ms)
        if outcome.refusal is not None and not is_erased:
            device.advance(outcome, run)
            packed_details = self.transaction.pack(patient_ref, details)
            values = {"code": outcome.refusal.code, "patient": patient_ref, "details": packed_details}
            self.transaction.execute(readings.update().where(is_row(row)), values)
            return False
        if outcome.verdict is Verdict.REPEATED:
            self._retire(device, row, patient_ref)
            return False
        self.transaction.execute(readings.delete().where(is_row(row)))
        device.rejected -= 1
        if not is_erased:
            device.advance(outcome, run)
            self._add(device, reading, outcome, row.entry, details.content)
        return not is_erased

    def rows_at(
        self, device: _Device, position: SequencePosition, *, rejected: bool = False
    ) -> Sequence[sa.Row[Any]]:
        """Return the rows stored at a sequence position: the accepted readings, or the rejected ones if `rejected`."""
        if rejected and not device.rejected:
            return ()
        if (device.id, position) in self._new_positions:
            self.flush()
        return self.transaction.execute(_select_at(rejected=rejected), self._key(device, position)).all()

    def flush(self) -> None:
        """Write the new log entries and readings, so that queries see them."""
        self._log.flush()
        self.transaction.insert(tables.READINGS, self._new_rows)
        self._new_rows = []
        self._new_positions.clear()

    def finish(self) -> None:
        """Write all changes."""
        self.flush()
        transaction = self.transaction
        if self._repeats:
            transaction.execute(_count_repeat(), self._repeats)
        states = [
            {
                "at_device": device.id,
                "heard_ms": device.heard_ms or None,
                "moved_ms": device.state.clock.moved_ms,
                "is_noted": device.state.clock.is_noted,
                "run": device.state.run,
            }
            for device in self.devices.values()
        ]
        transaction.execute(_update_device(), states)
        list_order.update(transaction, {device.id for device in self.devices.values()})
        runs = [
            run_row(device.id, *run)
            for device in self.devices.values()
            for run in device.changed_runs.items()
        ]
        transaction.upsert(tables.RUNS, runs)
        mark_days(transaction, self._changed_days, self._days)

    def _key(self, device: _Device, position: SequencePosition) -> dict[str, int]:
        return {
            "at_device": device.id,
            "at_run": position.run,
            "at_number": stored_number(self.transaction, position),
        }

    def _likely_patient(self, device: _Device, moment_ms: int, arrived_ms: int) -> PatientRef | None:
        """Return the patient who probably took a rejected reading.

        The reading is encrypted with that patient's key, so that erasing the patient also erases it.
        """
        return self._patient_refs_by_id.get(device.holder(moment_ms) or device.holder(arrived_ms) or ERASED)

    def _was_rejected(self, device: _Device, reading: Reading, outcome: Outcome) -> bool:
        """Return whether an identical reading was already rejected, and if so increment its count."""
        code = None if outcome.refusal is None else outcome.refusal.code
        for row in self.rows_at(device, outcome.position, rejected=True):
            earlier_reading = details_of(self.transaction, row).reading
            if (row.code, earlier_reading.taken_ms, earlier_reading.values) == (
                code,
                reading.taken_ms,
                reading.values,
            ):
                self.transaction.execute(
                    tables.READINGS.update().where(is_row(row)), {"times": row.times + 1}
                )
                return True
        return False

    def _retire_rejections(
        self, device: _Device, reading: Reading, position: SequencePosition, patient_ref: PatientRef
    ) -> None:
        """Delete the earlier rejected copies of a reading that is now accepted.

        A rejected reading counts as a copy if it has the same values, and it either has the same time or was rejected
        as being in the future, because the sender may have corrected its clock since. Any other rejected reading may be
        a different measurement.
        """
        for row in self.rows_at(device, position, rejected=True):
            earlier_reading = details_of(self.transaction, row).reading
            is_same_time = earlier_reading.taken_ms == reading.taken_ms or row.code == IN_THE_FUTURE.code
            if is_same_time and acceptance.same_values(earlier_reading.values, reading.values):
                self._retire(device, row, patient_ref)

    def _retire(self, device: _Device, row: sa.Row[Any], patient_ref: PatientRef | None) -> None:
        """Delete a rejected reading, and keep its content in the log."""
        content = details_of(self.transaction, row).content
        self.transaction.execute(tables.READINGS.delete().where(is_row(row)))
        self.transaction.insert(
            tables.CONTENTS, content_row(self.transaction, row.entry, content, patient_ref)
        )
        device.rejected -= 1

    def _add(
        self, device: _Device, reading: Reading, outcome: Outcome, entry_number: int, content: Content
    ) -> None:
        transaction, position, moment_ms = self.transaction, outcome.position, outcome.moment_ms
        arrived_ms, sequence_number = reading.arrived_ms or moment_ms, stored_number(transaction, position)
        flags = ReadingFlag.LATE * outcome.is_late | ReadingFlag.OUT_OF_ORDER * outcome.is_out_of_order
        flags |= ReadingFlag.UNTIMED * (not outcome.is_timed)
        patient_ref: PatientRef | None
        sensitivity: int | None
        if outcome.holder is not None:
            duplicate_index, patient_ref, sensitivity = (
                0,
                self._patient_refs_by_id[outcome.holder.person],
                outcome.holder.sensitivity,
            )
        elif outcome.verdict is Verdict.CONTRADICTING:  # It belongs to the same patient as the first reading.
            flags |= ReadingFlag.CONTRADICTS
            last_row = self.rows_at(device, position)[-1]
            duplicate_index, patient_ref, sensitivity = (
                last_row.nth + 1,
                last_row.patient,
                details_of(transaction, last_row).sensitivity,
            )
        else:
            is_first = not self.rows_at(device, position, rejected=True)
            duplicate_index = (
                -1 if is_first else next_rejected_index(transaction, device.id, position.run, sequence_number)
            )
            patient_ref, sensitivity = self._likely_patient(device, moment_ms, arrived_ms), None
            # A future time would otherwise count as rejected today on every day until then.
            moment_ms = min(moment_ms, arrived_ms)
            device.rejected += 1
        if patient_ref is not None and outcome.refusal is None:
            self._retire_rejections(device, reading, position, patient_ref)
            self._changed_days[Day(patient_ref, self._days.number(moment_ms), sensitivity or GENERAL)] = (
                arrived_ms
            )
        details = ReadingDetails(content, position.number, sensitivity, outcome.clock.moved_ms)
        self._new_positions.add((device.id, position))
        self._new_rows.append(
            {
                "device": device.id,
                "run": position.run,
                "number": sequence_number,
                "nth": duplicate_index,
                "entry": entry_number,
                "moment_ms": moment_ms,
                "patient": patient_ref,
                "marks": int(flags),
                "code": None if outcome.refusal is None else outcome.refusal.code,
                "times": 1,
                "details": transaction.pack(patient_ref, details),
            }
        )
        if patient_ref is not None and outcome.verdict is Verdict.KEPT:
            self._check_rules(
                patient_ref,
                reading,
                ReadingPosition(moment_ms, position.run, sequence_number, sensitivity or GENERAL),
            )

    def _check_rules(self, patient_ref: PatientRef, reading: Reading, position: ReadingPosition) -> None:
        """Check a reading against the patient's threshold rules and create any alerts."""
        for plan_name, rule in self._rules.get(patient_ref, ()):
            if isinstance(rule, ThresholdRule) and rule.is_met(reading):
                self.flush()
                check_threshold(self.transaction, patient_ref, plan_name, rule, position)

    def _check_waiting(self, device: _Device, reading: Reading, moment_ms: int) -> None:
        """Check a reading that waits after a restore against the rules of the patient who had the device before."""
        binding = next(binding for binding in device.state.bindings if binding.holds(moment_ms))
        patient_ref = self._patient_refs_by_id[binding.person]
        for plan_name, rule in self._rules.get(patient_ref, ()):
            if isinstance(rule, ThresholdRule) and rule.is_met(reading):
                serial = label_of(self.transaction, device.id)
                position = ReadingPosition(moment_ms, 0, 0, binding.sensitivity)
                report_waiting_reading(self.transaction, patient_ref, plan_name, rule, serial, position)


def _is_erased(device: _Device, outcome: Outcome, arrived_ms: int) -> bool:
    """Return whether a new reading seems to be an erased patient's, in which case it must not be stored."""
    patient_id = device.holder(outcome.moment_ms)
    if patient_id is None:
        patient_id = device.holder(arrived_ms)
    return patient_id == ERASED and outcome.verdict is not Verdict.REPEATED


def _run_of(row: sa.Row[Any]) -> Run:
    return Run(row.newest, row.newest_ms, Clock(row.moved_ms, row.is_noted), row.is_proven)


def _is_at() -> sa.ColumnElement[bool]:
    columns = tables.READINGS.c
    return sa.and_(*(columns[name] == sa.bindparam(f"at_{name}") for name in ("device", "run", "number")))


@cache
def _select_at(*, rejected: bool) -> sa.Executable:
    columns = tables.READINGS.c
    rows = tables.READINGS.select().where(_is_at()).order_by(columns.nth)
    return rows.where(columns.nth < 0).limit(REFUSED_ALIKE_MAX) if rejected else rows.where(columns.nth >= 0)


@cache
def _count_repeat() -> sa.Executable:
    columns = tables.READINGS.c
    return tables.READINGS.update().where(_is_at(), columns.nth == 0).values(times=columns.times + 1)


def _select_accepted_time() -> sa.Select[Any]:
    columns = tables.READINGS.c
    is_in_run = sa.and_(columns.device == sa.bindparam("device"), columns.run == sa.bindparam("run"))
    return sa.select(columns.moment_ms).where(is_in_run, columns.nth == 0).limit(1)


@cache
def _select_next_time() -> sa.Executable:
    columns, log = tables.READINGS.c, tables.ENTRIES.c
    has_arrived = sa.and_(log.number == columns.entry, log.minute <= sa.bindparam("minute"))
    return (
        _select_accepted_time()
        .where(columns.number > sa.bindparam("number"), has_arrived)
        .order_by(columns.number)
    )


@cache
def _select_previous_time() -> sa.Executable:
    number = tables.READINGS.c.number
    return _select_accepted_time().where(number < sa.bindparam("number")).order_by(number.desc())


@cache
def _select_run() -> sa.Executable:
    columns = tables.RUNS.c
    return tables.RUNS.select().where(
        columns.device == sa.bindparam("device"), columns.run == sa.bindparam("run")
    )


@cache
def _update_device() -> sa.Executable:
    return tables.DEVICES.update().where(tables.DEVICES.c.id == sa.bindparam("at_device"))


@cache
def _select_devices() -> sa.Executable:
    return tables.DEVICES.select().where(tables.DEVICES.c.id.in_(sa.bindparam("devices", expanding=True)))


@cache
def _select_latest_runs() -> sa.Executable:
    runs, devices = tables.RUNS.c, tables.DEVICES.c
    is_latest = sa.and_(runs.device == devices.id, runs.run == devices.run)
    return tables.RUNS.select().where(devices.id.in_(sa.bindparam("devices", expanding=True)), is_latest)


@cache
def _count_rejected() -> sa.Executable:
    columns = tables.READINGS.c
    counts = sa.select(columns.device, sa.func.count().label("total")).group_by(columns.device)
    return counts.where(
        columns.device.in_(sa.bindparam("devices", expanding=True)), columns.code.is_not(None)
    )
