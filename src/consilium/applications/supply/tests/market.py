"""A maker, a wholesaler and a pharmacy on a network in memory, each with its book, and the events that they record."""

from __future__ import annotations

import json
from collections.abc import AsyncIterator, Sequence
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

from consilium.applications.supply import client
from consilium.applications.supply.database.store import InventoryDatabase
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.workflows.capture import capture
from consilium.client.session import Session
from consilium.testkit.memory.network import DAY_MS, MemoryNetwork, later, network

MAKER, WHOLESALER, PHARMACY = "9521001", "9521003", "9521005"
GTIN = "09521001123457"
DAY = "2023-11-15"
LAST_DAY = "2025-02-28"


def pack(number: int, product: str = "9521001.012345") -> str:
    return f"urn:epc:id:sgtin:{product}.{number}"


def packs(first: int, count: int) -> list[str]:
    return [pack(number) for number in range(first, first + count)]


def case(number: int) -> str:
    return f"urn:epc:id:sscc:9521001.{number:010}"


def lot(name: str = "A1", product: str = "9521001.055555") -> str:
    return f"urn:epc:class:lgtin:{product}.{name}"


def key(number: int) -> gs1_keys.Pack:
    return gs1_keys.Pack(GTIN, str(number))


def event(number: int, who: str, step: str, items: Sequence[str] = (), **more: Any) -> dict[str, Any]:
    """An event that `who` saw; `number` tells it from others."""
    said = {
        "type": "ObjectEvent",
        "eventID": f"urn:uuid:00000000-0000-4000-8000-{number:012}",
        "eventTime": f"{DAY}T{number // 60 % 24:02}:{number % 60:02}:00.000+00:00",
        "eventTimeZoneOffset": "+00:00",
        "action": "OBSERVE",
        "bizStep": step,
        "readPoint": {"id": f"urn:epc:id:sgln:{who}.00001.0"},
        **more,
    }
    if items:
        said["epcList"] = list(items)
    return said


def made(
    number: int, items: Sequence[str], who: str = MAKER, name: str = "LA26", **more: Any
) -> dict[str, Any]:
    ilmd = {"cbvmda:lotNumber": name, "cbvmda:itemExpirationDate": LAST_DAY}
    return event(number, who, "commissioning", items, action="ADD", ilmd=ilmd, **more)


def packed(number: int, who: str, into: str, items: Sequence[str], action: str = "ADD") -> dict[str, Any]:
    step = "packing" if action == "ADD" else "unpacking"
    inside = {"type": "AggregationEvent", "parentID": into, "childEPCs": list(items)}
    return event(number, who, step, action=action, **inside)


def sent(number: int, who: str, to: str, items: Sequence[str] = (), **more: Any) -> dict[str, Any]:
    return event(number, who, "shipping", items, destinationList=[_party("destination", to)], **more)


def got(number: int, who: str, sender: str, items: Sequence[str] = (), **more: Any) -> dict[str, Any]:
    return event(number, who, "receiving", items, sourceList=[_party("source", sender)], **more)


def sold(number: int, who: str, items: Sequence[str] = (), **more: Any) -> dict[str, Any]:
    return event(number, who, "dispensing", items, action="DELETE", **more)


def wrong(said: dict[str, Any]) -> dict[str, Any]:
    """The declaration that an event did not happen like that."""
    return {**said, "errorDeclaration": {"declarationTime": f"{DAY}T23:00:00Z", "reason": "did_not_occur"}}


def _party(name: str, who: str) -> dict[str, str]:
    return {"type": "possessing_party", name: f"urn:epc:id:pgln:{who}.00000"}


def document(*events: dict[str, Any]) -> bytes:
    about = {
        "@context": ["https://ref.gs1.org/standards/epcis/epcis-context.jsonld"],
        "type": "EPCISDocument",
        "schemaVersion": "2.0",
        "creationDate": f"{DAY}T23:00:00Z",
    }
    return json.dumps({**about, "epcisBody": {"eventList": events}}).encode()


@dataclass
class Trade:
    """Who acts is named by the company prefix."""

    care: MemoryNetwork
    sessions: dict[str, Session]
    books: dict[str, InventoryDatabase]
    written: dict[str, list[str]] = field(default_factory=dict)

    async def record(self, who: str, *events: dict[str, Any]) -> list[str]:
        """What became of each, by its code; "ok" where it counts."""
        found = await capture(self.sessions[who], self.books[who], document(*events))
        return [one.refusal.code.removeprefix("supply.") if one.refusal else "ok" for one in found]

    async def state(self, who: str, number: int) -> str | None:
        """Where a pack is, by somebody's book."""
        known = await self.books[who].pack(key(number))
        return None if known is None else known.state


@asynccontextmanager
async def trade(folder: Path, database=None) -> AsyncIterator[Trade]:
    """West says who has which company prefix, and trades as the pharmacy. The maker uses `database` if it is given."""
    async with AsyncExitStack() as stack:
        care = await stack.enter_async_context(network())
        care.share_writes()
        sessions = {MAKER: care.north, WHOLESALER: care.south, PHARMACY: care.west}
        books = {}
        for prefix, session in sessions.items():
            issuer = care.north if session is care.west else care.west
            await client.accredit(issuer, prefix, session.identity, later(care, 1_000 * DAY_MS))
            source = database if database and prefix == MAKER else folder / f"{prefix}.sqlite"
            books[prefix] = await stack.enter_async_context(InventoryDatabase(source))
        yield Trade(care, sessions, books)
