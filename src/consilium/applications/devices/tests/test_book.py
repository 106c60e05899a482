"""The book keeps what came, and finds what is missing; whoever writes into it sees what others wrote."""

from __future__ import annotations

from collections.abc import AsyncIterator
from typing import Any

import pytest
import sqlalchemy as sa

from consilium.applications.devices.database import assignments, device_names, minutes, schema
from consilium.applications.devices.database.days import Days, ReadingFlag, StoredReading, gaps, readings
from consilium.applications.devices.database.pruning import prune
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.model.acceptance import Binding, device_run_number
from consilium.applications.devices.tests.home import DAY_MS, HOUR_MS, MINUTE_MS, bind, clock, reading
from consilium.ledger.errors import Refused
from consilium.testkit.contracts import some

PETRA, PAUL, NORTH = some("petra"), some("paul"), some("north")
NOON_MS = 20_000 * DAY_MS + 12 * HOUR_MS


@pytest.fixture
async def book(database) -> AsyncIterator[DeviceDatabase]:
    async with DeviceDatabase(database) as opened:
        await opened.owner(NORTH)
        yield opened


async def kept_of(book: DeviceDatabase, who: bytes = PETRA) -> list[StoredReading]:
    return await book.ask(lambda file: readings(file, assignments.person_of(file, who), 0, 2**62))


async def test_missing_sequence_numbers_are_gaps_until_they_arrive(book: DeviceDatabase) -> None:
    await bind(book, PETRA)
    await book.take([reading(one, NOON_MS + one * MINUTE_MS) for one in (1, 2, 6, 7, 9)], NOON_MS + HOUR_MS)
    own = await kept_of(book)
    assert [(gap.first, gap.last) for gap in await book.ask(lambda file: gaps(file, own))] == [(3, 5), (8, 8)]
    await book.take([reading(one, NOON_MS + one * MINUTE_MS) for one in (4, 3, 5, 8)], NOON_MS + HOUR_MS)
    own = await kept_of(book)
    assert await book.ask(lambda file: gaps(file, own)) == []
    assert [one.number for one in own] == list(range(1, 10))
    assert [one.number for one in own if ReadingFlag.OUT_OF_ORDER in one.marks] == [3, 4, 5, 8]


async def test_conflicting_values_are_both_stored_and_only_the_first_counts(book: DeviceDatabase) -> None:
    await bind(book, PETRA)
    first, second = reading(1, NOON_MS, 97), reading(1, NOON_MS, 152)
    await book.take([first, second, second, first], NOON_MS)
    own = await kept_of(book)
    assert [(str(one.reading.values[0].number), one.counts, one.times) for one in own] == [
        ("97", True, 3),
        ("152", False, 1),
    ]


async def test_a_backdated_assignment_includes_readings_that_already_arrived(book: DeviceDatabase) -> None:
    """The nurse writes down at noon who got the device in the morning."""
    await book.take([reading(one, NOON_MS + one * HOUR_MS) for one in range(4)], NOON_MS + 4 * HOUR_MS)
    assert await kept_of(book) == []
    await bind(book, PETRA, NOON_MS + HOUR_MS)
    device = await book.ask(lambda file: device_names.require_device(file, "D1"))
    assert await book.take_up(device) == 3
    assert [one.number for one in await kept_of(book)] == [1, 2, 3]
    assert await book.take_up(device) == 0
    await book.take([reading(3, NOON_MS + 3 * HOUR_MS)], NOON_MS + 5 * HOUR_MS)
    assert [one.times for one in await kept_of(book)] == [1, 1, 2]


async def test_assigning_a_device_accepts_each_previously_rejected_reading_once(book: DeviceDatabase) -> None:
    """A device without runs begins to count anew each day."""
    for day in range(3):
        for _ in range(2):  # it sends again what was refused
            at_ms = NOON_MS + day * DAY_MS
            await book.take([reading(1, at_ms, 100 + day, run=0)], at_ms)
    await bind(book, PETRA)
    assert await book.take_up(1) == 3
    assert [str(one.reading.values[0].number) for one in await kept_of(book)] == ["100", "101", "102"]


