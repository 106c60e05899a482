"""Whatever a device's clock and counter do, what it measures on the new patient is never in the old one's chart."""

from __future__ import annotations

from pathlib import Path
from random import Random
from typing import Any

import pytest

from consilium.applications.devices.database import assignments
from consilium.applications.devices.database.days import readings
from consilium.applications.devices.database.store import DeviceDatabase
from consilium.applications.devices.model.acceptance import Binding
from consilium.applications.devices.model.readings import Reading
from consilium.applications.devices.tests.home import DAY_MS, HOUR_MS, MINUTE_MS, bind, clock, reading
from consilium.testkit.contracts import some

PETRA, PAUL, NORTH = some("petra"), some("paul"), some("north")
BEGAN_MS = 20_000 * DAY_MS
HANDED_MS = BEGAN_MS + 10 * HOUR_MS
SET_BACK_MS = (0, 5 * MINUTE_MS, 3 * HOUR_MS, 9 * HOUR_MS)


async def hand_on(book: DeviceDatabase, now_ms: int, *, is_cleared: bool) -> None:
    def write(file: Any) -> None:
        assignments.release(file, 1, HANDED_MS, now_ms)
        assignments.bind(file, 1, Binding(PAUL, HANDED_MS, is_cleared=is_cleared), now_ms)

    await book.change(write)
    await book.take_up(1)


@pytest.mark.extended
@pytest.mark.integration
@pytest.mark.parametrize("seed", range(30))
async def test_no_reading_of_the_new_patient_reaches_the_previous_patients_chart(
    seed: int, tmp_path: Path
) -> None:
    """Each reading's value says which it is. The clock is set at any time, and with a new battery it goes back; the
    counter may begin anew; what is in the memory comes in any order; and the nurse writes it down hours later."""
    chance = Random(seed)
    is_cleared, run, told_ms = chance.random() < 0.4, chance.choice([0, 1]), chance.choice([0, 3 * HOUR_MS])
    ahead_ms, number, is_told, memory = 0, 0, False, list[Reading]()
    last_of_petra, value, now_ms = 0, 0, BEGAN_MS
    async with DeviceDatabase(tmp_path / "book") as book:
        await book.owner(NORTH)
        await bind(book, PETRA, BEGAN_MS)
        while now_ms < HANDED_MS + 12 * HOUR_MS:
            before_ms, now_ms = now_ms, now_ms + chance.choice([1, 5, 15, 40]) * MINUTE_MS
            if before_ms < HANDED_MS <= now_ms:
                ahead_ms -= chance.choice(SET_BACK_MS)
                last_of_petra, memory = value, [] if is_cleared else memory
                number = 0 if chance.random() < 0.5 else number
            if now_ms >= HANDED_MS + told_ms and not is_told:
                is_told = True
                await hand_on(book, now_ms, is_cleared=is_cleared)
            if chance.random() < 0.05:
                ahead_ms = 0
            number, value = number + 1, value + 1
            said_ms = chance.choice([None, now_ms + ahead_ms])
            memory.append(reading(number, now_ms + ahead_ms, value, run=run, arrived_ms=said_ms))
            if chance.random() < 0.4:
                notes = [clock(now_ms + ahead_ms, now_ms)] if chance.random() < 0.2 else []
                chance.shuffle(memory)
                await book.take([*notes, *memory], now_ms)
                memory = memory[:1] if chance.random() < 0.2 else []
        own = await book.ask(lambda file: readings(file, assignments.person_of(file, PETRA), 0, 2**62))
        assert own
        assert max(int(one.reading.values[0].number or 0) for one in own) <= last_of_petra
