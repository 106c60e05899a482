"""The JSON bodies and the settings of the routes. Ids are hexadecimal, and times are milliseconds since 1970."""

from __future__ import annotations

from typing import Annotated, Any

import msgspec

from consilium.applications.datasets import contract
from consilium.applications.datasets.client import queries
from consilium.applications.datasets.contract.duo import CONDITIONS, Condition
from consilium.client import Session
from consilium.contracts.api import DAY_MS

Id = Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{32}$", max_length=32)]


class Settings(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The table `[datasets]` of `applications.toml`.

    With `vouch_for_researchers`, the institution attests its own researchers without a visa. This applies only to
    offers that name it as a checker and require no visa, and it attests no approval of any kind.

    With `collect_orders`, the hourly payout first collects every order that is due. This is off by default, because
    `datasets earn --vouchers` cannot issue codes for an order that is already collected.
    """

    vouch_for_researchers: bool = False
    collect_orders: bool = False


class NewOffer(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """An offer to publish. `offer` has the format of an offer file, and `checkers` defaults to this institution."""

    offer: dict[str, Any]
    days: Annotated[int, msgspec.Meta(ge=1, le=3_650)] = 365
    checkers: Annotated[list[Id], msgspec.Meta(max_length=contract.CHECKERS_MAX)] = []


class Attestation(msgspec.Struct, frozen=True):
    """The signed part of the file that `consilium datasets check` writes."""

    order: Id
    checker: Id
    key: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{64}$", max_length=64)]
    met: Annotated[list[Condition], msgspec.Meta(max_length=len(CONDITIONS))]
    until_ms: Annotated[int, msgspec.Meta(ge=0, le=2**53)]
    signature: Annotated[str, msgspec.Meta(pattern="^[0-9a-f]{128}$", max_length=128)]

    def ledger_form(self) -> contract.Word:
        """Convert the visa attestation to the ledger type that `datasets.order` contains."""
        order_id, checker_id, key, signature = map(
            bytes.fromhex, (self.order, self.checker, self.key, self.signature)
        )
        return contract.Word(order_id, checker_id, key, self.met, self.until_ms, signature)


class NewOrder(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """A licence request. `request` has the format of a request file, and `attestation` is a checker's file.

    `price_units` is the price that the buyer saw. If the offer's price has changed, the order is rejected.
    """

    offer: Id
    request: dict[str, Any]
    price_units: Annotated[int, msgspec.Meta(ge=0, le=2**63 - 1)]
    attestation: Attestation | None = None


class Decision(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The provider's decision on an order that needs manual review."""

    approve: bool


class Terms(msgspec.Struct, frozen=True):
    """An offer's Data Use Ontology codes, with the values of `DS`, `GS`, `RS` and `TS`."""

    codes: list[str]
    diseases: list[str]
    regions: list[str]
    type: str | None
    months: int | None


class Use(msgspec.Struct, frozen=True):
    """The use that a buyer has declared."""

    aims: list[str]
    diseases: list[str]
    topics: list[str]
    type: str | None
    region: str | None
    months: int | None
    genetic: bool
    commercial: bool
    for_profit: bool
    agrees: list[str]


class Offer(msgspec.Struct, frozen=True):
    """An offer. `view` is the JSON of its ViewDefinition, or empty."""

    id: str
    owner: str
    is_own: bool
    title: str
    about: str
    fields: list[str]
    view: str
    terms: Terms
    visas: list[str]
    price: str
    price_units: int
    patients_min: int
    delivery_days: int
    until_ms: int
    needs_attestation: bool


class Order(msgspec.Struct, frozen=True):
    """An order, with the offer's terms when it was placed. `patients` is the patient count of the latest delivery."""

    id: str
    offer: Offer
    buyer: str
    is_own: bool
    state: contract.State
    use: Use
    patients: int
    deliveries_left: int
    until_ms: int


class Dataset(msgspec.Struct, frozen=True):
    """A delivered table."""

    columns: list[str]
    rows: list[list[str]]


async def offer_of(session: Session, settings: Settings, owner_id: bytes, offer: contract.Offer) -> Offer:
    """Describe an offer as the session's institution sees it."""
    description = await queries.fetch_description(session, offer)
    may_vouch = (
        settings.vouch_for_researchers and session.identity in offer.checkers and not description.visas
    )
    return Offer(
        id=offer.offer.hex(),
        owner=owner_id.hex(),
        is_own=owner_id == session.identity,
        title=description.title,
        about=description.about,
        fields=list(description.fields),
        view=description.view,
        terms=Terms(**msgspec.structs.asdict(offer.terms)),
        visas=list(description.visas),
        price=await queries.format_amount(session, offer.currency, offer.price),
        price_units=offer.price,
        patients_min=offer.people_min,
        delivery_days=offer.deliver_ms // DAY_MS,
        until_ms=offer.until_ms,
        needs_attestation=not may_vouch,
    )


async def order_of(session: Session, settings: Settings, order_id: bytes, order: contract.Ordered) -> Order:
    """Describe an order as the session's institution sees it."""
    return Order(
        id=order_id.hex(),
        offer=await offer_of(session, settings, order.owner, order.offer),
        buyer=order.buyer.hex(),
        is_own=order.buyer == session.identity,
        state=order.state,
        use=Use(**msgspec.structs.asdict(order.asked)),
        patients=order.people,
        deliveries_left=order.left,
        until_ms=order.until_ms,
    )
