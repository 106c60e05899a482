"""Many devices at once, with all that goes wrong with them, drawn by seed: each fault must be found.

    found = await simulate(session, folder, Size(devices=1_000, minutes=30), "seed", pass_time)

Time passes as on a test network: minutes take as long as the work in them. A device sends a reading each five minutes.
What must become of each message is written beside it by whoever makes the fault, and not worked out from the rules.
"""

from __future__ import annotations

import time
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator, Sequence
from decimal import Decimal
from enum import StrEnum
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final, NamedTuple

from consilium.applications.devices import client
from consilium.applications.devices.contract import MINUTE_MS
from consilium.applications.devices.database import assignments, device_names
from consilium.applications.devices.database.days import gaps, readings
from consilium.applications.devices.database.store import DATABASE_FILE, DeviceDatabase
from consilium.applications.devices.model.acceptance import Binding, Outcome
from consilium.applications.devices.model.measurements import GLUCOSE
from consilium.applications.devices.model.readings import ClockNote, Names, Reading, Value
from consilium.applications.devices.workflows.hub import Gateway
from consilium.client.session import Session
from consilium.ledger import codec
from consilium.ledger.crypto import Tag

EVERY_MINUTES: Final = 5
"""So often a device measures."""
FAULTY: Final = 0.2
"""The share of devices with which something is wrong."""
TWO_HOURS_MS: Final = 2 * 60 * MINUTE_MS
BATCH: Final = 10_000
BOUND_AT_ONCE: Final = 500
BOUND_A_MINUTE: Final = 10_000
"""So many devices a busy computer binds in a minute."""
SILENT_MINUTES: Final = 3
"""So long the gateway does not run, once in the middle."""
NEW_BATTERY_MS: Final = 946_684_800_000
"""What a clock says that begins anew: 1 January 2000."""

_PERSON: Final = Tag("devices/simulated")


class Fault(StrEnum):
    """What can be wrong with a device."""

    NONE = "nothing"
    AGAIN = "every reading comes twice"
    AHEAD = "its clock is two hours ahead, and the gateway noted it"
    BATTERY = "after a new battery counter and clock begin anew"
    CONTRADICTS = "a reading comes again with another value"
    GUESSED = "its clock is two hours ahead, and nobody noted it"
    HANDED_ON = "somebody else has it now"
    LATE = "it was out of reach for hours"
    LOST = "some readings never arrive"
    STOLEN = "it was reported stolen, and goes on sending"
    SWAPPED = "readings arrive back to front"
    UNCLOCKED = "it has no clock"
    ABROAD = "it tells mmol/L"


class Size(NamedTuple):
    """How much is simulated."""

    devices: int
    minutes: int


class Sent(NamedTuple):
    """A message, and what must become of it: `kept`, `late`, or a refusal's code; nothing for a clock."""

    message: Reading | ClockNote
    becomes: str = "kept"
    person: int = 1


class Found(NamedTuple):
    """What came of a simulation. `wrong` names what was not found, or found where it was not."""

    messages: int
    faults: Counter[Fault]
    wrong: Sequence[str]
    missing_minutes: int
    roots: int
    taking_s: float
    anchoring_s: float
    book_bytes: int


def fault_of(seed: str, device: int) -> Fault:
    """What is wrong with a device: the same for the same seed, however many others there are."""
    drawn = Random(f"{seed}/{device}")
    return (
        drawn.choice([one for one in Fault if one is not Fault.NONE])
        if drawn.random() < FAULTY
        else Fault.NONE
    )


def person_of(device: int, number: int) -> bytes:
    """Who has a device, first or second."""
    return _PERSON.digest(device.to_bytes(8, "big"), bytes([number]))[:16]


