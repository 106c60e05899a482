"""Monitoring plans and alerts: functions for `DeviceDatabase.ask` and `DeviceDatabase.change`.

The ledger records only that an alert exists and whose turn it is. The patient and the rule are stored here. Alerts
are deduplicated: a rule does not fire again while its alert is open, or for the readings that already triggered it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import cache
from secrets import token_bytes
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from consilium.applications.devices.database import list_order
from consilium.applications.devices.database.assignments import (
    Holder,
    identity_of,
    is_holder,
    person_of,
    register_patient,
    reset_silence_checks,
)
from consilium.applications.devices.database.days import Day, Days, mark_for_the_night
from consilium.applications.devices.database.log import append
from consilium.applications.devices.database.reading_rows import details_of
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.errors import UNKNOWN_NAME
from consilium.applications.devices.model.alert_rules import MissingDataRule, Rule, ThresholdRule, read_rules
from consilium.applications.devices.model.entries import Watched
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.model.readings import Reading
from consilium.contracts.api import GENERAL, ID_BYTES
from consilium.ledger.api import codec

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction, PatientRef

BY_HAND: Final = "somebody asked for it"
UNCONFIRMED_PREFIX: Final = "Unconfirmed device "
"""The beginning of the text of an alert about a waiting reading. It may be another patient's, so no chart gets it."""
FIRST_NUMBER: Final = 2**32
"""The first alert number. Numbers come from a counter, so none is reused after an erasure.

Older databases also contain smaller numbers.
"""
ALERTS_PER_PAGE: Final = 200
PATIENTS_PER_PAGE: Final = 200
NEVER_MS: Final = 2**62
NEIGHBOURS_PER_QUERY: Final = 20
NEIGHBOURS_MAX: Final = 400
"""The maximum number of neighbouring readings searched when evaluating a rule."""

State = Literal["answered", "closed", "due", "flagged"]
"""An alert's state. `due` means that it has not yet been submitted to the ledger."""
OPEN: Final[tuple[State, ...]] = ("answered", "due", "flagged")


class ReadingPosition(NamedTuple):
    """The sort key of a reading among one patient's readings. Readings with the same time are ordered by the run of the
    device's counter, and then by sequence number.
    """

    moment_ms: int
    run: int
    number: int
    sensitivity: int = GENERAL


END: Final = ReadingPosition(codec.UINT_MAX, 0, 0)


class Plan(NamedTuple):
    """A named monitoring plan. `id` is its ledger id, and `salt` and `rules` produce its ledger digest."""

    name: str
    id: bytes
    salt: bytes
    rules: str
    responders: Sequence[bytes]
    minutes: int


class StoredAlert(NamedTuple):
    """An alert with its patient, plan and rule, and the period of the readings that triggered it."""

    id: bytes
    person: bytes
    plan: str
    rule: str
    first_ms: int
    last_ms: int
    state: State
    flagged_ms: int | None
    answered_by: bytes | None
    answered_ms: int | None
    closed_ms: int | None
    note: str

    @property
    def is_for_chart(self) -> bool:
        """Whether the alert is certainly about its patient, and so belongs in her daily record."""
        return not self.rule.startswith(UNCONFIRMED_PREFIX)


class _AlertDetails(NamedTuple):
    alert: StoredAlert
    sensitivity: int


# --- plans and monitored patients -------------------------------------------------------------------------------------


def keep_plan(transaction: DatabaseTransaction, plan: Plan) -> None:
    """Store a plan that has been recorded on the ledger."""
    transaction.upsert(
        tables.PLANS, {"plan": _plan_hash(transaction, plan.name), "details": transaction.pack(None, plan)}
    )
    reset_silence_checks(transaction, tables.WATCHES.c.plan == _plan_hash(transaction, plan.name))


def drop_plan(transaction: DatabaseTransaction, name: str) -> None:
    """Delete an ended plan, stop monitoring its patients, and close its alerts that are not yet on the ledger."""
    for alert in due(transaction):
        if alert.plan == name:
            _update(transaction, alert.id, ("due",), state="closed")
    for table in (tables.WATCHES, tables.PLANS):
        transaction.execute(table.delete().where(table.c.plan == _plan_hash(transaction, name)))


