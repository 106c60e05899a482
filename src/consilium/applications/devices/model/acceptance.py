"""Decide whether to accept an incoming reading, which patient it belongs to, and when it was taken.

A reading is identified by its device, the run of the device's counter, and its sequence number. A duplicate counts
once. A different value under the same number is shown with the first, which remains the one that counts. A reading
belongs to the patient who had the device when it was taken, not when it arrived. A gateway's clock comparison
corrects the time. A reading that is still in the future is rejected, because a guessed time is worse than none.

These functions are pure. The database supplies the device's state and stores the outcome.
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
    UNCONFIRMED,
    WHOSE_IS_UNKNOWN,
)
from consilium.applications.devices.model.measurements import kind_of
from consilium.applications.devices.model.readings import ClockNote, Reading, Value
from consilium.contracts.api import GENERAL, Refusal
from consilium.ledger.api import Tag, codec

LATE_MS: Final = 60 * MINUTE_MS
"""A reading that arrives more than this long after it was taken is marked as late."""
AHEAD_MS: Final = MINUTE_MS
"""The tolerated clock skew. A reading further in the future has a wrong time."""
PROMPT_MS: Final = 10 * MINUTE_MS
"""A reading that arrives within this time of its own timestamp shows that the device's clock is right."""
RESET_CLOCK_MS: Final = 365 * 24 * 60 * MINUTE_MS
"""A reset clock restarts in 1970, so a reading dated in that year is treated as having no time."""
RUNS_OF_A_MEMORY: Final = 1 << 32
"""The offset that is added to a device's run numbers each time its memory is cleared, so that reused sequence numbers
do not collide. It exceeds any real number of counter resets.
"""
UNCOUNTED: Final = -1
"""The run number of readings whose format has no counter."""

_NAMED: Final = Tag("devices/reading")


class Verdict(StrEnum):
    """The result of processing a reading."""

    KEPT = "kept"
    REPEATED = "repeated"
    CONTRADICTING = "contradicting"
    REFUSED = "refused"


class Binding(NamedTuple):
    """The assignment of a device to a patient, with an exclusive end.

    `is_cleared` means that the device's memory was cleared beforehand. `sensitivity` is the sensitivity category of
    its readings (`contracts.kernel.classes`).
    """

    person: bytes
    since_ms: int
    until_ms: int | None = None
    is_cleared: bool = False
    sensitivity: int = GENERAL

    def holds(self, time_ms: int) -> bool:
        """Return whether the assignment covers this time."""
        return self.since_ms <= time_ms and (self.until_ms is None or time_ms < self.until_ms)


class Clock(NamedTuple):
    """The correction for a device's times, or None if its clock was lost and its times are meaningless.

    `is_noted` means that a gateway has compared the clock with its own.
    """

    moved_ms: int | None = 0
    is_noted: bool = False


class Run(NamedTuple):
    """The state of one run of a device's counter: its highest number, that reading's time, and the clock correction.

    `is_proven` means that a reading arrived promptly, so the clock is reliable.
    """

    newest: int
    newest_ms: int
    clock: Clock = Clock()
    is_proven: bool = False


class DeviceState(NamedTuple):
    """The stored state of a device. `run` is the latest run of its counter.

    A restore may have lost the end of the assignments that began at or before `unconfirmed_ms`.
    """

    bindings: Sequence[Binding] = ()
    revoked_ms: int | None = None
    clock: Clock = Clock()
    run: int | None = None
    unconfirmed_ms: int | None = None


class DeviceHistory(Protocol):
    """The queries about one device that `take` needs."""

    state: DeviceState

    def run(self, run: int) -> Run | None:
        """Return the state of one run of the device's sequence counter, or None before the run's first reading."""
        ...

    def readings_at(self, position: SequencePosition) -> Sequence[Reading]:
        """Return the readings stored at a sequence position: the accepted one and any that conflict with it."""
        ...

    def patient_at(self, position: SequencePosition) -> bytes | None:
        """Return the patient of the accepted reading at a sequence position."""
        ...

    def neighbour_times(self, position: SequencePosition, minute: int) -> tuple[int, int] | None:
        """Return the times of the stored readings before and after a sequence position. The first time is 0 if no
        reading precedes the position.

        Return None if no reading with a higher sequence number had arrived by the end of `minute`.
        """
        ...


