"""Monitoring plans and alerts: functions for `DeviceDatabase.ask` and `DeviceDatabase.change`.

The ledger records only that an alert exists and whose turn it is. The patient and the rule are stored here. Alerts
are deduplicated: a rule does not fire again while its alert is open, or for the readings that already triggered it.
"""

from __future__ import annotations

from collections.abc import Collection, Iterator, Sequence
from functools import cache
from secrets import token_bytes
from typing import TYPE_CHECKING, Any, Final, Literal, NamedTuple

from consilium.applications.devices.database.assignments import (
    Holder,
    identity_of,
    is_holder,
    person_of,
    register_patient,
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
FIRST_NUMBER: Final = 2**32
"""Alerts are numbered by a counter, so that an erasure frees no number. Older databases have smaller numbers."""
ALERTS_PER_PAGE: Final = 200
PATIENTS_PER_PAGE: Final = 200
NEIGHBOURS_PER_QUERY: Final = 20
LOOKED_BACK: Final = 400
"""The maximum number of neighbouring readings searched when evaluating a rule."""

State = Literal["answered", "closed", "due", "flagged"]
"""An alert's state. `due` means that it has not yet been submitted to the ledger."""
OPEN: Final[tuple[State, ...]] = ("answered", "due", "flagged")


class ReadingPosition(NamedTuple):
    """A reading's sort position for one patient. The run and number order readings with the same time."""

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


class _AlertDetails(NamedTuple):
    alert: StoredAlert
    sensitivity: int


# --- plans and monitored patients -------------------------------------------------------------------------------------


def keep_plan(transaction: DatabaseTransaction, plan: Plan) -> None:
    """Store a plan that has been recorded on the ledger."""
    transaction.upsert(
        tables.PLANS, {"plan": _plan_hash(transaction, plan.name), "details": transaction.pack(None, plan)}
    )


def drop_plan(transaction: DatabaseTransaction, name: str) -> None:
    """Delete an ended plan, stop monitoring its patients, and close its alerts that are not yet on the ledger."""
    for alert in due(transaction):
        if alert.plan == name:
            _update(transaction, alert.id, ("due",), state="closed")
    for table in (tables.WATCHES, tables.PLANS):
        transaction.execute(table.delete().where(table.c.plan == _plan_hash(transaction, name)))


def plans(transaction: DatabaseTransaction) -> list[Plan]:
    """Return the active plans, sorted by name."""
    return sorted(_plans_by_hash(transaction).values(), key=lambda one: one.name)


def plan_of(transaction: DatabaseTransaction, name: str) -> Plan:
    """Return the plan with this name. Raises `devices.unknown_name` if there is none."""
    row = transaction.execute(
        tables.PLANS.select().where(tables.PLANS.c.plan == _plan_hash(transaction, name))
    ).first()
    if row is None:
        raise UNKNOWN_NAME(name)
    return transaction.unpack(row.details, Plan)


def watch(
    transaction: DatabaseTransaction, who: bytes, plan: str, now_ms: int, *, is_on: bool = True
) -> None:
    """Start or stop monitoring a patient under a plan."""
    known, person, c = plan_of(transaction, plan), person_of(transaction, who), tables.WATCHES.c
    if is_on:
        store_watch(transaction, who, plan, now_ms)
    else:
        transaction.execute(
            tables.WATCHES.delete().where(c.patient == person, c.plan == _plan_hash(transaction, plan))
        )
    append(transaction, Watched(who, known.id, is_on), person, now_ms)


def store_watch(transaction: DatabaseTransaction, who: bytes, plan: str, since_ms: int) -> None:
    """Record that a patient is monitored, without a log entry. An earlier start remains."""
    row = {
        "patient": register_patient(transaction, who),
        "plan": _plan_hash(transaction, plan),
        "since_ms": since_ms,
    }
    transaction.insert_new(tables.WATCHES, row)


def watched(transaction: DatabaseTransaction) -> list[tuple[bytes, str]]:
    """Return every pair of monitored patient and plan name."""
    known, c, found = _plans_by_hash(transaction), tables.PATIENTS.c, []
    for rows in transaction.pages(tables.WATCHES):
        people = list({row.patient for row in rows})
        transaction.load_keys(people)
        query = tables.PATIENTS.select().where(c.patient.in_(people))
        identities = {row.patient: transaction.decrypt(row.identity) for row in transaction.execute(query)}
        found += [(identities[row.patient], known[row.plan].name) for row in rows]
    return sorted(found, key=lambda pair: pair[::-1])


def rules_by_person(
    transaction: DatabaseTransaction, people: Collection[PatientRef]
) -> dict[PatientRef, list[tuple[str, Rule]]]:
    """Return the rules that apply to each of the patients, with their plan names."""
    rows = transaction.execute(_select_watches(), {"people": list(people)}).all()
    rules = _rules_by_hash(transaction) if rows else {}
    found: dict[PatientRef, list[tuple[str, Rule]]] = {}
    for row in rows:
        found.setdefault(row.patient, []).extend(rules.get(row.plan, ()))
    return {person: sorted(own, key=lambda pair: pair[0]) for person, own in found.items()}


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
        key: [(plan.name, rule) for rule in read_rules(plan.rules.splitlines())]
        for key, plan in _plans_by_hash(transaction).items()
    }


