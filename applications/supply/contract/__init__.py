"""Packs of medicines and devices, from their maker to who sells them: each is sold once, and a recall stops them all.

A *lot* is what a maker made at one time. Its packs are numbered, and the chain knows of each number who has it
(`packs`). Which medicine a lot is of, and which serial number belongs to which pack, stands in sealed lists off the
chain: a *page* for whoever has a pack in hand, and the text that travels with each *shipment*. A hand-over takes both
sides: what was sent is the sender's until the receiver takes it. Cases and pallets are known to who packs and unpacks
them; here packs move, whatever they are in.

A lot says how its packs are told apart: each at every step (`packs`), only when it is sold, and by count until then
(`sales`), or never (`never`).

No patient is here, and nothing that stands for one.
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
"""The longest company prefix; shorter ones are filled up with spaces in state's keys."""
PREFIX_DIGITS_MIN: Final = 4
LIFETIME_MS_MAX: Final = 40 * 366 * DAY_MS
REVERSED_WITHIN_DAYS: Final = 10
GOODS_MAX: Final = 64
SPANS_MAX: Final = 2_048
MADE_OF_MAX: Final = 16
RECALLS_MAX: Final = 256
"""Of one month."""
RECALLS_OF_MAKERS_MAX: Final = 192
"""So many of these at most by makers, who are many: an authority always has room for its own."""
ON_THEIR_WAY_MS: Final = 90 * DAY_MS
"""So long goods may travel at least, even those that go back because their last day is over."""
CLEARED_CHUNKS: Final = 512
NO_PREFIX: Final = b" " * PREFIX_DIGITS

LOT: Final = fields.Why("a random id: who has the lot's list knows which medicine it is")
LAST_DAY: Final = fields.Why("nobody sells a pack after its last day")
PREFIX: Final = fields.Why("which company prefix an institution makes packs under: it stands on every pack")
NOTICE: Final = fields.Why("a published document: everybody must find out why a lot is recalled")

Lots = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=MADE_OF_MAX), LOT]
Prefix = Annotated[
    str, msgspec.Meta(min_length=PREFIX_DIGITS_MIN, max_length=PREFIX_DIGITS, pattern=r"^[0-9]+\Z"), PREFIX
]
Told = Literal["never", "packs", "sales"]
Lost = Literal["destroyed", "used", "void"]
Stopped = Literal["stolen", "suspect"]
Mistaken = Literal["destroyed", "used"]
Resumed = Literal["destroyed", "stolen", "suspect", "used"]
"""What was said of packs that are still there."""
Reach = Literal["patients", "pharmacies"]
Some = Annotated[int, msgspec.Meta(ge=0, le=PACKS_MAX), fields.COUNT]


class Goods(codec.Wire, frozen=True):
    """Packs of a lot. `places` are empty where they are not told apart."""

    lot: Annotated[codec.Bytes16, LOT]
    count: packs.Amount
    places: Annotated[list[Span], msgspec.Meta(max_length=SPANS_MAX), packs.PLACES]


AllGoods = Annotated[list[Goods], msgspec.Meta(min_length=1, max_length=GOODS_MAX), fields.PARTS]


# --- bodies ---------------------------------------------------------------------------------------------------------


class Accredit(codec.Wire, frozen=True):
    """`supply.accredit`: by an institution with the role `issuer`, that another makes packs under a company prefix;
    said again, with a new end. An end that is over takes it back. While it holds, no other issuer changes it."""

    prefix: Prefix
    subject: fields.Who
    not_after: fields.Instant


class Make(codec.Wire, frozen=True):
    """`supply.make`: by who makes packs under the prefix; without one, by any institution, of packs that come from
    outside of the network. `first` is how many the lot had before: so nothing is made twice. `until_ms` is midnight
    after the lot's last day. A recall of a lot that it is `made_of` stops it too."""

    lot: Annotated[codec.Bytes16, LOT]
    first: Some
    count: packs.Amount
    told: Annotated[Told, fields.CLOSED]
    until_ms: Annotated[codec.Uint, LAST_DAY]
    prefix: Prefix | None
    made_of: Lots


class Describe(codec.Wire, frozen=True):
    """`supply.describe`: by a maker, a page of a sealed list of packs. Whoever has a pack in hand finds `page` and
    `key`."""

    page: fields.Id
    key: fields.SigningKey
    until_ms: Annotated[codec.Uint, LAST_DAY]
    text: Annotated[codec.Bytes32, fields.LETTER]


