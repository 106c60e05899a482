"""Query current dataset offers and orders, and their published descriptions."""

from __future__ import annotations

import json
from dataclasses import dataclass
from functools import partial

from consilium.appkit import Standing, active_items_of as standing, hooks
from consilium.applications.datasets import contract
from consilium.applications.datasets.contract import Offer, Offered, Ordered
from consilium.client import CertifiedState, Session, in_parts, published_documents as documents
from consilium.contracts.api import documents as published
from consilium.formats import money


@dataclass(frozen=True, slots=True)
class PublicDescription:
    """The public description of an offer."""

    title: str = ""
    about: str = ""
    fields: tuple[str, ...] = ()
    visas: tuple[str, ...] = ()
    """The visa types that a researcher needs."""
    view: str = ""
    """The JSON of the ViewDefinition that defines the table, if any. It has not been validated."""


@dataclass(frozen=True, slots=True)
class ListedOffer:
    """A current offer with its public description."""

    id: bytes
    offered: Offered
    leaflet: PublicDescription


async def offers(session: Session, owner: bytes | None = None) -> list[ListedOffer]:
    """Return the current offers of one institution, or of all institutions."""
    state = CertifiedState(session.rpc)
    owners = [owner] if owner else await state.judge(published.publishers)
    listed = await in_parts(owners, partial(standing, session, contract.OWN, contract.OFFERS))
    return await in_parts([one for some in listed for one in some], partial(_known, session))


async def offer(session: Session, identifier: bytes) -> ListedOffer:
    """Return a current offer. Raises `datasets.unknown` if it is missing or has expired."""
    found = await session.state(contract.OFFERS, identifier)
    if found is None or await session.tip_ms() >= found.offer.until_ms:
        raise contract.UNKNOWN(identifier.hex())
    return await _known(session, Standing(identifier, found.offer.until_ms, found))


async def orders(session: Session) -> list[Standing[Ordered]]:
    """Return the unexpired orders that the session's institution placed or received."""
    own = await standing(session, contract.OWN, contract.OFFERS)
    placed = await standing(session, contract.PLACED, contract.ORDERS)
    found = await in_parts(
        [one.id for one in own], partial(standing, session, contract.STANDING, contract.ORDERS)
    )
    return list({one.id: one for some in (placed, *found) for one in some}.values())


async def order(session: Session, identifier: bytes) -> Ordered:
    """Return an order, even if it has expired. Raises `datasets.unknown` if it does not exist."""
    found = await session.state(contract.ORDERS, identifier)
    if found is None:
        raise contract.UNKNOWN(identifier.hex())
    return found


async def written(session: Session, currency: bytes | None, units: int) -> str:
    """Format an amount, such as `120.50 USD`, or return `free` if there is no currency."""
    if currency is None:
        return "free"
    found = (await hooks.PRICES.provider()(session))[currency]
    return f"{money.written(units, found.digits)} {found.code}"


async def fetch_description(session: Session, offer: Offer) -> PublicDescription:
    """Fetch an offer's public description, which cannot be withdrawn."""
    _, content = await documents.fetch(session.rpc, offer.document)
    return parse_description(content)


async def _known(session: Session, one: Standing[Offered]) -> ListedOffer:
    return ListedOffer(one.id, one.thing, await fetch_description(session, one.thing.offer))


def parse_description(content: bytes) -> PublicDescription:
    """Parse a published description leniently, because the publisher's content is untrusted."""
    try:
        found = json.loads(content)
    except (ValueError, RecursionError):
        found = None
    said = found if isinstance(found, dict) else {}
    fields, visas = (said.get(name) for name in ("fields", "visas"))
    view = json.dumps(said["view"]) if isinstance(said.get("view"), dict) else ""
    return PublicDescription(
        str(said.get("title", "")), str(said.get("about", "")), _texts(fields), _texts(visas), view
    )


def _texts(said: object) -> tuple[str, ...]:
    return tuple(map(str, said)) if isinstance(said, list) else ()
