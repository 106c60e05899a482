"""Monitoring plans and alerts in the local database: functions for `Book.ask` and `Book.change`.

The ledger records only that an alert exists and whose turn it is. The patient and the rule are stored here. Alerts
are deduplicated: a rule does not fire again while its alert is open, or for the readings that already triggered it.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from secrets import token_bytes
from typing import Final, Literal, NamedTuple

from consilium.applications.devices.errors import UNKNOWN_NAME
from consilium.applications.devices.model.alert_rules import MissingDataRule, Rule, ThresholdRule, read_rules
from consilium.applications.devices.model.entries import Watched, reading_of
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.store.assignments import append, person_of
from consilium.applications.devices.store.days import Day, Days, ReadingFlag, mark_for_the_night
from consilium.contracts.api import GENERAL, ID_BYTES
from consilium.ledger.api import codec

BY_HAND: Final = "somebody asked for it"
LOOKED_BACK: Final = 400
"""The maximum number of neighbouring readings searched when evaluating a rule."""

State = Literal["answered", "closed", "due", "flagged"]
"""An alert's state. `due` means that it has not yet been submitted to the ledger."""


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


# --- plans and monitored patients -------------------------------------------------------------------------------------


def keep_plan(file: sqlite3.Connection, plan: Plan) -> None:
    """Store a plan that has been recorded on the ledger."""
    row = (*plan[:4], codec.encode(list(plan.responders)), plan.minutes)
    file.execute("INSERT OR REPLACE INTO plans VALUES (?, ?, ?, ?, ?, ?)", row)


def drop_plan(file: sqlite3.Connection, name: str) -> None:
    """Delete an ended plan, stop monitoring its patients, and close its alerts that are not yet on the ledger."""
    file.execute("UPDATE looks SET state = 'closed' WHERE plan = ? AND state = 'due'", (name,))
    file.execute("DELETE FROM watches WHERE plan = ?", (name,))
    file.execute("DELETE FROM plans WHERE name = ?", (name,))


def plans(file: sqlite3.Connection) -> list[Plan]:
    """Return the active plans, sorted by name."""
    found = file.execute("SELECT * FROM plans ORDER BY name")
    return [
        Plan(name, id_, salt, rules, codec.decode(responders, list[codec.Bytes16], 1_024), minutes)
        for name, id_, salt, rules, responders, minutes in found
    ]


def plan_of(file: sqlite3.Connection, name: str) -> Plan:
    """Return the plan with this name. Raises `devices.unknown_name` if there is none."""
    found = next((one for one in plans(file) if one.name == name), None)
    if found is None:
        raise UNKNOWN_NAME(name)
    return found


def watch(file: sqlite3.Connection, who: bytes, plan: str, now_ms: int, *, is_on: bool = True) -> None:
    """Start or stop monitoring a patient under a plan."""
    known, person = plan_of(file, plan), person_of(file, who)
    if is_on:
        file.execute("INSERT OR IGNORE INTO watches VALUES (?, ?, ?)", (person, plan, now_ms))
    else:
        file.execute("DELETE FROM watches WHERE person = ? AND plan = ?", (person, plan))
    append(file, Watched(who, known.id, is_on), now_ms)


def watched(file: sqlite3.Connection) -> list[tuple[bytes, str]]:
    """Return every pair of monitored patient and plan name."""
    asked = "SELECT who, plan FROM watches JOIN people ON people.id = person ORDER BY plan, who"
    return [(who, plan) for who, plan in file.execute(asked)]


def rules_by_person(file: sqlite3.Connection) -> dict[int, list[tuple[str, Rule]]]:
    """Return the rules that apply to each patient, with their plan names."""
    rules = {
        one.name: [(one.name, rule) for rule in read_rules(one.rules.splitlines())] for one in plans(file)
    }
    found: dict[int, list[tuple[str, Rule]]] = {}
    for person, plan in file.execute("SELECT person, plan FROM watches ORDER BY plan"):
        found.setdefault(person, []).extend(rules.get(plan, ()))
    return found


# --- detecting alerts -------------------------------------------------------------------------------------------------


def check_threshold(
    file: sqlite3.Connection, person: int, plan: str, limit: ThresholdRule, at: ReadingPosition
) -> None:
    """Create an alert if the reading at `at`, which crosses the threshold, completes enough consecutive readings."""
    after_ms = _looked_until(file, person, plan, limit.text)
    if after_ms is None or at.moment_ms <= after_ms:
        return
    met = [at.moment_ms]
    for later in (False, True):
        for one_ms in _in_a_row(file, person, limit, at, after_ms, later=later):
            if len(met) >= limit.row:
                break
            met.append(one_ms)
    if len(met) >= limit.row:
        _note(file, person, plan, limit.text, min(met), max(met), at.sensitivity)


