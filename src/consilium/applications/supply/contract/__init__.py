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
NO_PREFIX: Final = b" " * PREFIX_DIGITS

LOT: Final = fields.Why("a random id: only holders of the lot's list know which product it is")
LAST_DAY: Final = fields.Why("a pack cannot be sold after its expiry date")
PREFIX: Final = fields.Why("a manufacturer's company prefix, which is printed on every pack")
NOTICE: Final = fields.Why("a published document: the reason for a recall must be public")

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
    """`supply.reverse`: the seller reverses a sale within ten days because the packs never left.

    The ledger knows only the day of the institution's last sale among neighbouring packs. The client knows the day
    for each pack.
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
    "The network has reached its monthly limit of recalls.",
    "Ask an institution with the issuer role, which has reserved capacity, and also notify the holders by "
    "other means.",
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
    known = MAKERS.get(state, prefix_key(prefix))
    if (
        known is None
        or time_ms >= known.not_after
        or not identity.has_role(state, known.issuer, identity.ISSUER)
    ):
        return None
    return known.maker


def recall_of(state: StateReader, lot: bytes, known: Lot) -> bytes | None:
    """Return the id of the lot or one of its ingredient lots if that is recalled, or None."""
    for one in (lot, *known.made_of):
        found = known if one == lot else LOTS.get(state, one)
        if found is not None and found.recalled is not None:
            return one
    return None


def is_to_clear(known: Lot, time_ms: int) -> bool:
    """Return whether a lot has expired and still has state that can be removed."""
    return time_ms >= known.until_ms and (known.recalled is None or known.cleared < known.made)


# --- handlers -------------------------------------------------------------------------------------------------------


def _accredit(body: Accredit, context: OperationContext) -> None:
    state = context.state
    identity.require_role(state, context.sender, identity.ISSUER)
    _require_institution(body.subject, context)
    key = prefix_key(body.prefix)
    known = MAKERS.get(state, key)
    holds = known is not None and maker_of(state, body.prefix, context.time_ms) is not None
    if known is not None and holds and known.issuer != context.sender:
        raise ACCREDITED_BY_ANOTHER(known.issuer.hex())
    MAKERS.put(state, Maker(body.subject, context.sender, body.not_after), key)


def _make(body: Make, context: OperationContext) -> None:
    commission(body, context, context.time_ms, body.count)


def commission(body: Make, context: OperationContext, ends_after_ms: int, charged_packs: int) -> None:
    """Add packs to a lot that must end after `ends_after_ms`, and charge for the storage of `charged_packs`."""
    _require_institution(context.sender, context)
    if body.prefix is not None and maker_of(context.state, body.prefix, context.time_ms) != context.sender:
        raise NOT_ACCREDITED(body.prefix)
    if not ends_after_ms < body.until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise BAD_PERIOD(f"until {body.until_ms} ms")
    known = LOTS.get(context.state, body.lot)
    if known is None:
        if body.first:
            raise UNKNOWN(body.lot.hex())
        made_of = _all_parts(body.made_of, context)
        outside = body.prefix is None
        known = Lot(context.sender, outside, body.told, 0, 0, body.until_ms, made_of, None)
    elif known.maker != context.sender or known.made != body.first:
        raise MADE_ALREADY(f"{known.made} packs")
    elif known.told != body.told or known.outside != (body.prefix is None):
        raise TOLD_OTHERWISE()
    elif known.until_ms != body.until_ms:
        raise BAD_PERIOD(f"the lot ends at {known.until_ms} ms")
    elif known.recalled is not None:
        raise RECALLED()
    elif any(one not in known.made_of for one in body.made_of):
        known = msgspec.structs.replace(known, made_of=_all_parts([*known.made_of, *body.made_of], context))
    if known.made + body.count > PACKS_MAX:
        raise MADE_ALREADY(f"a lot has at most {PACKS_MAX} packs")
    context.charge(packs.CHUNK_WEIGHT * (charged_packs // CHUNK_PACKS + 1))
    mine = Party(context.sender, "held")
    if known.told != "packs":
        packs.count_in(context, body.lot, body.count, mine)
    if known.told != "never":
        party = mine if known.told == "packs" else Party(context.sender, "loose")
        packs.add(context, body.lot, known.made, body.count, party)
    LOTS.put(context.state, msgspec.structs.replace(known, made=known.made + body.count), body.lot)


def _all_parts(lots: list[bytes], context: OperationContext) -> list[bytes]:
    """Return these lots and all of their ingredient lots."""
    found: dict[bytes, None] = {}
    for lot in lots:
        known = _lot(lot, context)
        found |= dict.fromkeys((lot, *known.made_of))
    if len(found) > MADE_OF_MAX:
        raise TOLD_OTHERWISE(f"it is made of {len(found)} lots; the limit is {MADE_OF_MAX}")
    return list(found)


def _describe(body: Describe, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    if not context.time_ms < body.until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise BAD_PERIOD(f"until {body.until_ms} ms")
    known = LIST_PAGES.get(context.state, body.page)
    if known is not None and known.maker != context.sender:
        raise SHIPMENT_TAKEN(body.page.hex())
    LIST_PAGES.put(context.state, Page(context.sender, body.key, body.until_ms, body.text), body.page)


def _send(body: Send, context: OperationContext) -> None:
    _require_institution(body.to, context)
    if SHIPMENTS.get(context.state, body.shipment) is not None:
        raise SHIPMENT_TAKEN(body.shipment.hex())
    if body.to == context.sender:
        raise NOT_AN_INSTITUTION("goods must be shipped to a different institution")
    until_ms = context.time_ms + IN_TRANSIT_MS
    for one in body.goods:
        until_ms = max(until_ms, _lot(one.lot, context).until_ms)
        if not body.back:
            _require_sellable(one.lot, context)
    mine, sent = Party(context.sender, "held"), Party(body.shipment, "sent")
    _give(body.goods, mine, sent, context)
    count = sum(one.count for one in body.goods)
    shipment = Shipment(context.sender, body.to, body.back, count, until_ms, body.text)
    SHIPMENTS.put(context.state, shipment, body.shipment)
    SENT.emit(context, [body.to, context.sender], Moved(body.shipment, count))


def _receive(body: Receive, context: OperationContext) -> None:
    shipment = SHIPMENTS.get(context.state, body.shipment)
    if shipment is None or shipment.to != context.sender:
        raise NOT_IN_SHIPMENT(body.shipment.hex())
    _take(body, shipment, RECEIVED, context)


def _call_off(body: CallOff, context: OperationContext) -> None:
    shipment = SHIPMENTS.get(context.state, body.shipment)
    if shipment is None or shipment.sender != context.sender:
        raise NOT_IN_SHIPMENT(body.shipment.hex())
    _take(body, shipment, CALLED_OFF, context)


def _take(body: Receive | CallOff, shipment: Shipment, told: EventKind, context: OperationContext) -> None:
    """Move goods from a shipment to the sender of the transaction."""
    _give(body.goods, Party(body.shipment, "sent"), Party(context.sender, "held"), context, NOT_IN_SHIPMENT)
    count = sum(one.count for one in body.goods)
    if count < shipment.left:
        rest = msgspec.structs.replace(shipment, left=shipment.left - count)
        SHIPMENTS.put(context.state, rest, body.shipment)
    else:
        context.state.delete(SHIPMENTS.key(body.shipment))
    told.emit(context, [shipment.sender, shipment.to], Moved(body.shipment, count))


def _sell(body: Sell, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    sold = Party(context.sender, "sold", context.time_ms // DAY_MS)
    for one in body.goods:
        _require_sellable(one.lot, context)
        _change(one, Party(context.sender, "held"), sold, context)


def _reverse(body: Reverse, context: OperationContext) -> None:
    today = context.time_ms // DAY_MS

    def may(party: Party) -> None:
        _require_party(party, Party(context.sender, "sold"))
        if today > party.day + REVERSED_WITHIN_DAYS:
            raise REVERSED_TOO_LATE(f"on day {party.day}, and this is {today}")

    for one in body.goods:
        _require_sellable(one.lot, context)
        _change(one, Party(context.sender, "sold"), Party(context.sender, "held"), context, may)


def _remove(body: Remove, context: OperationContext) -> None:
    _give(body.goods, Party(context.sender, "held"), Party(context.sender, body.why), context)


def _stop(body: Stop, context: OperationContext) -> None:
    _give(body.goods, Party(context.sender, "held"), Party(context.sender, body.why), context)


def _resume(body: Resume, context: OperationContext) -> None:
    _give(body.goods, Party(context.sender, body.why), Party(context.sender, "held"), context)


def _recall(body: Recall, context: OperationContext) -> None:
    lot = _lot(body.lot, context)
    if lot.maker != context.sender and not identity.has_role(context.state, context.sender, identity.ISSUER):
        raise NOT_THE_MAKER(lot.maker.hex())
    if lot.recalled is not None:
        raise RECALLED(f"since {lot.recalled.since_ms} ms")
    key = month_key(context.time_ms)
    known = RECALLS.get(context.state, key)
    lots = [] if known is None else known.lots
    is_nearly_full = len(lots) >= RECALLS_OF_MAKERS_MAX
    if len(lots) >= RECALLS_MAX or (
        is_nearly_full and not identity.has_role(context.state, context.sender, identity.ISSUER)
    ):
        raise TOO_MANY_RECALLS(f"there are {len(lots)}")
    RECALLS.put(context.state, Recalls([*lots, body.lot]), key)
    recalled = Recalled(context.sender, context.time_ms, body.reach, body.notice)
    LOTS.put(context.state, msgspec.structs.replace(lot, recalled=recalled), body.lot)
    told = dict.fromkeys((lot.maker, context.sender, body.lot))
    RECALL_CHANGED.emit(context, list(told), RecallChanged(body.lot, context.time_ms))


def _lift(body: Lift, context: OperationContext) -> None:
    lot = _lot(body.lot, context)
    if lot.recalled is None:
        raise NOT_RECALLED(body.lot.hex())
    if lot.recalled.by != context.sender:
        raise NOT_THE_MAKER(lot.recalled.by.hex())
    key = month_key(lot.recalled.since_ms)
    known = RECALLS.get(context.state, key)
    RECALLS.put(context.state, Recalls([one for one in known.lots if one != body.lot] if known else []), key)
    LOTS.put(context.state, msgspec.structs.replace(lot, recalled=None), body.lot)
    told = dict.fromkeys((lot.maker, context.sender, body.lot))
    RECALL_CHANGED.emit(context, list(told), RecallChanged(body.lot, None))


def _answer(body: Answer, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    lot = _lot(body.lot, context)
    if recall_of(context.state, body.lot, lot) is None:
        raise NOT_RECALLED(body.lot.hex())
    if lot.cleared == lot.made:
        raise UNKNOWN(body.lot.hex())
    if body.aside + body.heard > lot.made:
        raise MORE_THAN_THERE(f"the lot has {lot.made}")
    said = packs.Answered(context.sender, body.aside, body.heard, context.time_ms)
    packs.answer(context, body.lot, said)


def _clear(body: Clear, context: OperationContext) -> None:
    state, done = context.state, False
    for slot, named in ((LIST_PAGES, body.pages), (SHIPMENTS, body.shipments)):
        for one in named:
            ended = slot.get(state, one)
            if ended is not None and context.time_ms >= ended.until_ms:
                state.delete(slot.key(one))
                done = True
    for lot in body.lots:
        known = LOTS.get(state, lot)
        if known is not None and is_to_clear(known, context.time_ms):
            _drop(lot, known, context)
            done = True
    if not done:
        raise NOTHING_TO_CLEAR()


def _drop(lot: bytes, known: Lot, context: OperationContext) -> None:
    """Delete a lot's next chunks. After the last one, delete the lot too unless it is recalled."""
    chunks = 0 if known.told == "never" else -(-known.made // CHUNK_PACKS)
    first = known.cleared // CHUNK_PACKS
    end = min(first + CLEARED_CHUNKS, chunks)
    for number in range(first, end):
        context.charge(packs.CHUNK_WEIGHT // 4)
        context.state.delete(packs.CHUNKS.key(lot, number.to_bytes(4, "big")))
    if end < chunks:
        LOTS.put(context.state, msgspec.structs.replace(known, cleared=end * CHUNK_PACKS), lot)
        return
    packs.drop_pages(context, lot)
    if known.recalled is None:
        context.state.delete(LOTS.key(lot))
    else:
        LOTS.put(context.state, msgspec.structs.replace(known, cleared=known.made), lot)


# --- internals --------------------------------------------------------------------------------------------------------


def _give(
    goods: list[Goods], whose: Party, to: Party, context: OperationContext, otherwise: Refusal | None = None
) -> None:
    """Move packs from `whose` to `to`. If any are elsewhere, raise `otherwise` or the specific error."""

    def may(party: Party) -> None:
        if otherwise is not None and (party.who, party.state) != (whose.who, whose.state):
            raise otherwise(party.state)
        _require_party(party, whose)

    for one in goods:
        _change(one, whose, to, context, may)


def _change(
    goods: Goods,
    whose: Party,
    to: Party,
    context: OperationContext,
    may: Callable[[Party], None] | None = None,
) -> None:
    """Move some packs of a lot between parties, according to the lot's tracking mode."""
    lot = _lot(goods.lot, context)
    is_told = lot.told == "packs" or (lot.told == "sales" and "sold" in (whose.state, to.state))
    if sum(span.count for span in goods.places) != (goods.count if is_told else 0):
        raise TOLD_OTHERWISE(f"{goods.count} packs of a lot whose tracking mode is: {lot.told}")

    def require(party: Party) -> None:
        _require_party(party, whose)

    may = may or require
    if lot.told == "packs":
        packs.move(context, goods.lot, goods.places, may, to)
        return
    packs.count_out(context, goods.lot, goods.count, whose, may)
    packs.count_in(context, goods.lot, goods.count, to)
    if is_told:
        loose = Party(lot.maker, "loose")
        if to.state == "sold":
            packs.move(context, goods.lot, goods.places, lambda one: _require_party(one, loose), to)
        else:
            packs.move(context, goods.lot, goods.places, may, loose)


def _require_party(party: Party, whose: Party) -> None:
    """Check that a pack has the expected holder and status, and raise the error for its actual status if not."""
    if (party.who, party.state) == (whose.who, whose.state):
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


def _require_sellable(lot: bytes, context: OperationContext) -> None:
    """Check that a lot can be sold. Raises RECALLED, EXPIRED, UNKNOWN."""
    known = _lot(lot, context)
    recalled = recall_of(context.state, lot, known)
    if recalled is not None:
        raise RECALLED(recalled.hex())
    if context.time_ms >= known.until_ms:
        raise EXPIRED(f"it ended at {known.until_ms} ms")


def _lot(lot: bytes, context: OperationContext) -> Lot:
    known = LOTS.get(context.state, lot)
    if known is None:
        raise UNKNOWN(lot.hex())
    return known


def _require_institution(who: bytes, context: OperationContext) -> None:
    known = identity.IDENTITIES.get(context.state, who)
    is_institution = known is not None and known.kind == identity.INSTITUTION
    if not is_institution or identity.standing(context.state, who) is not None:
        raise NOT_AN_INSTITUTION(who.hex())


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
