"""The inputs of `event_rules`: a reported event, and the facts that its caller looks up outside the database."""

from __future__ import annotations

from dataclasses import dataclass, field
from typing import NamedTuple

from consilium.applications.supply.client import new_id
from consilium.applications.supply.contract.packs import PACKS_MAX
from consilium.applications.supply.database import stock
from consilium.applications.supply.formats.event_bodies import EventBody
from consilium.applications.supply.model import gs1_keys
from consilium.applications.supply.model.events import (
    ErrorDeclaration,
    Event,
)
from consilium.applications.supply.model.packing_lists import LISTED_MAX, LOTS_MAX
from consilium.applications.supply.model.serial_lookup import ListedPack, Manufacturer
from consilium.applications.supply.model.transfers import (
    OutgoingShipment,
)


class MissingInformation(Exception):
    """A signal that the caller must look something up and try again. `kind` says which part of `Facts` is missing."""

    def __init__(self, kind: str, name: str) -> None:
        super().__init__(f"{kind} {name}")
        self.kind = kind
        self.name = name


class ReportedEvent(NamedTuple):
    """An event, the digest of its document, and its body for the event log. A manual event has no body yet."""

    event: Event | ErrorDeclaration
    document: bytes
    body: EventBody | None = None


@dataclass
class Facts:
    """Information from outside the database: company prefixes, locations and entries of manufacturers' lists.

    `shipments` holds the shipments that are being prepared, and `pages` the changed pages of this manufacturer's
    own list.
    """

    me: bytes
    time_ms: int
    firms: dict[str, Manufacturer | None] = field(default_factory=dict)
    places: dict[str, bytes | None] = field(default_factory=dict)
    listed: dict[gs1_keys.Pack, ListedPack | None] = field(default_factory=dict)
    has_looked: bool = False
    shipments: dict[bytes, OutgoingShipment] = field(default_factory=dict)
    pages: set[tuple[str, int]] = field(default_factory=set)

    def firm(self, gtin: str) -> Manufacturer | None:
        """Return a product's manufacturer. Raises MissingInformation if it has not been looked up yet."""
        if gtin not in self.firms:
            raise MissingInformation("firms", gtin)
        return self.firms[gtin]

    def at(self, gln: str) -> bytes | None:
        """Return the institution at a location. Raises MissingInformation if it has not been looked up yet."""
        if gln not in self.places:
            raise MissingInformation("places", gln)
        return self.places[gln]

    def look(self) -> None:
        """Raise MissingInformation unless incoming shipments have already been fetched."""
        if not self.has_looked:
            raise MissingInformation("arrivals", "")

    def ready(self, receiver_id: bytes, is_return: bool, goods: stock.Goods) -> bytes:
        """Add the goods to a prepared shipment that has room for them, or start a new one. Return its id."""
        lot_ids = {pack.lot for pack in goods.packs.values()} | {amount.lot for amount in goods.amounts}
        count = len(goods.packs) + sum(amount.packs for amount in goods.amounts)
        for shipment_id, outgoing in self.shipments.items():
            has_room = (
                outgoing.packs + len(goods.packs) <= LISTED_MAX and len(outgoing.lots | lot_ids) <= LOTS_MAX
            )
            if (
                has_room
                and outgoing.count + count <= PACKS_MAX
                and (outgoing.to, outgoing.is_return) == (receiver_id, is_return)
            ):
                outgoing.packs += len(goods.packs)
                outgoing.count += count
                outgoing.lots |= lot_ids
                return shipment_id
        shipment_id = new_id()
        self.shipments[shipment_id] = OutgoingShipment(
            receiver_id, is_return, len(goods.packs), lot_ids, count=count
        )
        return shipment_id
