"""What becomes of a reading that comes in: whose it is, when it was taken, and what is wrong with it.

A reading is known by its device, the run of that device's counter, and its number there. The same again counts once;
the same number with another value is shown beside the first, which counts until somebody decides. Whose reading it is,
says who had the device when it was taken, not when it arrived. Where a gateway noted the device's clock, the
difference corrects the time; what would lie in the future all the same is refused, and not moved: a guessed time is
worse than none.

Pure: what is known of the device comes in, and what to write goes out. The book does both.
"""

from __future__ import annotations

from collections.abc import Sequence
from enum import StrEnum
from typing import Final, NamedTuple, Protocol

from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.errors import (
    BOUND_TO_NOBODY,
    IN_THE_FUTURE,
    REVOKED_DEVICE,
    WHOSE_IS_UNKNOWN,
)
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.model.readings import ClockNote, Reading, Value
from consilium.contracts.api import GENERAL, Refusal
from consilium.ledger.api import Tag, codec

LATE_MS: Final = 60 * MINUTE_MS
"""What arrives so long after it was taken is late: whoever waited for it has waited in vain."""
AHEAD_MS: Final = MINUTE_MS
"""So far two clocks may differ without anybody's fault. What was taken later than that has a wrong time."""
PROMPT_MS: Final = 10 * MINUTE_MS
"""What arrives so soon after it was taken, by the device's own clock, shows that the clock is right."""
BEGAN_ANEW_MS: Final = 365 * 24 * 60 * MINUTE_MS
"""Clocks that lost their time begin with 1970: what seems to be taken in that year has no time."""
RUNS_OF_A_MEMORY: Final = 1 << 32
"""More than any device has batteries: so far the runs after a memory was emptied are from those before."""
UNCOUNTED: Final = -1
"""The run of readings whose format has no counter."""

_NAMED: Final = Tag("devices/reading")


class Verdict(StrEnum):
    """What became of a reading."""

    KEPT = "kept"
    REPEATED = "repeated"
    CONTRADICTING = "contradicting"
    REFUSED = "refused"


class Binding(NamedTuple):
    """Who had a device from when until when (exclusive). `is_cleared` says that its memory was emptied before, and
    `sensitivity` of which class (`contracts.kernel.classes`) what it measures is."""

    person: bytes
    since_ms: int
    until_ms: int | None = None
    is_cleared: bool = False
    sensitivity: int = GENERAL

    def holds(self, time_ms: int) -> bool:
        """Whether the device was theirs at that time."""
        return self.since_ms <= time_ms and (self.until_ms is None or time_ms < self.until_ms)


class Clock(NamedTuple):
    """By how much the times of a device are to be moved. None: it has lost its clock, and they mean nothing.
    `is_noted` says that a gateway has compared it with its own."""

    moved_ms: int | None = 0
    is_noted: bool = False


class Run(NamedTuple):
    """What is known of one run of a device's counter: its newest number, when that was taken, and by which clock.
    `is_proven` says that a reading came at once: by this clock, times can be relied on."""

    newest: int
    newest_ms: int
    clock: Clock = Clock()
    is_proven: bool = False


class Known(NamedTuple):
    """A device as the book has it. `run` is the newest run of its counter."""

    bindings: Sequence[Binding] = ()
    revoked_ms: int | None = None
    clock: Clock = Clock()
    run: int | None = None


class Shelf(Protocol):
    """What is known of one device, for `take`."""

    known: Known

    def run(self, run: int) -> Run | None:
        """A run of its counter; None before its first reading."""
        ...

    def before(self, place: Place) -> Sequence[Reading]:
        """What was kept under a number: the reading that counts, and those that contradict it."""
        ...

    def whose(self, place: Place) -> bytes | None:
        """In whose chart the reading is that counts under a number."""
        ...

    def beside(self, place: Place, minute: int) -> tuple[int, int] | None:
        """When the readings before and after a number were taken, as far as they were kept (0 where there is none
        before). None where no later number had come by the end of that minute."""
        ...


class Place(NamedTuple):
    """Where a reading belongs: a run, and the number there."""

    run: int
    number: int


class Outcome(NamedTuple):
    """What became of a reading. `moment_ms` is when it was taken, by the gateway's clock; where nobody can know that,
    it is when it arrived, and `is_timed` is False. `holder` is whose it is, where it was kept."""

    verdict: Verdict
    place: Place
    moment_ms: int
    clock: Clock = Clock()
    is_timed: bool = True
    is_late: bool = False
    is_out_of_order: bool = False
    holder: Binding | None = None
    refusal: Refusal | None = None