# --- detecting alerts -------------------------------------------------------------------------------------------------


def check_threshold(
    transaction: DatabaseTransaction, person: PatientRef, plan: str, limit: ThresholdRule, at: ReadingPosition
) -> None:
    """Create an alert if the reading at `at`, which crosses the threshold, completes enough consecutive readings."""
    after_ms = _looked_until(transaction, person, plan, limit.text)
    if after_ms is None:
        return
    before_ms = END.moment_ms
    if at.moment_ms <= after_ms:  # A late reading can belong to an episode before the last alert.
        c = tables.ALERTS.c
        is_same_rule = c.rule == _rule_hash(transaction, person, plan, limit.text)
        earlier = [one.alert for one in _select(transaction, c.patient == person, is_same_rule)]
        after_ms = max((one.last_ms for one in earlier if one.first_ms <= at.moment_ms), default=0)
        before_ms = min((one.first_ms for one in earlier if one.first_ms > at.moment_ms), default=before_ms)
        if at.moment_ms <= after_ms:
            return
    met = [at.moment_ms]
    for later in (False, True):
        for one_ms in _in_a_row(transaction, person, limit, at, after_ms, later=later):
            if len(met) >= limit.row or one_ms >= before_ms:
                break
            met.append(one_ms)
    if len(met) >= limit.row:
        _note(transaction, person, plan, limit.text, min(met), max(met), at.sensitivity)


def find_silent(
    transaction: DatabaseTransaction, now_ms: int, after: bytes
) -> tuple[list[PatientRef], bytes | None]:
    """Search one page of monitored patients for those who need a missing-data alert. It only reads.

    Return those patients and the value of `after` for the next page, or None at the end. The first page is after `b""`.
    """
    rules, c = _rules_by_hash(transaction), tables.WATCHES.c
    relevant = [
        key for key, own in rules.items() if any(isinstance(rule, MissingDataRule) for _, rule in own)
    ]
    if not relevant:
        return [], None
    query = sa.select(c.patient).distinct().where(c.patient > after, c.plan.in_(relevant)).order_by(c.patient)
    people = transaction.execute(query.limit(PATIENTS_PER_PAGE)).scalars().all()
    transaction.load_keys(people)
    silent = [person for person, *_ in _silences(transaction, people, now_ms)]
    return list(dict.fromkeys(silent)), people[-1] if len(people) == PATIENTS_PER_PAGE else None


def check_missing_data(transaction: DatabaseTransaction, people: Collection[PatientRef], now_ms: int) -> None:
    """Create alerts for those of the patients whose devices have been silent for longer than a rule allows."""
    for person, plan, rule, last_ms in _silences(transaction, people, now_ms):
        c = tables.HOLDERS.c
        current = sa.select(c.details).where(
            c.patient == person, is_holder(), tables.ASSIGNMENTS.c.until_ms.is_(None)
        )
        categories = [
            transaction.unpack(one, Holder).sensitivity for one in transaction.execute(current).scalars()
        ]
        _note(transaction, person, plan, rule.text, last_ms, now_ms, max(categories, default=GENERAL))


