"""Track and trace: each pack of a medicine or device is sold only once, and a recall blocks every pack of a lot.

A *lot* is one production batch. Its packs are numbered, and the chain records who holds each number (`packs`). The
product and the serial numbers are in encrypted off-chain lists: a *page*, which anyone who has a pack can read, and
the packing list of each *shipment*. A transfer needs both parties, so shipped goods belong to the sender until they
are received. Only the parties that pack and unpack know about cases and pallets. The ledger moves packs regardless
of their containers.

A lot has one of three tracking modes: each pack at every step (`packs`), by quantity until each is scanned at sale
(`sales`), or only by quantity (`never`).

The contract stores no patient data or pseudonyms.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.supply.contract import packs
from consilium.applications.supply.contract.packs import (
    CHUNK_PACKS,
    MORE_THAN_THERE,
    PACKS_MAX,
    TOO_MANY_HOLDERS,
    UNKNOWN_PACK,
    Party,
    Span,
)
from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    Contract,
    EventKind,
    LetterKind,
    OperationSpec,
    Quota,
    Rank,
    Refusal,
    application_slot,
    fields,
    identity,
)
from consilium.ledger.api import OperationContext, StateReader, codec

PREFIX_DIGITS: Final = 12
"""The length of the longest company prefix. Shorter ones are padded with spaces in state keys."""
PREFIX_DIGITS_MIN: Final = 4
LIFETIME_MS_MAX: Final = 40 * 366 * DAY_MS
REVERSED_WITHIN_DAYS: Final = 10
GOODS_MAX: Final = 64
SPANS_MAX: Final = 2_048
MADE_OF_MAX: Final = 16
RECALLS_MAX: Final = 256
"""The maximum number of recalls in one month."""
RECALLS_OF_MAKERS_MAX: Final = 192
"""How many of a month's recalls manufacturers can use, so that a regulator always has room for its own."""
IN_TRANSIT_MS: Final = 90 * DAY_MS
"""The minimum lifetime of a shipment, which also applies to returns of expired goods."""
CLEARED_CHUNKS: Final = 512

LOT: Final = fields.Impersonal("a random id: only holders of the lot's list know which product it is")
LAST_DAY: Final = fields.Why("a pack cannot be sold after its expiry date")
PREFIX: Final = fields.Why("a manufacturer's company prefix, which is printed on every pack")
NOTICE: Final = fields.Impersonal("a published document: the reason for a recall must be public")

Lots = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=MADE_OF_MAX), LOT]
Prefix = Annotated[
    str, msgspec.Meta(min_length=PREFIX_DIGITS_MIN, max_length=PREFIX_DIGITS, pattern=r"^[0-9]+\Z"), PREFIX
]
TrackingMode = Literal["never", "packs", "sales"]
Lost = Literal["destroyed", "used", "void"]
Stopped = Literal["stolen", "suspect"]
Mistaken = Literal["destroyed", "used"]
Resumed = Literal["destroyed", "stolen", "suspect", "used"]
"""The states from which packs can be returned to stock."""
Reach = Literal["patients", "pharmacies"]
Some = Annotated[int, msgspec.Meta(ge=0, le=PACKS_MAX), fields.COUNT]


class Goods(codec.Wire, frozen=True):
    """Some packs of one lot. `places` lists their numbers, and is empty if they are tracked by quantity."""

    lot: Annotated[codec.Bytes16, LOT]
    count: packs.Amount
    places: Annotated[list[Span], msgspec.Meta(max_length=SPANS_MAX), packs.PLACES]


AllGoods = Annotated[list[Goods], msgspec.Meta(min_length=1, max_length=GOODS_MAX), fields.PARTS]


# --- operation bodies -------------------------------------------------------------------------------------------------


class Accredit(codec.Wire, frozen=True):
    """`supply.accredit`: an institution with the `issuer` role accredits a manufacturer for a company prefix.

    Repeating it changes the end, and an end in the past revokes it. No other issuer can change an accreditation
    while it is valid.
    """

    prefix: Prefix
    subject: fields.Who
    not_after: fields.Instant


class Make(codec.Wire, frozen=True):
    """`supply.make`: the prefix's manufacturer commissions packs.

    Without a prefix, any institution registers packs from outside the network. `first` is the lot's previous size,
    which prevents duplicates. `until_ms` is midnight after the expiry date. A recall of any lot in `made_of` also
    blocks this one.
    """

    lot: Annotated[codec.Bytes16, LOT]
    first: Some
    count: packs.Amount
    told: Annotated[TrackingMode, fields.CLOSED]
    until_ms: Annotated[codec.Uint, LAST_DAY]
    prefix: Prefix | None
    made_of: Lots


