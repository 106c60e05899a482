"""What becomes of a reading, held against a simple twin; and how a chart could get readings that are another's."""

from __future__ import annotations

from collections.abc import Sequence
from decimal import Decimal
from typing import NamedTuple

import pytest
from hypothesis import given, strategies as st

from consilium.applications.devices.model import acceptance
from consilium.applications.devices.model.acceptance import (
    Binding,
    Clock,
    DeviceState,
    Outcome,
    Run,
    SequencePosition,
    clock_of,
)
from consilium.applications.devices.model.readings import ClockNote, Reading
from consilium.applications.devices.tests.home import HOUR_MS, MINUTE_MS, clock, reading

PETRA, PAUL = b"petra".ljust(16), b"paul".ljust(16)
NOON_MS = 20_000 * 24 * HOUR_MS + 12 * HOUR_MS
ALWAYS = (Binding(PETRA, 0),)


class Shelf:
    """A device by itself, in dictionaries."""

    def __init__(self, *bindings: Binding, revoked_ms: int | None = None) -> None:
        self.state = DeviceState(bindings or ALWAYS, revoked_ms)
        self.runs: dict[int, Run] = {}
        self.kept: dict[SequencePosition, list[Reading]] = {}
        self.first: dict[SequencePosition, Outcome] = {}

    def run(self, run: int) -> Run | None:
        return self.runs.get(run)

    def readings_at(self, place: SequencePosition) -> Sequence[Reading]:
        return self.kept.get(place, ())

    def patient_at(self, place: SequencePosition) -> bytes | None:
        holder = self.first[place].holder
        return holder.person if holder else None

    def neighbour_times(self, place: SequencePosition, minute: int) -> tuple[int, int] | None:
        own = {one.number: outcome.moment_ms for one, outcome in self.first.items() if one.run == place.run}
        came = [
            one.number
            for one, kept in self.kept.items()
            if one.run == place.run and (kept[0].arrived_ms or 0) // MINUTE_MS <= minute
        ]
        after = [one for one in came if one > place.number]
        before = [one for one in own if one < place.number]
        return (own[max(before)] if before else 0, own[min(after)]) if after else None

    def send(self, came: Reading | ClockNote, heard_ms: int | None = None) -> Outcome | None:
        if isinstance(came, ClockNote):
            self.state = self.state._replace(clock=clock_of(came))
            return None
        outcome, run = acceptance.take(came, came.arrived_ms or 0, self, heard_ms)
        if outcome.verdict in ("kept", "contradicting"):
            self.kept.setdefault(outcome.position, []).append(came)
            self.first.setdefault(outcome.position, outcome)
        if run is not None:
            self.runs[outcome.position.run] = run
        self.state = acceptance.state_after(self.state, outcome)
        return outcome

    def all(self, *came: Reading | ClockNote) -> list[str]:
        """What became of each reading, in a word."""
        found = [self.send(one) for one in came]
        return [str(one.refusal.code if one.refusal else one.verdict) for one in found if one is not None]


class Message(NamedTuple):
    number: int
    value: int
    late: int


@given(
    st.lists(
        st.builds(Message, st.integers(0, 6), st.integers(1, 2), st.sampled_from([0, 5, 90])), max_size=25
    )
)
def test_verdicts_match_a_simple_reference_implementation(messages: list[Message]) -> None:
    """The twin goes through all that came before, each time."""
    shelf, before = Shelf(), list[Message]()
    for place, one in enumerate(messages):
        taken_ms = NOON_MS + one.number * MINUTE_MS
        arrived_ms = taken_ms + one.late * MINUTE_MS + place
        outcome = shelf.send(reading(one.number, taken_ms, one.value, arrived_ms=arrived_ms))
        same = [other for other in before if other.number == one.number]
        assert outcome is not None
        if not same:
            assert outcome.verdict == "kept"
            assert outcome.is_late == (one.late > 60)
            assert outcome.is_out_of_order == any(other.number > one.number for other in before)
        else:
            assert outcome.verdict == (
                "repeated" if any(other.value == one.value for other in same) else "contradicting"
            )
        before.append(one)


@given(st.integers(0, 10**9), st.booleans())
def test_a_clock_comparison_corrects_readings_to_the_gateway_time(wrong_ms: int, is_ahead: bool) -> None:
    device_ms = NOON_MS + (wrong_ms if is_ahead else -wrong_ms)
    shelf = Shelf()
    shelf.send(clock(device_ms, NOON_MS))
    outcome = shelf.send(reading(1, device_ms + MINUTE_MS, arrived_ms=NOON_MS + MINUTE_MS))
    assert outcome is not None
    assert (outcome.verdict, outcome.moment_ms) == ("kept", NOON_MS + MINUTE_MS)