class Send(codec.Wire, frozen=True):
    """`supply.send`: by who has the goods, to another institution; `back`, where they return. `text` is the digest of
    the sealed list of what is in which case."""

    shipment: fields.Id
    to: fields.Who
    back: Annotated[bool, fields.CLOSED]
    goods: AllGoods
    text: Annotated[codec.Bytes32, fields.LETTER] | None


class Receive(codec.Wire, frozen=True):
    """`supply.receive`: by whom a shipment is for, of what arrived. The rest stays with the sender, on its way."""

    shipment: fields.Id
    goods: AllGoods


class CallOff(codec.Wire, frozen=True):
    """`supply.call_off`: by the sender, of what the receiver has not taken."""

    shipment: fields.Id
    goods: AllGoods


class Sell(codec.Wire, frozen=True):
    """`supply.sell`: by who has them, to somebody who uses them; `places` are needed unless they are never told
    apart."""

    goods: AllGoods


class Reverse(codec.Wire, frozen=True):
    """`supply.reverse`: by who sold them, within ten days: they never left the counter. The ledger knows the day on
    which an institution last sold packs that stand beside each other in the list; its client knows each pack's."""

    goods: AllGoods


class Remove(codec.Wire, frozen=True):
    """`supply.remove`: by who has them: destroyed, used up, or never made (`void`)."""

    goods: AllGoods
    why: Annotated[Lost, fields.CLOSED]


class Stop(codec.Wire, frozen=True):
    """`supply.stop`: by who has them, of packs that were stolen or look wrong. Nobody sells or sends them."""

    goods: AllGoods
    why: Annotated[Stopped, fields.CLOSED]


class Resume(codec.Wire, frozen=True):
    """`supply.resume`: by who stopped them, or took them out of trade by mistake: they were found, are right, or were
    never destroyed or used up."""

    goods: AllGoods
    why: Annotated[Resumed, fields.CLOSED]


class Recall(codec.Wire, frozen=True):
    """`supply.recall`: by the lot's maker, or by an institution with the role `issuer`. From this block on nobody sells
    it, and it travels back alone. `notice` is a published document that says why."""

    lot: Annotated[codec.Bytes16, LOT]
    reach: Annotated[Reach, fields.CLOSED]
    notice: Annotated[codec.Bytes32, NOTICE] | None


class Lift(codec.Wire, frozen=True):
    """`supply.lift`: by who recalled the lot: it was a mistake."""

    lot: Annotated[codec.Bytes16, LOT]


class Answer(codec.Wire, frozen=True):
    """`supply.answer`: by an institution that has or had some of a recalled lot: how many packs it set aside, and how
    many of those that it sold it has heard of. Said again, it takes the place of what was said before."""

    lot: Annotated[codec.Bytes16, LOT]
    aside: Some
    heard: Some


class Clear(codec.Wire, frozen=True):
    """`supply.clear`: by anybody, of lots, pages and shipments after their last day; of a large lot some ten thousand
    packs at a time. Others are left alone, and a recall stays."""

    lots: Lots
    pages: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=MADE_OF_MAX), fields.ID]
    shipments: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=MADE_OF_MAX), fields.ID]


# --- state and events -----------------------------------------------------------------------------------------------


class Maker(codec.Wire, frozen=True):
    """Who makes packs under a company prefix, by whose word. The prefix is the key."""

    maker: fields.Who
    issuer: fields.Who
    not_after: fields.Instant


class Recalled(codec.Wire, frozen=True):
    """That a lot is recalled, since when, and how far it reaches."""

    by: fields.Who
    since_ms: fields.Time
    reach: Annotated[Reach, fields.CLOSED]
    notice: Annotated[codec.Bytes32, NOTICE] | None


class Lot(codec.Wire, frozen=True):
    """A lot. `made` packs are numbered from 0; of these, `cleared` are gone after its last day. One that is recalled
    stays when all are gone: it stops what was made of it, which may be good for longer."""

    maker: fields.Who
    outside: Annotated[bool, fields.CLOSED]
    told: Annotated[Told, fields.CLOSED]
    made: Some
    cleared: Some
    until_ms: Annotated[codec.Uint, LAST_DAY]
    made_of: Lots
    recalled: Annotated[Recalled | None, fields.PARTS]