class Simulated:
    """One device. `began_ms` is when the simulation begins; `slots` how many readings it takes."""

    __slots__ = ("began_ms", "device", "fault", "half", "names", "slots")

    def __init__(self, device: int, fault: Fault, began_ms: int, slots: int) -> None:
        self.device, self.fault, self.began_ms, self.slots = device, fault, began_ms, slots
        self.half = slots // 2
        self.names: Names = (f"urn:serial|{device:08}",)

    def taken_ms(self, slot: int) -> int:
        """When a reading is taken."""
        return self.began_ms + (slot * EVERY_MINUTES + self.device % EVERY_MINUTES) * MINUTE_MS

    def bindings(self) -> Iterator[Binding]:
        """Who has it when."""
        if self.fault is not Fault.HANDED_ON:
            yield Binding(person_of(self.device, 1), 0)
            return
        yield Binding(person_of(self.device, 1), 0, self.taken_ms(self.half))
        yield Binding(person_of(self.device, 2), self.taken_ms(self.half + 1))

    def missing(self) -> set[int]:
        """Numbers that never arrive, and that a later one shows."""
        return (
            {slot for slot in range(1, self.slots - 1) if slot % 3 == 1}
            if self.fault is Fault.LOST
            else set()
        )

    def sends(self, slot: int) -> Iterator[Sent]:
        """What arrives when this reading is taken."""
        taken_ms, usual = self.taken_ms(slot), self._reading(slot)
        match self.fault:
            case Fault.AGAIN:
                yield from (Sent(usual), Sent(usual, "repeated"))
            case Fault.AHEAD:
                if not slot:
                    yield Sent(
                        ClockNote(device=self.names, device_ms=taken_ms + TWO_HOURS_MS, gateway_ms=taken_ms),
                        "",
                    )
                yield Sent(self._reading(slot, taken_ms=taken_ms + TWO_HOURS_MS))
            case Fault.BATTERY if slot >= self.half:
                clock_ms = NEW_BATTERY_MS + taken_ms - self.taken_ms(self.half)
                if slot == self.half:
                    yield Sent(ClockNote(device=self.names, device_ms=clock_ms, gateway_ms=taken_ms), "")
                yield Sent(self._reading(slot - self.half, taken_ms=clock_ms, run=2))
            case Fault.CONTRADICTS:
                yield from (
                    Sent(usual),
                    Sent(self._reading(slot, value=300, taken_ms=taken_ms), "contradicting"),
                )
            case Fault.GUESSED:
                yield Sent(self._reading(slot, taken_ms=taken_ms + TWO_HOURS_MS), "devices.in_the_future")
            case Fault.HANDED_ON if slot >= self.half:
                yield Sent(usual, "kept" if slot > self.half else "devices.bound_to_nobody", 2)
            case Fault.LATE:
                late = self._reading(slot, taken_ms=taken_ms - TWO_HOURS_MS)
                yield Sent(late, "late")
            case Fault.LOST if slot % 3 == 1 and slot < self.slots - 1:
                return
            case Fault.STOLEN if slot >= self.half:
                yield Sent(usual, "devices.revoked_device")
            case Fault.SWAPPED:
                if slot % 2:
                    yield from (Sent(usual), Sent(self._reading(slot - 1)))
                elif slot == self.slots - 1:
                    yield Sent(usual)
            case Fault.UNCLOCKED:
                yield Sent(self._reading(slot, taken_ms=None))
            case Fault.ABROAD:
                yield Sent(self._reading(slot, value=Decimal("5.5"), unit="mmol/L"))
            case _:
                yield Sent(usual)

    def _reading(self, slot: int, *, value: Any = 100, unit: str = "mg/dL", **more: Any) -> Reading:
        said = {"run": 1, "taken_ms": self.taken_ms(slot), **more}
        values = (Value(kind=GLUCOSE.names(unit), number=Decimal(value + slot), unit=unit),)
        return Reading(device=self.names, number=slot, values=values, **said)