def test_a_reading_from_the_future_is_rejected_beyond_the_tolerated_skew() -> None:
    ahead = reading(1, NOON_MS + 2 * HOUR_MS, arrived_ms=NOON_MS)
    assert Shelf().all(ahead) == ["devices.in_the_future"]
    assert Shelf().all(reading(1, NOON_MS + MINUTE_MS, arrived_ms=NOON_MS)) == [
        "kept"
    ]  # clocks differ a little


def test_the_same_value_in_another_unit_is_a_duplicate() -> None:
    first = reading(1, NOON_MS, 97)
    assert Shelf().all(first, reading(1, NOON_MS, Decimal("5.4"), unit="mmol/L")) == ["kept", "repeated"]
    assert Shelf().all(first, reading(1, NOON_MS, Decimal("5.9"), unit="mmol/L")) == ["kept", "contradicting"]


def test_a_restarted_counter_starts_a_new_run() -> None:
    """The format has no runs: the number goes back, and the time goes on."""
    times = [NOON_MS + place * HOUR_MS for place in range(4)]
    shelf = Shelf()
    came = [reading(number, time_ms, run=0) for number, time_ms in zip((1, 2, 1, 2), times, strict=True)]
    assert shelf.all(*came, came[-1]) == ["kept"] * 4 + ["repeated"]
    assert set(shelf.runs) == {0, 1}


def test_an_unnumbered_reading_is_identified_by_its_name_or_content() -> None:
    first = reading(None, NOON_MS, 97)
    assert Shelf().all(first, first, reading(None, NOON_MS, 98)) == ["kept", "repeated", "kept"]
    named = reading(None, NOON_MS, 97, names=("urn:x|7",))
    again = reading(None, NOON_MS, 99, names=("urn:x|7",))
    assert Shelf().all(named, again) == ["kept", "contradicting"]


# --- whose it is ------------------------------------------------------------------------------------------------------

HANDED_ON = (Binding(PETRA, 0, NOON_MS), Binding(PAUL, NOON_MS + HOUR_MS))


def whose(shelf: Shelf, came: Reading) -> bytes | str:
    outcome = shelf.send(came)
    assert outcome is not None
    return outcome.holder.person if outcome.holder else outcome.refusal.code if outcome.refusal else ""


def test_a_reading_belongs_to_the_patient_who_had_the_device_when_it_was_taken() -> None:
    shelf = Shelf(*HANDED_ON)
    assert whose(shelf, reading(1, NOON_MS - HOUR_MS)) == PETRA
    assert whose(shelf, reading(3, NOON_MS - 1)) == PETRA
    assert whose(shelf, reading(4, NOON_MS)) == "devices.bound_to_nobody"
    assert whose(shelf, reading(9, NOON_MS + HOUR_MS)) == PAUL
    assert whose(shelf, reading(2, NOON_MS - MINUTE_MS, arrived_ms=NOON_MS + 5 * HOUR_MS)) == PETRA


def test_a_slow_unchecked_clock_adds_nothing_to_the_previous_patients_chart() -> None:
    """It is two hours behind, and always was: what Paul measures now says that Petra had it."""
    behind = 2 * HOUR_MS
    shelf = Shelf(*HANDED_ON)
    early = NOON_MS - 4 * HOUR_MS
    assert whose(shelf, reading(1, early - behind, arrived_ms=early)) == PETRA
    now = NOON_MS + HOUR_MS + MINUTE_MS
    assert whose(shelf, reading(2, now - behind, arrived_ms=now)) == "devices.whose_is_unknown"
    shelf.send(clock(now - behind, now))
    assert whose(shelf, reading(3, now - behind + MINUTE_MS, arrived_ms=now + MINUTE_MS)) == PAUL


def test_a_clock_that_was_set_back_adds_nothing_to_the_previous_patients_chart() -> None:
    shelf = Shelf(*HANDED_ON)
    assert whose(shelf, reading(1, NOON_MS - MINUTE_MS)) == PETRA
    now = NOON_MS + HOUR_MS + MINUTE_MS
    assert whose(shelf, reading(2, now - 2 * HOUR_MS, arrived_ms=now)) == "devices.whose_is_unknown"