async def test_a_rejected_reading_does_not_replace_an_accepted_one(book: DeviceDatabase) -> None:
    await bind(book, PETRA)
    await book.take([reading(1, NOON_MS)], NOON_MS)
    await book.change(lambda file: assignments.revoke(file, 1, NOON_MS + 1, NOON_MS + 1))
    later = [reading(1, NOON_MS, value, arrived_ms=None) for value in (100, 101)]
    outcomes = await book.take(later, NOON_MS + HOUR_MS)
    assert [one.verdict for one in outcomes if one] == ["repeated", "refused"]
    assert [(one.number, one.times) for one in await kept_of(book)] == [(1, 2)]


async def test_a_device_is_recognised_under_each_of_its_identifiers(book: DeviceDatabase) -> None:
    await bind(book, PETRA, device="4711")
    names = ["4711", "urn:acme|4711"]
    for name in names:
        await book.take([reading(1, NOON_MS, device=name)], NOON_MS)
    (outcome,) = await book.take([reading(1, NOON_MS, 55, device=names[0])], NOON_MS)
    assert outcome is not None
    assert outcome.verdict == "contradicting"
    await book.take([clock(NOON_MS, NOON_MS + HOUR_MS, names[0])], NOON_MS + HOUR_MS)
    (outcome,) = await book.take([reading(2, NOON_MS, device=names[1])], NOON_MS + HOUR_MS)
    assert outcome is not None
    assert outcome.moment_ms == NOON_MS + HOUR_MS


async def test_a_backdated_reassignment_gives_each_patient_their_own_readings(book: DeviceDatabase) -> None:
    """The device was Paul's from noon on, and the nurse writes it down in the evening. One reading of his has a time of
    the morning: the clock stood still."""
    await bind(book, PETRA)
    sent = [(1, -60, -60), (2, -50, -50), (3, -49, 20), (4, 30, 30), (5, 40, 40)]
    for number, taken, arrived in sent:
        at_ms = NOON_MS + arrived * MINUTE_MS
        await book.take([reading(number, NOON_MS + taken * MINUTE_MS, arrived_ms=None)], at_ms)
    evening = NOON_MS + 6 * HOUR_MS
    await book.change(lambda file: assignments.release(file, 1, NOON_MS, evening))
    assert [one.number for one in await kept_of(book)] == [1, 2, 3]
    await bind(book, PAUL, NOON_MS, now_ms=evening)
    assert await book.take_up(1) == 2
    assert [one.number for one in await kept_of(book)] == [1, 2]
    assert [(one.number, one.marks) for one in await kept_of(book, PAUL)] == [(4, 0), (5, 0)]


async def test_a_cleared_device_can_reuse_its_run_and_sequence_numbers(book: DeviceDatabase) -> None:
    await bind(book, PETRA, until_ms=NOON_MS)
    await book.take([reading(1, NOON_MS - HOUR_MS)], NOON_MS - HOUR_MS)
    await bind(book, PAUL, NOON_MS, is_cleared=True)
    await book.take([reading(one, NOON_MS + one * MINUTE_MS) for one in (1, 3)], NOON_MS + HOUR_MS)
    (gap,) = await book.ask(
        lambda file: gaps(file, readings(file, assignments.person_of(file, PAUL), 0, 2**62))
    )
    assert (device_run_number(gap.run), gap.first, gap.last) == (1, 2, 2)
    newest = await book.ask(lambda file: assignments.entry_of(file, "D1", 1, 1))
    assert newest > await book.ask(
        lambda file: file.execute(sa.select(sa.func.min(schema.READINGS.c.entry))).scalar()
    )
    assert [one.number for one in await kept_of(book)] == [1]


async def test_an_assignment_by_another_process_applies_to_the_next_reading(book: DeviceDatabase) -> None:
    await book.take([reading(1, NOON_MS)], NOON_MS)
    async with DeviceDatabase(book.source) as other:
        await bind(other, PETRA)
    (outcome,) = await book.take([reading(2, NOON_MS + MINUTE_MS)], NOON_MS + MINUTE_MS)
    assert outcome is not None
    assert outcome.verdict == "kept"


