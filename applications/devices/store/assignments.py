"""Who has which device, as rows of the book: functions for `Book.ask` and `Book.change`.

Whatever is said here stands as an entry too, beside the readings, and is anchored with them.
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
from consilium.applications.devices.model.acceptance import RUNS_OF_A_MEMORY, Binding, Place
from consilium.applications.devices.model.entries import Bound, Entry, Revoked
from consilium.applications.devices.model.readings import Names
from consilium.applications.devices.model.serial_numbers import ends_so, folded, is_same, printed
from consilium.applications.devices.store.days import Day, Days, mark_days
from consilium.contracts.api import GENERAL
from consilium.ledger.api import codec

NEAR_MAX: Final = 5
"""So many that may be meant are named."""
NEAR_CHARS: Final = 3
"""Fewer are at the end of many serial numbers by chance."""

_KEPT: Final = "SELECT run, readings.number, nth, moment_ms, person, sensitivity FROM readings"


class Held(NamedTuple):
    """A device, and who has it. `person` is None where nobody does; `heard_ms` is when it last sent something."""

    device: int
    name: str
    heard_ms: int | None
    revoked_ms: int | None
    person: bytes | None
    since_ms: int | None

    @property
    def quiet_ms(self) -> int:
        """Since when nothing has come: what it sent before they had it was of somebody else."""
        return max(self.heard_ms or 0, self.since_ms or 0)


def append(file: sqlite3.Connection, entry: Entry, now_ms: int) -> int:
    """One entry more, in the minute in which it came. Returns its number."""
    said = """INSERT INTO entries (minute, raw)
        SELECT MAX(?, COALESCE((SELECT minute FROM entries ORDER BY number DESC LIMIT 1), 0)), ?"""
    return int(file.execute(said, (now_ms // MINUTE_MS, codec.encode(entry))).lastrowid or 0)


# --- who and what -----------------------------------------------------------------------------------------------------


def person_of(file: sqlite3.Connection, who: bytes) -> int:
    """How the book calls somebody."""
    known = known_person(file, who)
    if known is not None:
        return known
    return int(file.execute("INSERT INTO people (who) VALUES (?)", (who,)).lastrowid or 0)


def known_person(file: sqlite3.Connection, who: bytes) -> int | None:
    """The same for questions, which write nothing; None for whom the book does not know."""
    found = file.execute("SELECT id FROM people WHERE who = ?", (who,)).fetchone()
    return None if found is None else int(found[0])


def device_of(file: sqlite3.Connection, names: Names) -> int | None:
    """How the book calls a device that has one of these names; None where none has."""
    marks = ", ".join("?" * len(names))
    found = file.execute(f"SELECT device FROM called WHERE name IN ({marks})", names).fetchone()
    return None if found is None else int(found[0])


def new_device(file: sqlite3.Connection, names: Names) -> int:
    """A device that was never heard of, under all its names."""
    number = int(
        file.execute("INSERT INTO devices (name, moved_ms) VALUES (?, 0)", (names[0],)).lastrowid or 0
    )
    file.executemany("INSERT OR IGNORE INTO called VALUES (?, ?)", [(one, number) for one in names])
    return number


def typed_alone(file: sqlite3.Connection) -> dict[str, int]:
    """Devices that have never sent anything, and are known by a serial number that somebody typed: by that, `folded`.
    Of several that are typed alike none is here."""
    asked = """SELECT name, id FROM devices WHERE heard_ms IS NULL
        AND NOT EXISTS (SELECT 1 FROM called WHERE device = id AND instr(called.name, '|'))"""
    found = [(folded(name), device) for name, device in file.execute(asked)]
    count = Counter(serial for serial, _ in found)
    return {serial: device for serial, device in found if serial and count[serial] == 1}


def recognise(file: sqlite3.Connection, names: Names, typed_before: Callable[[], dict[str, int]]) -> int:
    """The device that sends under these names; a new one where nobody knows it. One that somebody bound by its serial
    number alone is recognised by that, when it sends for the first time. `typed_before` gives `typed_alone`."""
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


def meant(file: sqlite3.Connection, text: str) -> int | None:
    """The device that somebody means: by a name of it, by its serial number however that is typed, or by whole words at
    the end of a name. None where there is none. Raises Refused `devices.unknown_device` where there are several."""
    exact = device_of(file, (text,))
    if exact is not None or not folded(text):
        return exact
    known: list[tuple[str, int]] = file.execute("SELECT name, device FROM called").fetchall()
    for fits in (is_same, ends_so):
        found = {device: name for name, device in known if fits(name, text)}
        if len(found) > 1:
            named_ = ", ".join(sorted(found.values())[:NEAR_MAX])
            raise UNKNOWN_DEVICE(f"{text[:100]}: several are called so: {named_}")
        if found:
            return next(iter(found))
    return None


def named(file: sqlite3.Connection, text: str) -> int:
    """As `meant`. Raises Refused `devices.unknown_device` also where there is none."""
    found = meant(file, text)
    if found is None:
        near = near_to(file, text)
        known = f"; known here: {', '.join(near)}" if near else ""
        raise UNKNOWN_DEVICE(f"{text[:100]}: nothing came from it, and nobody has it{known}")
    return found


def near_to(file: sqlite3.Connection, text: str) -> list[str]:
    """What is printed on other devices whose serial number ends as what was typed, or the other way round."""
    typed, found = folded(text), set()
    for (name,) in file.execute("SELECT name FROM called"):
        serial = folded(printed(name))
        is_part = serial.endswith(typed) or typed.endswith(serial)
        if is_part and serial != typed and min(len(serial), len(typed)) >= NEAR_CHARS:
            found.add(printed(name))
    return sorted(found)[:NEAR_MAX]


def label_of(file: sqlite3.Connection, device: int) -> str:
    """What is printed on a device, as far as the book knows."""
    (name,) = file.execute("SELECT name FROM devices WHERE id = ?", (device,)).fetchone()
    return printed(name)


def names_of(file: sqlite3.Connection, device: int) -> Names:
    """All names of a device, as documents call it."""
    asked = "SELECT name FROM called WHERE device = ? ORDER BY name"
    return tuple(name for (name,) in file.execute(asked, (device,)))


def bindings_of(file: sqlite3.Connection, device: int) -> tuple[Binding, ...]:
    """Who had a device, the first one first."""
    asked = """SELECT who, since_ms, until_ms, is_cleared, sensitivity FROM bindings JOIN people ON people.id = person
        WHERE device = ? ORDER BY since_ms"""
    return tuple(
        Binding(who, since_ms, until_ms, bool(is_cleared), sensitivity)
        for who, since_ms, until_ms, is_cleared, sensitivity in file.execute(asked, (device,))
    )


# --- changes ----------------------------------------------------------------------------------------------------------


def bind(file: sqlite3.Connection, device: int, binding: Binding, now_ms: int) -> None:
    """Somebody has a device from then on. Raises Refused `devices.bound_already`. Where that is said late, what came
    since then for somebody else is out of their chart, until `Book.take_up` has decided anew.

    Of who has it already it may be said that they had it before, too, or that its memory was emptied since."""
    (stopped_ms,) = file.execute("SELECT revoked_ms FROM devices WHERE id = ?", (device,)).fetchone()
    for one in bindings_of(file, device) if stopped_ms is not None else ():
        if one.until_ms is None:  # whoever had it then has lost it
            _write(file, device, one._replace(until_ms=max(one.since_ms, stopped_ms)), now_ms)
    binding = _said_again(file, device, binding, now_ms)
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


def _said_again(file: sqlite3.Connection, device: int, binding: Binding, now_ms: int) -> Binding:
    """What is new in a binding of who has the device already."""
    own = [one for one in bindings_of(file, device) if one.person == binding.person]
    after = next((one for one in own if one.since_ms > binding.since_ms), None)
    if after is not None and binding.until_ms is None:
        sensitivity = after.sensitivity if binding.sensitivity == GENERAL else binding.sensitivity
        return binding._replace(until_ms=after.since_ms, sensitivity=sensitivity)
    if own and own[-1].until_ms is None and own[-1].since_ms < binding.since_ms and binding.is_cleared:
        _write(file, device, own[-1]._replace(until_ms=binding.since_ms), now_ms)
    return binding


def release(file: sqlite3.Connection, device: int, until_ms: int, now_ms: int) -> Binding:
    """Whoever has a device gives it back. Returns what was. Raises Refused `devices.not_bound`. What was taken after
    that is out of their chart, where it is said late: all of it, if that is the minute in which they got the device."""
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
    """What a device sends from then on counts for nothing."""
    file.execute("UPDATE devices SET revoked_ms = ? WHERE id = ?", (since_ms, device))
    append(file, Revoked(names_of(file, device), since_ms), now_ms)


def refused_place(file: sqlite3.Connection, device: int, place: Place) -> int:
    """Where a refused reading stands under its number: before those that are kept, which begin with 0."""
    asked = (
        "SELECT MIN(0, COALESCE(MIN(nth), 0)) - 1 FROM readings WHERE device = ? AND run = ? AND number = ?"
    )
    return int(file.execute(asked, (device, *place)).fetchone()[0])


def _take_out(file: sqlite3.Connection, device: int, rows: Sequence[tuple[int, ...]], now_ms: int) -> None:
    """These readings are in nobody's chart now, as if nobody had had the device."""
    days, changed = Days.of(file), {}
    for run, number, nth, moment_ms, person, sensitivity in rows:
        said = """UPDATE readings SET nth = ?, person = NULL, sensitivity = NULL, code = ?
            WHERE device = ? AND run = ? AND number = ? AND nth = ?"""
        new = refused_place(file, device, Place(run, number))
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