async def simulate(
    session: Session,
    folder: Path,
    size: Size,
    seed: str,
    pass_time: Callable[[int], Awaitable[object]],
    progress: Callable[[str], None] = lambda text: None,
) -> Found:
    """Run devices behind one gateway, which is this session's. `pass_time` lets so many milliseconds pass."""
    slots = size.minutes // EVERY_MINUTES
    began_ms = (session.clock_ms // MINUTE_MS + 1 + size.devices // BOUND_A_MINUTE) * MINUTE_MS
    devices = [Simulated(one, fault_of(seed, one), began_ms, slots) for one in range(size.devices)]
    async with DeviceDatabase(folder / DATABASE_FILE) as book:
        owner = await book.owner(session.identity)
        for start in range(0, len(devices), BOUND_AT_ONCE):
            await book.change(
                partial(_prepare, devices=devices[start : start + BOUND_AT_ONCE], now_ms=began_ms)
            )
        progress(f"{size.devices} devices are bound")
        gateway = Gateway(session, book, owner)
        await gateway.begin()

        async def reach(time_ms: int) -> None:
            """Whatever took longer than its minute has passed by itself."""
            if time_ms > session.clock_ms:
                await pass_time(time_ms - session.clock_ms)

        await reach(began_ms)
        wrong: list[str] = []
        messages, roots, taking_s, anchoring_s = 0, 0, 0.0, 0.0
        for minute in range(slots * EVERY_MINUTES):
            if minute == size.minutes // 2:  # it is killed, and started again at once
                gateway = Gateway(session, book, owner)
                await gateway.begin()
            slot, phase = divmod(minute, EVERY_MINUTES)
            sent = [(one, each) for one in devices[phase::EVERY_MINUTES] for each in one.sends(slot)]
            begun_s = time.perf_counter()
            for start in range(0, len(sent), BATCH):
                part = sent[start : start + BATCH]
                outcomes = await gateway.ingest([each.message for _, each in part])
                wrong += filter(
                    None, (_differs(*one, outcome) for one, outcome in zip(part, outcomes, strict=True))
                )
            taking_s += time.perf_counter() - begun_s
            messages += len(sent)
            await reach(began_ms + (minute + 1) * MINUTE_MS)
            begun_s = time.perf_counter()
            roots += (await gateway.tick()).anchored
            anchoring_s += time.perf_counter() - begun_s
            progress(f"minute {minute + 1}: {len(sent)} messages, {len(wrong)} wrong")
        for start in range(0, len(devices), BOUND_AT_ONCE):
            wrong += await book.ask(partial(_unseen, devices=devices[start : start + BOUND_AT_ONCE]))
        before = await client.anchored(session, session.identity)
        await pass_time(SILENT_MINUTES * MINUTE_MS)
        again = Gateway(session, book, owner)
        await again.begin()
        await pass_time(MINUTE_MS)
        roots += (await again.tick()).anchored
        await pass_time(MINUTE_MS)
        known = await client.anchored(session, session.identity)
        missing = 0 if known is None or before is None else known.missing - before.missing
        if missing != SILENT_MINUTES:
            wrong.append(
                f"the gateway was silent for {SILENT_MINUTES} minutes, and the ledger misses {missing}"
            )
    counted = Counter(one.fault for one in devices)
    return Found(
        messages,
        counted,
        wrong,
        missing,
        roots,
        taking_s,
        anchoring_s,
        sum(path.stat().st_size for path in book.database.folder.glob("*.sqlite")),
    )


# --- inside -----------------------------------------------------------------------------------------------------------


def _prepare(file: Any, devices: Sequence[Simulated], now_ms: int) -> None:
    for one in devices:
        number = device_names.new_device(file, one.names)
        for binding in one.bindings():
            assignments.bind(file, number, binding, now_ms)
        if one.fault is Fault.STOLEN:
            assignments.revoke(file, number, one.taken_ms(one.half), now_ms)


def _differs(device: Simulated, sent: Sent, outcome: Outcome | None) -> str:
    """What was to become of a message, and did not."""
    if outcome is None:
        became = ""
    elif outcome.refusal is not None:
        became = outcome.refusal.code
    else:
        became = "late" if outcome.is_late else str(outcome.verdict)
    is_theirs = (
        outcome is None
        or outcome.holder is None
        or outcome.holder.person == person_of(device.device, sent.person)
    )
    if became == sent.becomes and is_theirs:
        return ""
    whose = "" if is_theirs else ", in another chart"
    return f"device {device.device} ({device.fault}): {became or 'nothing'}{whose}, and not {sent.becomes}"


def _unseen(file: Any, devices: Sequence[Simulated]) -> list[str]:
    """Readings that never came, and do not show; or show, and came."""
    wrong = []
    for one in devices:
        if one.fault not in (Fault.LOST, Fault.SWAPPED):
            continue
        own = readings(file, assignments.person_of(file, person_of(one.device, 1)), 0, codec.UINT_MAX)
        shown = {number for gap in gaps(file, own) for number in range(gap.first, gap.last + 1)}
        if shown != one.missing():
            wrong.append(
                f"device {one.device}: {sorted(shown)} are shown as missing, and {sorted(one.missing())} are"
            )
    return wrong
