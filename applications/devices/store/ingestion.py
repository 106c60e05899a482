"""Write incoming readings to the local database, caching each device's state in memory.

`acceptance` decides each reading's outcome. This module appends a log entry for new data, stores the reading under
its device, run and number, and schedules the patient's daily record. Rejected readings are kept in case an
assignment is recorded later, up to a limit per device because senders are not authenticated.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Iterable, Sequence
from typing import Final

import msgspec

from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.errors import BOUND_TO_NOBODY, IN_THE_FUTURE, WHOSE_IS_UNKNOWN
from consilium.applications.devices.model import acceptance
from consilium.applications.devices.model.acceptance import (
    Clock,
    DeviceState,
    Outcome,
    Run,
    SequencePosition,
    Verdict,
)
from consilium.applications.devices.model.alert_rules import Rule, ThresholdRule
from consilium.applications.devices.model.entries import Came, Compared, reading_of
from consilium.applications.devices.model.readings import ClockNote, Names, Reading
from consilium.applications.devices.store.alerts import ReadingPosition, check_threshold, rules_by_person
from consilium.applications.devices.store.assignments import (
    append,
    bindings_of,
    devices_without_data,
    next_rejected_index,
    person_of,
    recognise,
)
from consilium.applications.devices.store.days import Day, Days, ReadingFlag, mark_days

REFUSED_KEPT_MAX: Final = 10_000
"""The maximum number of rejected readings stored per device. Further ones are only reported to the sender."""
REFUSED_ALIKE_MAX: Final = 100
"""The maximum number of rejected readings under one number that are checked for duplicates."""
CACHED_DEVICES_MAX: Final = 250_000
"""The maximum number of devices in the cache."""

_ONE: Final = "device = ? AND run = ? AND number = ? AND nth = ?"


class CachedDevice:
    """The cached state of one device. Implements `acceptance.DeviceHistory`."""

    __slots__ = ("_file", "heard_ms", "id", "is_changed", "known", "refused", "runs")

    def __init__(self, file: sqlite3.Connection, number: int, known: DeviceState) -> None:
        self._file = file
        self.id = number
        self.known = known
        self.runs: dict[int, tuple[Run | None, bool]] = {}
        """The loaded runs, each with a flag for unsaved changes."""
        self.heard_ms = 0
        self.refused: int | None = None
        self.is_changed = False

    def run(self, run: int) -> Run | None:
        """Implement the `Shelf` query of this name from the database."""
        if run not in self.runs:
            asked = """SELECT newest, newest_ms, moved_ms, is_noted, is_proven FROM runs
                WHERE device = ? AND run = ?"""
            row = self._file.execute(asked, (self.id, run)).fetchone()
            found = None if row is None else Run(row[0], row[1], Clock(row[2], bool(row[3])), bool(row[4]))
            self.runs[run] = (found, False)
        return self.runs[run][0]

    def before(self, place: SequencePosition) -> Sequence[Reading]:
        """Implement the `Shelf` query of this name from the database."""
        run = self.run(place.run)
        if run is None or (place.run != acceptance.UNCOUNTED and place.number > run.newest):
            return ()
        asked = """SELECT raw FROM readings JOIN entries ON entries.number = readings.entry
            WHERE device = ? AND run = ? AND readings.number = ? AND code IS NULL ORDER BY nth"""
        return [reading_of(raw) for (raw,) in self._file.execute(asked, (self.id, *place))]

    def whose(self, place: SequencePosition) -> bytes | None:
        """Implement the `Shelf` query of this name from the database."""
        asked = """SELECT who FROM readings JOIN people ON people.id = person
            WHERE device = ? AND run = ? AND number = ? AND nth = 0"""
        found = self._file.execute(asked, (self.id, *place)).fetchone()
        return None if found is None else bytes(found[0])

    def beside(self, place: SequencePosition, minute: int) -> tuple[int, int] | None:
        """Implement the `Shelf` query of this name from the database."""
        asked = """SELECT moment_ms FROM readings JOIN entries ON entries.number = entry
            WHERE device = ? AND run = ? AND readings.number > ? AND nth = 0 AND minute <= ?
            ORDER BY readings.number LIMIT 1"""
        after = self._file.execute(asked, (self.id, *place, minute)).fetchone()
        if after is None:
            return None
        asked = """SELECT moment_ms FROM readings WHERE device = ? AND run = ? AND number < ? AND nth = 0
            ORDER BY number DESC LIMIT 1"""
        found = self._file.execute(asked, (self.id, *place)).fetchone()
        return 0 if found is None else found[0], after[0]


class ReadingIngester:
    """Processes incoming readings, in the database thread and within a database transaction."""

    def __init__(self, file: sqlite3.Connection) -> None:
        self._file = file
        self._devices: dict[Names, CachedDevice] = {}
        self._typed: dict[str, int] | None = None
        """The cached result of `assignments.devices_without_data`."""
        self._by_id: dict[int, CachedDevice] = {}
        """The cached devices by row id, so that all names of a device share one object."""
        self._people: dict[bytes, int] = {}
        self._days: Days | None = None
        self._changed: dict[Day, int] = {}
        """The days that received new data, with its arrival time."""
        self._rules: dict[int, list[tuple[str, Rule]]] | None = None
        self._marked: set[Day] = set()
        """The days that are already scheduled for recording in the database."""
        self._version = -1

    def forget(self, *, days_alone: bool = False) -> None:
        """Clear the caches because other code is changing the database."""
        self._marked.clear()
        self._changed.clear()
        if not days_alone:
            self._devices.clear()
            self._typed = None
            self._by_id.clear()
            self._people.clear()
            self._days = None
            self._rules = None

    def take(self, came: Sequence[Reading | ClockNote], now_ms: int) -> list[Outcome | None]:
        """Store a batch of readings and clock comparisons, and return their outcomes. See `Book.take`."""
        (version,) = self._file.execute("PRAGMA data_version").fetchone()
        if version != self._version or len(self._devices) > CACHED_DEVICES_MAX:
            self.forget()  # another process has written to the database
            self._version = version
        touched: dict[int, CachedDevice] = {}
        outcomes: list[Outcome | None] = []
        for one in came:
            device = self._device(one.device)
            touched[device.id] = device
            if isinstance(one, ClockNote):
                device.known = device.known._replace(clock=acceptance.clock_of(one))
                device.is_changed = True
                append(self._file, Compared(one), now_ms)
                outcomes.append(None)
                continue
            arrived_ms = min(one.arrived_ms or now_ms, now_ms)
            outcome = self._one(device, one, arrived_ms, now_ms)
            device.heard_ms = max(device.heard_ms, arrived_ms)
            outcomes.append(outcome)
        self._keep(touched.values())
        return outcomes

    def take_up(self, number: int) -> int:
        """Re-evaluate a device's readings that were rejected for lack of a known patient.

        Return how many are accepted.
        """
        asked = """SELECT run, readings.number, nth, entry, minute, raw FROM readings
            JOIN entries ON entries.number = entry WHERE device = ? AND code IN (?, ?) ORDER BY entry"""
        device, taken = self._read(number), 0
        codes = (BOUND_TO_NOBODY.code, WHOSE_IS_UNKNOWN.code)
        for *where, entry, minute, raw in self._file.execute(asked, (number, *codes)).fetchall():
            reading = reading_of(raw)
            arrived_ms = reading.arrived_ms or 0
            heard_ms = arrived_ms if arrived_ms // MINUTE_MS == minute else (minute + 1) * MINUTE_MS - 1
            outcome, run = acceptance.take(reading, arrived_ms, device, heard_ms)
            if outcome.refusal is not None:
                said = f"UPDATE readings SET code = ? WHERE {_ONE}"
                self._file.execute(said, (outcome.refusal.code, number, *where))
                continue
            self._file.execute(f"DELETE FROM readings WHERE {_ONE}", (number, *where))
            if outcome.verdict is Verdict.REPEATED:
                continue
            taken += 1
            device.runs[outcome.place.run] = (run, True)
            device.known = device.known._replace(run=max(device.known.run or 0, outcome.place.run))
            device.is_changed = True
            self._write(device, reading, outcome, entry)
        self._keep([device])
        return taken

    def _one(self, device: CachedDevice, reading: Reading, arrived_ms: int, now_ms: int) -> Outcome:
        outcome, run = acceptance.take(reading, arrived_ms, device, now_ms)
        place = outcome.place
        if run is not None and run is not device.runs.get(place.run, (None, False))[0]:
            device.runs[place.run] = (run, True)
        if outcome.verdict is Verdict.REPEATED:
            said = "UPDATE readings SET times = times + 1 WHERE device = ? AND run = ? AND number = ? AND nth = 0"
            self._file.execute(said, (device.id, *place))
            return outcome
        if outcome.verdict is Verdict.REFUSED:
            if self._was_refused(device, reading, outcome):
                return outcome
            device.refused = self._refused(device) + 1
            if device.refused > REFUSED_KEPT_MAX:
                return outcome
        elif place.run > (-1 if device.known.run is None else device.known.run):
            device.known = device.known._replace(run=place.run)
            device.is_changed = True
        came = msgspec.structs.replace(reading, arrived_ms=arrived_ms)
        entry = append(self._file, Came(came), now_ms)
        self._write(device, came, outcome, entry)
        return outcome

    def _was_refused(self, device: CachedDevice, reading: Reading, outcome: Outcome) -> bool:
        """Return whether an identical reading was already rejected, and if so increment its count."""
        refusal = None if outcome.refusal is None else outcome.refusal.code
        for nth, code, before in self._refused_at(device, outcome.place):
            if (code, before.taken_ms, before.values) == (refusal, reading.taken_ms, reading.values):
                said = f"UPDATE readings SET times = times + 1 WHERE {_ONE}"
                self._file.execute(said, (device.id, *outcome.place, nth))
                return True
        return False

    def _refused_at(self, device: CachedDevice, place: SequencePosition) -> list[tuple[int, str, Reading]]:
        """Return the rejected readings under a number with their error codes.

        Skips the query if the device has none.
        """
        if not self._refused(device):
            return []
        asked = f"""SELECT nth, code, raw FROM readings JOIN entries ON entries.number = entry
            WHERE device = ? AND run = ? AND readings.number = ? AND nth < 0
            ORDER BY nth LIMIT {REFUSED_ALIKE_MAX}"""
        found = self._file.execute(asked, (device.id, *place)).fetchall()
        return [(nth, code, reading_of(raw)) for nth, code, raw in found]

    def _accept(self, device: CachedDevice, reading: Reading, place: SequencePosition) -> None:
        """Delete earlier rejections of a reading that is now accepted.

        A rejection must have the same values and time, or a future time, since the sender may have corrected its
        clock. One with any other time may be a different reading.
        """
        for nth, code, before in self._refused_at(device, place):
            is_its_time = before.taken_ms == reading.taken_ms or code == IN_THE_FUTURE.code
            if is_its_time and acceptance.same_values(before.values, reading.values):
                self._file.execute(f"DELETE FROM readings WHERE {_ONE}", (device.id, *place, nth))
                device.refused = self._refused(device) - 1

    def _write(self, device: CachedDevice, reading: Reading, outcome: Outcome, entry: int) -> None:
        nth, holder = 0, outcome.holder
        whose = (None, None) if holder is None else (self._person(holder.person), holder.sensitivity)
        marks = ReadingFlag.LATE * outcome.is_late | ReadingFlag.OUT_OF_ORDER * outcome.is_out_of_order
        marks |= ReadingFlag.UNTIMED * (not outcome.is_timed)
        moment_ms = outcome.moment_ms
        if outcome.verdict is Verdict.CONTRADICTING:  # it belongs to the same patient as the first reading
            marks |= ReadingFlag.CONTRADICTS
            asked = """SELECT MAX(nth) + 1, person, sensitivity FROM readings
                WHERE device = ? AND run = ? AND number = ?"""
            nth, *whose = self._file.execute(asked, (device.id, *outcome.place)).fetchone()
        # stored separately from any accepted reading with this number
        elif outcome.verdict is Verdict.REFUSED:
            nth = next_rejected_index(self._file, device.id, outcome.place)
            moment_ms = min(
                moment_ms, reading.arrived_ms or moment_ms
            )  # otherwise a future time would count as rejected today on every day until then
        if outcome.verdict is not Verdict.REFUSED:
            self._accept(device, reading, outcome.place)
        code = None if outcome.refusal is None else outcome.refusal.code
        moved_ms = outcome.clock.moved_ms
        row = (
            device.id,
            *outcome.place,
            nth,
            entry,
            moment_ms,
            *whose,
            int(marks),
            moved_ms,
            code,
            1,
        )
        said = "INSERT INTO readings VALUES (?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?, ?)"
        self._file.execute(said, row)
        if outcome.verdict is Verdict.KEPT and whose[0] is not None:
            self._watch(whose[0], reading, ReadingPosition(outcome.moment_ms, *outcome.place, whose[1] or 0))
        if whose[0] is not None:
            self._changed[Day(whose[0], self._day(outcome.moment_ms), whose[1])] = reading.arrived_ms or 0

    def _watch(self, person: int, reading: Reading, at: ReadingPosition) -> None:
        """Check a reading against the patient's threshold rules and create any alerts."""
        if self._rules is None:
            self._rules = rules_by_person(self._file)
        for plan, rule in self._rules.get(person, ()):
            if isinstance(rule, ThresholdRule) and rule.is_met(reading):
                check_threshold(self._file, person, plan, rule, at)

    # --- cache --------------------------------------------------------------------------------------------------------

    def _device(self, names: Names) -> CachedDevice:
        known = self._devices.get(names)
        if known is None:
            number = recognise(self._file, names, self._typed_alone)
            known = self._by_id.get(number) or self._read(number)
            self._devices[names] = self._by_id[number] = known
        return known

    def _typed_alone(self) -> dict[str, int]:
        if self._typed is None:
            found = devices_without_data(self._file)
            self._typed = {serial: one for serial, one in found.items() if one not in self._by_id}
        return self._typed

    def _read(self, number: int) -> CachedDevice:
        asked = "SELECT revoked_ms, moved_ms, is_noted, run, heard_ms FROM devices WHERE id = ?"
        revoked_ms, moved_ms, is_noted, run, heard_ms = self._file.execute(asked, (number,)).fetchone()
        known = DeviceState(bindings_of(self._file, number), revoked_ms, Clock(moved_ms, bool(is_noted)), run)
        device = CachedDevice(self._file, number, known)
        device.heard_ms = heard_ms or 0
        return device

    def _refused(self, device: CachedDevice) -> int:
        if device.refused is None:
            asked = "SELECT COUNT(*) FROM readings WHERE device = ? AND code IS NOT NULL"
            (device.refused,) = self._file.execute(asked, (device.id,)).fetchone()
        return device.refused or 0

    def _person(self, who: bytes) -> int:
        if who not in self._people:
            self._people[who] = person_of(self._file, who)
        return self._people[who]

    def _day(self, moment_ms: int) -> int:
        if self._days is None:
            self._days = Days.of(self._file)
        return self._days.number(moment_ms)

    def _keep(self, devices: Iterable[CachedDevice]) -> None:
        """Write the cached changes to devices, runs and days once for the whole batch."""
        runs, heard, changed = [], [], []
        for one in devices:
            heard.append((one.heard_ms or None, one.id))
            if one.is_changed:
                clock = one.known.clock
                changed.append((clock.moved_ms, clock.is_noted, one.known.run, one.id))
                one.is_changed = False
            for number, (run, is_new) in one.runs.items():
                if is_new and run is not None:
                    runs.append((one.id, number, run.newest, run.newest_ms, *run.clock, run.is_proven))
                    one.runs[number] = (run, False)
        self._file.executemany("INSERT OR REPLACE INTO runs VALUES (?, ?, ?, ?, ?, ?, ?)", runs)
        self._file.executemany("UPDATE devices SET heard_ms = ? WHERE id = ?", heard)
        self._file.executemany("UPDATE devices SET moved_ms = ?, is_noted = ?, run = ? WHERE id = ?", changed)
        new = {day: arrived_ms for day, arrived_ms in self._changed.items() if day not in self._marked}
        self._changed.clear()
        mark_days(self._file, new, self._days or Days.of(self._file))
        self._marked.update(new)