def _silences(
    transaction: DatabaseTransaction, people: Collection[PatientRef], now_ms: int
) -> Iterator[tuple[PatientRef, str, MissingDataRule, int]]:
    """Yield the patient, plan, rule and start of each silence that has lasted too long.

    Silence is measured from the latest of the last reading, the previous alert, the start of monitoring and the
    device assignment.
    """
    periods, c, rules = tables.ASSIGNMENTS.c, tables.HOLDERS.c, _rules_by_hash(transaction)
    is_current = sa.and_(
        periods.since_ms <= now_ms, sa.or_(periods.until_ms.is_(None), periods.until_ms > now_ms)
    )
    erased = sa.select(tables.PATIENTS.c.patient).where(tables.PATIENTS.c.is_erased)
    query = sa.select(c.patient, sa.func.min(c.since_ms).label("since_ms")).where(
        c.patient.in_(people), c.patient.not_in(erased), is_holder(), is_current
    )
    assigned_ms = {row.patient: row.since_ms for row in transaction.execute(query.group_by(c.patient))}
    watches = tables.WATCHES.select().where(tables.WATCHES.c.patient.in_(list(assigned_ms)))
    for row in transaction.execute(watches).all():
        person = row.patient
        for plan, rule in rules.get(row.plan, ()):
            last_ms = max(row.since_ms, assigned_ms[person])
            if not isinstance(rule, MissingDataRule) or now_ms - last_ms < rule.after_ms:
                continue
            last_ms = max(last_ms, next(_times(transaction, person, rule), 0))
            if now_ms - last_ms < rule.after_ms:
                continue
            alerted_ms = _looked_until(transaction, person, plan, rule.text)
            if alerted_ms is not None and now_ms - alerted_ms >= rule.after_ms:
                yield person, plan, rule, max(last_ms, alerted_ms)


def _times(transaction: DatabaseTransaction, person: PatientRef, rule: MissingDataRule) -> Iterator[int]:
    """Yield the times of the patient's readings that match a missing-data rule, newest first."""
    for moment_ms, reading in _near(transaction, person, END, later=False):
        if rule.kind is None or any(kind_of(one.kind) is rule.kind for one in reading.values):
            yield moment_ms


def _in_a_row(
    transaction: DatabaseTransaction,
    person: PatientRef,
    limit: ThresholdRule,
    at: ReadingPosition,
    after_ms: int,
    *,
    later: bool,
) -> Iterator[int]:
    """Yield the times of adjacent readings that also cross the threshold, stopping at the first that does not."""
    for one_ms, reading in _near(transaction, person, at, later=later):
        met = limit.is_met(reading)
        if met is False or one_ms <= after_ms:
            return
        if met:
            yield one_ms


def _near(
    transaction: DatabaseTransaction, person: PatientRef, at: ReadingPosition, *, later: bool
) -> Iterator[tuple[int, Reading]]:
    """Yield a patient's readings after or before a position, nearest first."""
    c = tables.READINGS.c
    order = (c.moment_ms, c.run, c.number)
    position, start = sa.tuple_(*order), sa.tuple_(*(sa.literal(one, sa.BigInteger) for one in at[:3]))
    query = sa.select(c.moment_ms, c.details).where(
        c.patient == person, c.nth == 0, position > start if later else position < start
    )
    query = query.order_by(*(one if later else one.desc() for one in order))
    for skipped, count in (
        (0, NEIGHBOURS_PER_QUERY),
        (NEIGHBOURS_PER_QUERY, LOOKED_BACK - NEIGHBOURS_PER_QUERY),
    ):
        rows = transaction.execute(query.offset(skipped).limit(count)).all()
        yield from ((row.moment_ms, details_of(transaction, row).reading) for row in rows)
        if len(rows) < count:
            return


def _looked_until(transaction: DatabaseTransaction, person: PatientRef, plan: str, rule: str) -> int | None:
    """Return the end of the last period alerted for this patient and rule, or None while an alert is open."""
    c = tables.ALERTS.c
    query = sa.select(c.last_ms, c.state).where(
        c.patient == person, c.rule == _rule_hash(transaction, person, plan, rule)
    )
    rows = transaction.execute(query).all()
    return None if any(row.state in OPEN for row in rows) else max((row.last_ms for row in rows), default=0)


def _rule_hash(transaction: DatabaseTransaction, person: PatientRef, plan: str, rule: str) -> bytes:
    return transaction.database.lookup("devices.rule", person, plan, rule)


