"""What needs a look, from the book: functions for `Book.ask` and `Book.change`.

The ledger knows that somebody is to look, and whose turn it is. Whom it is about, and why, stands here. One thing is
flagged once: as long as somebody is to look at it, and for the readings that made them look, nobody is asked again.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator, Sequence
from secrets import token_bytes
from typing import Final, Literal, NamedTuple

from consilium.applications.devices.errors import UNKNOWN_NAME
from consilium.applications.devices.model.alert_rules import Limit, Rule, Silence, read_rules
from consilium.applications.devices.model.entries import Watched, reading_of
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.store.assignments import append, person_of
from consilium.applications.devices.store.days import Day, Days, Mark, mark_for_the_night
from consilium.contracts.api import GENERAL, ID_BYTES
from consilium.ledger.api import codec

BY_HAND: Final = "somebody asked for it"
LOOKED_BACK: Final = 400
"""So many readings are gone through for the last one of a kind."""

State = Literal["answered", "closed", "due", "flagged"]
"""`due`: the ledger does not know it yet."""


class At(NamedTuple):
    """Where a reading stands among a person's: readings of one moment are told apart by their numbers."""

    moment_ms: int
    run: int
    number: int
    sensitivity: int = GENERAL


END: Final = At(codec.UINT_MAX, 0, 0)


class Plan(NamedTuple):
    """A plan by the name that people gave it. `id` is its name on the ledger; `salt` and `rules` make the digest
    there."""

    name: str
    id: bytes
    salt: bytes
    rules: str
    responders: Sequence[bytes]
    minutes: int


class Look(NamedTuple):
    """Something that needs a look: whose, by which rule of which plan, and from when to when its readings are."""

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


# --- plans and for whom they are --------------------------------------------------------------------------------------


def keep_plan(file: sqlite3.Connection, plan: Plan) -> None:
    """A plan that the ledger has."""
    row = (*plan[:4], codec.encode(list(plan.responders)), plan.minutes)
    file.execute("INSERT OR REPLACE INTO plans VALUES (?, ?, ?, ?, ?, ?)", row)


def drop_plan(file: sqlite3.Connection, name: str) -> None:
    """A plan that ended; nobody is watched by it any more, nor asked for what the ledger has not heard of."""
    file.execute("UPDATE looks SET state = 'closed' WHERE plan = ? AND state = 'due'", (name,))
    file.execute("DELETE FROM watches WHERE plan = ?", (name,))
    file.execute("DELETE FROM plans WHERE name = ?", (name,))


def plans(file: sqlite3.Connection) -> list[Plan]:
    """All that stand, in the order of their names."""
    found = file.execute("SELECT * FROM plans ORDER BY name")
    return [
        Plan(name, id_, salt, rules, codec.decode(responders, list[codec.Bytes16], 1_024), minutes)
        for name, id_, salt, rules, responders, minutes in found
    ]


def plan_of(file: sqlite3.Connection, name: str) -> Plan:
    """One of them. Raises Refused `devices.unknown_name`."""
    found = next((one for one in plans(file) if one.name == name), None)
    if found is None:
        raise UNKNOWN_NAME(name)
    return found


def watch(file: sqlite3.Connection, who: bytes, plan: str, now_ms: int, *, is_on: bool = True) -> None:
    """From now on somebody's readings are held against a plan's rules, or not any more."""
    known, person = plan_of(file, plan), person_of(file, who)
    if is_on:
        file.execute("INSERT OR IGNORE INTO watches VALUES (?, ?, ?)", (person, plan, now_ms))
    else:
        file.execute("DELETE FROM watches WHERE person = ? AND plan = ?", (person, plan))
    append(file, Watched(who, known.id, is_on), now_ms)


def watched(file: sqlite3.Connection) -> list[tuple[bytes, str]]:
    """For whom which plan is followed."""
    asked = "SELECT who, plan FROM watches JOIN people ON people.id = person ORDER BY plan, who"
    return [(who, plan) for who, plan in file.execute(asked)]


def rules_by_person(file: sqlite3.Connection) -> dict[int, list[tuple[str, Rule]]]:
    """The rules that hold for each person, with the plans that have them."""
    rules = {
        one.name: [(one.name, rule) for rule in read_rules(one.rules.splitlines())] for one in plans(file)
    }
    found: dict[int, list[tuple[str, Rule]]] = {}
    for person, plan in file.execute("SELECT person, plan FROM watches ORDER BY plan"):
        found.setdefault(person, []).extend(rules.get(plan, ()))
    return found