@pytest.mark.parametrize("cleared", [False, True])
@pytest.mark.parametrize("is_set_right", [False, True])
def test_a_stopped_clock_adds_nothing_to_the_previous_patients_chart(
    cleared: bool, is_set_right: bool
) -> None:
    """It was right as long as Petra had it. What Paul measures then is stamped minutes after her last reading; and the
    clock may be right again by the time at which that arrives."""
    before, after = HANDED_ON
    shelf = Shelf(before, after._replace(is_cleared=cleared))
    assert whose(shelf, reading(1, NOON_MS - HOUR_MS)) == PETRA
    now = NOON_MS + 2 * HOUR_MS
    if is_set_right:
        shelf.send(clock(now, now))
        assert whose(shelf, reading(5, now)) == PAUL
    for number in (2, 3):
        late = reading(number, NOON_MS - HOUR_MS + number * MINUTE_MS, arrived_ms=now)
        assert whose(shelf, late) == "devices.whose_is_unknown"


@pytest.mark.parametrize(("cleared", "expected"), [(False, PETRA), (True, "devices.whose_is_unknown")])
def test_sequence_numbers_can_attribute_a_late_reading_to_the_previous_patient(
    cleared: bool, expected: object
) -> None:
    """Unless the memory was emptied: then nothing of hers can come any more."""
    before, after = HANDED_ON
    shelf = Shelf(before, after._replace(is_cleared=cleared))
    for number in (1, 4):
        assert whose(shelf, reading(number, NOON_MS - HOUR_MS + number * MINUTE_MS)) == PETRA
    now = NOON_MS + 2 * HOUR_MS
    late = reading(2, NOON_MS - 58 * MINUTE_MS, arrived_ms=now)
    assert whose(shelf, late) == "devices.whose_is_unknown"  # the counter may have begun anew
    assert whose(shelf, reading(5, now)) == PAUL
    assert whose(shelf, late) == expected
    other = reading(1, NOON_MS - 59 * MINUTE_MS, 300, arrived_ms=now)
    assert whose(shelf, other) == "devices.whose_is_unknown"
    outside = reading(
        3, NOON_MS - 50 * MINUTE_MS, arrived_ms=now
    )  # its counter began anew, with a wrong clock
    assert whose(shelf, outside) == "devices.whose_is_unknown"


@pytest.mark.parametrize(("cleared", "expected"), [(False, "devices.whose_is_unknown"), (True, PAUL)])
@pytest.mark.parametrize("value", [97, 152])
@pytest.mark.parametrize("run", [0, 1])
def test_a_restarted_counter_does_not_conflict_with_the_previous_patients_readings(
    cleared: bool, expected: object, value: int, run: int
) -> None:
    before, after = HANDED_ON
    shelf = Shelf(before, after._replace(is_cleared=cleared))
    assert whose(shelf, reading(1, NOON_MS - HOUR_MS, 97, run=run)) == PETRA
    now = NOON_MS + 2 * HOUR_MS
    assert whose(shelf, reading(1, now, value, run=run)) == (expected if run else PAUL)
    assert shelf.all(reading(1, now, value, run=run))[0] in ("repeated", "devices.whose_is_unknown")


def test_the_senders_arrival_time_does_not_determine_the_patient() -> None:
    """An app says that a reading arrived when the device's clock says that it was taken."""
    shelf = Shelf(*HANDED_ON)
    assert whose(shelf, reading(1, NOON_MS - HOUR_MS)) == PETRA
    outcome = shelf.send(reading(2, NOON_MS - MINUTE_MS), NOON_MS + 2 * HOUR_MS)
    assert outcome is not None
    assert outcome.refusal is not None
    assert outcome.refusal.code == "devices.whose_is_unknown"


def test_a_reading_with_a_sequence_number_from_before_a_reassignment_is_rejected() -> None:
    """The clock was hours ahead until it was set right, and then Petra measured once more."""
    shelf = Shelf(*HANDED_ON)
    assert whose(shelf, reading(4, NOON_MS - MINUTE_MS)) == PETRA
    late = reading(3, NOON_MS + 2 * HOUR_MS, arrived_ms=NOON_MS + 4 * HOUR_MS, run=1)
    assert whose(shelf, late) == "devices.whose_is_unknown"


def test_a_late_reading_with_an_unverified_time_is_not_attributed_to_the_new_patient() -> None:
    """The clock was hours ahead, and nobody knew."""
    shelf = Shelf(*HANDED_ON)
    late = reading(1, NOON_MS + 2 * HOUR_MS, arrived_ms=NOON_MS + 4 * HOUR_MS)
    assert whose(shelf, late) == "devices.whose_is_unknown"
    assert whose(shelf, reading(2, NOON_MS + 5 * HOUR_MS)) == PAUL