class Describe(codec.Wire, frozen=True):
    """`supply.describe`: a manufacturer registers a page of its encrypted serial number list.

    Anyone who has one of its packs can derive `page` and `key`.
    """

    page: fields.Id
    key: fields.SigningKey
    until_ms: Annotated[codec.Uint, LAST_DAY]
    text: Annotated[codec.Bytes32, fields.LETTER]


class Send(codec.Wire, frozen=True):
    """`supply.send`: the holder ships goods to another institution.

    `back` marks a return, and `text` is the digest of the encrypted packing list.
    """

    shipment: fields.Id
    to: fields.Who
    back: Annotated[bool, fields.CLOSED]
    goods: AllGoods
    text: Annotated[codec.Bytes32, fields.LETTER] | None


class Receive(codec.Wire, frozen=True):
    """`supply.receive`: the addressee receives the goods that have arrived. The rest stays in transit."""

    shipment: fields.Id
    goods: AllGoods


class CallOff(codec.Wire, frozen=True):
    """`supply.call_off`: the sender cancels the shipment of goods that have not been received."""

    shipment: fields.Id
    goods: AllGoods


class Sell(codec.Wire, frozen=True):
    """`supply.sell`: the holder sells packs to an end user. `places` is required unless the lot's mode is `never`."""

    goods: AllGoods


class Reverse(codec.Wire, frozen=True):
    """`supply.reverse`: the seller reverses a sale within ten days because the packs never left its premises.

    The ledger checks the deadline against the institution's latest sale of any pack that is stored in the same state
    entry. Only the client knows the day of sale of each pack.
    """

    goods: AllGoods


class Remove(codec.Wire, frozen=True):
    """`supply.remove`: the holder decommissions packs as destroyed, used up, or never made (`void`)."""

    goods: AllGoods
    why: Annotated[Lost, fields.CLOSED]


class Stop(codec.Wire, frozen=True):
    """`supply.stop`: the holder blocks stolen or suspect packs, so that they cannot be sold or shipped."""

    goods: AllGoods
    why: Annotated[Stopped, fields.CLOSED]


class Resume(codec.Wire, frozen=True):
    """`supply.resume`: the institution that blocked or wrongly decommissioned packs returns them to stock."""

    goods: AllGoods
    why: Annotated[Resumed, fields.CLOSED]


class Recall(codec.Wire, frozen=True):
    """`supply.recall`: the lot's manufacturer or an institution with the `issuer` role recalls it.

    From this block on, it cannot be sold and can be shipped only as a return. `notice` is a published document that
    gives the reason.
    """

    lot: Annotated[codec.Bytes16, LOT]
    reach: Annotated[Reach, fields.CLOSED]
    notice: Annotated[codec.Bytes32, NOTICE] | None


class Lift(codec.Wire, frozen=True):
    """`supply.lift`: the institution that recalled a lot withdraws the recall."""

    lot: Annotated[codec.Bytes16, LOT]


class Answer(codec.Wire, frozen=True):
    """`supply.answer`: a current or former holder responds to a recall with the number of packs that it quarantined
    and of sold packs that it has accounted for. A new response replaces the previous one.
    """

    lot: Annotated[codec.Bytes16, LOT]
    aside: Some
    heard: Some


class Clear(codec.Wire, frozen=True):
    """`supply.clear`: any member removes expired lots, pages and shipments.

    A large lot takes several operations. Unexpired items are skipped, and recalls are kept.
    """

    lots: Lots
    pages: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=MADE_OF_MAX), fields.ID]
    shipments: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=MADE_OF_MAX), fields.ID]


# --- state and events -----------------------------------------------------------------------------------------------


class Maker(codec.Wire, frozen=True):
    """A manufacturer's accreditation and its issuer, keyed by company prefix."""

    maker: fields.Who
    issuer: fields.Who
    not_after: fields.Instant


class Recalled(codec.Wire, frozen=True):
    """A lot's recall: who issued it and when, how far it extends, and its notice."""

    by: fields.Who
    since_ms: fields.Time
    reach: Annotated[Reach, fields.CLOSED]
    notice: Annotated[codec.Bytes32, NOTICE] | None


class Lot(codec.Wire, frozen=True):
    """A lot. Its `made` packs are numbered from 0, and `cleared` of them have been removed after expiry.

    A recalled lot stays after all of its packs are removed, because it blocks derived lots that may expire later.
    """

    maker: fields.Who
    outside: Annotated[bool, fields.CLOSED]
    told: Annotated[TrackingMode, fields.CLOSED]
    made: Some
    cleared: Some
    until_ms: Annotated[codec.Uint, LAST_DAY]
    made_of: Lots
    recalled: Annotated[Recalled | None, fields.PARTS]