def plans(transaction: DatabaseTransaction) -> list[Plan]:
    """Return the active plans, sorted by name."""
    return sorted(_plans_by_hash(transaction).values(), key=lambda plan: plan.name)


def plan_of(transaction: DatabaseTransaction, name: str) -> Plan:
    """Return the plan with this name. Raises `devices.unknown_name` if there is none."""
    row = transaction.execute(
        tables.PLANS.select().where(tables.PLANS.c.plan == _plan_hash(transaction, name))
    ).first()
    if row is None:
        raise UNKNOWN_NAME(name)
    return transaction.unpack(row.details, Plan)


def watch(
    transaction: DatabaseTransaction, who: bytes, plan_name: str, now_ms: int, *, is_on: bool = True
) -> None:
    """Start or stop monitoring a patient under a plan."""
    stored_plan, patient_ref, columns = (
        plan_of(transaction, plan_name),
        person_of(transaction, who),
        tables.WATCHES.c,
    )
    if is_on:
        store_watch(transaction, who, plan_name, now_ms)
    else:
        transaction.execute(
            tables.WATCHES.delete().where(
                columns.patient == patient_ref, columns.plan == _plan_hash(transaction, plan_name)
            )
        )
    append(transaction, Watched(who, stored_plan.id, is_on), patient_ref, now_ms)


def store_watch(transaction: DatabaseTransaction, patient_id: bytes, plan_name: str, since_ms: int) -> None:
    """Record that a patient is monitored, without a log entry. If they already are, the earlier start time is kept."""
    row = {
        "patient": register_patient(transaction, patient_id),
        "plan": _plan_hash(transaction, plan_name),
        "since_ms": since_ms,
    }
    transaction.insert_new(tables.WATCHES, row)


def watched(transaction: DatabaseTransaction) -> list[tuple[bytes, str]]:
    """Return every pair of monitored patient and plan name."""
    plans_by_hash, columns, pairs = _plans_by_hash(transaction), tables.PATIENTS.c, []
    for rows in transaction.pages(tables.WATCHES):
        patient_refs = list({row.patient for row in rows})
        transaction.load_keys(patient_refs)
        query = tables.PATIENTS.select().where(columns.patient.in_(patient_refs))
        identities = {row.patient: transaction.decrypt(row.identity) for row in transaction.execute(query)}
        pairs += [(identities[row.patient], plans_by_hash[row.plan].name) for row in rows]
    return sorted(pairs, key=lambda pair: pair[::-1])


def rules_by_person(
    transaction: DatabaseTransaction, patient_refs: Collection[PatientRef]
) -> dict[PatientRef, list[tuple[str, Rule]]]:
    """Return the rules that apply to each of the patients, with their plan names."""
    rows = transaction.execute(_select_watches(), {"people": list(patient_refs)}).all()
    rules = _rules_by_hash(transaction) if rows else {}
    rules_by_patient: dict[PatientRef, list[tuple[str, Rule]]] = {}
    for row in rows:
        rules_by_patient.setdefault(row.patient, []).extend(rules.get(row.plan, ()))
    return {
        patient_ref: sorted(patient_rules, key=lambda pair: pair[0])
        for patient_ref, patient_rules in rules_by_patient.items()
    }


@cache
def _select_watches() -> sa.Executable:
    return tables.WATCHES.select().where(tables.WATCHES.c.patient.in_(sa.bindparam("people", expanding=True)))


def _plan_hash(transaction: DatabaseTransaction, name: str) -> bytes:
    return transaction.database.lookup("devices.plan", name)


def _plans_by_hash(transaction: DatabaseTransaction) -> dict[bytes, Plan]:
    return {
        row.plan: transaction.unpack(row.details, Plan) for row in transaction.execute(tables.PLANS.select())
    }


def _rules_by_hash(transaction: DatabaseTransaction) -> dict[bytes, list[tuple[str, Rule]]]:
    return {
        plan_hash: [(plan.name, rule) for rule in read_rules(plan.rules.splitlines())]
        for plan_hash, plan in _plans_by_hash(transaction).items()
    }


# --- detecting alerts -------------------------------------------------------------------------------------------------