def check_missing_data(file: sqlite3.Connection, now_ms: int) -> None:
    """Create alerts for patients whose devices have been silent for longer than a missing-data rule allows."""
    asked = """SELECT person, MIN(since_ms) FROM bindings
        WHERE since_ms <= ?1 AND (until_ms IS NULL OR until_ms > ?1) GROUP BY person"""
    given_ms = dict(file.execute(asked, (now_ms,)))
    for person, rules in rules_by_person(file).items():
        for plan, rule in rules:
            if isinstance(rule, MissingDataRule) and person in given_ms:
                _silence(file, person, plan, rule, given_ms[person], now_ms)


def _silence(
    file: sqlite3.Connection, person: int, plan: str, rule: MissingDataRule, given_ms: int, now_ms: int
) -> None:
    """Create an alert if the patient's silence has lasted too long.

    Silence is measured from the latest of the last reading, the previous alert, the start of monitoring and the
    device assignment.
    """
    (since_ms,) = file.execute(
        "SELECT since_ms FROM watches WHERE person = ? AND plan = ?", (person, plan)
    ).fetchone()
    until_ms = _looked_until(file, person, plan, rule.text)
    if until_ms is None:
        return
    last_ms = max(since_ms, until_ms, given_ms, next(_times(file, person, rule), 0))
    if now_ms - last_ms >= rule.after_ms:
        asked = "SELECT COALESCE(MAX(sensitivity), 0) FROM bindings WHERE person = ? AND until_ms IS NULL"
        (sensitivity,) = file.execute(asked, (person,)).fetchone()
        _note(file, person, plan, rule.text, last_ms, now_ms, sensitivity)


def _times(file: sqlite3.Connection, person: int, rule: MissingDataRule) -> Iterator[int]:
    """Yield the times of the patient's readings that match a missing-data rule, newest first."""
    for moment_ms, raw in _near(file, person, END, later=False):
        values = reading_of(raw).values
        if rule.kind is None or any(kind_of(one.kind) is rule.kind for one in values):
            yield moment_ms


def _in_a_row(
    file: sqlite3.Connection,
    person: int,
    limit: ThresholdRule,
    at: ReadingPosition,
    after_ms: int,
    *,
    later: bool,
) -> Iterator[int]:
    """Yield the times of adjacent readings that also cross the threshold, stopping at the first that does not."""
    for one_ms, raw in _near(file, person, at, later=later):
        met = limit.is_met(reading_of(raw))
        if met is False or one_ms <= after_ms:
            return
        if met:
            yield one_ms


def _near(
    file: sqlite3.Connection, person: int, at: ReadingPosition, *, later: bool
) -> list[tuple[int, bytes]]:
    """Return a patient's readings after or before a position, nearest first."""
    sign, order = (">", "") if later else ("<", "DESC")
    asked = f"""SELECT moment_ms, raw FROM readings JOIN entries ON entries.number = entry
        WHERE person = ? AND (moment_ms, run, readings.number) {sign} (?, ?, ?)
        AND NOT marks & {int(ReadingFlag.CONTRADICTS)}
        ORDER BY moment_ms {order}, run {order}, readings.number {order} LIMIT {LOOKED_BACK}"""
    return file.execute(asked, (person, *at[:3])).fetchall()


def _looked_until(file: sqlite3.Connection, person: int, plan: str, rule: str) -> int | None:
    """Return the end of the last period alerted for this patient and rule, or None while an alert is open."""
    asked = (
        "SELECT MAX(last_ms), SUM(state != 'closed') FROM looks WHERE person = ? AND plan = ? AND rule = ?"
    )
    last_ms, is_open = file.execute(asked, (person, plan, rule)).fetchone()
    return None if is_open else last_ms or 0


def create_manual_alert(file: sqlite3.Connection, who: bytes, plan: str, now_ms: int) -> bytes:
    """Create a manual alert for a patient and return its id."""
    return _note(file, person_of(file, who), plan, BY_HAND, now_ms, now_ms, GENERAL)


def _note(
    file: sqlite3.Connection, person: int, plan: str, rule: str, first_ms: int, last_ms: int, sensitivity: int
) -> bytes:
    look = token_bytes(ID_BYTES)
    said = """INSERT INTO looks (id, person, plan, rule, first_ms, last_ms, sensitivity, state)
        VALUES (?, ?, ?, ?, ?, ?, ?, 'due')"""
    file.execute(said, (look, person, plan, rule, first_ms, last_ms, sensitivity))
    return look