async def test_overlapping_assignments_of_a_device_are_rejected(book: DeviceDatabase) -> None:
    await bind(book, PETRA, NOON_MS)
    with pytest.raises(Refused, match="bound_already"):
        await bind(book, PAUL, NOON_MS + HOUR_MS)
    await bind(book, PAUL, NOON_MS - HOUR_MS, until_ms=NOON_MS)
    await book.change(lambda file: assignments.release(file, 1, NOON_MS + HOUR_MS, NOON_MS))
    await bind(book, PAUL, NOON_MS + HOUR_MS)
    with pytest.raises(Refused, match="not_bound"):
        await book.change(lambda file: assignments.release(file, 1, NOON_MS, NOON_MS))


async def test_rejected_readings_are_counted_by_device(book: DeviceDatabase) -> None:
    await bind(book, PETRA, NOON_MS)
    await book.take([reading(one, NOON_MS - HOUR_MS) for one in (1, 2)], NOON_MS)
    assert await book.ask(lambda file: assignments.devices_of(file, PETRA)) == [1]
    refused = [("D1", "devices.bound_to_nobody", 2)]
    assert await book.ask(lambda file: assignments.rejection_counts(file, [1], 0)) == refused
    assert await book.ask(lambda file: assignments.rejection_counts(file, [1], NOON_MS)) == []


@pytest.mark.parametrize("set_by", ["the gateway", "hand"])
async def test_a_reading_accepted_after_a_clock_fix_no_longer_counts_as_rejected(
    book: DeviceDatabase, set_by: str
) -> None:
    await bind(book, PETRA)
    ahead = [reading(one, NOON_MS + DAY_MS, arrived_ms=NOON_MS) for one in (1, 2)]
    await book.take(ahead, NOON_MS)

    async def refused(since_ms: int) -> int:
        found = await book.ask(lambda file: assignments.rejection_counts(file, [1], since_ms))
        return sum(count for _, _, count in found)

    assert await refused(0) == 2
    assert await refused(NOON_MS + HOUR_MS) == 0  # it came at noon, whatever its clock says
    if set_by == "the gateway":
        await book.take([clock(NOON_MS + DAY_MS, NOON_MS)], NOON_MS)
    again = ahead[0] if set_by == "the gateway" else reading(1, NOON_MS)
    (outcome,) = await book.take([again], NOON_MS)
    assert outcome is not None
    assert outcome.verdict == "kept"
    assert await refused(0) == 1


async def test_a_rejected_reading_stays_rejected_when_its_number_is_reused(book: DeviceDatabase) -> None:
    """A device without runs begins to count anew each day, and says the same on both."""
    await book.take([reading(1, NOON_MS, run=0)], NOON_MS)
    await bind(book, PETRA, NOON_MS + DAY_MS)
    await book.take([reading(1, NOON_MS + DAY_MS, run=0)], NOON_MS + DAY_MS)
    assert len(await kept_of(book)) == 1
    refused = [("D1", "devices.bound_to_nobody", 1)]
    assert await book.ask(lambda file: assignments.rejection_counts(file, [1], 0)) == refused


async def test_releasing_a_mistaken_assignment_removes_all_its_readings(book: DeviceDatabase) -> None:
    """`release --at` with the minute that `bind` printed takes all of it back."""
    bound_ms = NOON_MS + 25_000
    await bind(book, PAUL, bound_ms)
    await book.take([reading(one, bound_ms + one * MINUTE_MS) for one in range(3)], NOON_MS + HOUR_MS)
    assert len(await kept_of(book, PAUL)) == 3
    await book.change(lambda file: assignments.release(file, 1, NOON_MS, NOON_MS + HOUR_MS))
    await bind(book, PETRA, bound_ms, now_ms=NOON_MS + HOUR_MS)
    assert await book.take_up(1) == 3
    assert (len(await kept_of(book, PAUL)), len(await kept_of(book))) == (0, 3)


