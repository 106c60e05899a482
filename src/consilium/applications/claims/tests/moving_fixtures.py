"""Fixtures and sample data that `test_moving.py` shares with other test modules."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any

import pytest

from consilium.applications.claims.database.store import ClaimsDatabase, KnownClaim, KnownCover
from consilium.applications.claims.formats import fhir
from consilium.applications.claims.model.cards import Card
from consilium.applications.claims.tests.resources import HERE, claim, coverage, party
from consilium.applications.claims.workflows import payer_transfer
from consilium.applications.claims.workflows.billing import Billing
from consilium.applications.claims.workflows.payer import PayerService
from consilium.client.wallet import Wallet
from consilium.testkit.memory.cluster import MemoryCluster
from consilium.testkit.memory.network import DAY_MS

TODAY = date(2026, 3, 10)
PERSON, OTHER = b"pat, to everyone", b"another person.."


def bill(name: str, *items: dict[str, Any], use: str = "claim", **other: Any) -> bytes:
    """A claim, as a Bundle of the clinic, where patients and doctors have ids as everywhere."""
    resource = claim(
        *items, id=name, identifier=[{"system": f"{HERE}/claim", "value": name}], use=use, **other
    )
    resource["patient"] = {"reference": "Patient/1", **party("pat")}
    resource["careTeam"] = [{"sequence": 1, "provider": {"reference": "Practitioner/1"}}]
    around = [
        {"resourceType": "Patient", "id": "1", "name": [{"text": "Pat"}]},
        {"resourceType": "Practitioner", "id": "1", "name": [{"text": f"who wrote {name}"}]},
    ]
    entries = [{"resource": one} for one in (resource, *around)]
    return json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries}).encode()


class Move:
    """Pat is with the old payer, and was treated; the new one covers her from April on."""

    def __init__(self, network: MemoryCluster, books: list[ClaimsDatabase]) -> None:
        self.network = network
        self.clinic = Billing(network.session(0), books[0])
        self.old, self.new = (PayerService(network.session(at), books[at]) for at in (1, 2))
        self.patient = network.session(0, Wallet.create("pat"))
        self.card: Card
        self.until_ms = network.session(0).clock_ms + 30 * DAY_MS

    async def begin(self) -> None:
        (cover,) = fhir.read_covers(json.dumps(coverage()).encode())
        self.card = await self.old.cover(cover, PERSON)
        await self.clinic.register_card(self.card.shown)

    async def covered(self, desk: PayerService, person: bytes = PERSON, name: str = "new") -> KnownCover:
        said = coverage(id=name, period={"start": "2026-04-01"}, beneficiary=party(name))
        (cover,) = fhir.read_covers(json.dumps(said).encode())
        card = await desk.cover(cover, person)
        known = await desk.book.cover(card.look)
        assert known is not None
        return known

    async def answered(self, raw: bytes, reply: dict[str, Any]) -> KnownClaim:
        (said,) = fhir.read_bills(raw)
        sent = await self.clinic.submit(said)
        (answer,) = fhir.read_replies(json.dumps(reply).encode())
        await self.old.answer(answer, await self.old.read(sent.id))
        return await self.clinic.read_reply(sent)

    async def ask(self, to: PayerService | None = None) -> bytes:
        return await payer_transfer.ask(
            self.patient, self.card, (to or self.new).session.identity, self.until_ms
        )

    async def hand_over(self, asked: bytes) -> bytes:
        return await payer_transfer.hand_over(self.old.session, self.old.book, asked)

    async def take(self, history: bytes, cover: KnownCover) -> payer_transfer.ImportedHistory:
        return await payer_transfer.take(self.new.session, self.new.book, history, cover)


def response(name: str, *items: dict[str, Any], **other: Any) -> dict[str, Any]:
    return {
        "resourceType": "ClaimResponse",
        "id": f"answer-{name}",
        "status": "active",
        "use": "claim",
        "patient": party("pat"),
        "created": "2026-03-10",
        "insurer": party("plan"),
        "request": {"reference": f"Claim/{name}"},
        "outcome": "complete",
        "item": list(items),
        **other,
    }


@pytest.fixture
async def move(tmp_path: Path) -> AsyncIterator[Move]:
    begins_ms = round(datetime(TODAY.year, TODAY.month, TODAY.day, 12, tzinfo=UTC).timestamp() * 1000)
    async with AsyncExitStack() as stack:
        network = await stack.enter_async_context(MemoryCluster(3, begins_ms=begins_ms))
        network.clients[1].share_writes(network.clients[0])
        books = [
            await stack.enter_async_context(ClaimsDatabase(tmp_path / f"{number}.sqlite"))
            for number in range(3)
        ]
        found = Move(network, books)
        await found.begin()
        yield found
