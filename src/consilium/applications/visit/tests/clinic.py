"""A clinic in memory: North offers Dora's hours tomorrow at nine, with a fee, and Ada at home has a voucher."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from consilium.applications.accounts import client as accounts, contract as money
from consilium.applications.accounts.model.voucher import Voucher
from consilium.applications.accounts.tests.bank import fund
from consilium.applications.visit import client, contract
from consilium.applications.visit.client import BookingToken, Fee, Letter, ListedOffer, derive_session_key
from consilium.client.operations.network import credentials, documents
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.simulated_clock import reach
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger.crypto import SigningKey
from consilium.testkit.memory.network import MemoryNetwork, network, staff

FORM = b"I agree to be seen by video."
FEE = 40_00
PAPER = Voucher(bytes(range(16)))
SLIP = BookingToken(bytes(range(100, 116)))
LETTER = Letter("Ada Example", "1969-03-01", "+49 30 1234", "My knee hurts")
REGION = "DE-BY"


@dataclass
class Clinic:
    """`home` is somebody without an identity, at a node of the network."""

    care: MemoryNetwork
    dora: Wallet
    licence: bytes
    hours: ListedOffer
    currency: bytes

    @property
    def north(self) -> Session:
        return self.care.north

    @property
    def home(self) -> Session:
        return self.care.session(Wallet.create("somebody at home"))

    @property
    def desk(self) -> SigningKey:
        return derive_session_key(self.dora, self.north.chain_id, self.hours.id)

    async def book(self, place: int = 0, **more: Any) -> BookingToken:
        given: dict[str, Any] = {"region": REGION, "voucher": PAPER.code, "own": SLIP, **more}
        return await client.book(self.home, self.hours, place, LETTER, **given)

    async def begin(self, *sides: str) -> None:
        """The visit begins, and these sides join."""
        await self.at(self.hours.offer.from_ms)
        if "clinician" in sides:
            await client.join(self.north, self.desk, visit=SLIP.visit)
        if "patient" in sides:
            await client.join(self.home, SLIP)

    async def at(self, time_ms: int) -> None:
        """Let time pass until then."""
        await self.care.pass_time(time_ms - int(self.care.node.clock.wall_ms))

    async def pass_days(self, days: float) -> None:
        """At once: what was signed before is over then."""
        clock = self.care.node.clock
        clock.wall_ms += int(days * DAY_MS)
        await reach([self.north], clock.now_ms())

    async def has(self) -> int:
        """What the clinic has, in cents."""
        found = await accounts.balance(self.north, self.north.identity)
        return sum(one.units for one in found if one.currency.id == self.currency)

    async def left(self) -> int:
        """What is free on Ada's voucher, in cents."""
        held = await self.home.state(money.HOLDS, PAPER.hold)
        return 0 if held is None else money.unpledged_amount(held, await self.home.tip_ms())


async def prepare(
    care: MemoryNetwork, *, fee: int = FEE, in_ms: int = DAY_MS
) -> tuple[Wallet, bytes, bytes, bytes]:
    """Dora with her licence and permit, the form in force, and her hours, which begin in so long. Returns the licence,
    the offer and the currency too."""
    await fund(care)
    usd = money.currency_of(care.west.identity, "USD")
    now_ms = int(care.node.clock.wall_ms)
    await accounts.give(care.south, usd, [50_00], now_ms + 90 * DAY_MS, vouchers=[PAPER])
    dora = await staff(care.north, "Dora")
    licence, _ = await credentials.issue(
        care.west, dora.identity, "licence", now_ms + 365 * DAY_MS, holder=dora
    )
    await client.permit(care.west, dora.identity, "DE", now_ms + 90 * DAY_MS)
    published, _ = await documents.publish(care.north, FORM, "visit.form", 1, "text/plain")
    await care.tick()
    await client.form(care.north, published)
    begins_ms = now_ms + in_ms
    offered, _ = await client.offer(
        care.north,
        dora,
        licence,
        begins_ms - begins_ms % contract.MINUTE_MS,
        minutes=20,
        places=3,
        fee=Fee(usd, fee, contract.HOUR_MS) if fee else None,
    )
    return dora, licence, offered, usd


@asynccontextmanager
async def clinic(**options: Any) -> AsyncIterator[Clinic]:
    async with network() as care:
        care.share_writes()
        dora, licence, offered, usd = await prepare(care, **options)
        found = await care.north.state(contract.OFFERS, offered)
        assert found is not None
        yield Clinic(care, dora, licence, ListedOffer(offered, found), usd)