def clock_of(note: ClockNote) -> Clock:
    """What follows from a gateway's note."""
    moved_ms = None if note.device_ms is None else note.gateway_ms - note.device_ms
    return Clock(moved_ms, is_noted=True)


def run_told(run: int) -> int:
    """As the device counts its runs, of which it may have told the same before its memory was emptied."""
    return run if run == UNCOUNTED else run % RUNS_OF_A_MEMORY


def take(
    reading: Reading, arrived_ms: int, shelf: Shelf, heard_ms: int | None = None
) -> tuple[Outcome, Run | None]:
    """What becomes of a reading, and what is known of its run afterwards. It came here at `heard_ms`, and `arrived_ms`
    is what its sender says of that: an app may well say what the device's own clock shows. So whose it is, and whether
    that clock is right, is never told by it."""
    heard_ms = arrived_ms if heard_ms is None else heard_ms
    known = shelf.known
    place = _place_of(reading, heard_ms, known)
    run, before = shelf.run(place.run), shelf.before(place)
    if _began_anew(reading, arrived_ms, known, run, before):
        place, run, before = Place(place.run + 1, place.number), None, ()
    outcome = _decide(reading, arrived_ms, heard_ms, place, shelf, run, before)
    return outcome, _run_after(outcome, heard_ms, run)


def _decide(
    reading: Reading,
    arrived_ms: int,
    heard_ms: int,
    place: Place,
    shelf: Shelf,
    run: Run | None,
    before: Sequence[Reading],
) -> Outcome:
    """What becomes of a reading that belongs to `place`, in a run of which `run` is known. `before` are those that were
    kept there: the one that counts, and those that contradict it."""
    known = shelf.known
    clock = known.clock
    if reading.corrected:
        clock = Clock(is_noted=True)
    elif run is not None and known.run is not None and place.run < known.run:
        clock = run.clock  # whatever was noted since is about the clock of a later run
    moment_ms, is_timed = _moment(reading, arrived_ms, clock)
    found = Outcome(Verdict.REFUSED, place, moment_ms, clock, is_timed)
    holder = next((one for one in known.bindings if one.holds(moment_ms)), None)
    same = [one for one in before if same_values(one.values, reading.values)]
    if same and (not is_timed or any(one.taken_ms == reading.taken_ms for one in same)):
        return found._replace(verdict=Verdict.REPEATED)
    is_theirs = not before or (holder is not None and holder.person == shelf.whose(place))
    if same and is_theirs:
        return found._replace(verdict=Verdict.REPEATED)
    if known.revoked_ms is not None and heard_ms >= known.revoked_ms:
        return _refused(found, REVOKED_DEVICE)
    if moment_ms > arrived_ms + AHEAD_MS:
        return _refused(found, IN_THE_FUTURE)
    if holder is None:
        return _refused(found, BOUND_TO_NOBODY)
    if not is_theirs or not _is_certain(found, heard_ms, holder, shelf, run):
        return _refused(found, WHOSE_IS_UNKNOWN)
    if before:
        return found._replace(verdict=Verdict.CONTRADICTING)
    return found._replace(
        verdict=Verdict.KEPT,
        holder=holder,
        is_late=arrived_ms - moment_ms > LATE_MS,
        is_out_of_order=place.run != UNCOUNTED and run is not None and place.number < run.newest,
    )


def _run_after(outcome: Outcome, heard_ms: int, run: Run | None) -> Run | None:
    """What is known of a run with one reading more. One that was refused says nothing of the others."""
    if outcome.verdict is Verdict.REFUSED:
        return run
    is_prompt = _is_prompt(outcome, heard_ms)
    if run is None or outcome.place.number > run.newest:
        went_back = run is not None and _went_back(outcome, run)
        is_proven = is_prompt or (run is not None and run.is_proven and not went_back)
        return Run(outcome.place.number, outcome.moment_ms, outcome.clock, is_proven)
    return run._replace(is_proven=True) if is_prompt else run


def _place_of(reading: Reading, heard_ms: int, known: Known) -> Place:
    """Where a reading belongs, unless its counter began anew. One without a number has a place of its own. A memory
    that was emptied may begin to count as it did before."""
    if reading.number is None:
        told = reading.names or (reading.taken_ms, reading.values)
        digest = _NAMED.digest(codec.encode(told))
        return Place(UNCOUNTED, int.from_bytes(digest[:8], "big") >> 1)
    emptied = [one.since_ms for one in known.bindings if one.is_cleared and one.since_ms <= heard_ms]
    first = max(emptied, default=0) // MINUTE_MS * RUNS_OF_A_MEMORY
    run = first + reading.run % RUNS_OF_A_MEMORY if reading.run else max(first, known.run or 0)
    return Place(run, reading.number)


