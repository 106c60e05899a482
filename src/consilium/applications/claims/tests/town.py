"""A town with a clinic and two insurers, and Pat, whom both cover: what happened before somebody types a command."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta
from pathlib import Path
from typing import Any

from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim
from consilium.applications.claims.formats import fhir
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.model.plans import examples
from consilium.applications.claims.tests.resources import (
    HERE,
    Json,
    claim,
    coded,
    coverage,
    item,
    money,
    party,
    raw,
)
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.applications.claims.workflows.sync import SyncResult, catch_up
from consilium.client.operations.network import documents
from consilium.client.session import Session
from consilium.config.simulated_clock import reach
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.memory.chain import START_MS
from consilium.testkit.memory.network import MemoryNetwork

PAT = b"pat, to everyone"
TODAY = datetime.fromtimestamp(START_MS / 1000, UTC).date()
CLINIC, PLAN, OTHER = range(3)
"""Places of the institutions."""
BOOKS = tuple(f"{place}.sqlite" for place in range(3))


def day(before: int = 1) -> str:
    """So many days ago."""
    return str(TODAY - timedelta(days=before))


def visit(number: int = 1, value: Any = 120, **other: Any) -> Json:
    """A line for a visit yesterday."""
    return item(number, value, **({"servicedDate": day()} | other))


def billed(name: str = "1", *items: Json, cover: str = "cov", **other: Any) -> Json:
    """A claim of the clinic."""
    said: Json = {
        "id": f"claim-{name}",
        "identifier": [{"system": f"{HERE}/claim", "value": name}],
        "created": day(0),
        "insurance": [{"sequence": 1, "focal": True, "coverage": {"reference": f"Coverage/{cover}"}}],
    }
    return claim(*(items or (visit(),)), **(said | other))


def covered(name: str = "cov", payer: str = "plan", **other: Any) -> Json:
    """A coverage since the beginning of the year."""
    period = {"start": f"{TODAY.year}-01-01", "end": f"{TODAY.year}-12-31"}
    return coverage(id=name, payor=[party(payer)], **({"period": period} | other))


def published() -> bytes:
    """The example for employers, as of this year."""
    found = Path(__file__).parents[1] / "model" / "plans" / "employer.json"
    assert "employer" in examples()
    return json.dumps({**json.loads(found.read_text()), "from": f"{TODAY.year}-01-01"}).encode()


@dataclass
class Town:
    """Everybody's desks."""

    care: MemoryNetwork
    books: tuple[ClaimsDatabase, ...]
    cards: dict[int, Card]

    @property
    def sessions(self) -> tuple[Session, ...]:
        return self.care.north, self.care.south, self.care.west

    @property
    def clinic(self) -> Billing:
        return Billing(self.sessions[CLINIC], self.books[CLINIC])

    def payer(self, place: int = PLAN) -> PayerService:
        return PayerService(self.sessions[place], self.books[place])

    async def pass_days(self, days: int) -> None:
        """On the ledger, at once."""
        clock = self.care.node.clock
        clock.wall_ms += days * DAY_MS
        await reach([self.sessions[CLINIC]], clock.now_ms())

    async def news(self, place: int) -> SyncResult:
        return await catch_up(self.sessions[place], self.books[place])

    async def cover(self, said: Json, place: int = PLAN, plan: bytes | None = None) -> Card:
        """A payer covers Pat, and the clinic is shown the card."""
        (cover,) = fhir.read_covers(raw(said))
        self.cards[place] = await self.payer(place).cover(cover, PAT, plan)
        await self.clinic.register_card(self.cards[place].shown)
        return self.cards[place]

    async def publish(self, place: int = PLAN) -> bytes:
        digest, _ = await documents.publish(
            self.sessions[place], published(), "plan.silver", 1, "application/json"
        )
        return digest

    async def send(self, said: Json, **other: Any) -> KnownClaim:
        (bill,) = fhir.read_bills(raw(said))
        return await self.clinic.submit(bill, **other)

    async def decide(self, place: int = PLAN) -> list[KnownClaim]:
        """A payer answers what came by its plan."""
        desk = self.payer(place)
        came = (await self.news(place)).came
        return [await desk.answer(await desk.decide(one), one) for one in came]


@asynccontextmanager
async def town(folder: Path, care: MemoryNetwork) -> AsyncIterator[Town]:
    care.share_writes()
    async with AsyncExitStack() as stack:
        books = [await stack.enter_async_context(ClaimsDatabase(folder / name)) for name in BOOKS]
        there = Town(care, tuple(books), {})
        for session, book in zip(there.sessions, books, strict=True):
            await book.require_owner(session.identity)
        yield there


async def insured(there: Town) -> None:
    """By the first payer, with its published plan."""
    await there.cover(covered(), plan=await there.publish())


async def sent(there: Town) -> None:
    """A visit is billed."""
    await insured(there)
    await there.send(billed())


async def answered(there: Town) -> None:
    """And answered by the plan."""
    await sent(there)
    await there.decide()


async def asked(there: Town) -> None:
    """A scan needs the payer's word."""
    await insured(there)
    scan = item(1, 900, productOrService=coded("MRI"), servicedDate=None)
    await there.send(billed("scan", scan, use="preauthorization", total=money(900)))
