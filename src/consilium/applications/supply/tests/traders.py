"""A maker, two pharmacies and an authority, in memory, each with a book of its own."""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from datetime import UTC, date, datetime, timedelta
from pathlib import Path
from typing import Any

from consilium.applications.supply import client
from consilium.applications.supply.cli import context
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.model.events import Commissioning, Dispensing, Receiving, Shipping
from consilium.applications.supply.workflows import inventory, typed_events
from consilium.client.session import Session
from consilium.testkit.memory.network import MemoryNetwork, network

GTIN = "09521001123457"
PREFIX = "9521001"
LOT = "LA26"


def code(serial: object) -> str:
    """What is printed on a pack."""
    return f"(01){GTIN}(21){serial}"


@dataclass
class Trader:
    """An institution with its book."""

    session: Session
    book: InventoryDatabase

    async def record(self, kind: Any, *codes: str, **more: Any) -> None:
        named = typed_events.parse_codes(codes, more.pop("count", None))
        await context.record(
            self.session, self.book, typed_events.manual_event(kind, named, self.session.clock_ms, **more)
        )

    async def make(self, *serials: object, days: int = 400) -> None:
        await self.record(Commissioning, *map(code, serials), lot=LOT, last_day=self.day(days))

    async def send(self, to: Trader, *serials: object, **more: Any) -> None:
        gln = await typed_events.gln_of(self.book, to.session.identity)
        await self.record(Shipping, *map(code, serials), receiver=gln, **more)

    async def receive(self) -> None:
        """What is on its way; another node may be a moment behind its sender's."""
        async with asyncio.timeout(30):
            while not (  # noqa: ASYNC110
                named := inventory.all_of(await inventory.incoming_shipments(self.session, self.book))
            ):
                await asyncio.sleep(0.1)
        told = typed_events.manual_event(Receiving, named, self.session.clock_ms)
        await context.record(self.session, self.book, told)

    async def sell(self, *serials: object) -> None:
        await self.record(Dispensing, *map(code, serials))

    def day(self, days: int) -> date:
        return (datetime.fromtimestamp(self.session.clock_ms / 1000, UTC) + timedelta(days=days)).date()


@dataclass
class Trade:
    """See the module. The maker is an authority too."""

    care: MemoryNetwork
    maker: Trader
    linden: Trader
    harbour: Trader


@asynccontextmanager
async def trade(folder: Path, care: MemoryNetwork | None = None, database=None) -> AsyncIterator[Trade]:
    """Three packs were made, and two of them went to Linden Pharmacy, which uses `database` if it is given."""
    async with AsyncExitStack() as stack:
        if care is None:
            care = await stack.enter_async_context(network())
            care.share_writes()
        traders = [
            Trader(
                Session(
                    care.rpc, care.harness.genesis, wallet, clock_ms=care.node.clock.now_ms, certified=True
                ),  # type: ignore[arg-type]
                await stack.enter_async_context(
                    InventoryDatabase(database if database and number == 1 else folder / f"{number}.sqlite")
                ),
            )
            for number, wallet in enumerate(care.harness.wallets[:3])
        ]
        maker, linden, harbour = traders
        end_ms = maker.session.clock_ms + 400 * 86_400_000
        await client.accredit(maker.session, PREFIX, maker.session.identity, end_ms)
        await maker.make(1001, 1002, 1003)
        await maker.send(linden, 1001, 1002)
        await linden.receive()
        yield Trade(care, maker, linden, harbour)
