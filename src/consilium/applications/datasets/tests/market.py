"""A network in memory with a market: North offers data of its patients, South buys, West issues dollars."""

from __future__ import annotations

from collections.abc import AsyncIterator, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any

from consilium.applications.accounts import client as accounts
from consilium.applications.accounts.contract import Part, currency_of
from consilium.applications.datasets import client
from consilium.applications.datasets.client.queries import ListedOffer
from consilium.applications.datasets.formats import documents
from consilium.applications.datasets.model.delivery import Row
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.testkit.memory.network import MemoryNetwork, network

PURSE = 10_000_00
OFFERED: dict[str, Any] = {
    "title": "Blood of people with melanoma",
    "codes": ["HMB"],
    "price": "1000 USD",
    "patients_share_percent": 20,
    "smallest": 3,
    "fields": ["diagnosis", "age"],
    "deliver_within_days": 14,
}
ASKED = {"purpose": "disease", "disease": "MONDO:0005105", "country": "DE"}


@dataclass
class Market:
    care: MemoryNetwork
    people: list[Session] = field(default_factory=list)
    consents: dict[bytes, bytes] = field(default_factory=dict)

    @property
    def hospital(self) -> Session:
        return self.care.north

    @property
    def university(self) -> Session:
        return self.care.south

    async def person(self, *, consents: bool = True) -> Session:
        """One more patient of the hospital, who lets it use data for research, unless not."""
        wallet = Wallet.create(f"person {len(self.people)}", "patient")
        await records.enrol(self.hospital, "patient", wallet)
        session = self.care.session(wallet)
        await self.care.tick()
        await records.open_compartments(session, wallet, self.hospital.identity, lambda _: None)
        if consents:
            made, _ = await consent.grant(
                session, self.hospital.identity, ["HRESCH"], not_after_ms=consent.FOREVER
            )
            self.consents[session.identity] = made
        self.people.append(session)
        await self.care.tick()
        return session

    async def withdraw(self, person: Session) -> None:
        await consent.revoke(person, self.consents[person.identity])
        await self.care.tick()

    async def offer(self, identifier: bytes | None = None, **changes: Any) -> ListedOffer:
        described = documents.offer_of({**OFFERED, **changes})
        return await client.offer(self.hospital, described, await self.in_days(90), identifier=identifier)

    async def order(
        self, offered: ListedOffer, days: int = 60, identifier: bytes | None = None, **changes: Any
    ) -> client.Placed:
        request = documents.request_of({**ASKED, **changes})
        buyer, until_ms = self.university.identity, await self.in_days(days)
        word = await client.vouch(self.hospital, offered.id, buyer, request.met({}), until_ms, identifier)
        return await client.order(self.university, offered.id, request.asked, word)

    async def in_days(self, days: int) -> int:
        return await self.hospital.tip_ms() + days * DAY_MS

    def rows(self, people: Sequence[Session] | None = None) -> list[Row]:
        return [
            Row(one.identity, {"diagnosis": "C43", "age": str(40 + place)})
            for place, one in enumerate(people or self.people)
        ]

    async def has(self, who: Session | bytes) -> int:
        """Of the dollars, in cents."""
        found = await accounts.balance(self.care.west, who if isinstance(who, bytes) else who.identity)
        return sum(one.units for one in found)


async def fund(care: MemoryNetwork) -> None:
    """West issues dollars, of which South has some."""
    await accounts.open(care.west, "USD", 100 * PURSE)
    usd = currency_of(care.west.identity, "USD")
    await accounts.transfer(care.west, usd, [Part(care.south.identity, PURSE, None)])


@asynccontextmanager
async def market(people: int = 0) -> AsyncIterator[Market]:
    async with network() as care:
        care.share_writes()
        await fund(care)
        made = Market(care)
        for _ in range(people):
            await made.person()
        yield made
