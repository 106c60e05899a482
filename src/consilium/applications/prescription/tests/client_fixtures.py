"""Fixtures and sample data that `test_client.py` shares with other test modules."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass
from datetime import date
from decimal import Decimal
from typing import Any

from consilium.applications.prescription import client
from consilium.applications.prescription.model.document import Dispense, Limits, Prescription
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import DAY_MS, MemoryNetwork, later, network, staff

PATIENT = ("https://rx.example.org/party|pat",)
PRODUCT = ("https://rx.example.org/medicine|AMX500",)
WRITTEN = Prescription(
    bundle=b'{"resourceType": "Bundle"}',
    request="rx1",
    patient=PATIENT,
    medicine="Amoxicillin 500 mg",
    products=PRODUCT,
    amount=Decimal(60),
    unit="tablet",
    written=date(2026, 3, 2),
)


def given(number: int, amount: int | None = 20, **other: Any) -> list[Dispense]:
    known = {"patient": PATIENT, "products": PRODUCT, "unit": "tablet", "resource": b"{}", **other}
    return [Dispense(id=f"fill-{number}", amount=None if amount is None else Decimal(amount), **known)]


async def said(call: Any) -> tuple[str, str]:
    """With which code it is refused, and by whom."""
    try:
        await call
    except Refused as refusal:
        return refusal.code.removeprefix("prescription."), client.refused_by(refusal)
    return "ok", ""


@dataclass
class Town:
    care: MemoryNetwork
    doctor: Wallet

    @property
    def clinic(self) -> Session:
        return self.care.north

    @property
    def linden(self) -> Session:
        return self.care.south

    @property
    def harbour(self) -> Session:
        return self.care.west

    def limits(self, **other: Any) -> Limits:
        known = {"total": Decimal(60), "portion": Decimal(60), "unit": "tablet", **other}
        return Limits(**{"from_ms": 0, "until_ms": later(self.care, 28 * DAY_MS), **known})

    async def issue(self, **other: Any) -> client.SlipStatus:
        return await client.issue(self.clinic, self.doctor, WRITTEN, self.limits(**other))

    async def days(self, count: int) -> None:
        self.care.node.clock.wall_ms += count * DAY_MS
        with suppress(Refused):  # what was signed before is over when the next block is made
            await self.care.tick()
        await self.care.tick()


@asynccontextmanager
async def town() -> AsyncIterator[Town]:
    async with network() as care:
        care.share_writes()
        doctor = await staff(care.north, "ada")
        end_ms = later(care, 365 * DAY_MS)
        for who in (care.north.identity, doctor.identity):
            await client.accredit(care.west, who, "prescribe", end_ms)
        await client.accredit(care.north, care.south.identity, "dispense", end_ms)
        await client.accredit(care.north, care.west.identity, "dispense", end_ms)
        yield Town(care, doctor)