def create_manual_alert(transaction: DatabaseTransaction, who: bytes, plan: str, now_ms: int) -> bytes:
    """Create a manual alert for a patient and return its id."""
    return _note(transaction, register_patient(transaction, who), plan, BY_HAND, now_ms, now_ms, GENERAL)


def _note(
    transaction: DatabaseTransaction,
    person: PatientRef,
    plan: str,
    rule: str,
    first_ms: int,
    last_ms: int,
    sensitivity: int,
) -> bytes:
    look, who = token_bytes(ID_BYTES), identity_of(transaction, person)
    alert = StoredAlert(look, who, plan, rule, first_ms, last_ms, "due", None, None, None, None, "")
    store_alert(transaction, alert, sensitivity)
    return look


# --- alert state ------------------------------------------------------------------------------------------------------


def store_alert(transaction: DatabaseTransaction, alert: StoredAlert, sensitivity: int) -> None:
    """Insert a new alert."""
    number = FIRST_NUMBER + transaction.next_number("devices.alerts")
    transaction.insert(
        tables.ALERTS, {"number": number, **_columns(transaction, _AlertDetails(alert, sensitivity))}
    )


def waiting(transaction: DatabaseTransaction) -> list[StoredAlert]:
    """Return the alerts that are not closed, oldest first."""
    return [one.alert for one in _select(transaction, tables.ALERTS.c.state.in_(OPEN))]


def due(transaction: DatabaseTransaction) -> list[StoredAlert]:
    """Return the alerts that still have to be submitted to the ledger, oldest first."""
    return [one.alert for one in _select(transaction, tables.ALERTS.c.state == "due")]


def has_due(transaction: DatabaseTransaction) -> bool:
    """Return whether any alert still has to be submitted to the ledger."""
    c = tables.ALERTS.c
    return transaction.execute(sa.select(c.number).where(c.state == "due").limit(1)).first() is not None


def alerts_of(
    transaction: DatabaseTransaction,
    person: PatientRef,
    since_ms: int,
    until_ms: int,
    sensitivity: int | None = None,
) -> list[StoredAlert]:
    """Return a patient's alerts whose last reading falls in a period, oldest first."""
    c = tables.ALERTS.c
    found = _select(transaction, c.patient == person, c.last_ms >= since_ms, c.last_ms < until_ms)
    return [one.alert for one in found if sensitivity in (None, one.sensitivity)]


def regenerate_id(transaction: DatabaseTransaction, look: bytes) -> None:
    """Give an unsubmitted alert a new random id, because its id is already used on the ledger."""
    _update(transaction, look, ("due",), id=token_bytes(ID_BYTES))


def flagged(transaction: DatabaseTransaction, look: bytes, flagged_ms: int) -> None:
    """Record that an alert is now on the ledger."""
    _update(transaction, look, ("due",), state="flagged", flagged_ms=flagged_ms)


def answered(transaction: DatabaseTransaction, look: bytes, who: bytes, time_ms: int) -> None:
    """Record that a responder has acknowledged an alert."""
    _update(transaction, look, OPEN, state="answered", answered_by=who, answered_ms=time_ms)


def closed(transaction: DatabaseTransaction, look: bytes, time_ms: int, note: str = "") -> None:
    """Close an alert and schedule the affected daily record for the next nightly batch.

    An immediate correction of the record would let observers of the chain link the alert to the patient.
    """
    for alert, sensitivity in _select(transaction, tables.ALERTS.c.id == _id_hash(transaction, look)):
        closed_ms = time_ms if alert.closed_ms is None else alert.closed_ms
        _update(
            transaction, look, (alert.state,), state="closed", closed_ms=closed_ms, note=note or alert.note
        )
        days = Days.of(transaction)
        day = Day(person_of(transaction, alert.person), days.number(alert.last_ms), sensitivity)
        mark_for_the_night(transaction, day, time_ms, days)


def of_patient(transaction: DatabaseTransaction, patient: bytes) -> list[StoredAlert]:
    """Return all of a patient's alerts, oldest first."""
    is_theirs = tables.ALERTS.c.patient == transaction.database.patient_ref(patient)
    return [one.alert for one in _select(transaction, is_theirs)]