# --- alert state ------------------------------------------------------------------------------------------------------


_LOOKS: Final = """SELECT looks.id, who, plan, rule, first_ms, looks.last_ms, state, flagged_ms, answered_by,
    answered_ms, closed_ms, COALESCE(note, '') FROM looks JOIN people ON people.id = person"""


def waiting(file: sqlite3.Connection) -> list[StoredAlert]:
    """Return the alerts that are not closed, oldest first."""
    found = file.execute(f"{_LOOKS} WHERE state != 'closed' ORDER BY looks.rowid")
    return [StoredAlert._make(row) for row in found]


def has_due(file: sqlite3.Connection) -> bool:
    """Return whether any alert still has to be submitted to the ledger."""
    return file.execute("SELECT 1 FROM looks WHERE state = 'due' LIMIT 1").fetchone() is not None


def alerts_of(
    file: sqlite3.Connection, person: int, since_ms: int, until_ms: int, sensitivity: int | None = None
) -> list[StoredAlert]:
    """Return a patient's alerts whose last reading falls in a period, oldest first."""
    asked = f"""{_LOOKS} WHERE person = ?1 AND looks.last_ms >= ?2 AND looks.last_ms < ?3
        AND (?4 IS NULL OR sensitivity = ?4) ORDER BY looks.rowid"""
    return [StoredAlert._make(row) for row in file.execute(asked, (person, since_ms, until_ms, sensitivity))]


def regenerate_id(file: sqlite3.Connection, look: bytes) -> None:
    """Give an unsubmitted alert a new random id, because its id is already used on the ledger."""
    file.execute("UPDATE looks SET id = ? WHERE id = ? AND state = 'due'", (token_bytes(ID_BYTES), look))


def flagged(file: sqlite3.Connection, look: bytes, flagged_ms: int) -> None:
    """Record that an alert is now on the ledger."""
    said = "UPDATE looks SET state = 'flagged', flagged_ms = ? WHERE id = ? AND state = 'due'"
    file.execute(said, (flagged_ms, look))


def answered(file: sqlite3.Connection, look: bytes, who: bytes, time_ms: int) -> None:
    """Record that a responder has acknowledged an alert."""
    said = "UPDATE looks SET state = 'answered', answered_by = ?, answered_ms = ? WHERE id = ? AND state != 'closed'"
    file.execute(said, (who, time_ms, look))


def closed(file: sqlite3.Connection, look: bytes, time_ms: int, note: str = "") -> None:
    """Close an alert and schedule the affected daily record for the next nightly batch.

    An immediate correction of the record would let observers of the chain link the alert to the patient.
    """
    said = """UPDATE looks SET state = 'closed', closed_ms = COALESCE(closed_ms, ?1),
        note = CASE ?2 WHEN '' THEN note ELSE ?2 END WHERE id = ?3"""
    file.execute(said, (time_ms, note, look))
    asked = "SELECT person, last_ms, sensitivity FROM looks WHERE id = ?"
    person, last_ms, sensitivity = file.execute(asked, (look,)).fetchone()
    days = Days.of(file)
    mark_for_the_night(file, Day(person, days.number(last_ms), sensitivity), time_ms, days)


# --- alerts from other institutions -----------------------------------------------------------------------------------


def cursor_of(file: sqlite3.Connection, subject: bytes) -> str | None:
    """Return the stored event position up to which a responder's alerts have been read from the ledger."""
    found = file.execute("SELECT cursor FROM seen WHERE subject = ?", (subject,)).fetchone()
    return None if found is None else str(found[0])


def store_external_alerts(
    file: sqlite3.Connection, subject: bytes, named: Sequence[bytes], cursor: str
) -> None:
    """Store the ids of other institutions' alerts for a responder, and the new event position."""
    file.execute("INSERT OR REPLACE INTO seen VALUES (?, ?)", (subject, cursor))
    said = "INSERT OR IGNORE INTO asked SELECT ?1 WHERE NOT EXISTS (SELECT 1 FROM looks WHERE id = ?1)"
    file.executemany(said, [(one,) for one in named])


def asked(file: sqlite3.Connection) -> list[bytes]:
    """Return the ids of other institutions' alerts that were open when last checked."""
    return [look for (look,) in file.execute("SELECT look FROM asked ORDER BY rowid")]


def drop_external_alerts(file: sqlite3.Connection, named: Sequence[bytes]) -> None:
    """Remove other institutions' alerts that have been closed."""
    file.executemany("DELETE FROM asked WHERE look = ?", [(one,) for one in named])
