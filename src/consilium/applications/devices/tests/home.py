"""A ward whose patients measure at home: a gateway with its book, on a network in memory."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from decimal import Decimal
from pathlib import Path
from typing import Any

from consilium.applications.devices.database import assignments, device_names
from consilium.applications.devices.database.store import DeviceDatabase, Owner
from consilium.applications.devices.model.acceptance import Binding, Outcome
from consilium.applications.devices.model.measurements import GLUCOSE, MeasurementType
from consilium.applications.devices.model.readings import ClockNote, Reading, Value
from consilium.applications.devices.workflows.hub import Gateway
from consilium.config.simulated_clock import reach
from consilium.testkit.memory.network import MemoryNetwork, network

MINUTE_MS = 60_000
HOUR_MS = 60 * MINUTE_MS
DAY_MS = 24 * HOUR_MS


def reading(
    number: int | None,
    taken_ms: int | None,
    value: object = 100,
    *,
    device: str = "serial|D1",
    kind: MeasurementType = GLUCOSE,
    unit: str = "",
    **more: Any,
) -> Reading:
    """One of a device, which has sent it at once unless `arrived_ms` says otherwise."""
    unit = unit or kind.scale.default_unit
    values = (Value(kind=kind.names(unit), number=Decimal(str(value)), unit=unit),)
    said = {"run": 1, "arrived_ms": taken_ms, **more}
    return Reading(device=(device,), number=number, taken_ms=taken_ms, values=values, **said)


def clock(device_ms: int | None, gateway_ms: int, device: str = "serial|D1") -> ClockNote:
    """A gateway's note."""
    return ClockNote(device=(device,), device_ms=device_ms, gateway_ms=gateway_ms)


async def bind(
    book: DeviceDatabase,
    person: bytes,
    since_ms: int = 0,
    *,
    now_ms: int | None = None,
    device: str = "serial|D1",
    **more: Any,
) -> None:
    """Somebody has a device."""

    def write(file: Any) -> None:
        number = device_names.device_of(file, (device,)) or device_names.new_device(file, (device,))
        assignments.bind(
            file, number, Binding(person, since_ms, **more), since_ms if now_ms is None else now_ms
        )

    await book.change(write)


@dataclass
class Home:
    """The ward `north`, with its gateway. Petra has the device D1."""

    care: MemoryNetwork
    book: DeviceDatabase
    owner: Owner
    gateway: Gateway

    @property
    def now_ms(self) -> int:
        return self.care.north.clock_ms

    async def pass_time(self, ms: int) -> None:
        """Let time pass at once, and have a certified block of the new time."""
        self.care.node.clock.wall_ms += ms
        await reach([self.care.north], self.now_ms)
        await self.care.tick()

    async def measure(self, number: int, value: object = 100, **more: Any) -> Outcome | None:
        """A reading of this moment."""
        (outcome,) = await self.gateway.ingest([reading(number, self.now_ms, value, **more)])
        return outcome


@asynccontextmanager
async def home(source: Any) -> AsyncIterator[Home]:
    """See `Home`. `source` is an open database, or a folder for a new one."""
    source = source / "devices.sqlite" if isinstance(source, Path) else source
    async with network() as care, DeviceDatabase(source) as book:
        owner = await book.owner(care.north.identity)
        await bind(book, care.petra.identity, now_ms=care.north.clock_ms)
        gateway = Gateway(care.north, book, owner, care.north)
        await gateway.begin()
        yield Home(care, book, owner, gateway)