def numbered(
    transaction: DatabaseTransaction,
    *,
    after: int = 0,
    patient: bytes | None = None,
    alert: bytes | None = None,
) -> list[tuple[int, StoredAlert]]:
    """Return alerts with their numbers: a patient's, the one with an id, or else a page of those after a number."""
    c = tables.ALERTS.c
    query = sa.select(c.number, c.details).order_by(c.number)
    if patient is not None:
        query = query.where(c.patient == person_of(transaction, patient))
    elif alert is not None:
        query = query.where(c.id == _id_hash(transaction, alert))
    else:
        query = query.where(c.number > after).limit(ALERTS_PER_PAGE)
    rows = transaction.execute(query).all()
    return [(row.number, transaction.unpack(row.details, _AlertDetails).alert) for row in rows]


def _id_hash(transaction: DatabaseTransaction, look: bytes) -> bytes:
    """Return the keyed hash of an alert's id. The id itself is public, and would link the patient to the ledger."""
    return transaction.database.lookup("devices.alert", look)


def _columns(transaction: DatabaseTransaction, details: _AlertDetails) -> dict[str, Any]:
    alert = details.alert
    person = person_of(transaction, alert.person)
    return {
        "id": _id_hash(transaction, alert.id),
        "patient": person,
        "rule": _rule_hash(transaction, person, alert.plan, alert.rule),
        "last_ms": alert.last_ms,
        "state": alert.state,
        "details": transaction.pack(person, details),
    }


def _select(transaction: DatabaseTransaction, *conditions: sa.ColumnElement[bool]) -> list[_AlertDetails]:
    c = tables.ALERTS.c
    rows = sorted(transaction.execute(sa.select(c.number, c.details).where(*conditions)))
    return [transaction.unpack(row.details, _AlertDetails) for row in rows]


def _update(transaction: DatabaseTransaction, look: bytes, states: Sequence[State], **changes: Any) -> None:
    """Change an alert's fields if it exists and is in one of the states."""
    is_alert = tables.ALERTS.c.id == _id_hash(transaction, look)
    for alert, sensitivity in _select(transaction, is_alert):
        if alert.state in states:
            changed = _AlertDetails(alert._replace(**changes), sensitivity)
            transaction.execute(tables.ALERTS.update().where(is_alert), _columns(transaction, changed))


# --- alerts from other institutions -----------------------------------------------------------------------------------


def cursor_of(transaction: DatabaseTransaction, subject: bytes) -> str | None:
    """Return the stored event position up to which a responder's alerts have been read from the ledger."""
    c = tables.CURSORS.c
    query = sa.select(c.position).where(
        c.responder == transaction.database.lookup("devices.responder", subject)
    )
    return transaction.execute(query).scalar()


def store_external_alerts(
    transaction: DatabaseTransaction, subject: bytes, named: Sequence[bytes], cursor: str
) -> None:
    """Store the ids of other institutions' alerts for a responder, and the new event position."""
    transaction.upsert(
        tables.CURSORS,
        {"responder": transaction.database.lookup("devices.responder", subject), "position": cursor},
    )
    add_external_alerts(transaction, named)


def add_external_alerts(transaction: DatabaseTransaction, named: Sequence[bytes]) -> None:
    """Store those of the alert ids that are not this institution's own."""
    last = transaction.execute(sa.select(sa.func.max(tables.EXTERNAL_ALERTS.c.number))).scalar() or 0
    for number, look in enumerate(named, last + 1):
        key, c = _id_hash(transaction, look), tables.ALERTS.c
        if transaction.execute(sa.select(c.number).where(c.id == key)).first() is None:
            transaction.insert_new(
                tables.EXTERNAL_ALERTS,
                {"id": key, "number": number, "details": transaction.encrypt(None, look)},
            )


def asked(transaction: DatabaseTransaction) -> list[bytes]:
    """Return the ids of other institutions' alerts that were open when last checked."""
    c = tables.EXTERNAL_ALERTS.c
    return [
        transaction.decrypt(one)
        for one in transaction.execute(sa.select(c.details).order_by(c.number)).scalars()
    ]


def drop_external_alerts(transaction: DatabaseTransaction, named: Sequence[bytes]) -> None:
    """Remove other institutions' alerts that have been closed."""
    table = tables.EXTERNAL_ALERTS
    for look in named:
        transaction.execute(table.delete().where(table.c.id == _id_hash(transaction, look)))