def check_threshold(
    transaction: DatabaseTransaction,
    patient_ref: PatientRef,
    plan_name: str,
    rule: ThresholdRule,
    position: ReadingPosition,
) -> None:
    """Create an alert if the reading at `position` completes enough consecutive readings beyond the threshold."""
    after_ms = _alerted_until(transaction, patient_ref, plan_name, rule.text)
    if after_ms is None:
        return
    before_ms = END.moment_ms
    if position.moment_ms <= after_ms:  # A late reading can belong to an episode before the last alert.
        columns = tables.ALERTS.c
        is_same_rule = columns.rule == _rule_hash(transaction, patient_ref, plan_name, rule.text)
        earlier_alerts = [
            details.alert for details in _select(transaction, columns.patient == patient_ref, is_same_rule)
        ]
        after_ms = max(
            (alert.last_ms for alert in earlier_alerts if alert.first_ms <= position.moment_ms), default=0
        )
        before_ms = min(
            (alert.first_ms for alert in earlier_alerts if alert.first_ms > position.moment_ms),
            default=before_ms,
        )
        if position.moment_ms <= after_ms:
            return
    crossing_times_ms = [position.moment_ms]
    for is_later in (False, True):
        for reading_ms in _consecutive_crossings(
            transaction, patient_ref, rule, position, after_ms, later=is_later
        ):
            if len(crossing_times_ms) >= rule.row or reading_ms >= before_ms:
                break
            crossing_times_ms.append(reading_ms)
    if len(crossing_times_ms) >= rule.row:
        _create_alert(
            transaction,
            patient_ref,
            plan_name,
            rule.text,
            min(crossing_times_ms),
            max(crossing_times_ms),
            position.sensitivity,
        )


def report_waiting_reading(
    transaction: DatabaseTransaction,
    patient_ref: PatientRef,
    plan_name: str,
    rule: ThresholdRule,
    serial: str,
    position: ReadingPosition,
) -> None:
    """Create an alert because a reading that waits after a restore crosses a threshold of the device's last patient.

    One reading is enough, even if the rule asks for several in a row.
    """
    text = (
        f"{UNCONFIRMED_PREFIX}{serial}: {rule.text}. A restore may have lost its assignment. "
        "Find out who has it, and ask your operator to run `consilium devices confirm`."
    )
    after_ms, moment_ms = _alerted_until(transaction, patient_ref, plan_name, text), position.moment_ms
    if after_ms is not None and moment_ms > after_ms:
        _create_alert(transaction, patient_ref, plan_name, text, moment_ms, moment_ms, position.sensitivity)


def due_for_silence_check(transaction: DatabaseTransaction, now_ms: int, limit: int) -> list[PatientRef]:
    """Return the patients whose check for missing data is due. Fewer than `limit` means that there are no more."""
    columns, row_limit = tables.WATCHES.c, limit
    query = sa.select(columns.patient).where(columns.check_ms <= now_ms).order_by(columns.check_ms)
    while True:
        patient_refs = transaction.execute(query.limit(row_limit)).scalars().all()
        if len(patient_refs) < row_limit or len(set(patient_refs)) >= limit:
            return list(dict.fromkeys(patient_refs))[:limit]
        row_limit *= 2  # A patient has a row for each plan.


def find_silent(transaction: DatabaseTransaction, now_ms: int) -> tuple[list[PatientRef], list[PatientRef]]:
    """Return one page of the patients whose check is due, and those of them who need a missing-data alert.

    This changes nothing. To get the next page, first pass this one to `schedule_silence_checks`.
    """
    patient_refs = due_for_silence_check(transaction, now_ms, PATIENTS_PER_PAGE)
    if not patient_refs:
        return [], []
    transaction.load_keys(patient_refs)
    silent_patients = [patient_ref for patient_ref, *_ in _silences(transaction, patient_refs, now_ms)]
    return patient_refs, list(dict.fromkeys(silent_patients))