class SequencePosition(NamedTuple):
    """A reading's position in its device's sequence: the run, which changes when the counter restarts, and the sequence
    number within that run.
    """

    run: int
    number: int


class Outcome(NamedTuple):
    """The result of processing a reading. `holder` is its assignment, if it was accepted.

    `moment_ms` is the measurement time by the gateway's clock. If that is unknown, it is the arrival time and
    `is_timed` is False. `is_clock_reset` means that the device's clock went back, which ends its correction.
    """

    verdict: Verdict
    position: SequencePosition
    moment_ms: int
    clock: Clock = Clock()
    is_timed: bool = True
    is_late: bool = False
    is_out_of_order: bool = False
    holder: Binding | None = None
    refusal: Refusal | None = None
    is_clock_reset: bool = False


def clock_of(comparison: ClockNote) -> Clock:
    """Derive the clock correction from a gateway's clock comparison."""
    correction_ms = None if comparison.device_ms is None else comparison.gateway_ms - comparison.device_ms
    return Clock(correction_ms, is_noted=True)


def device_run_number(run_id: int) -> int:
    """Return the run number as the device reports it, without the offset that the store adds each time the device's
    memory is cleared.
    """
    return run_id if run_id == UNCOUNTED else run_id % RUNS_OF_A_MEMORY


def take(
    reading: Reading, arrived_ms: int, history: DeviceHistory, received_ms: int | None = None
) -> tuple[Outcome, Run | None]:
    """Process a reading, and return its outcome and the new state of its run.

    `received_ms` is when this gateway received it. `arrived_ms` is the sender's claim, which may just repeat the
    device's clock, so it is not trusted to establish the patient or the clock's accuracy.
    """
    received_ms = arrived_ms if received_ms is None else received_ms
    state = history.state
    position = _position_of(reading, received_ms, state)
    run, stored_readings = history.run(position.run), history.readings_at(position)
    if _counter_restarted(reading, arrived_ms, state, run, stored_readings):
        position, run, stored_readings = SequencePosition(position.run + 1, position.number), None, ()
    clock, is_reset = state.clock, False
    if reading.corrected:
        clock = Clock(is_noted=True)
    elif run is not None and state.run is not None and position.run < state.run:
        clock = run.clock  # Later clock comparisons apply to a later run.
    elif _is_clock_reset(reading, position, history):
        clock, is_reset = Clock(), True
    moment_ms, is_timed = _moment(reading, arrived_ms, clock)
    timed_outcome = Outcome(Verdict.REFUSED, position, moment_ms, clock, is_timed, is_clock_reset=is_reset)
    outcome = _decide(reading, arrived_ms, received_ms, timed_outcome, history, run, stored_readings)
    return outcome, _run_after(outcome, received_ms, run)


def state_after(state: DeviceState, outcome: Outcome) -> DeviceState:
    """Return a device's state after a reading.

    A clock reset counts even if the reading is rejected. Otherwise the old correction would apply again as soon as
    the reset clock passes the last time that the device reported.
    """
    if outcome.is_clock_reset:
        return state._replace(clock=Clock(), run=outcome.position.run)
    is_stored = outcome.verdict in (Verdict.KEPT, Verdict.CONTRADICTING)
    if is_stored and outcome.position.run > (UNCOUNTED if state.run is None else state.run):
        return state._replace(run=outcome.position.run)
    return state


def _is_clock_reset(reading: Reading, position: SequencePosition, history: DeviceHistory) -> bool:
    """Return whether the device's clock was reset: its sequence counter advanced while its time went back, and no clock
    comparison accounts for that jump.
    """
    state = history.state
    if not state.clock.is_noted or state.run is None or position.run < state.run:
        return False
    latest_run = history.run(state.run)
    if latest_run is None or latest_run.clock.moved_ms is None or state.clock.moved_ms is None:
        return False
    moment_ms, is_timed = _moment(reading, 0, state.clock)
    if not is_timed or abs(state.clock.moved_ms - latest_run.clock.moved_ms) > AHEAD_MS:
        return False
    if position.run > state.run:
        return moment_ms <= latest_run.newest_ms
    return position.number > latest_run.newest and moment_ms < latest_run.newest_ms - AHEAD_MS