def _began_anew(
    reading: Reading, arrived_ms: int, known: Known, run: Run | None, before: Sequence[Reading]
) -> bool:
    """Whether the counter began anew, where the format has no runs and does not say so: the number goes back, and the
    time goes on. `run` is the newest one, and `before` what it has under this number."""
    if run is None or reading.run or reading.number is None or reading.number > run.newest:
        return False
    moment_ms, is_timed = _moment(reading, arrived_ms, known.clock)
    if moment_ms <= run.newest_ms + AHEAD_MS:
        return False
    is_same = any(same_values(one.values, reading.values) for one in before)
    return not is_same or (is_timed and all(one.taken_ms != reading.taken_ms for one in before))


def same_values(first: Sequence[Value], second: Sequence[Value]) -> bool:
    """Whether two readings say the same, each perhaps in the units of its country."""
    return first == second or (
        len(first) == len(second) and all(map(_same, first, second))  # each device tells them in one order
    )


def _refused(found: Outcome, why: Refusal) -> Outcome:
    """It is not raised: what is refused keeps back nothing that came with it."""
    return found._replace(refusal=why)


def _is_certain(found: Outcome, heard_ms: int, holder: Binding, shelf: Shelf, run: Run | None) -> bool:
    """Whether it can be nobody else's. A device that was handed on could else write into the old chart what it measures
    on the new patient, or into the new one what its memory has of the old."""
    others = [one for one in shelf.known.bindings if one.person != holder.person and one.since_ms <= heard_ms]
    if not others:
        return True
    later = [one for one in others if one.since_ms > found.moment_ms]
    if later:
        handed_ms = min(one.since_ms for one in later)
        is_contradicting = bool(shelf.before(found.place))
        is_emptied = any(one.is_cleared for one in later)
        return not is_contradicting and not is_emptied and _was_followed(found, handed_ms, shelf, run)
    if holder.is_cleared:
        return True
    if not found.is_timed:
        return False
    is_older = run is not None and found.place.run != UNCOUNTED and found.place.number < run.newest
    if is_older and shelf.beside(found.place, holder.since_ms // MINUTE_MS - 1) is not None:
        return False  # a later number had come before they got the device
    is_proven = run is not None and run.is_proven and not _went_back(found, run)
    return found.clock.is_noted or is_proven or _is_prompt(found, heard_ms)


def _was_followed(found: Outcome, handed_ms: int, shelf: Shelf, run: Run | None) -> bool:
    """Whether a reading was taken before somebody else got the device, as its counter tells: a later number had come by
    then, and the counter has gone on since. No clock tells that. One that stood still is set right before the device
    sends, and what it measured meanwhile has a time at which somebody else had it."""
    if run is None or found.place.run == UNCOUNTED or run.newest_ms < handed_ms:
        return False
    beside = shelf.beside(found.place, handed_ms // MINUTE_MS)
    return beside is not None and 0 < beside[0] <= found.moment_ms <= beside[1]


def _is_prompt(found: Outcome, heard_ms: int) -> bool:
    """Whether it came at once, by the device's own clock."""
    return found.is_timed and abs(heard_ms - found.moment_ms) <= PROMPT_MS


def _went_back(found: Outcome, run: Run) -> bool:
    """Whether the number goes on and the time goes back: somebody set the clock."""
    return found.place.number > run.newest and found.moment_ms < run.newest_ms - AHEAD_MS


def _same(first: Value, second: Value) -> bool:
    if first.bound != second.bound or first.number is None or second.number is None:
        return first == second
    kind = kind_of(first.kind)
    if kind is None or kind is not kind_of(second.kind):
        return first == second
    if not {first.unit, second.unit} <= kind.scale.units.keys():
        return first == second
    told = kind.scale.told(first.number, first.unit, second.unit)
    return told == second.number or kind.scale.told(second.number, second.unit, first.unit) == first.number


def _moment(reading: Reading, arrived_ms: int, clock: Clock) -> tuple[int, bool]:
    """When a reading was taken, and whether that is known."""
    if reading.taken_ms is None or not reading.clock_known or clock.moved_ms is None:
        return arrived_ms, False
    moment_ms = reading.taken_ms + clock.moved_ms
    return (moment_ms, True) if moment_ms >= BEGAN_ANEW_MS else (arrived_ms, False)