class Page(codec.Wire, frozen=True):
    """A page of a manufacturer's serial number list. `key` authorises fetching it."""

    maker: fields.Who
    key: fields.SigningKey
    until_ms: Annotated[codec.Uint, LAST_DAY]
    text: Annotated[codec.Bytes32, fields.LETTER]


class Shipment(codec.Wire, frozen=True):
    """A shipment with `left` packs not yet received.

    It lasts until its last lot expires, or at least `IN_TRANSIT_MS`.
    """

    sender: fields.Who
    to: fields.Who
    back: Annotated[bool, fields.CLOSED]
    left: Some
    until_ms: Annotated[codec.Uint, LAST_DAY]
    text: Annotated[codec.Bytes32, fields.LETTER] | None


class Recalls(codec.Wire, frozen=True):
    """The lots that were recalled in one month. Patients compare their pack receipts with this list locally."""

    lots: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=RECALLS_MAX), LOT]


class Moved(codec.Wire, frozen=True):
    """The data of `supply.sent`, `supply.received` and `supply.called_off`."""

    shipment: fields.Id
    count: Some


class RecallChanged(codec.Wire, frozen=True):
    """The data of `supply.recalled`. `since_ms` is None if the recall was withdrawn."""

    lot: Annotated[codec.Bytes16, LOT]
    since_ms: fields.Time | None


# --- errors -----------------------------------------------------------------------------------------------------------

ACCREDITED_BY_ANOTHER: Final = Refusal(
    "supply.accredited_by_another",
    "Another issuer has already accredited a manufacturer for this company prefix.",
    "Ask that issuer to change it, or wait until the accreditation expires.",
)
BAD_PERIOD: Final = Refusal(
    "supply.bad_period",
    "The expiry date has passed, is too far ahead, or differs from the lot's.",
    "Check the expiry date on the pack.",
)
EXPIRED: Final = Refusal(
    "supply.expired", "The pack has expired.", "Destroy it, or return it to the supplier."
)
MADE_ALREADY: Final = Refusal(
    "supply.made_already",
    "The lot's size differs from what the sender expected, the lot would exceed the size limit, or it belongs "
    "to another manufacturer.",
    "Check the lot: an earlier attempt may already have commissioned these packs. If the lot is full, "
    "use a new lot.",
)
NOT_ACCREDITED: Final = Refusal(
    "supply.not_accredited",
    "This institution has no valid accreditation as the manufacturer for this company prefix.",
    "Ask an institution with the issuer role to run `consilium supply accredit`.",
)
NOT_AN_INSTITUTION: Final = Refusal(
    "supply.not_an_institution",
    "Packs can be traded only between member institutions.",
    "Choose an active institution in the network.",
)
NOT_IN_SHIPMENT: Final = Refusal(
    "supply.not_in_shipment",
    "The pack is not in this shipment, or the shipment is for another institution or was cancelled.",
    "Quarantine any unexpected packs, and contact the sender.",
)
NOT_RECALLED: Final = Refusal("supply.not_recalled", "The lot is not recalled.", "No action is needed.")
NOT_THE_HOLDER: Final = Refusal(
    "supply.not_the_holder",
    "According to the ledger, another institution holds this pack.",
    "Quarantine it, because it may be a copy. Contact its sender and its manufacturer.",
)
NOT_THE_MAKER: Final = Refusal(
    "supply.not_the_maker",
    "The lot or its recall belongs to another institution.",
    "Only the lot's manufacturer or an issuer can recall it, and only the author of a recall can withdraw "
    "it.",
)
NOTHING_TO_CLEAR: Final = Refusal(
    "supply.nothing_to_clear",
    "None of these lots, pages or shipments has expired.",
    "Try again after they expire.",
)
ON_ITS_WAY: Final = Refusal(
    "supply.on_its_way",
    "The pack is in transit and has not been received yet.",
    "If it was shipped to you, receive it first. Otherwise the sender must cancel the shipment.",
)
RECALLED: Final = Refusal(
    "supply.recalled", "The pack's lot is recalled.", "Quarantine it, respond to the recall, and return it."
)
REMOVED: Final = Refusal(
    "supply.removed",
    "The pack was destroyed, used up, or never made.",
    "Quarantine it, and contact its manufacturer.",
)
REVERSED_TOO_LATE: Final = Refusal(
    "supply.reversed_too_late",
    "The sale cannot be reversed because it was more than ten days ago.",
    "Destroy the returned packs.",
)
SHIPMENT_TAKEN: Final = Refusal(
    "supply.shipment_taken", "A shipment or list page with this id already exists.", "Use a new random id."
)
SOLD_ALREADY: Final = Refusal(
    "supply.sold_already", "The pack was sold before.", "Do not hand it out: it may be a copy."
)
STOLEN: Final = Refusal(
    "supply.stolen",
    "The pack was reported stolen.",
    "Quarantine it, and notify the institution that reported it.",
)
SUSPECT: Final = Refusal(
    "supply.suspect", "The pack is blocked because it is suspect.", "Contact the institution that blocked it."
)
TOLD_OTHERWISE: Final = Refusal(
    "supply.told_otherwise",
    "The operation does not match how this lot is tracked: by individual pack or by quantity.",
    "Identify each pack if the lot is serialised. Otherwise give only a quantity.",
)
TOO_MANY_RECALLS: Final = Refusal(
    "supply.too_many_recalls",
    "The institution has reached its monthly limit of recalls. Before version 3 of the supply contract, all "
    "manufacturers share one limit.",
    "Ask an institution with the issuer role to recall the lot, and also notify the holders by other means.",
)
UNKNOWN: Final = Refusal(
    "supply.unknown",
    "The lot does not exist: it was never commissioned, or it was removed after it expired.",
    "Check the code on the pack.",
)