@pytest.mark.parametrize(("cleared", "expected"), [(False, "devices.whose_is_unknown"), (True, PAUL)])
def test_a_device_without_a_clock_must_be_cleared_before_reassignment(
    cleared: bool, expected: object
) -> None:
    before, after = HANDED_ON
    shelf = Shelf(before, after._replace(is_cleared=cleared))
    assert whose(shelf, reading(1, None, arrived_ms=NOON_MS - 1)) == PETRA
    assert whose(shelf, reading(2, None, arrived_ms=NOON_MS + 2 * HOUR_MS)) == expected


def test_a_reading_from_a_lost_clock_is_untimed_and_uses_the_arrival_time() -> None:
    shelf = Shelf()
    shelf.send(clock(None, NOON_MS))
    outcome = shelf.send(reading(1, 5, arrived_ms=NOON_MS + 1))
    assert outcome is not None
    assert (outcome.is_timed, outcome.moment_ms, outcome.clock) == (
        False,
        NOON_MS + 1,
        Clock(None, is_noted=True),
    )


def test_a_late_reading_uses_the_clock_correction_of_its_own_run() -> None:
    shelf = Shelf()
    assert shelf.all(reading(1, NOON_MS), reading(3, NOON_MS + 2 * MINUTE_MS)) == ["kept", "kept"]
    shelf.send(clock(0, NOON_MS + HOUR_MS))
    assert shelf.all(reading(1, 0, run=2, arrived_ms=NOON_MS + HOUR_MS)) == ["kept"]
    late = shelf.send(reading(2, NOON_MS + MINUTE_MS, arrived_ms=NOON_MS + 2 * HOUR_MS))
    assert late is not None
    assert (late.verdict, late.moment_ms) == ("kept", NOON_MS + MINUTE_MS)


def test_a_revoked_device_cannot_send_new_readings_taken_before_the_revocation() -> None:
    shelf = Shelf(revoked_ms=NOON_MS)
    first = reading(1, NOON_MS - 1)
    again, other = [reading(1, NOON_MS - 1, value, arrived_ms=NOON_MS) for value in (100, 101)]
    assert shelf.all(first, reading(2, NOON_MS - 1, arrived_ms=NOON_MS), again, other) == [
        "kept",
        "devices.revoked_device",
        "repeated",
        "devices.revoked_device",
    ]


RESET_MS = 14_610 * 24 * HOUR_MS
"""1 January 2010, at which a scale's clock starts after a battery change."""


def weighed(run, number, minute, now_minute):
    return reading(
        number, RESET_MS + minute * MINUTE_MS, run=run, arrived_ms=NOON_MS + now_minute * MINUTE_MS
    )


def test_a_clock_correction_ends_if_the_clock_goes_back_in_a_new_run():
    shelf = Shelf(Binding(PETRA, NOON_MS))
    assert shelf.all(clock(RESET_MS, NOON_MS), weighed(4, 1, 0, 0), weighed(4, 3, 20, 20)) == ["kept"] * 2
    after_reset = [weighed(5, 1, 0, 40), weighed(5, 2, 20, 60), weighed(5, 3, 30, 70)]
    assert shelf.all(*after_reset) == ["devices.bound_to_nobody"] * 3
    assert shelf.send(weighed(4, 2, 10, 75)).moment_ms == NOON_MS + 10 * MINUTE_MS

    shelf.send(clock(RESET_MS + 40 * MINUTE_MS, NOON_MS + 80 * MINUTE_MS))
    resent = [shelf.send(one) for one in after_reset]
    assert [(one.verdict, (one.moment_ms - NOON_MS) // MINUTE_MS) for one in resent] == [
        ("kept", 40),
        ("kept", 60),
        ("kept", 70),
    ]


def test_a_clock_correction_ends_if_the_clock_goes_back_while_the_counter_continues():
    shelf = Shelf(Binding(PETRA, NOON_MS))
    sent = [clock(RESET_MS, NOON_MS), weighed(4, 1, 20, 20), weighed(4, 2, 0, 40), weighed(4, 3, 30, 70)]
    assert shelf.all(*sent) == ["kept", "devices.bound_to_nobody", "devices.bound_to_nobody"]


def test_a_clock_correction_continues_in_a_new_run_if_the_clock_kept_running():
    shelf = Shelf(Binding(PETRA, NOON_MS))
    assert shelf.all(clock(RESET_MS, NOON_MS), weighed(4, 1, 20, 20), weighed(5, 1, 40, 40)) == ["kept"] * 2