# --- questions --------------------------------------------------------------------------------------------------------


def held(file: sqlite3.Connection, time_ms: int) -> Sequence[Held]:
    """All devices, with who has them at that time; those first that were silent for longest."""
    asked = """SELECT devices.id, name, heard_ms, revoked_ms, who, since_ms FROM devices
        LEFT JOIN bindings ON device = devices.id AND since_ms <= ?1 AND (until_ms IS NULL OR until_ms > ?1)
        LEFT JOIN people ON people.id = person ORDER BY MAX(COALESCE(heard_ms, 0), COALESCE(since_ms, 0)), name"""
    return [Held._make(row) for row in file.execute(asked, (time_ms,))]


def refused(file: sqlite3.Connection, devices: Sequence[int], since_ms: int) -> list[tuple[str, str, int]]:
    """How many readings of some devices are nobody's, and why: what is printed on the device, a code, and a count."""
    asked = """SELECT code, COUNT(*) FROM readings WHERE device = ? AND code IS NOT NULL AND moment_ms >= ?
        GROUP BY code ORDER BY code"""
    return [
        (label_of(file, device), code, count)
        for device in devices
        for code, count in file.execute(asked, (device, since_ms))
    ]


def devices_of(file: sqlite3.Connection, who: bytes) -> list[int]:
    """Those that somebody has."""
    asked = """SELECT device FROM bindings JOIN people ON people.id = person WHERE who = ? AND until_ms IS NULL
        ORDER BY device"""
    return [device for (device,) in file.execute(asked, (who,))]


def entry_of(file: sqlite3.Connection, device: str, run: int | None, number: int) -> int:
    """The entry of a reading, in a run of its device's counter or the newest that has it. Raises Refused
    `devices.unknown_device`, `devices.not_kept`."""
    asked = f"""SELECT entry FROM readings WHERE device = ?1 AND readings.number = ?2 AND nth = 0
        AND (?3 IS NULL OR run % {RUNS_OF_A_MEMORY} = ?3) ORDER BY run DESC LIMIT 1"""
    found = file.execute(asked, (named(file, device), number, run)).fetchone()
    if found is None:
        raise NOT_KEPT(f"{device} has sent no reading {number}")
    return int(found[0])
