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
    offers_per_owner = await in_parts(owners, partial(standing, session, contract.OWN, contract.OFFERS))
    return await in_parts(
        [offer_entry for owner_offers in offers_per_owner for offer_entry in owner_offers],
        partial(_with_description, session),
    )


async def offer(session: Session, offer_id: bytes) -> ListedOffer:
    """Return a current offer. Raises `datasets.unknown` if it is missing or has expired."""
    offer_state = await session.state(contract.OFFERS, offer_id)
    if offer_state is None or await session.tip_ms() >= offer_state.offer.until_ms:
        raise contract.UNKNOWN(offer_id.hex())
    return await _with_description(session, Standing(offer_id, offer_state.offer.until_ms, offer_state))


async def orders(session: Session) -> list[Standing[Ordered]]:
    """Return the unexpired orders that the session's institution placed or received."""
    own_offers = await standing(session, contract.OWN, contract.OFFERS)
    placed_orders = await standing(session, contract.PLACED, contract.ORDERS)
    received_orders = await in_parts(
        [offer_entry.id for offer_entry in own_offers],
        partial(standing, session, contract.STANDING, contract.ORDERS),
    )
    return list(
        {
            order_entry.id: order_entry
            for order_list in (placed_orders, *received_orders)
            for order_entry in order_list
        }.values()
    )


async def order(session: Session, order_id: bytes) -> Ordered:
    """Return an order, even if it has expired. Raises `datasets.unknown` if it does not exist."""
    order_state = await session.state(contract.ORDERS, order_id)
    if order_state is None:
        raise contract.UNKNOWN(order_id.hex())
    return order_state


async def format_amount(session: Session, currency_id: bytes | None, minor_units: int) -> str:
    """Format an amount, such as `120.50 USD`, or return `free` if there is no currency."""
    if currency_id is None:
        return "free"
    currency_info = (await hooks.PRICES.provider()(session))[currency_id]
    return f"{money.written(minor_units, currency_info.digits)} {currency_info.code}"


async def fetch_description(session: Session, offer: Offer) -> PublicDescription:
    """Fetch an offer's public description, which cannot be withdrawn."""
    _, content = await documents.fetch(session.rpc, offer.document)
    return parse_description(content)


async def _with_description(session: Session, offer_entry: Standing[Offered]) -> ListedOffer:
    return ListedOffer(
        offer_entry.id, offer_entry.thing, await fetch_description(session, offer_entry.thing.offer)
    )


def parse_description(content: bytes) -> PublicDescription:
    """Parse a published description leniently, because the publisher's content is untrusted."""
    try:
        parsed_json = json.loads(content)
    except ValueError, RecursionError:
        parsed_json = None
    description = parsed_json if isinstance(parsed_json, dict) else {}
    fields, visas = (description.get(name) for name in ("fields", "visas"))
    view = json.dumps(description["view"]) if isinstance(description.get("view"), dict) else ""
    return PublicDescription(
        str(description.get("title", "")),
        str(description.get("about", "")),
        _texts(fields),
        _texts(visas),
        view,
    )


def _texts(json_value: object) -> tuple[str, ...]:
    return tuple(map(str, json_value)) if isinstance(json_value, list) else ()
