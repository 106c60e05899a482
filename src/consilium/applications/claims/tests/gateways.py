"""A clinic and an insurer, each with a gateway, that know each other only through HTTP and the ledger."""

from __future__ import annotations

import secrets
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from consilium import sdk
from consilium.applications.claims.tests.x12_messages import PLAN, Person
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import Caller, Gateway, Reply, gateway_of

APP = "/apps/claims"
PARTIES = {
    "node-0": {
        "name": "Riverside Clinic",
        "npi": "1234567893",
        "tax_id": "311234567",
        "street": "12 Mill Road",
        "city": "Dayton",
        "state": "OH",
        "postal_code": "454021234",
    },
    "node-1": {
        "name": "Northstar Health",
        "payer_id": "77001",
        "tax_id": "319876543",
        "phone": "2165550100",
        "street": "1 Lake Avenue",
        "city": "Cleveland",
        "state": "OH",
        "postal_code": "44114",
    },
}


def ok(reply: Reply) -> Reply:
    assert reply.status == 200, reply.text
    return reply


@dataclass
class Partners:
    """The billing system of the clinic at node 0, and the claims system of the insurer at node 1."""

    cluster: LocalCluster
    gateway: Gateway
    clinic: Caller
    payer: Caller

    async def insure(self, person: Person, *, shows_card: bool = True) -> dict[str, Any]:
        """Enrol and cover a person, and return their account and card, or what the clinic registered of it."""
        wallet = Wallet.create(person.given, "patient")
        await sdk.records.enrol(self.cluster.session(1), "patient", wallet)
        terms = {"plan": "northstar-gold", "resource": person.coverage(), "payor": "Northstar Health"}
        card = ok(await self.payer.post(f"{APP}/coverages", {"patient": wallet.identity.hex(), **terms})).json
        await self.cluster.wait_level()
        taken = ok(await self.clinic.post(f"{APP}/cards", {"code": card["code"]})).json if shows_card else {}
        return {**card, **taken, "account": wallet.identity.hex(), "wallet": wallet}

    async def member(self, given: str = "Ada") -> Person:
        """Return a new insured person whose card the clinic has registered."""
        person = Person(f"M{secrets.token_hex(4).upper()}", given)
        await self.insure(person)
        return person

    async def send(self, message: bytes, sender: Caller | None = None) -> Reply:
        """Post X12, by default as the clinic, and wait until the other party can see its effects."""
        reply = await (sender or self.clinic).post(f"{APP}/x12", message, content_type="application/edi-x12")
        await self.cluster.wait_level()
        return reply

    async def decide(self, claim: str, **decision: Any) -> dict[str, Any]:
        await self.cluster.wait_level()
        decided = ok(await self.payer.post(f"{APP}/claims/{claim}/decision", decision)).json
        await self.cluster.wait_level()
        return decided

    async def pay(self, *claims: str) -> dict[str, Any]:
        (payment,) = ok(await self.payer.post(f"{APP}/payments", {"claims": claims})).json
        await self.cluster.wait_level()
        return payment

    async def state(self, claim: str) -> str | None:
        """Return a claim's state as the clinic sees it, or None if it has no such claim."""
        reply = await self.clinic.get(f"{APP}/claims/{claim}")
        return None if reply.status == 404 else ok(reply).json["state"]


@asynccontextmanager
async def partners_on(cluster: LocalCluster) -> AsyncIterator[Partners]:
    settings = {"claims": {"parties": PARTIES}}
    async with gateway_of(cluster, 0, settings) as near, gateway_of(cluster, 1, settings) as far:
        clinic = await near.service("claims.bill", "claims.read")
        payer = await far.service("claims.cover", "claims.adjudicate", "claims.pay", "claims.read")
        ok(await payer.post(f"{APP}/plans", PLAN))
        yield Partners(cluster, near, clinic, payer)