def schedule_silence_checks(
    transaction: DatabaseTransaction, patient_refs: Collection[PatientRef], now_ms: int
) -> None:
    """Store the earliest time after `now_ms` at which each of the patients could need a missing-data alert."""
    check_times_ms = dict.fromkeys(patient_refs, NEVER_MS)
    for patient_ref, _, rule, start_ms in _silence_starts(transaction, patient_refs, now_ms):
        due_ms = now_ms if start_ms is None else start_ms + rule.after_ms
        check_times_ms[patient_ref] = min(check_times_ms[patient_ref], max(due_ms, now_ms + 1))
    for patient_ref, check_ms in check_times_ms.items():
        transaction.execute(
            tables.WATCHES.update().where(tables.WATCHES.c.patient == patient_ref).values(check_ms=check_ms)
        )


def check_missing_data(
    transaction: DatabaseTransaction, patient_refs: Collection[PatientRef], now_ms: int
) -> None:
    """Create alerts for those of the patients whose devices have been silent for longer than a rule allows."""
    for patient_ref, plan_name, rule, last_ms in _silences(transaction, patient_refs, now_ms):
        columns = tables.HOLDERS.c
        query = sa.select(columns.details).where(
            columns.patient == patient_ref, is_holder(), tables.ASSIGNMENTS.c.until_ms.is_(None)
        )
        categories = [
            transaction.unpack(packed_holder, Holder).sensitivity
            for packed_holder in transaction.execute(query).scalars()
        ]
        _create_alert(
            transaction, patient_ref, plan_name, rule.text, last_ms, now_ms, max(categories, default=GENERAL)
        )


def _silences(
    transaction: DatabaseTransaction, patient_refs: Collection[PatientRef], now_ms: int
) -> Iterator[tuple[PatientRef, str, MissingDataRule, int]]:
    """Yield the patient, plan, rule and start time of each period without readings that a rule considers too long."""
    for patient_ref, plan_name, rule, start_ms in _silence_starts(transaction, patient_refs, now_ms):
        if start_ms is not None and now_ms - start_ms >= rule.after_ms:
            yield patient_ref, plan_name, rule, start_ms


def _silence_starts(
    transaction: DatabaseTransaction, patient_refs: Collection[PatientRef], now_ms: int
) -> Iterator[tuple[PatientRef, str, MissingDataRule, int | None]]:
    """Yield each missing-data rule of the patients, with the start of the silence, or None if its alert is open.

    Silence is measured from the latest of the last reading, the previous alert, the start of monitoring and the
    device assignment. For a patient without a device, it starts at `now_ms`.
    """
    periods, columns, rules = tables.ASSIGNMENTS.c, tables.HOLDERS.c, _rules_by_hash(transaction)
    is_current = sa.and_(
        periods.since_ms <= now_ms, sa.or_(periods.until_ms.is_(None), periods.until_ms > now_ms)
    )
    erased_query = sa.select(tables.PATIENTS.c.patient).where(
        tables.PATIENTS.c.patient == columns.patient, tables.PATIENTS.c.is_erased
    )
    query = sa.select(columns.patient, sa.func.min(columns.since_ms).label("since_ms")).where(
        columns.patient.in_(patient_refs), ~erased_query.exists(), is_holder(), is_current
    )
    assigned_ms = {row.patient: row.since_ms for row in transaction.execute(query.group_by(columns.patient))}
    watches = tables.WATCHES.select().where(tables.WATCHES.c.patient.in_(patient_refs))
    for row in transaction.execute(watches).all():
        patient_ref = row.patient
        for plan_name, rule in rules.get(row.plan, ()):
            if not isinstance(rule, MissingDataRule):
                continue
            start_ms = max(row.since_ms, assigned_ms.get(patient_ref, now_ms))
            if patient_ref not in assigned_ms:
                yield patient_ref, plan_name, rule, start_ms
                continue
            start_ms = max(start_ms, next(_reading_times(transaction, patient_ref, rule), 0))
            alerted_ms = _alerted_until(transaction, patient_ref, plan_name, rule.text)
            yield patient_ref, plan_name, rule, None if alerted_ms is None else max(start_ms, alerted_ms)


def _reading_times(
    transaction: DatabaseTransaction, patient_ref: PatientRef, rule: MissingDataRule
) -> Iterator[int]:
    """Yield the times of the patient's readings that match a missing-data rule, newest first."""
    for moment_ms, reading in _neighbouring_readings(transaction, patient_ref, END, later=False):
        if rule.kind is None or any(kind_of(measurement.kind) is rule.kind for measurement in reading.values):
            yield moment_ms