# --- finding what needs a look ----------------------------------------------------------------------------------------


def hold_against(file: sqlite3.Connection, person: int, plan: str, limit: Limit, at: At) -> None:
    """A reading that stands there lies beyond a limit: note it where there are enough of them in a row."""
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


def hold_against_silence(file: sqlite3.Connection, now_ms: int) -> None:
    """Note whose devices have been silent for too long, by the rules that say how long that is."""
    asked = """SELECT person, MIN(since_ms) FROM bindings
        WHERE since_ms <= ?1 AND (until_ms IS NULL OR until_ms > ?1) GROUP BY person"""
    given_ms = dict(file.execute(asked, (now_ms,)))
    for person, rules in rules_by_person(file).items():
        for plan, rule in rules:
            if isinstance(rule, Silence) and person in given_ms:
                _silence(file, person, plan, rule, given_ms[person], now_ms)


def _silence(
    file: sqlite3.Connection, person: int, plan: str, rule: Silence, given_ms: int, now_ms: int
) -> None:
    """Nothing came since the last reading, or since somebody looked because of that: then they are asked again. Before
    they were given a device nothing could come."""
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


def _times(file: sqlite3.Connection, person: int, rule: Silence) -> Iterator[int]:
    """When somebody's readings were taken that the rule waits for, the newest first."""
    for moment_ms, raw in _near(file, person, END, later=False):
        values = reading_of(raw).values
        if rule.kind is None or any(kind_of(one.kind) is rule.kind for one in values):
            yield moment_ms


def _in_a_row(
    file: sqlite3.Connection, person: int, limit: Limit, at: At, after_ms: int, *, later: bool
) -> Iterator[int]:
    """When the readings beside one were taken that lie beyond the limit too, up to the first that does not."""
    for one_ms, raw in _near(file, person, at, later=later):
        met = limit.is_met(reading_of(raw))
        if met is False or one_ms <= after_ms:
            return
        if met:
            yield one_ms


def _near(file: sqlite3.Connection, person: int, at: At, *, later: bool) -> list[tuple[int, bytes]]:
    """Somebody's readings behind a place, or before it: the nearest first."""
    sign, order = (">", "") if later else ("<", "DESC")
    asked = f"""SELECT moment_ms, raw FROM readings JOIN entries ON entries.number = entry
        WHERE person = ? AND (moment_ms, run, readings.number) {sign} (?, ?, ?)
        AND NOT marks & {int(Mark.CONTRADICTS)}
        ORDER BY moment_ms {order}, run {order}, readings.number {order} LIMIT {LOOKED_BACK}"""
    return file.execute(asked, (person, *at[:3])).fetchall()


def _looked_until(file: sqlite3.Connection, person: int, plan: str, rule: str) -> int | None:
    """Up to when somebody has looked at a person's readings for a rule; None while somebody is to."""
    asked = (
        "SELECT MAX(last_ms), SUM(state != 'closed') FROM looks WHERE person = ? AND plan = ? AND rule = ?"
    )
    last_ms, is_open = file.execute(asked, (person, plan, rule)).fetchone()
    return None if is_open else last_ms or 0


def ask_for(file: sqlite3.Connection, who: bytes, plan: str, now_ms: int) -> bytes:
    """Somebody wants a look to be taken at a patient. Returns its id."""
    return _note(file, person_of(file, who), plan, BY_HAND, now_ms, now_ms, GENERAL)


def _note(
    file: sqlite3.Connection, person: int, plan: str, rule: str, first_ms: int, last_ms: int, sensitivity: int
) -> bytes:
    look = token_bytes(ID_BYTES)
    said = """INSERT INTO looks (id, person, plan, rule, first_ms, last_ms, sensitivity, state)
        VALUES (?, ?, ?, ?, ?, ?, ?, 'due')"""
    file.execute(said, (look, person, plan, rule, first_ms, last_ms, sensitivity))
    return look


# --- what became of it ------------------------------------------------------------------------------------------------