def _decide(
    reading: Reading,
    arrived_ms: int,
    received_ms: int,
    outcome: Outcome,
    history: DeviceHistory,
    run: Run | None,
    stored_readings: Sequence[Reading],
) -> Outcome:
    """Decide the verdict for a reading whose position and time are known.

    `stored_readings` are the readings already stored at that position.
    """
    state, position, moment_ms, is_timed = (
        history.state,
        outcome.position,
        outcome.moment_ms,
        outcome.is_timed,
    )
    assignment = next((binding for binding in state.bindings if binding.holds(moment_ms)), None)
    same_value_readings = [
        stored_reading
        for stored_reading in stored_readings
        if same_values(stored_reading.values, reading.values)
    ]
    if same_value_readings and (
        not is_timed
        or any(stored_reading.taken_ms == reading.taken_ms for stored_reading in same_value_readings)
    ):
        return outcome._replace(verdict=Verdict.REPEATED)
    is_same_patient = not stored_readings or (
        assignment is not None and assignment.person == history.patient_at(position)
    )
    if same_value_readings and is_same_patient:
        return outcome._replace(verdict=Verdict.REPEATED)
    if state.revoked_ms is not None and received_ms >= state.revoked_ms:
        return _refused(outcome, REVOKED_DEVICE)
    if moment_ms > arrived_ms + AHEAD_MS:
        return _refused(outcome, IN_THE_FUTURE)
    if assignment is None:
        return _refused(outcome, BOUND_TO_NOBODY)
    if state.unconfirmed_ms is not None and assignment.since_ms <= state.unconfirmed_ms:
        return _refused(outcome, UNCONFIRMED)
    if not is_same_patient or not _is_certain(outcome, received_ms, assignment, history, run):
        return _refused(outcome, WHOSE_IS_UNKNOWN)
    if stored_readings:
        return outcome._replace(verdict=Verdict.CONTRADICTING)
    return outcome._replace(
        verdict=Verdict.KEPT,
        holder=assignment,
        is_late=arrived_ms - moment_ms > LATE_MS,
        is_out_of_order=position.run != UNCOUNTED and run is not None and position.number < run.newest,
    )


def _run_after(outcome: Outcome, received_ms: int, run: Run | None) -> Run | None:
    """Return the state of the current run of the device's sequence counter after this reading. A rejected reading
    changes nothing.
    """
    if outcome.verdict is Verdict.REFUSED:
        return run
    is_prompt = _is_prompt(outcome, received_ms)
    if run is None or outcome.position.number > run.newest:
        went_back = run is not None and _went_back(outcome, run)
        is_proven = is_prompt or (run is not None and run.is_proven and not went_back)
        return Run(outcome.position.number, outcome.moment_ms, outcome.clock, is_proven)
    return run._replace(is_proven=True) if is_prompt else run


def _position_of(reading: Reading, received_ms: int, state: DeviceState) -> SequencePosition:
    """Return a reading's position, assuming that its counter has not restarted.

    A reading without a number gets a position from its hash. Clearing the memory starts a new range of runs,
    because the device may then reuse its numbers.
    """
    if reading.number is None:
        identifying_fields = reading.names or (reading.taken_ms, reading.values)
        digest = _NAMED.digest(codec.encode(identifying_fields))
        return SequencePosition(UNCOUNTED, int.from_bytes(digest[:8], "big") >> 1)
    cleared_times_ms = [
        binding.since_ms
        for binding in state.bindings
        if binding.is_cleared and binding.since_ms <= received_ms
    ]
    first_run = max(cleared_times_ms, default=0) // MINUTE_MS * RUNS_OF_A_MEMORY
    run_id = first_run + reading.run % RUNS_OF_A_MEMORY if reading.run else max(first_run, state.run or 0)
    return SequencePosition(run_id, reading.number)


def _counter_restarted(
    reading: Reading, arrived_ms: int, state: DeviceState, run: Run | None, stored_readings: Sequence[Reading]
) -> bool:
    """Detect a restart of the sequence counter in a format that does not report restarts: the sequence number goes back
    while the time advances.

    `run` is the latest run, and `stored_readings` holds its readings under this number.
    """
    if run is None or reading.run or reading.number is None or reading.number > run.newest:
        return False
    moment_ms, is_timed = _moment(reading, arrived_ms, state.clock)
    if moment_ms <= run.newest_ms + AHEAD_MS:
        return False
    is_same = any(same_values(stored_reading.values, reading.values) for stored_reading in stored_readings)
    return not is_same or (
        is_timed and all(stored_reading.taken_ms != reading.taken_ms for stored_reading in stored_readings)
    )