def _consecutive_crossings(
    transaction: DatabaseTransaction,
    patient_ref: PatientRef,
    rule: ThresholdRule,
    position: ReadingPosition,
    after_ms: int,
    *,
    later: bool,
) -> Iterator[int]:
    """Yield the times of adjacent readings that also cross the threshold, stopping at the first that does not."""
    for reading_ms, reading in _neighbouring_readings(transaction, patient_ref, position, later=later):
        is_met = rule.is_met(reading)
        if is_met is False or reading_ms <= after_ms:
            return
        if is_met:
            yield reading_ms


def _neighbouring_readings(
    transaction: DatabaseTransaction, patient_ref: PatientRef, origin: ReadingPosition, *, later: bool
) -> Iterator[tuple[int, Reading]]:
    """Yield a patient's readings after or before a position, nearest first."""
    columns = tables.READINGS.c
    order = (columns.moment_ms, columns.run, columns.number)
    position, start = (
        sa.tuple_(*order),
        sa.tuple_(*(sa.literal(coordinate, sa.BigInteger) for coordinate in origin[:3])),
    )
    query = sa.select(columns.moment_ms, columns.details).where(
        columns.patient == patient_ref, columns.nth == 0, position > start if later else position < start
    )
    query = query.order_by(*(column if later else column.desc() for column in order))
    for offset, limit in (
        (0, NEIGHBOURS_PER_QUERY),
        (NEIGHBOURS_PER_QUERY, NEIGHBOURS_MAX - NEIGHBOURS_PER_QUERY),
    ):
        rows = transaction.execute(query.offset(offset).limit(limit)).all()
        yield from ((row.moment_ms, details_of(transaction, row).reading) for row in rows)
        if len(rows) < limit:
            return


def _alerted_until(
    transaction: DatabaseTransaction, patient_ref: PatientRef, plan_name: str, rule_text: str
) -> int | None:
    """Return the end of the period that this patient's earlier alerts for a rule cover. The result is 0 if there were
    no alerts, and None if one is still open.
    """
    columns = tables.ALERTS.c
    query = sa.select(columns.last_ms, columns.state).where(
        columns.patient == patient_ref,
        columns.rule == _rule_hash(transaction, patient_ref, plan_name, rule_text),
    )
    rows = transaction.execute(query).all()
    return None if any(row.state in OPEN for row in rows) else max((row.last_ms for row in rows), default=0)


def _rule_hash(
    transaction: DatabaseTransaction, patient_ref: PatientRef, plan_name: str, rule_text: str
) -> bytes:
    return transaction.database.lookup("devices.rule", patient_ref, plan_name, rule_text)


def create_manual_alert(transaction: DatabaseTransaction, patient_id: bytes, plan: str, now_ms: int) -> bytes:
    """Create a manual alert for a patient and return its id."""
    return _create_alert(
        transaction, register_patient(transaction, patient_id), plan, BY_HAND, now_ms, now_ms, GENERAL
    )


def _create_alert(
    transaction: DatabaseTransaction,
    patient_ref: PatientRef,
    plan_name: str,
    rule_text: str,
    first_ms: int,
    last_ms: int,
    sensitivity: int,
) -> bytes:
    alert_id, patient_id = token_bytes(ID_BYTES), identity_of(transaction, patient_ref)
    alert = StoredAlert(
        alert_id, patient_id, plan_name, rule_text, first_ms, last_ms, "due", None, None, None, None, ""
    )
    store_alert(transaction, alert, sensitivity)
    return alert_id


# --- alert state ------------------------------------------------------------------------------------------------------


def store_alert(transaction: DatabaseTransaction, alert: StoredAlert, sensitivity: int) -> None:
    """Insert a new alert."""
    number = FIRST_NUMBER + transaction.next_number("devices.alerts")
    transaction.insert(
        tables.ALERTS, {"number": number, **_columns(transaction, _AlertDetails(alert, sensitivity))}
    )
    list_order.update_patient(transaction, person_of(transaction, alert.person))


def open_alerts(transaction: DatabaseTransaction) -> list[StoredAlert]:
    """Return the alerts that are not closed, oldest first."""
    return [details.alert for details in _select(transaction, tables.ALERTS.c.state.in_(OPEN))]