class Page(codec.Wire, frozen=True):
    """A page of a maker's list. `key` reads it."""

    maker: fields.Who
    key: fields.SigningKey
    until_ms: Annotated[codec.Uint, LAST_DAY]
    text: Annotated[codec.Bytes32, fields.LETTER]


class Shipment(codec.Wire, frozen=True):
    """Goods on their way: so many that nobody has taken yet, until the last day of all, or `ON_THEIR_WAY_MS`."""

    sender: fields.Who
    to: fields.Who
    back: Annotated[bool, fields.CLOSED]
    left: Some
    until_ms: Annotated[codec.Uint, LAST_DAY]
    text: Annotated[codec.Bytes32, fields.LETTER] | None


class Recalls(codec.Wire, frozen=True):
    """The lots that were recalled in a month: whoever has a note of a pack compares it by itself."""

    lots: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=RECALLS_MAX), LOT]


class Moved(codec.Wire, frozen=True):
    """The data of `supply.sent`, `supply.received` and `supply.called_off`."""

    shipment: fields.Id
    count: Some


class RecallChanged(codec.Wire, frozen=True):
    """The data of `supply.recalled`: since when, or None where it was lifted."""

    lot: Annotated[codec.Bytes16, LOT]
    since_ms: fields.Time | None


# --- refusals -------------------------------------------------------------------------------------------------------

