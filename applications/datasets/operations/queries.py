"""Offers and orders as they stand, with what was published about them."""

from __future__ import annotations

import json
from dataclasses import dataclass
from functools import partial

from consilium.appkit import Standing, active_items_of as standing, plugins
from consilium.applications.datasets import contract
from consilium.applications.datasets.contract import Offer, Offered, Ordered
from consilium.client import CertifiedState, Session, in_parts, published_documents as documents
from consilium.contracts.api import documents as published
from consilium.formats import money


@dataclass(frozen=True, slots=True)
class Leaflet:
    """What an institution says of its offer: everybody reads it."""

    title: str = ""
    about: str = ""
    fields: tuple[str, ...] = ()
    visas: tuple[str, ...] = ()
    """The types of those that researchers need."""


@dataclass(frozen=True, slots=True)
class Known:
    """An offer that stands."""

    id: bytes
    offered: Offered
    leaflet: Leaflet


async def offers(session: Session, owner: bytes | None = None) -> list[Known]:
    """Those of one institution, or of all."""
    state = CertifiedState(session.rpc)
    owners = [owner] if owner else await state.judge(published.publishers)
    listed = await in_parts(owners, partial(standing, session, contract.OWN, contract.OFFERS))
    return await in_parts([one for some in listed for one in some], partial(_known, session))


async def offer(session: Session, identifier: bytes) -> Known:
    """One of them. Raises Refused `datasets.unknown`."""
    found = await session.state(contract.OFFERS, identifier)
    if found is None or await session.tip_ms() >= found.offer.until_ms:
        raise contract.UNKNOWN(identifier.hex())
    return await _known(session, Standing(identifier, found.offer.until_ms, found))


async def orders(session: Session) -> list[Standing[Ordered]]:
    """What the session's institution ordered, and what was ordered from it, until each one's end."""
    own = await standing(session, contract.OWN, contract.OFFERS)
    placed = await standing(session, contract.PLACED, contract.ORDERS)
    found = await in_parts(
        [one.id for one in own], partial(standing, session, contract.STANDING, contract.ORDERS)
    )
    return list({one.id: one for some in (placed, *found) for one in some}.values())


async def order(session: Session, identifier: bytes) -> Ordered:
    """One of them, also after its end. Raises Refused `datasets.unknown`."""
    found = await session.state(contract.ORDERS, identifier)
    if found is None:
        raise contract.UNKNOWN(identifier.hex())
    return found


async def written(session: Session, currency: bytes | None, units: int) -> str:
    """A sum as people read it: `120.50 USD`; `free` without a currency."""
    if currency is None:
        return "free"
    found = (await plugins.offered("prices")(session))[currency]
    return f"{money.written(units, found.digits)} {found.code}"


async def leaflet(session: Session, offer: Offer) -> Leaflet:
    """What its institution published about an offer, which nobody can withdraw."""
    _, content = await documents.fetch(session.rpc, offer.document)
    return read_leaflet(content)


async def _known(session: Session, one: Standing[Offered]) -> Known:
    return Known(one.id, one.thing, await leaflet(session, one.thing.offer))


def read_leaflet(content: bytes) -> Leaflet:
    """What somebody published may be anything."""
    try:
        found = json.loads(content)
    except (ValueError, RecursionError):
        found = None
    said = found if isinstance(found, dict) else {}
    fields, visas = (said.get(name) for name in ("fields", "visas"))
    return Leaflet(str(said.get("title", "")), str(said.get("about", "")), _texts(fields), _texts(visas))


def _texts(said: object) -> tuple[str, ...]:
    return tuple(map(str, said)) if isinstance(said, list) else ()