_LOOKS: Final = """SELECT looks.id, who, plan, rule, first_ms, looks.last_ms, state, flagged_ms, answered_by,
    answered_ms, closed_ms, COALESCE(note, '') FROM looks JOIN people ON people.id = person"""


def waiting(file: sqlite3.Connection) -> list[Look]:
    """What waits for somebody, or is looked at, the oldest first."""
    found = file.execute(f"{_LOOKS} WHERE state != 'closed' ORDER BY looks.rowid")
    return [Look._make(row) for row in found]


def has_due(file: sqlite3.Connection) -> bool:
    """Whether the ledger is still to hear of something."""
    return file.execute("SELECT 1 FROM looks WHERE state = 'due' LIMIT 1").fetchone() is not None


def looks_of(
    file: sqlite3.Connection, person: int, since_ms: int, until_ms: int, sensitivity: int | None = None
) -> list[Look]:
    """What needed a look in somebody's readings of a time, the oldest first."""
    asked = f"""{_LOOKS} WHERE person = ?1 AND looks.last_ms >= ?2 AND looks.last_ms < ?3
        AND (?4 IS NULL OR sensitivity = ?4) ORDER BY looks.rowid"""
    return [Look._make(row) for row in file.execute(asked, (person, since_ms, until_ms, sensitivity))]


def draw_anew(file: sqlite3.Connection, look: bytes) -> None:
    """Somebody else has taken the id of a look that the ledger does not know yet: it gets another."""
    file.execute("UPDATE looks SET id = ? WHERE id = ? AND state = 'due'", (token_bytes(ID_BYTES), look))


def flagged(file: sqlite3.Connection, look: bytes, flagged_ms: int) -> None:
    """The ledger knows of it."""
    said = "UPDATE looks SET state = 'flagged', flagged_ms = ? WHERE id = ? AND state = 'due'"
    file.execute(said, (flagged_ms, look))


def answered(file: sqlite3.Connection, look: bytes, who: bytes, time_ms: int) -> None:
    """Somebody looks at it."""
    said = "UPDATE looks SET state = 'answered', answered_by = ?, answered_ms = ? WHERE id = ? AND state != 'closed'"
    file.execute(said, (who, time_ms, look))


def closed(file: sqlite3.Connection, look: bytes, time_ms: int, note: str = "") -> None:
    """Nobody needs to look at it any more. That goes into the chart of the day that it is about, with all other days of
    the coming night: a correction soon after a look would say on the chain whom it was about."""
    said = """UPDATE looks SET state = 'closed', closed_ms = COALESCE(closed_ms, ?1),
        note = CASE ?2 WHEN '' THEN note ELSE ?2 END WHERE id = ?3"""
    file.execute(said, (time_ms, note, look))
    asked = "SELECT person, last_ms, sensitivity FROM looks WHERE id = ?"
    person, last_ms, sensitivity = file.execute(asked, (look,)).fetchone()
    days = Days.of(file)
    mark_for_the_night(file, Day(person, days.number(last_ms), sensitivity), time_ms, days)


# --- what others ask --------------------------------------------------------------------------------------------------


def cursor_of(file: sqlite3.Connection, subject: bytes) -> str | None:
    """Up to where the ledger was looked through for what somebody is asked."""
    found = file.execute("SELECT cursor FROM seen WHERE subject = ?", (subject,)).fetchone()
    return None if found is None else str(found[0])


def keep_asked(file: sqlite3.Connection, subject: bytes, named: Sequence[bytes], cursor: str) -> None:
    """Others ask somebody to look at these; what this institution asks for itself is known already."""
    file.execute("INSERT OR REPLACE INTO seen VALUES (?, ?)", (subject, cursor))
    said = "INSERT OR IGNORE INTO asked SELECT ?1 WHERE NOT EXISTS (SELECT 1 FROM looks WHERE id = ?1)"
    file.executemany(said, [(one,) for one in named])


def asked(file: sqlite3.Connection) -> list[bytes]:
    """What others ask for, as far as it was not closed when it was looked at last."""
    return [look for (look,) in file.execute("SELECT look FROM asked ORDER BY rowid")]


def drop_asked(file: sqlite3.Connection, named: Sequence[bytes]) -> None:
    """These are closed."""
    file.executemany("DELETE FROM asked WHERE look = ?", [(one,) for one in named])
