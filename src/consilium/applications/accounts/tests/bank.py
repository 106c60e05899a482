"""A network in memory in which money is about: West issues dollars, and North and South have some."""

from __future__ import annotations

from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass

from consilium.applications.accounts import client, contract
from consilium.applications.accounts.client.queries import Currency
from consilium.applications.accounts.contract import Part
from consilium.client.session import Session
from consilium.testkit.memory.network import MemoryNetwork, network

LIMIT = 1_000_000_00
A_WHILE_MS = 10 * 60_000
"""Until things are over: a network in memory takes a block for every four minutes."""


@dataclass
class Bank:
    """The sessions of three institutions, and the dollars of one."""

    care: MemoryNetwork
    usd: Currency

    @property
    def north(self) -> Session:
        return self.care.north

    @property
    def south(self) -> Session:
        return self.care.south

    @property
    def west(self) -> Session:
        return self.care.west

    async def pay(self, payer: Session, to: Session | bytes, units: int, **more: object) -> None:
        receiver = to if isinstance(to, bytes) else to.identity
        await client.transfer(payer, self.usd.id, [Part(receiver, units, None)], **more)

    async def has(self, who: Session | bytes) -> int:
        """Of the dollars."""
        holder = who if isinstance(who, bytes) else who.identity
        found = await client.balance(self.north, holder)
        return sum(one.units for one in found if one.currency.id == self.usd.id)


async def fund(care: MemoryNetwork) -> None:
    """West pays out 1,050.00 dollars."""
    await client.open(care.west, "USD", LIMIT)
    usd = contract.currency_of(care.west.identity, "USD")
    parts = [Part(care.north.identity, 1_000_00, None), Part(care.south.identity, 50_00, None)]
    await client.transfer(care.west, usd, parts)


@asynccontextmanager
async def bank() -> AsyncIterator[Bank]:
    async with network() as care:
        care.share_writes()
        await fund(care)
        yield Bank(care, await client.currency(care.north, "USD"))
