"""Devices and their assignments to patients in the local database: functions for `Book.ask` and `Book.change`.

Every change is also appended to the gateway's log and anchored together with the readings.
"""

from __future__ import annotations

import sqlite3
from collections import Counter
from collections.abc import Callable, Sequence
from typing import Final, NamedTuple

from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.errors import (
    BOUND_ALREADY,
    BOUND_TO_NOBODY,
    NOT_BOUND,
    NOT_KEPT,
    UNKNOWN_DEVICE,
)
from consilium.applications.devices.model.acceptance import RUNS_OF_A_MEMORY, Binding, SequencePosition
from consilium.applications.devices.model.entries import Bound, Entry, Revoked
from consilium.applications.devices.model.readings import Names
from consilium.applications.devices.model.serial_numbers import folded, is_same, matches_suffix, printed
from consilium.applications.devices.store.days import Day, Days, mark_days
from consilium.contracts.api import GENERAL
from consilium.ledger.api import codec

NEAR_MAX: Final = 5
"""The maximum number of similar serial numbers to suggest."""
NEAR_CHARS: Final = 3
"""The minimum length of a suffix match. Shorter ones occur by chance."""

_KEPT: Final = "SELECT run, readings.number, nth, moment_ms, person, sensitivity FROM readings"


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


def append(file: sqlite3.Connection, entry: Entry, now_ms: int) -> int:
    """Append an entry to the log for the current minute and return its number."""
    said = """INSERT INTO entries (minute, raw)
        SELECT MAX(?, COALESCE((SELECT minute FROM entries ORDER BY number DESC LIMIT 1), 0)), ?"""
    return int(file.execute(said, (now_ms // MINUTE_MS, codec.encode(entry))).lastrowid or 0)


# --- patients and devices ---------------------------------------------------------------------------------------------


def person_of(file: sqlite3.Connection, who: bytes) -> int:
    """Return a patient's local row id, creating the row if needed."""
    known = known_person(file, who)
    if known is not None:
        return known
    return int(file.execute("INSERT INTO people (who) VALUES (?)", (who,)).lastrowid or 0)


def known_person(file: sqlite3.Connection, who: bytes) -> int | None:
    """Return a patient's local row id without writing, or None if the patient is unknown."""
    found = file.execute("SELECT id FROM people WHERE who = ?", (who,)).fetchone()
    return None if found is None else int(found[0])


def device_of(file: sqlite3.Connection, names: Names) -> int | None:
    """Return the local row id of the device with any of these names, or None."""
    marks = ", ".join("?" * len(names))
    found = file.execute(f"SELECT device FROM called WHERE name IN ({marks})", names).fetchone()
    return None if found is None else int(found[0])


def new_device(file: sqlite3.Connection, names: Names) -> int:
    """Register a new device under all its names and return its row id."""
    number = int(
        file.execute("INSERT INTO devices (name, moved_ms) VALUES (?, 0)", (names[0],)).lastrowid or 0
    )
    file.executemany("INSERT OR IGNORE INTO called VALUES (?, ?)", [(one, number) for one in names])
    return number


def devices_without_data(file: sqlite3.Connection) -> dict[str, int]:
    """Return the devices that were registered by a typed serial number and have never sent data.

    The keys are the normalised serial numbers. Ambiguous ones are omitted.
    """
    asked = """SELECT name, id FROM devices WHERE heard_ms IS NULL
        AND NOT EXISTS (SELECT 1 FROM called WHERE device = id AND instr(called.name, '|'))"""
    found = [(folded(name), device) for name, device in file.execute(asked)]
    count = Counter(serial for serial, _ in found)
    return {serial: device for serial, device in found if serial and count[serial] == 1}


def recognise(file: sqlite3.Connection, names: Names, typed_before: Callable[[], dict[str, int]]) -> int:
    """Return the device that sends under these names, registering it if it is new.

    A device that was assigned by typed serial number is matched on its first transmission. `typed_before` returns
    the result of `devices_without_data`.
    """
    known = device_of(file, names)
    if known is not None:
        return known
    found = None
    for system, _, value in (name.rpartition("|") for name in names):
        typed = device_of(file, (value,)) if system else None
        if typed is not None and not any("|" in name for name in names_of(file, typed)):
            found = typed
            break
    else:
        serials = (folded(printed(name)) for name in names)
        found = next((typed_before().pop(one) for one in serials if one in typed_before()), None)
    if found is None:
        return new_device(file, names)
    file.executemany("INSERT OR IGNORE INTO called VALUES (?, ?)", [(one, found) for one in names])
    return found


def find_device(file: sqlite3.Connection, text: str) -> int | None:
    """Find a device by identifier, by serial number in any spelling, or by whole words at the end of an identifier.

    Return None if there is no match. Raises `devices.unknown_device` if there are several.
    """
    exact = device_of(file, (text,))
    if exact is not None or not folded(text):
        return exact
    known: list[tuple[str, int]] = file.execute("SELECT name, device FROM called").fetchall()
    for fits in (is_same, matches_suffix):
        found = {device: name for name, device in known if fits(name, text)}
        if len(found) > 1:
            named_ = ", ".join(sorted(found.values())[:NEAR_MAX])
            raise UNKNOWN_DEVICE(f"{text[:100]}: several devices match: {named_}")
        if found:
            return next(iter(found))
    return None


def require_device(file: sqlite3.Connection, text: str) -> int:
    """Find a device like `meant`, but also raise `devices.unknown_device` if there is no match."""
    found = find_device(file, text)
    if found is None:
        near = similar_serials(file, text)
        known = f"; similar devices: {', '.join(near)}" if near else ""
        raise UNKNOWN_DEVICE(f"{text[:100]}: it has sent nothing and is not assigned{known}")
    return found


def similar_serials(file: sqlite3.Connection, text: str) -> list[str]:
    """Return other devices' serial numbers that end with the typed text, or that the typed text ends with."""
    typed, found = folded(text), set()
    for (name,) in file.execute("SELECT name FROM called"):
        serial = folded(printed(name))
        is_part = serial.endswith(typed) or typed.endswith(serial)
        if is_part and serial != typed and min(len(serial), len(typed)) >= NEAR_CHARS:
            found.add(printed(name))
    return sorted(found)[:NEAR_MAX]


def label_of(file: sqlite3.Connection, device: int) -> str:
    """Return a device's printed serial number."""
    (name,) = file.execute("SELECT name FROM devices WHERE id = ?", (device,)).fetchone()
    return printed(name)


def names_of(file: sqlite3.Connection, device: int) -> Names:
    """Return all identifiers of a device."""
    asked = "SELECT name FROM called WHERE device = ? ORDER BY name"
    return tuple(name for (name,) in file.execute(asked, (device,)))


def bindings_of(file: sqlite3.Connection, device: int) -> tuple[Binding, ...]:
    """Return a device's assignments, oldest first."""
    asked = """SELECT who, since_ms, until_ms, is_cleared, sensitivity FROM bindings JOIN people ON people.id = person
        WHERE device = ? ORDER BY since_ms"""
    return tuple(
        Binding(who, since_ms, until_ms, bool(is_cleared), sensitivity)
        for who, since_ms, until_ms, is_cleared, sensitivity in file.execute(asked, (device,))
    )


# --- changes ----------------------------------------------------------------------------------------------------------


def bind(file: sqlite3.Connection, device: int, binding: Binding, now_ms: int) -> None:
    """Assign a device to a patient. Raises `devices.bound_already` if this overlaps another assignment.

    A backdated assignment removes readings that arrived since then from other patients' charts, until
    `Book.take_up` re-evaluates them. For the current patient, a call can move the start earlier or record that the
    memory was cleared.
    """
    (stopped_ms,) = file.execute("SELECT revoked_ms FROM devices WHERE id = ?", (device,)).fetchone()
    for one in bindings_of(file, device) if stopped_ms is not None else ():
        if one.until_ms is None:  # the revocation ended the previous assignment
            _write(file, device, one._replace(until_ms=max(one.since_ms, stopped_ms)), now_ms)
    binding = _merge_repeated(file, device, binding, now_ms)
    for one in bindings_of(file, device):
        ends_before = one.until_ms is not None and one.until_ms <= binding.since_ms
        begins_after = binding.until_ms is not None and binding.until_ms <= one.since_ms
        if not (ends_before or begins_after):
            had = "has it" if one.until_ms is None else "had it at that time"
            raise BOUND_ALREADY(f"{label_of(file, device)}: {one.person.hex()} {had}")
    file.execute("UPDATE devices SET revoked_ms = NULL WHERE id = ?", (device,))
    _write(file, device, binding, now_ms)
    if binding.since_ms < now_ms:
        asked = f"""{_KEPT} JOIN entries ON entries.number = entry
            WHERE device = ? AND person != ? AND moment_ms < ? AND minute >= ?"""
        since_ms, person = binding.since_ms, person_of(file, binding.person)
        rows = file.execute(asked, (device, person, since_ms, since_ms // MINUTE_MS)).fetchall()
        _take_out(file, device, rows, now_ms)


def _merge_repeated(file: sqlite3.Connection, device: int, binding: Binding, now_ms: int) -> Binding:
    """Reduce a repeated assignment to the same patient to the period that is new."""
    own = [one for one in bindings_of(file, device) if one.person == binding.person]
    after = next((one for one in own if one.since_ms > binding.since_ms), None)
    if after is not None and binding.until_ms is None:
        sensitivity = after.sensitivity if binding.sensitivity == GENERAL else binding.sensitivity
        return binding._replace(until_ms=after.since_ms, sensitivity=sensitivity)
    if own and own[-1].until_ms is None and own[-1].since_ms < binding.since_ms and binding.is_cleared:
        _write(file, device, own[-1]._replace(until_ms=binding.since_ms), now_ms)
    return binding


def release(file: sqlite3.Connection, device: int, until_ms: int, now_ms: int) -> Binding:
    """End a device's current assignment and return it as it was. Raises `devices.not_bound` if there is none.

    Readings taken after a backdated end are removed from the patient's chart. If the end is in the minute in which
    the assignment began, all its readings are removed.
    """
    for one in bindings_of(file, device):
        if one.since_ms // MINUTE_MS <= until_ms // MINUTE_MS and one.until_ms is None:
            until_ms = max(until_ms, one.since_ms)
            _write(file, device, one._replace(until_ms=until_ms), now_ms)
            asked = f"{_KEPT} WHERE device = ? AND person = ? AND moment_ms >= ?"
            rows = file.execute(asked, (device, person_of(file, one.person), until_ms)).fetchall()
            _take_out(file, device, rows, now_ms)
            return one
    raise NOT_BOUND()


def revoke(file: sqlite3.Connection, device: int, since_ms: int, now_ms: int) -> None:
    """Revoke a device, so that the readings it sends from `since_ms` are rejected."""
    file.execute("UPDATE devices SET revoked_ms = ? WHERE id = ?", (since_ms, device))
    append(file, Revoked(names_of(file, device), since_ms), now_ms)


def next_rejected_index(file: sqlite3.Connection, device: int, place: SequencePosition) -> int:
    """Return the next negative index for a rejected reading under a number. Accepted readings start at 0."""
    asked = (
        "SELECT MIN(0, COALESCE(MIN(nth), 0)) - 1 FROM readings WHERE device = ? AND run = ? AND number = ?"
    )
    return int(file.execute(asked, (device, *place)).fetchone()[0])


def _take_out(file: sqlite3.Connection, device: int, rows: Sequence[tuple[int, ...]], now_ms: int) -> None:
    """Remove readings from their patients' charts and mark them as taken while the device was unassigned."""
    days, changed = Days.of(file), {}
    for run, number, nth, moment_ms, person, sensitivity in rows:
        said = """UPDATE readings SET nth = ?, person = NULL, sensitivity = NULL, code = ?
            WHERE device = ? AND run = ? AND number = ? AND nth = ?"""
        new = next_rejected_index(file, device, SequencePosition(run, number))
        file.execute(said, (new, BOUND_TO_NOBODY.code, device, run, number, nth))
        changed[Day(person, days.number(moment_ms), sensitivity)] = now_ms
    for run in {row[0] for row in rows}:
        asked = "SELECT MAX(number), moment_ms FROM readings WHERE device = ? AND run = ? AND nth = 0"
        newest = file.execute(asked, (device, run)).fetchone()
        if newest[0] is None:
            file.execute("DELETE FROM runs WHERE device = ? AND run = ?", (device, run))
        else:
            said = "UPDATE runs SET newest = ?, newest_ms = ? WHERE device = ? AND run = ?"
            file.execute(said, (*newest, device, run))
    mark_days(file, changed, days)


def _write(file: sqlite3.Connection, device: int, binding: Binding, now_ms: int) -> None:
    person, since_ms, *rest = binding
    row = (device, since_ms, person_of(file, person), *rest)
    file.execute("INSERT OR REPLACE INTO bindings VALUES (?, ?, ?, ?, ?, ?)", row)
    append(file, Bound(names_of(file, device), *binding), now_ms)


# --- queries ----------------------------------------------------------------------------------------------------------


def held(file: sqlite3.Connection, time_ms: int) -> Sequence[DeviceStatus]:
    """Return all devices with their patients at `time_ms`, longest silent first."""
    asked = """SELECT devices.id, name, heard_ms, revoked_ms, who, since_ms FROM devices
        LEFT JOIN bindings ON device = devices.id AND since_ms <= ?1 AND (until_ms IS NULL OR until_ms > ?1)
        LEFT JOIN people ON people.id = person ORDER BY MAX(COALESCE(heard_ms, 0), COALESCE(since_ms, 0)), name"""
    return [DeviceStatus._make(row) for row in file.execute(asked, (time_ms,))]


def refused(file: sqlite3.Connection, devices: Sequence[int], since_ms: int) -> list[tuple[str, str, int]]:
    """Count these devices' rejected readings, as tuples of serial number, error code and count."""
    asked = """SELECT code, COUNT(*) FROM readings WHERE device = ? AND code IS NOT NULL AND moment_ms >= ?
        GROUP BY code ORDER BY code"""
    return [
        (label_of(file, device), code, count)
        for device in devices
        for code, count in file.execute(asked, (device, since_ms))
    ]


def devices_of(file: sqlite3.Connection, who: bytes) -> list[int]:
    """Return the devices that are currently assigned to a patient."""
    asked = """SELECT device FROM bindings JOIN people ON people.id = person WHERE who = ? AND until_ms IS NULL
        ORDER BY device"""
    return [device for (device,) in file.execute(asked, (who,))]


def entry_of(file: sqlite3.Connection, device: str, run: int | None, number: int) -> int:
    """Return a reading's log entry number, in the given run or else the latest run that has it.

    Raises:
        Refused: `devices.unknown_device` or `devices.not_kept`.
    """
    asked = f"""SELECT entry FROM readings WHERE device = ?1 AND readings.number = ?2 AND nth = 0
        AND (?3 IS NULL OR run % {RUNS_OF_A_MEMORY} = ?3) ORDER BY run DESC LIMIT 1"""
    found = file.execute(asked, (require_device(file, device), number, run)).fetchone()
    if found is None:
        raise NOT_KEPT(f"{device} has sent no reading {number}")
    return int(found[0])
