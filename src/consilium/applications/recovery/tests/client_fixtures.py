"""Fixtures and sample data that `test_client.py` shares with other test modules."""

from __future__ import annotations

from datetime import UTC, datetime

from consilium.applications.recovery import client, contract
from consilium.client.operations.consent import representation
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import is_quarter_day
from consilium.testkit.memory.network import DAY_MS, MemoryNetwork, later, staff


def quarter_day(care: MemoryNetwork) -> int:
    """A quarter day that is some months away."""
    today = datetime.fromtimestamp(later(care, 0) / 1000, UTC)
    start = int(today.replace(hour=0, minute=0, second=0, microsecond=0).timestamp() * 1000)
    return next(
        day for day in range(start + 120 * DAY_MS, start + 300 * DAY_MS, DAY_MS) if is_quarter_day(day)
    )


async def guarded(care: MemoryNetwork) -> list[Session]:
    """Two guardians of petra's."""
    found = []
    for number, name in enumerate(("gina", "gert")):
        guardian = await staff(care.north, name, "patient")
        body = await representation.appointment(
            care.patient, guardian.identity, "guardian", quarter_day(care)
        )
        assert body.changes == number
        await representation.appoint(care.patient, body)
        await care.tick()
        found.append(care.session(guardian))
    return found


async def proposed(care: MemoryNetwork) -> tuple[list[Session], Wallet, contract.ProposeRecovery]:
    guardians, fresh = await guarded(care), Wallet.create("fresh")
    offer = await client.offer(guardians[0], care.petra.identity, fresh)
    await client.propose(guardians[0], offer)
    await care.tick()
    return guardians, fresh, offer