def same_values(first: Sequence[Value], second: Sequence[Value]) -> bool:
    """Return whether two readings have the same values, allowing for different units."""
    return first == second or (
        # a device always sends its values in the same order
        len(first) == len(second) and all(map(_is_same_value, first, second, strict=True))
    )


def _refused(outcome: Outcome, refusal: Refusal) -> Outcome:
    """Record a rejection in the outcome. It is not raised, so the rest of the batch is still processed."""
    return outcome._replace(refusal=refusal)


def _is_certain(
    outcome: Outcome, received_ms: int, assignment: Binding, history: DeviceHistory, run: Run | None
) -> bool:
    """Return whether the reading can only have been taken by the patient of `assignment`, and not by another patient
    who had the device.

    Without this check, a reassigned device could write the new patient's readings into the previous patient's
    chart, or the reverse.
    """
    other_bindings = [
        binding
        for binding in history.state.bindings
        if binding.person != assignment.person and binding.since_ms <= received_ms
    ]
    if not other_bindings:
        return True
    later_bindings = [binding for binding in other_bindings if binding.since_ms > outcome.moment_ms]
    if later_bindings:
        reassigned_ms = min(binding.since_ms for binding in later_bindings)
        is_contradicting = bool(history.readings_at(outcome.position))
        was_cleared = any(binding.is_cleared for binding in later_bindings)
        return (
            not is_contradicting
            and not was_cleared
            and _precedes_reassignment(outcome, reassigned_ms, history, run)
        )
    if assignment.is_cleared:
        return True
    if not outcome.is_timed:
        return False
    is_older = run is not None and outcome.position.run != UNCOUNTED and outcome.position.number < run.newest
    if (
        is_older
        and history.neighbour_times(outcome.position, assignment.since_ms // MINUTE_MS - 1) is not None
    ):
        return False  # a later number had already arrived before this assignment began
    is_proven = run is not None and run.is_proven and not _went_back(outcome, run)
    return outcome.clock.is_noted or is_proven or _is_prompt(outcome, received_ms)


def _precedes_reassignment(
    outcome: Outcome, reassigned_ms: int, history: DeviceHistory, run: Run | None
) -> bool:
    """Return whether the counter proves that a reading was taken before the device was reassigned.

    That requires a later number to have arrived by then, and the counter to have advanced since. Timestamps cannot
    prove it: if a stopped clock is corrected before the device sends, its readings carry a time in the previous
    assignment.
    """
    if run is None or outcome.position.run == UNCOUNTED or run.newest_ms < reassigned_ms:
        return False
    neighbour_times_ms = history.neighbour_times(outcome.position, reassigned_ms // MINUTE_MS)
    return (
        neighbour_times_ms is not None
        and 0 < neighbour_times_ms[0] <= outcome.moment_ms <= neighbour_times_ms[1]
    )


def _is_prompt(outcome: Outcome, received_ms: int) -> bool:
    """Return whether the reading arrived within PROMPT_MS of its timestamp."""
    return outcome.is_timed and abs(received_ms - outcome.moment_ms) <= PROMPT_MS


def _went_back(outcome: Outcome, run: Run) -> bool:
    """Return whether the number advanced while the time went back, which means that the clock was changed."""
    return outcome.position.number > run.newest and outcome.moment_ms < run.newest_ms - AHEAD_MS


def _is_same_value(first: Value, second: Value) -> bool:
    if first.bound != second.bound or first.number is None or second.number is None:
        return first == second
    measurement_type = kind_of(first.kind)
    if measurement_type is None or measurement_type is not kind_of(second.kind):
        return first == second
    if not {first.unit, second.unit} <= measurement_type.scale.units.keys():
        return first == second
    converted_number = measurement_type.scale.convert(first.number, first.unit, second.unit)
    return (
        converted_number == second.number
        or measurement_type.scale.convert(second.number, second.unit, first.unit) == first.number
    )


def _moment(reading: Reading, arrived_ms: int, clock: Clock) -> tuple[int, bool]:
    """Return the corrected measurement time and True, or the arrival time and False if it is unknown."""
    if reading.taken_ms is None or not reading.clock_known or clock.moved_ms is None:
        return arrived_ms, False
    moment_ms = reading.taken_ms + clock.moved_ms
    return (moment_ms, True) if moment_ms >= RESET_CLOCK_MS else (arrived_ms, False)
