"""A network in memory in which North vaccinates Ada, and West lets it."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from datetime import date
from typing import Any

from consilium.applications.vaccination import client
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.applications.vaccination.model.vaccines import Code
from consilium.testkit.memory.network import MemoryNetwork, later, network

CALLED = "North Hospital"
YEAR_MS = 365 * 86_400_000
DAY = date(2023, 11, 14)
"""Block time begins on this day."""


def ada(**changes: Any) -> Vaccination:
    """Her second dose of two."""
    plain: dict[str, Any] = {
        "name": "Ada Example",
        "born": date(1985, 3, 2),
        "day": DAY,
        "vaccine": "Comirnaty",
        "codes": (Code("cvx", "208"),),
        "dose": 2,
        "doses": 2,
        "product": "Comirnaty 30 µg",
        "lot": "FF8871",
        "place": "Ward 3",
    }
    return Vaccination(**{**plain, **changes})


async def permit(care: MemoryNetwork) -> None:
    await client.permit(care.west, care.north.identity, CALLED, later(care, YEAR_MS))


@asynccontextmanager
async def clinic() -> AsyncIterator[MemoryNetwork]:
    async with network() as care:
        await permit(care)
        yield care
