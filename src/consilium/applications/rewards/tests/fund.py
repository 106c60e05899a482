"""A network in memory with a fund: North rewards kept appointments, South admits people and takes their vouchers."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass
from typing import Any

from consilium.applications.accounts import client as accounts
from consilium.applications.accounts.contract import Part, currency_of
from consilium.applications.accounts.tests.bank import fund as pay_out
from consilium.applications.rewards import client, contract
from consilium.applications.rewards.client import Places
from consilium.applications.rewards.model import codes
from consilium.applications.rewards.model.codes import Member
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.earning import programme_of
from consilium.ledger.crypto import SigningKey
from consilium.testkit.memory.network import MemoryNetwork, later, network

NAME = "Kept appointments"
KINDS = [
    contract.Kind(contract.KEPT.name, 5_00, 20, 0),
    contract.Kind("vaccination.given", 15_00, 1, 0),
]


@dataclass
class Fund:
    care: MemoryNetwork

    @property
    def usd(self) -> bytes:
        return currency_of(self.care.west.identity, "USD")

    @property
    def programme(self) -> bytes:
        return programme_of(self.care.north.identity, NAME)

    def at_home(self) -> Session:
        """Somebody whom no ledger knows, and a node."""
        care = self.care
        return Session(
            care.rpc, care.harness.genesis, Wallet.create("nobody"), clock_ms=care.node.clock.now_ms
        )  # type: ignore[arg-type]

    def rules(self, **changes: Any) -> contract.Open:
        plain: dict[str, Any] = {
            "name": NAME,
            "currency": self.usd,
            "kinds": KINDS,
            "year_max": 100_00,
            "seers": [self.care.south.identity],
            "admitters": [self.care.south.identity],
            "scheme": None,
            "until_ms": later(self.care, 90 * DAY_MS),
        }
        return contract.Open(**{**plain, **changes})

    async def begin(self, budget: int = 50_00, **changes: Any) -> None:
        care = self.care
        await client.open(care.north, self.rules(**changes), Places([care.south.identity], 30 * DAY_MS))
        await accounts.transfer(care.north, self.usd, [Part(self.programme, budget, None)])

    async def admitted(self) -> Member:
        member = codes.new_member()
        await client.admit(self.care.south, self.programme, codes.read_card(member.card))
        return member

    async def came(self) -> SigningKey:
        """A code that the clinic hands out."""
        key = codes.attendance_key(codes.new_attendance_code())
        await client.confirm(self.care.south, [key.public])
        return key


@asynccontextmanager
async def fund(**changes: Any) -> AsyncIterator[Fund]:
    async with network() as care:
        care.share_writes()
        await pay_out(care)
        found = Fund(care)
        await found.begin(**changes)
        yield found