def unanswered(transaction: DatabaseTransaction, limit: int) -> list[StoredAlert]:
    """Return at most `limit` of the alerts that nobody has answered, in no particular order."""
    query = (
        sa.select(tables.ALERTS.c.details).where(tables.ALERTS.c.state.in_(("due", "flagged"))).limit(limit)
    )
    return [transaction.unpack(row.details, _AlertDetails).alert for row in transaction.execute(query).all()]


def due(transaction: DatabaseTransaction) -> list[StoredAlert]:
    """Return the alerts that still have to be submitted to the ledger, oldest first."""
    return [details.alert for details in _select(transaction, tables.ALERTS.c.state == "due")]


def has_due(transaction: DatabaseTransaction) -> bool:
    """Return whether any alert still has to be submitted to the ledger."""
    columns = tables.ALERTS.c
    return (
        transaction.execute(sa.select(columns.number).where(columns.state == "due").limit(1)).first()
        is not None
    )


def alerts_of(
    transaction: DatabaseTransaction,
    patient_ref: PatientRef,
    since_ms: int,
    until_ms: int,
    sensitivity: int | None = None,
) -> list[StoredAlert]:
    """Return a patient's alerts whose last reading falls in a period, oldest first."""
    columns = tables.ALERTS.c
    matches = _select(
        transaction, columns.patient == patient_ref, columns.last_ms >= since_ms, columns.last_ms < until_ms
    )
    return [details.alert for details in matches if sensitivity in (None, details.sensitivity)]


def regenerate_id(transaction: DatabaseTransaction, alert_id: bytes) -> None:
    """Give an unsubmitted alert a new random id, because its id is already used on the ledger."""
    _update(transaction, alert_id, ("due",), id=token_bytes(ID_BYTES))


def mark_raised(transaction: DatabaseTransaction, alert_id: bytes, flagged_ms: int) -> None:
    """Record that an alert is now on the ledger."""
    _update(transaction, alert_id, ("due",), state="flagged", flagged_ms=flagged_ms)


def mark_acknowledged(
    transaction: DatabaseTransaction, alert_id: bytes, responder: bytes, time_ms: int
) -> None:
    """Record that a responder has acknowledged an alert."""
    _update(transaction, alert_id, OPEN, state="answered", answered_by=responder, answered_ms=time_ms)


def mark_closed(transaction: DatabaseTransaction, alert_id: bytes, time_ms: int, note: str = "") -> None:
    """Close an alert and schedule the affected daily record for the next nightly batch.

    An immediate correction of the record would let observers of the chain link the alert to the patient.
    """
    for alert, sensitivity in _select(transaction, tables.ALERTS.c.id == _id_hash(transaction, alert_id)):
        closed_ms = time_ms if alert.closed_ms is None else alert.closed_ms
        _update(
            transaction,
            alert_id,
            (alert.state,),
            state="closed",
            closed_ms=closed_ms,
            note=note or alert.note,
        )
        if alert.is_for_chart:
            days = Days.of(transaction)
            day = Day(person_of(transaction, alert.person), days.number(alert.last_ms), sensitivity)
            mark_for_the_night(transaction, day, time_ms, days)


def of_patient(transaction: DatabaseTransaction, patient: bytes) -> list[StoredAlert]:
    """Return all of a patient's alerts, oldest first."""
    is_patient = tables.ALERTS.c.patient == transaction.database.patient_ref(patient)
    return [details.alert for details in _select(transaction, is_patient)]


def numbered(
    transaction: DatabaseTransaction,
    *,
    after: int = 0,
    patient: bytes | None = None,
    alert: bytes | None = None,
) -> list[tuple[int, StoredAlert]]:
    """Return pairs of number and alert, selected by patient, by alert id, or as the page after the number `after`."""
    columns = tables.ALERTS.c
    query = sa.select(columns.number, columns.details).order_by(columns.number)
    if patient is not None:
        query = query.where(columns.patient == person_of(transaction, patient))
    elif alert is not None:
        query = query.where(columns.id == _id_hash(transaction, alert))
    else:
        query = query.where(columns.number > after).limit(ALERTS_PER_PAGE)
    rows = transaction.execute(query).all()
    return [(row.number, transaction.unpack(row.details, _AlertDetails).alert) for row in rows]