async def test_a_revoked_device_can_be_assigned_again(book: DeviceDatabase) -> None:
    await bind(book, PETRA)
    await book.change(lambda file: assignments.revoke(file, 1, NOON_MS, NOON_MS))
    (refused,) = await book.take([reading(1, NOON_MS)], NOON_MS)
    await bind(book, PAUL, NOON_MS + HOUR_MS, is_cleared=True)
    (kept,) = await book.take([reading(1, NOON_MS + 2 * HOUR_MS)], NOON_MS + 2 * HOUR_MS)
    assert [one.verdict for one in (refused, kept) if one] == ["refused", "kept"]
    assert (len(await kept_of(book, PAUL)), len(await kept_of(book))) == (1, 0)


async def test_a_device_is_found_by_its_printed_serial_number(book: DeviceDatabase) -> None:
    await bind(book, PETRA, device="urn:serial|SN-4711")
    await bind(book, PAUL, device="urn:serial|84711")
    for text in ("4711", "sn 4711", "SN4711", "urn:serial|SN-4711"):
        assert await book.ask(lambda file, text=text: device_names.require_device(file, text)) == 1
    for text in ("11", "%", ""):
        with pytest.raises(Refused, match="unknown_device"):
            await book.ask(lambda file, text=text: device_names.require_device(file, text))
    await bind(book, PAUL, device="urn:other|sn4711")
    with pytest.raises(Refused, match="several"):
        await book.ask(lambda file: device_names.require_device(file, "sn 4711"))


async def test_a_device_is_recognised_however_its_serial_number_was_typed(book: DeviceDatabase) -> None:
    await bind(book, PETRA, device="sn 0812")
    names = ["SN-0812", "SN-0812", "sN-0812"]  # the last one is another device: this one has sent by now
    outcomes = await book.take(
        [reading(1 + place, NOON_MS, device=name) for place, name in enumerate(names)], NOON_MS
    )
    assert [one.verdict for one in outcomes if one] == ["kept", "kept", "refused"]
    (outcome,) = await book.take([reading(3, NOON_MS, device="urn:acme|SN-0812")], NOON_MS)
    assert outcome is not None
    assert outcome.verdict == "kept"


async def test_moving_an_assignment_earlier_includes_the_earlier_readings(book: DeviceDatabase) -> None:
    """The nurse wrote it down at noon, and says in the evening that it was handed over in the morning."""
    await book.take([reading(one, NOON_MS + (one - 3) * HOUR_MS) for one in range(6)], NOON_MS + 2 * HOUR_MS)
    await bind(book, PETRA, NOON_MS, now_ms=NOON_MS + 2 * HOUR_MS)
    assert await book.take_up(1) == 3
    with pytest.raises(Refused, match="bound_already"):
        await bind(book, PETRA, NOON_MS + HOUR_MS)
    await bind(book, PETRA, NOON_MS - 2 * HOUR_MS, now_ms=NOON_MS + 3 * HOUR_MS)
    assert await book.take_up(1) == 2
    assert [one.number for one in await kept_of(book)] == [1, 2, 3, 4, 5]
    await book.take([reading(5, NOON_MS + 2 * HOUR_MS)], NOON_MS + 3 * HOUR_MS)
    assert [one.times for one in await kept_of(book)] == [1, 1, 1, 1, 2]


async def test_untimed_readings_are_accepted_once_a_reassigned_device_is_cleared(
    book: DeviceDatabase,
) -> None:
    await bind(book, PETRA, until_ms=NOON_MS)
    await bind(book, PAUL, NOON_MS)
    hour = NOON_MS + HOUR_MS
    verdicts = []
    for number in (1, 2):  # without a clock nobody can tell whose it is, until the memory is empty
        (outcome,) = await book.take([reading(number, None)], hour + number)
        verdicts.append(outcome and outcome.verdict)
        if number == 1:
            await bind(book, PAUL, hour + 1, is_cleared=True)
    assert verdicts == ["refused", "kept"]
    assert [one.until_ms for one in await book.ask(lambda file: assignments.bindings_of(file, 1))] == [
        NOON_MS,
        hour + 1,
        None,
    ]