MAKERS: Final = application_slot("supply", "makers", (PREFIX_DIGITS,), Maker, 64)
LOTS: Final = application_slot("supply", "lots", (ID_BYTES,), Lot, 512)
LIST_PAGES: Final = application_slot("supply", "pages", (ID_BYTES,), Page, 128)
SHIPMENTS: Final = application_slot("supply", "shipments", (ID_BYTES,), Shipment, 128)
RECALLS: Final = application_slot("supply", "recalls", (2,), Recalls, 8_192)

SENT: Final = EventKind("supply.sent", Moved)
RECEIVED: Final = EventKind("supply.received", Moved)
CALLED_OFF: Final = EventKind("supply.called_off", Moved)
RECALL_CHANGED: Final = EventKind("supply.recalled", RecallChanged)

SHIPMENT_LETTER: Final = LetterKind(SHIPMENTS, digest="text", readers=("sender", "to"))
PAGE_LETTER: Final = LetterKind(LIST_PAGES, digest="text", readers=("maker", "key"), until="until_ms")


# --- queries for other modules ----------------------------------------------------------------------------------------


def prefix_key(prefix: str) -> bytes:
    """Return the state key for a company prefix."""
    return prefix.encode("ascii").ljust(PREFIX_DIGITS)


def month_key(time_ms: int) -> bytes:
    """Return the state key for the recalls of the 30-day period that contains `time_ms`."""
    return (time_ms // (30 * DAY_MS)).to_bytes(2, "big")


def maker_of(state: StateReader, prefix: str, time_ms: int) -> bytes | None:
    """Return the manufacturer that a current issuer has accredited for a company prefix, or None."""
    accreditation = MAKERS.get(state, prefix_key(prefix))
    if (
        accreditation is None
        or time_ms >= accreditation.not_after
        or not identity.has_role(state, accreditation.issuer, identity.ISSUER)
    ):
        return None
    return accreditation.maker


def recall_of(state: StateReader, lot: bytes, lot_state: Lot) -> bytes | None:
    """Return the id of this lot if it is recalled, or else that of a recalled ingredient lot, or None."""
    for checked_id in (lot, *lot_state.made_of):
        checked_lot = lot_state if checked_id == lot else LOTS.get(state, checked_id)
        if checked_lot is not None and checked_lot.recalled is not None:
            return checked_id
    return None


def is_to_clear(lot_state: Lot, time_ms: int) -> bool:
    """Return whether a lot has expired and still has state that can be removed."""
    return time_ms >= lot_state.until_ms and (
        lot_state.recalled is None or lot_state.cleared < lot_state.made
    )


# --- handlers -------------------------------------------------------------------------------------------------------


def _accredit(body: Accredit, context: OperationContext) -> None:
    state = context.state
    identity.require_role(state, context.sender, identity.ISSUER)
    _require_institution(body.subject, context)
    key = prefix_key(body.prefix)
    accreditation = MAKERS.get(state, key)
    is_valid = accreditation is not None and maker_of(state, body.prefix, context.time_ms) is not None
    if accreditation is not None and is_valid and accreditation.issuer != context.sender:
        raise ACCREDITED_BY_ANOTHER(accreditation.issuer.hex())
    MAKERS.put(state, Maker(body.subject, context.sender, body.not_after), key)


def _make(body: Make, context: OperationContext) -> None:
    commission(body, context, context.time_ms, body.count)


def commission(body: Make, context: OperationContext, ends_after_ms: int, charged_packs: int) -> None:
    """Add new packs to a lot, creating the lot if needed.

    The lot must expire after `ends_after_ms`. The sender is charged for storing `charged_packs` packs.
    """
    _require_institution(context.sender, context)
    if body.prefix is not None and maker_of(context.state, body.prefix, context.time_ms) != context.sender:
        raise NOT_ACCREDITED(body.prefix)
    if not ends_after_ms < body.until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise BAD_PERIOD(f"until {body.until_ms} ms")
    lot_state = LOTS.get(context.state, body.lot)
    if lot_state is None:
        if body.first:
            raise UNKNOWN(body.lot.hex())
        made_of = _with_ingredient_lots(body.made_of, context)
        is_outside = body.prefix is None
        lot_state = Lot(context.sender, is_outside, body.told, 0, 0, body.until_ms, made_of, None)
    elif lot_state.maker != context.sender or lot_state.made != body.first:
        raise MADE_ALREADY(f"{lot_state.made} packs")
    elif lot_state.told != body.told or lot_state.outside != (body.prefix is None):
        raise TOLD_OTHERWISE()
    elif lot_state.until_ms != body.until_ms:
        raise BAD_PERIOD(f"the lot ends at {lot_state.until_ms} ms")
    elif lot_state.recalled is not None:
        raise RECALLED()
    elif any(ingredient_lot not in lot_state.made_of for ingredient_lot in body.made_of):
        lot_state = msgspec.structs.replace(
            lot_state, made_of=_with_ingredient_lots([*lot_state.made_of, *body.made_of], context)
        )
    if lot_state.made + body.count > PACKS_MAX:
        raise MADE_ALREADY(f"a lot has at most {PACKS_MAX} packs")
    context.charge(packs.CHUNK_WEIGHT * (charged_packs // CHUNK_PACKS + 1))
    sender_party = Party(context.sender, "held")
    if lot_state.told != "packs":
        packs.count_in(context, body.lot, body.count, sender_party)
    if lot_state.told != "never":
        party = sender_party if lot_state.told == "packs" else Party(context.sender, "loose")
        packs.add(context, body.lot, lot_state.made, body.count, party)
    LOTS.put(context.state, msgspec.structs.replace(lot_state, made=lot_state.made + body.count), body.lot)


def _with_ingredient_lots(lot_ids: list[bytes], context: OperationContext) -> list[bytes]:
    """Return these lots and all of their ingredient lots."""
    all_lot_ids: dict[bytes, None] = {}
    for lot_id in lot_ids:
        lot_state = _require_lot(lot_id, context)
        all_lot_ids |= dict.fromkeys((lot_id, *lot_state.made_of))
    if len(all_lot_ids) > MADE_OF_MAX:
        raise TOLD_OTHERWISE(f"the lot is made of {len(all_lot_ids)} lots; the limit is {MADE_OF_MAX}")
    return list(all_lot_ids)


def _describe(body: Describe, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    if not context.time_ms < body.until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise BAD_PERIOD(f"until {body.until_ms} ms")
    existing_page = LIST_PAGES.get(context.state, body.page)
    if existing_page is not None and existing_page.maker != context.sender:
        raise SHIPMENT_TAKEN(body.page.hex())
    LIST_PAGES.put(context.state, Page(context.sender, body.key, body.until_ms, body.text), body.page)


def _send(body: Send, context: OperationContext) -> None:
    _require_institution(body.to, context)
    if SHIPMENTS.get(context.state, body.shipment) is not None:
        raise SHIPMENT_TAKEN(body.shipment.hex())
    if body.to == context.sender:
        raise NOT_AN_INSTITUTION("goods must be shipped to a different institution")
    until_ms = context.time_ms + IN_TRANSIT_MS
    for goods in body.goods:
        until_ms = max(until_ms, _require_lot(goods.lot, context).until_ms)
        if not body.back:
            _require_sellable(goods.lot, context)
    sender_party, shipment_party = Party(context.sender, "held"), Party(body.shipment, "sent")
    _move_goods(body.goods, sender_party, shipment_party, context)
    count = sum(goods.count for goods in body.goods)
    shipment = Shipment(context.sender, body.to, body.back, count, until_ms, body.text)
    SHIPMENTS.put(context.state, shipment, body.shipment)
    SENT.emit(context, [body.to, context.sender], Moved(body.shipment, count))


def _receive(body: Receive, context: OperationContext) -> None:
    shipment = SHIPMENTS.get(context.state, body.shipment)
    if shipment is None or shipment.to != context.sender:
        raise NOT_IN_SHIPMENT(body.shipment.hex())
    _take_from_shipment(body, shipment, RECEIVED, context)


def _call_off(body: CallOff, context: OperationContext) -> None:
    shipment = SHIPMENTS.get(context.state, body.shipment)
    if shipment is None or shipment.sender != context.sender:
        raise NOT_IN_SHIPMENT(body.shipment.hex())
    _take_from_shipment(body, shipment, CALLED_OFF, context)


def _take_from_shipment(
    body: Receive | CallOff, shipment: Shipment, event_kind: EventKind, context: OperationContext
) -> None:
    """Move goods from a shipment to the sender of the transaction."""
    _move_goods(
        body.goods, Party(body.shipment, "sent"), Party(context.sender, "held"), context, NOT_IN_SHIPMENT
    )
    count = sum(goods.count for goods in body.goods)
    if count < shipment.left:
        updated_shipment = msgspec.structs.replace(shipment, left=shipment.left - count)
        SHIPMENTS.put(context.state, updated_shipment, body.shipment)
    else:
        context.state.delete(SHIPMENTS.key(body.shipment))
    event_kind.emit(context, [shipment.sender, shipment.to], Moved(body.shipment, count))


def _sell(body: Sell, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    sold_party = Party(context.sender, "sold", context.time_ms // DAY_MS)
    for goods in body.goods:
        _require_sellable(goods.lot, context)
        _move_lot_goods(goods, Party(context.sender, "held"), sold_party, context)


def _reverse(body: Reverse, context: OperationContext) -> None:
    today = context.time_ms // DAY_MS

    def require_reversible(party: Party) -> None:
        _require_party(party, Party(context.sender, "sold"))
        if today > party.day + REVERSED_WITHIN_DAYS:
            raise REVERSED_TOO_LATE(f"the last sale was on day {party.day}, and today is day {today}")

    for goods in body.goods:
        _require_sellable(goods.lot, context)
        _move_lot_goods(
            goods, Party(context.sender, "sold"), Party(context.sender, "held"), context, require_reversible
        )


def _remove(body: Remove, context: OperationContext) -> None:
    _move_goods(body.goods, Party(context.sender, "held"), Party(context.sender, body.why), context)


def _stop(body: Stop, context: OperationContext) -> None:
    _move_goods(body.goods, Party(context.sender, "held"), Party(context.sender, body.why), context)


def _resume(body: Resume, context: OperationContext) -> None:
    _move_goods(body.goods, Party(context.sender, body.why), Party(context.sender, "held"), context)


def recallable_lot(lot_id: bytes, context: OperationContext) -> Lot:
    """Return a lot that the sender may recall. Raises UNKNOWN, NOT_THE_MAKER or RECALLED."""
    lot = _require_lot(lot_id, context)
    if lot.maker != context.sender and not identity.has_role(context.state, context.sender, identity.ISSUER):
        raise NOT_THE_MAKER(lot.maker.hex())
    if lot.recalled is not None:
        raise RECALLED(f"since {lot.recalled.since_ms} ms")
    return lot


def _recall(body: Recall, context: OperationContext) -> None:
    """Execute `supply.recall` with the month's list that all institutions share."""
    lot = recallable_lot(body.lot, context)
    month_state_key = month_key(context.time_ms)
    month_recalls = RECALLS.get(context.state, month_state_key)
    recalled_lot_ids = [] if month_recalls is None else month_recalls.lots
    is_nearly_full = len(recalled_lot_ids) >= RECALLS_OF_MAKERS_MAX
    if len(recalled_lot_ids) >= RECALLS_MAX or (
        is_nearly_full and not identity.has_role(context.state, context.sender, identity.ISSUER)
    ):
        raise TOO_MANY_RECALLS(f"the number of recalls this month is {len(recalled_lot_ids)}")
    RECALLS.put(context.state, Recalls([*recalled_lot_ids, body.lot]), month_state_key)
    mark_recalled(body, lot, context)


def mark_recalled(body: Recall, lot: Lot, context: OperationContext) -> None:
    """Store a recall with its lot, and announce it."""
    recall = Recalled(context.sender, context.time_ms, body.reach, body.notice)
    LOTS.put(context.state, msgspec.structs.replace(lot, recalled=recall), body.lot)
    event_subjects = dict.fromkeys((lot.maker, context.sender, body.lot))
    RECALL_CHANGED.emit(context, list(event_subjects), RecallChanged(body.lot, context.time_ms))


def _lift(body: Lift, context: OperationContext) -> None:
    """Execute `supply.lift`: withdraw a recall, and remove it from the shared list."""
    lot = _require_lot(body.lot, context)
    if lot.recalled is None:
        raise NOT_RECALLED(body.lot.hex())
    if lot.recalled.by != context.sender:
        raise NOT_THE_MAKER(lot.recalled.by.hex())
    month_state_key = month_key(lot.recalled.since_ms)
    month_recalls = RECALLS.get(context.state, month_state_key)
    RECALLS.put(
        context.state,
        Recalls([lot_id for lot_id in month_recalls.lots if lot_id != body.lot] if month_recalls else []),
        month_state_key,
    )
    LOTS.put(context.state, msgspec.structs.replace(lot, recalled=None), body.lot)
    event_subjects = dict.fromkeys((lot.maker, context.sender, body.lot))
    RECALL_CHANGED.emit(context, list(event_subjects), RecallChanged(body.lot, None))


# Version 3 builds on these handlers, whose own names are part of the frozen versions.
recall_in_shared_list: Final = _recall
lift_recall: Final = _lift


def _answer(body: Answer, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    lot = _require_lot(body.lot, context)
    if recall_of(context.state, body.lot, lot) is None:
        raise NOT_RECALLED(body.lot.hex())
    if lot.cleared == lot.made:
        raise UNKNOWN(body.lot.hex())
    if body.aside + body.heard > lot.made:
        raise MORE_THAN_THERE(f"the lot's total number of packs is {lot.made}")
    response = packs.Answered(context.sender, body.aside, body.heard, context.time_ms)
    packs.answer(context, body.lot, response)


def _clear(body: Clear, context: OperationContext) -> None:
    state, has_cleared = context.state, False
    for slot, identifiers in ((LIST_PAGES, body.pages), (SHIPMENTS, body.shipments)):
        for identifier in identifiers:
            stored_entry = slot.get(state, identifier)
            if stored_entry is not None and context.time_ms >= stored_entry.until_ms:
                state.delete(slot.key(identifier))
                has_cleared = True
    for lot_id in body.lots:
        lot_state = LOTS.get(state, lot_id)
        if lot_state is not None and is_to_clear(lot_state, context.time_ms):
            _delete_lot_chunks(lot_id, lot_state, context)
            has_cleared = True
    if not has_cleared:
        raise NOTHING_TO_CLEAR()


def _delete_lot_chunks(lot_id: bytes, lot_state: Lot, context: OperationContext) -> None:
    """Delete the next batch of the state entries that record who holds an expired lot's packs. After the last batch,
    delete the lot unless it is recalled.
    """
    chunk_count = 0 if lot_state.told == "never" else -(-lot_state.made // CHUNK_PACKS)
    first_chunk = lot_state.cleared // CHUNK_PACKS
    end_chunk = min(first_chunk + CLEARED_CHUNKS, chunk_count)
    for chunk_number in range(first_chunk, end_chunk):
        context.charge(packs.CHUNK_WEIGHT // 4)
        context.state.delete(packs.CHUNKS.key(lot_id, chunk_number.to_bytes(4, "big")))
    if end_chunk < chunk_count:
        LOTS.put(context.state, msgspec.structs.replace(lot_state, cleared=end_chunk * CHUNK_PACKS), lot_id)
        return
    packs.drop_pages(context, lot_id)
    if lot_state.recalled is None:
        context.state.delete(LOTS.key(lot_id))
    else:
        LOTS.put(context.state, msgspec.structs.replace(lot_state, cleared=lot_state.made), lot_id)


# --- internals --------------------------------------------------------------------------------------------------------


def _move_goods(
    goods: list[Goods],
    from_party: Party,
    to_party: Party,
    context: OperationContext,
    error_if_elsewhere: Refusal | None = None,
) -> None:
    """Move packs from `from_party` to `to_party`. If any are elsewhere, raise `error_if_elsewhere` or the specific
    error.
    """

    def require_source(party: Party) -> None:
        if error_if_elsewhere is not None and (party.who, party.state) != (from_party.who, from_party.state):
            raise error_if_elsewhere(party.state)
        _require_party(party, from_party)

    for lot_goods in goods:
        _move_lot_goods(lot_goods, from_party, to_party, context, require_source)


def _move_lot_goods(
    goods: Goods,
    from_party: Party,
    to_party: Party,
    context: OperationContext,
    check_party: Callable[[Party], None] | None = None,
) -> None:
    """Move some packs of a lot between parties, according to the lot's tracking mode."""
    lot = _require_lot(goods.lot, context)
    lists_packs = lot.told == "packs" or (
        lot.told == "sales" and "sold" in (from_party.state, to_party.state)
    )
    if sum(span.count for span in goods.places) != (goods.count if lists_packs else 0):
        raise TOLD_OTHERWISE(f"{goods.count} packs of a lot whose tracking mode is: {lot.told}")

    def require(party: Party) -> None:
        _require_party(party, from_party)

    check_party = check_party or require
    if lot.told == "packs":
        packs.move(context, goods.lot, goods.places, check_party, to_party)
        return
    packs.count_out(context, goods.lot, goods.count, from_party, check_party)
    packs.count_in(context, goods.lot, goods.count, to_party)
    if lists_packs:
        loose_party = Party(lot.maker, "loose")
        if to_party.state == "sold":
            packs.move(
                context, goods.lot, goods.places, lambda party: _require_party(party, loose_party), to_party
            )
        else:
            packs.move(context, goods.lot, goods.places, check_party, loose_party)


def _require_party(party: Party, expected_party: Party) -> None:
    """Check that a pack has the expected holder and status, and raise the error for its actual status if not."""
    if (party.who, party.state) == (expected_party.who, expected_party.state):
        return
    match party.state:
        case "held":
            raise NOT_THE_HOLDER(party.who.hex())
        case "loose":
            raise TOLD_OTHERWISE()
        case "sent":
            raise ON_ITS_WAY(party.who.hex())
        case "sold":
            raise SOLD_ALREADY(party.who.hex())
        case "stolen":
            raise STOLEN(party.who.hex())
        case "suspect":
            raise SUSPECT(party.who.hex())
        case "destroyed" | "used" | "void":
            raise REMOVED(party.state)


def _require_sellable(lot_id: bytes, context: OperationContext) -> None:
    """Check that a lot can be sold. Raises RECALLED, EXPIRED, UNKNOWN."""
    lot_state = _require_lot(lot_id, context)
    recalled_lot_id = recall_of(context.state, lot_id, lot_state)
    if recalled_lot_id is not None:
        raise RECALLED(recalled_lot_id.hex())
    if context.time_ms >= lot_state.until_ms:
        raise EXPIRED(f"the lot expired at {lot_state.until_ms} ms")


def _require_lot(lot_id: bytes, context: OperationContext) -> Lot:
    lot_state = LOTS.get(context.state, lot_id)
    if lot_state is None:
        raise UNKNOWN(lot_id.hex())
    return lot_state


def _require_institution(identity_id: bytes, context: OperationContext) -> None:
    identity_state = identity.IDENTITIES.get(context.state, identity_id)
    is_institution = identity_state is not None and identity_state.kind == identity.INSTITUTION
    if not is_institution or identity.standing(context.state, identity_id) is not None:
        raise NOT_AN_INSTITUTION(identity_id.hex())


CONTRACT: Final = Contract(
    name="supply",
    operations=(
        OperationSpec(
            "supply.accredit", Accredit, _accredit, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("supply.make", Make, _make),
        OperationSpec("supply.describe", Describe, _describe),
        OperationSpec("supply.send", Send, _send, quota=Quota.CARE),
        OperationSpec("supply.receive", Receive, _receive, quota=Quota.CARE),
        OperationSpec("supply.call_off", CallOff, _call_off, quota=Quota.CARE),
        OperationSpec("supply.sell", Sell, _sell, quota=Quota.CARE),
        OperationSpec("supply.reverse", Reverse, _reverse, quota=Quota.CARE),
        OperationSpec("supply.remove", Remove, _remove, quota=Quota.CARE),
        OperationSpec("supply.stop", Stop, _stop, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED),
        OperationSpec("supply.resume", Resume, _resume, quota=Quota.CARE),
        OperationSpec("supply.recall", Recall, _recall, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED),
        OperationSpec("supply.lift", Lift, _lift, quota=Quota.CARE),
        OperationSpec("supply.answer", Answer, _answer, quota=Quota.CARE),
        OperationSpec("supply.clear", Clear, _clear, quota=Quota.NEVER_REFUSED),
    ),
    slots=(MAKERS, LOTS, packs.CHUNKS, packs.COUNTS, LIST_PAGES, SHIPMENTS, packs.ANSWERS, RECALLS),
    events=(SENT, RECEIVED, CALLED_OFF, RECALL_CHANGED),
    letters=(SHIPMENT_LETTER, PAGE_LETTER),
    refusals=(
        ACCREDITED_BY_ANOTHER,
        BAD_PERIOD,
        EXPIRED,
        MADE_ALREADY,
        MORE_THAN_THERE,
        NOTHING_TO_CLEAR,
        NOT_ACCREDITED,
        NOT_AN_INSTITUTION,
        NOT_IN_SHIPMENT,
        NOT_RECALLED,
        NOT_THE_HOLDER,
        NOT_THE_MAKER,
        ON_ITS_WAY,
        RECALLED,
        REMOVED,
        REVERSED_TOO_LATE,
        SHIPMENT_TAKEN,
        SOLD_ALREADY,
        STOLEN,
        SUSPECT,
        TOLD_OTHERWISE,
        TOO_MANY_HOLDERS,
        TOO_MANY_RECALLS,
        UNKNOWN,
        UNKNOWN_PACK,
    ),
)