ACCREDITED_BY_ANOTHER: Final = Refusal(
    "supply.accredited_by_another",
    "Another issuer says already who makes packs under this company prefix.",
    "Ask that issuer, or wait until its word ends.",
)
BAD_PERIOD: Final = Refusal(
    "supply.bad_period",
    "The last day is over, lies too far ahead, or is not the lot's.",
    "Compare the expiry date on the pack.",
)
EXPIRED: Final = Refusal("supply.expired", "Its last day is over.", "Destroy it, or send it back.")
MADE_ALREADY: Final = Refusal(
    "supply.made_already",
    "The lot has more packs than the sender knows of, or is another's.",
    "Look at the lot again: it may have been made by this very act.",
)
NOT_ACCREDITED: Final = Refusal(
    "supply.not_accredited",
    "No issuer says that this institution makes packs under this company prefix, or not any more.",
    "Ask an institution with the role issuer (`consilium supply accredit`).",
)
NOT_AN_INSTITUTION: Final = Refusal(
    "supply.not_an_institution",
    "Packs are traded between institutions that are members.",
    "Name an institution of the network that is active.",
)
NOT_IN_SHIPMENT: Final = Refusal(
    "supply.not_in_shipment",
    "The shipment has no such pack, is not for this institution, or was called off.",
    "Keep apart what nobody announced, and ask the sender.",
)
NOT_RECALLED: Final = Refusal("supply.not_recalled", "The lot is not recalled.", "Nothing to do.")
NOT_THE_HOLDER: Final = Refusal(
    "supply.not_the_holder",
    "Another institution has this pack, by all that is known.",
    "Keep it apart: it may be a copy. Ask who sent it, and its maker.",
)
NOT_THE_MAKER: Final = Refusal(
    "supply.not_the_maker",
    "The lot is another's.",
    "Only its maker, or an institution with the role issuer, recalls it.",
)
NOTHING_TO_CLEAR: Final = Refusal(
    "supply.nothing_to_clear", "None of them is past its last day.", "Wait until it is."
)
ON_ITS_WAY: Final = Refusal(
    "supply.on_its_way",
    "The pack is on its way, and nobody has received it yet.",
    "Receive it first if it was sent to you. Else its sender calls it off.",
)
RECALLED: Final = Refusal(
    "supply.recalled", "Its lot is recalled.", "Set it aside, answer the recall, and send it back."
)
REMOVED: Final = Refusal(
    "supply.removed", "The pack was destroyed, used up, or never made.", "Keep it apart, and ask its maker."
)
REVERSED_TOO_LATE: Final = Refusal(
    "supply.reversed_too_late", "It was sold more than ten days ago.", "Destroy what came back."
)
SHIPMENT_TAKEN: Final = Refusal(
    "supply.shipment_taken", "A shipment or page has this id already.", "Draw another."
)
SOLD_ALREADY: Final = Refusal(
    "supply.sold_already", "The pack was sold before.", "Do not hand it out: it may be a copy."
)
STOLEN: Final = Refusal(
    "supply.stolen", "The pack was reported stolen.", "Keep it apart, and tell who reported it."
)
SUSPECT: Final = Refusal(
    "supply.suspect", "The pack is held, because something about it looks wrong.", "Ask who holds it."
)
TOLD_OTHERWISE: Final = Refusal(
    "supply.told_otherwise",
    "The packs of this lot are told apart in another way.",
    "Name each pack where the lot has numbered ones, and a count alone where it has not.",
)
TOO_MANY_RECALLS: Final = Refusal(
    "supply.too_many_recalls",
    "The network recalled as many lots this month as it keeps.",
    "Ask an institution with the role issuer, for which some room is kept; tell the holders by other ways too.",
)
UNKNOWN: Final = Refusal(
    "supply.unknown",
    "There is no such lot: it was never made, or was cleared after its last day.",
    "Compare the code on the pack.",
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


# --- questions others ask -------------------------------------------------------------------------------------------


def prefix_key(prefix: str) -> bytes:
    """Under which a company prefix stands in state."""
    return prefix.encode("ascii").ljust(PREFIX_DIGITS)


def month_key(time_ms: int) -> bytes:
    """Under which the recalls of a month stand. A month has thirty days here."""
    return (time_ms // (30 * DAY_MS)).to_bytes(2, "big")


def maker_of(state: StateReader, prefix: str, time_ms: int) -> bytes | None:
    """Who makes packs under a company prefix, by the word of an issuer who still is one."""
    known = MAKERS.get(state, prefix_key(prefix))
    if (
        known is None
        or time_ms >= known.not_after
        or not identity.has_role(state, known.issuer, identity.ISSUER)
    ):
        return None
    return known.maker


def recall_of(state: StateReader, lot: bytes, known: Lot) -> bytes | None:
    """Which recalled lot a lot is, or is made of; None where none is recalled."""
    for one in (lot, *known.made_of):
        found = known if one == lot else LOTS.get(state, one)
        if found is not None and found.recalled is not None:
            return one
    return None


def is_to_clear(known: Lot, time_ms: int) -> bool:
    """Whether a lot is over, and has something in state that nobody needs."""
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
    _require_institution(context.sender, context)
    if body.prefix is not None and maker_of(context.state, body.prefix, context.time_ms) != context.sender:
        raise NOT_ACCREDITED(body.prefix)
    if not context.time_ms < body.until_ms <= context.time_ms + LIFETIME_MS_MAX:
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
    context.charge(packs.CHUNK_WEIGHT * (body.count // CHUNK_PACKS + 1))
    mine = Party(context.sender, "held")
    if known.told != "packs":
        packs.count_in(context, body.lot, body.count, mine)
    if known.told != "never":
        party = mine if known.told == "packs" else Party(context.sender, "loose")
        packs.add(context, body.lot, known.made, body.count, party)
    LOTS.put(context.state, msgspec.structs.replace(known, made=known.made + body.count), body.lot)


def _all_parts(lots: list[bytes], context: OperationContext) -> list[bytes]:
    """These lots, and what they are made of."""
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
        raise NOT_AN_INSTITUTION("goods are sent to another")
    until_ms = context.time_ms + ON_THEIR_WAY_MS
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
    """Out of a shipment, to the sender of the transaction."""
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
    """The next chunks of a lot, and with the last the lot, unless it is recalled."""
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


# --- inside ---------------------------------------------------------------------------------------------------------


def _give(
    goods: list[Goods], whose: Party, to: Party, context: OperationContext, otherwise: Refusal | None = None
) -> None:
    """Packs of one party, and nobody else's, to another. `otherwise` is said where they are somewhere else."""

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
    """Some packs of a lot, from a party to another, in the way in which the lot's packs are told apart."""
    lot = _lot(goods.lot, context)
    is_told = lot.told == "packs" or (lot.told == "sales" and "sold" in (whose.state, to.state))
    if sum(span.count for span in goods.places) != (goods.count if is_told else 0):
        raise TOLD_OTHERWISE(f"{goods.count} packs of a lot whose packs are told apart: {lot.told}")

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
    """That a pack is where it is to be taken from. Raises what is in the way."""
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
    """That nothing is known against a lot. Raises RECALLED, EXPIRED, UNKNOWN."""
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