async def test_a_device_is_recognised_by_the_serial_number_that_was_typed(book: DeviceDatabase) -> None:
    await bind(book, PETRA, device="4711")
    first, second = [reading(1, NOON_MS, device=f"urn:{maker}|4711") for maker in ("acme", "other")]
    outcomes = await book.take([first, second, reading(2, NOON_MS, device="urn:acme|4711")], NOON_MS)
    assert [one.verdict for one in outcomes if one] == ["kept", "refused", "kept"]


async def test_the_device_store_rejects_an_institution_other_than_its_owner(book: DeviceDatabase) -> None:
    with pytest.raises(Refused, match="anothers_book"):
        await book.owner(some("south"))


async def test_pruning_deletes_old_readings_and_keeps_unanchored_entries(book: DeviceDatabase) -> None:
    await bind(book, PETRA, NOON_MS)
    for day in (0, 50):
        at_ms = NOON_MS + day * DAY_MS
        await book.take([reading(day, at_ms)], at_ms)
    await book.change(lambda file: minutes.begin(file, NORTH, bytes(32), NOON_MS // MINUTE_MS))
    (sealed,) = await book.change(
        lambda file: minutes.pending_batches(file, NORTH, bytes(32), (NOON_MS + 60 * DAY_MS) // MINUTE_MS)
    )
    now_ms = NOON_MS + 60 * DAY_MS
    for is_anchored, left in ((False, 3), (True, 1)):
        if is_anchored:
            await book.change(lambda file: minutes.mark_anchored(file, NORTH, sealed.position))
        await book.change(lambda file: prune(file, now_ms, 35 * DAY_MS))
        assert len(await book.ask(lambda file: file.execute(schema.ENTRIES.select()).all())) == left
        assert [one.number for one in await kept_of(book)] == [50]


async def test_the_readings_of_a_day_without_a_record_do_not_expire(book: DeviceDatabase) -> None:
    await bind(book, PETRA, NOON_MS)
    await book.take([reading(0, NOON_MS)], NOON_MS)
    for kept_count in (1, 0):
        await book.change(lambda file: prune(file, NOON_MS + 60 * DAY_MS, 35 * DAY_MS, keeps_unrecorded=True))
        assert len(await kept_of(book)) == kept_count
        await book.change(lambda file: file.execute(schema.DAYS.update().values(due_ms=None)))


async def test_a_failed_batch_stores_nothing_and_can_be_retried(book: DeviceDatabase, monkeypatch) -> None:
    def full(*_: Any) -> None:
        raise Refused("database.full")

    await bind(book, PETRA)
    with monkeypatch.context() as patch:
        patch.setattr("consilium.applications.devices.database.ingestion.mark_days", full)
        with pytest.raises(Refused, match=r"database\.full"):
            await book.take([reading(1, NOON_MS)], NOON_MS)
    (outcome,) = await book.take([reading(1, NOON_MS)], NOON_MS)
    assert outcome is not None
    assert outcome.verdict == "kept"


async def test_a_failed_transaction_is_rolled_back(book: DeviceDatabase) -> None:
    def half(file: Any) -> None:
        assignments.bind(file, device_names.new_device(file, ("D2",)), Binding(PETRA, 0), 0)
        raise Refused("devices.bad_line")

    with pytest.raises(Refused):
        await book.change(half)
    assert await book.ask(lambda file: device_names.device_of(file, ("D2",))) is None


@pytest.mark.parametrize(("zone", "hours"), [("Europe/Berlin", 23), ("Europe/Berlin", 25), ("UTC", 24)])
def test_day_bounds_follow_daylight_saving_time(zone: str, hours: int) -> None:
    days = Days(zone)
    lengths = {(end - begin) // HOUR_MS for begin, end in map(days.bounds, range(739_000, 739_365))}
    assert hours in lengths
    for number in range(739_000, 739_365):
        begin, end = days.bounds(number)
        assert (days.number(begin), days.number(end - 1)) == (number, number)