def _id_hash(transaction: DatabaseTransaction, alert_id: bytes) -> bytes:
    """Return the keyed hash of an alert's id. The id itself is public, and would link the patient to the ledger."""
    return transaction.database.lookup("devices.alert", alert_id)


def _columns(transaction: DatabaseTransaction, details: _AlertDetails) -> dict[str, Any]:
    alert = details.alert
    patient_ref = person_of(transaction, alert.person)
    return {
        "id": _id_hash(transaction, alert.id),
        "patient": patient_ref,
        "rule": _rule_hash(transaction, patient_ref, alert.plan, alert.rule),
        "last_ms": alert.last_ms,
        "state": alert.state,
        "details": transaction.pack(patient_ref, details),
    }


def _select(transaction: DatabaseTransaction, *conditions: sa.ColumnElement[bool]) -> list[_AlertDetails]:
    columns = tables.ALERTS.c
    rows = sorted(transaction.execute(sa.select(columns.number, columns.details).where(*conditions)))
    return [transaction.unpack(row.details, _AlertDetails) for row in rows]


def _update(
    transaction: DatabaseTransaction, alert_id: bytes, states: Sequence[State], **changes: Any
) -> None:
    """Change an alert's fields if it exists and is in one of the states."""
    is_alert = tables.ALERTS.c.id == _id_hash(transaction, alert_id)
    for alert, sensitivity in _select(transaction, is_alert):
        if alert.state in states:
            updated_details = _AlertDetails(alert._replace(**changes), sensitivity)
            transaction.execute(
                tables.ALERTS.update().where(is_alert), _columns(transaction, updated_details)
            )
            if updated_details.alert.state not in OPEN:
                list_order.update_patient(transaction, person_of(transaction, alert.person))


# --- alerts from other institutions -----------------------------------------------------------------------------------


def cursor_of(transaction: DatabaseTransaction, responder_id: bytes) -> str | None:
    """Return the stored event position up to which a responder's alerts have been read from the ledger."""
    columns = tables.CURSORS.c
    query = sa.select(columns.position).where(
        columns.responder == transaction.database.lookup("devices.responder", responder_id)
    )
    return transaction.execute(query).scalar()


def store_external_alerts(
    transaction: DatabaseTransaction, responder_id: bytes, alert_ids: Sequence[bytes], cursor: str
) -> None:
    """Store the ids of other institutions' alerts for a responder, and the new event position."""
    transaction.upsert(
        tables.CURSORS,
        {"responder": transaction.database.lookup("devices.responder", responder_id), "position": cursor},
    )
    add_external_alerts(transaction, alert_ids)


def add_external_alerts(transaction: DatabaseTransaction, alert_ids: Sequence[bytes]) -> None:
    """Store the ids of alerts that other institutions raised. This institution's own alerts are skipped."""
    last_number = transaction.execute(sa.select(sa.func.max(tables.EXTERNAL_ALERTS.c.number))).scalar() or 0
    for number, alert_id in enumerate(alert_ids, last_number + 1):
        alert_hash, columns = _id_hash(transaction, alert_id), tables.ALERTS.c
        if transaction.execute(sa.select(columns.number).where(columns.id == alert_hash)).first() is None:
            transaction.insert_new(
                tables.EXTERNAL_ALERTS,
                {"id": alert_hash, "number": number, "details": transaction.encrypt(None, alert_id)},
            )


def external_alert_ids(transaction: DatabaseTransaction) -> list[bytes]:
    """Return the ids of other institutions' alerts that were open when last checked."""
    columns = tables.EXTERNAL_ALERTS.c
    return [
        transaction.decrypt(encrypted_id)
        for encrypted_id in transaction.execute(sa.select(columns.details).order_by(columns.number)).scalars()
    ]


def drop_external_alerts(transaction: DatabaseTransaction, alert_ids: Sequence[bytes]) -> None:
    """Remove other institutions' alerts that have been closed."""
    table = tables.EXTERNAL_ALERTS
    for alert_id in alert_ids:
        transaction.execute(table.delete().where(table.c.id == _id_hash(transaction, alert_id)))
