"""Data on terms: who may use what for which purpose, decided by every node.

An institution *offers* data with terms: codes of GA4GH's Data Use Ontology, a price, an end. Another *orders* them for
a purpose, with the *word* of an institution that looked at the researcher's visas. The table in `duo` answers: yes; no,
by which code; or a person decides, and then the order waits for the offer's institution.

The money waits from the order on (`kernel.payments`). The institution gets it once the buyer has accepted what was
delivered, or said nothing for QUIET_MS; and at the order's end the buyer has it back. The patients' part is money of a
programme, which the institution gives them as vouchers.

Nothing here is of a person. Whom a delivery has, the institution asks the ledger for each time (`access.request`, for
`HRESCH`), and this contract knows how many they are.
"""

from __future__ import annotations

from collections import deque
from collections.abc import Callable
from functools import partial
from typing import Annotated, Final, Literal, NamedTuple

import msgspec

from consilium.applications.datasets.contract import duo
from consilium.applications.datasets.contract.duo import Answer, Asked, Disease, Terms
from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    PLEDGED,
    Contract,
    EventKind,
    ExpiringList,
    FactKind,
    Move,
    OperationSpec,
    Quota,
    Refusal,
    Workflow,
    application_slot,
    documents,
    fields,
    identity,
    pledge,
)
from consilium.ledger.api import (
    DIGEST_BYTES,
    Digest,
    OperationContext,
    Refused,
    StateReader,
    Tag,
    codec,
    verify,
)

OFFERS_MAX: Final = 128
"""Of one institution, at a time."""
ORDERS_MAX: Final = 256
"""Of one buyer, and for one offer, at a time."""
CHECKERS_MAX: Final = 16
PLACED_MAX: Final = 256
"""Diseases in one operation."""
WIDER_MAX: Final = 16
ANCESTORS_MAX: Final = 256
"""So many wider diseases are looked at for one that is asked for."""
DELIVERIES_MAX: Final = 60
DELIVER_MS_MAX: Final = 366 * DAY_MS
OFFER_MS_MAX: Final = 10 * 366 * DAY_MS
LATE_MS: Final = 10 * 60 * 1000
"""So much earlier than promised an order may end: its buyer reads the time before it is in a block."""
QUIET_MS: Final = 3 * DAY_MS
"""A buyer who says nothing for so long after a delivery has accepted it."""
STARS_MAX: Final = 5
DISEASE_WEIGHT: Final = 10

_ORDER: Final = Tag("consilium/datasets/word/1")
_PEOPLE: Final = Tag("consilium/datasets/people/1")
_DISEASE: Final = Tag("consilium/datasets/disease/1")

EARNED: Final = FactKind("datasets.earned")
"""For which an institution's money of an order waits: made by itself, once it may have it."""
SHARED: Final = FactKind("datasets.shared")
"""For which the patients' part waits. Not the same kind, for who looks at the visas chooses the order's id: it could be
what `people_of` gives for an order between friends, whose facts would pay this one."""

PRICE: Final = fields.Why("a sum between institutions: the money that waits is held against it")
PEOPLE: Final = fields.Why("how many persons a delivery has: too few would be recognised, and are refused")
CONTENT: Final = fields.Why(
    "a tagged hash of a file whose rows have random names: nobody can guess it, and an exact copy is known again"
)
RATING: Final = fields.Why("what institutions think of a data set, which they say for everybody")

Price = Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX), PRICE]
Currency = Annotated[codec.Bytes16, fields.Why("whose money it is: its issuer answers for it")]
Fund = Annotated[codec.Bytes16, fields.Why("the programme whose money becomes the patients' vouchers")]
People = Annotated[int, msgspec.Meta(ge=1, le=codec.UINT_MAX), PEOPLE]
Content = Annotated[codec.Bytes32, CONTENT]
Stars = Annotated[int, msgspec.Meta(ge=1, le=STARS_MAX), RATING]
Length = Annotated[int, msgspec.Meta(ge=1, le=DELIVER_MS_MAX), fields.PERIOD]
Deliveries = Annotated[int, msgspec.Meta(ge=0, le=DELIVERIES_MAX), fields.COUNT]
State = Literal["asked", "denied", "open", "delivered", "disputed", "accepted", "earned"]


# --- bodies -----------------------------------------------------------------------------------------------------------


class Placed(codec.Wire, frozen=True):
    """A line of an ontology: directly below which diseases one is. The widest is below none."""

    disease: Annotated[Disease, duo.TERMS]
    wider: Annotated[list[Disease], msgspec.Meta(max_length=WIDER_MAX), duo.TERMS]


class Place(codec.Wire, frozen=True):
    """`datasets.place`: by an institution, the lines of an ontology that its terms need. Said again, they change."""

    lines: Annotated[list[Placed], msgspec.Meta(min_length=1, max_length=PLACED_MAX), fields.PARTS]


class Offer(codec.Wire, frozen=True):
    """`datasets.offer`: by an institution, data with terms; said again, with others, which orders that stand do not
    follow. `document` is what it published about them. Of the `price`, `share` goes to the patients' programme `fund`.
    A delivery has at least `people_min` persons, who consented, or `by_objection` did not object, and comes within
    `deliver_ms`. `checkers` are the institutions whose word on researchers counts. `content` is the file that is
    offered, if it is there already."""

    offer: fields.Id
    terms: Annotated[Terms, fields.PARTS]
    document: Annotated[codec.Bytes32, fields.DOCUMENT]
    currency: Currency | None
    price: Price
    share: Price
    fund: Fund | None
    people_min: People
    by_objection: Annotated[bool, fields.CLOSED]
    deliver_ms: Length
    until_ms: fields.Instant
    checkers: Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=CHECKERS_MAX), fields.WHO]
    content: Content | None


class Word(codec.Wire, frozen=True):
    """What an institution says of a researcher whose visas it looked at: which of the terms' conditions about who asks
    are met, and until when. It is for one buyer and one order of one offer, and is not about anybody by name."""

    order: fields.Id
    checker: fields.Who
    key: fields.SigningKey
    met: Annotated[list[duo.Condition], msgspec.Meta(max_length=len(duo.CONDITIONS)), duo.ASKED]
    until_ms: fields.Instant
    signature: Annotated[codec.Bytes64, fields.SECOND]


class Order(codec.Wire, frozen=True):
    """`datasets.order`: by an institution, as the word names it, the data of an offer for what is `asked`. `price` is
    what it read; so much waits until `until_ms`, when the order ends."""

    offer: fields.Id
    asked: Annotated[Asked, fields.PARTS]
    word: Annotated[Word, fields.PARTS]
    price: Price
    deliveries: Annotated[int, msgspec.Meta(ge=1, le=DELIVERIES_MAX), fields.COUNT]
    until_ms: fields.Instant


class Decide(codec.Wire, frozen=True):
    """`datasets.decide`: by the offer's institution, where a person decides about an order."""

    order: fields.Id
    allow: Annotated[bool, fields.ALLOW]


class Renew(codec.Wire, frozen=True):
    """`datasets.renew`: by the buyer, a new word in the place of one that ends."""

    word: Annotated[Word, fields.PARTS]


class Deliver(codec.Wire, frozen=True):
    """`datasets.deliver`: by the offer's institution, so many persons' data, as a file that the buyer gets elsewhere.
    After a dispute, once more."""

    order: fields.Id
    people: People
    content: Content


class Accept(codec.Wire, frozen=True):
    """`datasets.accept`: by the buyer, who has opened the very file."""

    order: fields.Id
    content: Content


class Dispute(codec.Wire, frozen=True):
    """`datasets.dispute`: by the buyer: what arrived is not what was delivered, or not what was offered."""

    order: fields.Id


class Earn(codec.Wire, frozen=True):
    """`datasets.earn`: by the offer's institution, once all was accepted, or QUIET_MS after the last delivery. Makes
    the facts for which the money waits."""

    order: fields.Id


class Rate(codec.Wire, frozen=True):
    """`datasets.rate`: by an institution that data of the offer were delivered to, once."""

    offer: fields.Id
    stars: Stars


# --- state and events -------------------------------------------------------------------------------------------------


class Wider(codec.Wire, frozen=True):
    """What an institution said of a disease, which are the key."""

    wider: Annotated[list[Disease], msgspec.Meta(max_length=WIDER_MAX), duo.TERMS]


class Offered(codec.Wire, frozen=True):
    """An offer as it stands, and what its buyers think of it."""

    owner: fields.Who
    offer: Annotated[Offer, fields.PARTS]
    ratings: Annotated[codec.Uint, RATING]
    stars: Annotated[codec.Uint, RATING]


class Ordered(codec.Wire, frozen=True):
    """An order, with the offer as it was then. `left` are the deliveries that are still to come, `people` and `content`
    are of the last one, and `quiet_ms` is when that counts as accepted."""

    state: Annotated[State, fields.OUTCOME]
    owner: fields.Who
    buyer: fields.Who
    offer: Annotated[Offer, fields.PARTS]
    asked: Annotated[Asked, fields.PARTS]
    word: Annotated[Word, fields.PARTS]
    until_ms: fields.Instant
    left: Deliveries
    people: Annotated[codec.Uint, PEOPLE]
    content: Content | None
    quiet_ms: fields.Instant


class Made(codec.Wire, frozen=True):
    """Who made a file of data that was delivered, by which it is the key."""

    owner: fields.Who


class Had(codec.Wire, frozen=True):
    """That data of an offer were delivered to an institution, and what it thinks of them: 0 stars until it says so."""

    stars: Annotated[int, msgspec.Meta(ge=0, le=STARS_MAX), RATING]


class OfferChanged(codec.Wire, frozen=True):
    """The data of `datasets.offered`."""

    offer: fields.Id


class OrderChanged(codec.Wire, frozen=True):
    """The data of `datasets.ordered`: what an order has become."""

    order: fields.Id
    state: Annotated[State, fields.OUTCOME]


# --- refusals ---------------------------------------------------------------------------------------------------------

BAD_ORDER: Final = Refusal(
    "datasets.bad_order",
    "The request says nothing of its disease, or the order ends before or after the time that the offer gives.",
    "A request about a disease names it. `consilium datasets order` sets the end.",
)
BAD_TERMS: Final = Refusal(
    "datasets.bad_terms",
    "The terms contradict themselves, or the offer ends in the past or too far ahead.",
    "The message names what is wrong. An offer stands for ten years at most.",
)
BAD_WORD: Final = Refusal(
    "datasets.bad_word",
    "Nobody whom the offer names has looked at this researcher's visas, for this buyer and this offer.",
    "Ask one of the institutions that the offer names: `consilium datasets show` lists them.",
)
BOUGHT: Final = Refusal(
    "datasets.bought",
    "These data were made by another institution, and bought.",
    "Offer your own. For others' data ask whoever made them.",
)
FORBIDDEN: Final = Refusal(
    "datasets.forbidden",
    "The terms do not allow this use.",
    "The message names the code that forbids it. `consilium datasets show` says what would be accepted.",
)
NOT_HAD: Final = Refusal(
    "datasets.not_had",
    "No data of this offer were delivered to this institution.",
    "Whoever had them can say what they are worth.",
)
NOT_PAID: Final = Refusal(
    "datasets.not_paid",
    "The order names another price than the offer, or its money does not wait.",
    "Look at the offer again: its price may have changed.",
)
NOT_POSSIBLE: Final = Refusal(
    "datasets.not_possible",
    "This cannot happen to the order as it is now, or not by this institution.",
    "The message says what is possible. `consilium datasets orders` shows it.",
)
NOT_YOURS: Final = Refusal(
    "datasets.not_yours", "The offer is another institution's.", "Make one of your own."
)
OTHER_CONTENT: Final = Refusal(
    "datasets.other_content",
    "This is not the file that was delivered.",
    "Ask for the right one, or say that it is wrong: `consilium datasets dispute`.",
)
RATED: Final = Refusal("datasets.rated", "This institution has rated the data already.", "Once is enough.")
TAKEN: Final = Refusal(
    "datasets.taken",
    "There is an order under this word already.",
    "Look at it: it may be this very one. For another order ask for another word.",
)
TOO_FEW: Final = Refusal(
    "datasets.too_few",
    "The delivery has fewer persons than the offer promises, so one of them could be recognised.",
    "Nothing can be delivered until there are more. At the order's end the buyer has the money back.",
)
TOO_MANY: Final = Refusal(
    "datasets.too_many",
    "There is no room for another: an institution has 128 offers at a time, a buyer and an offer 256 orders.",
    "Wait until one has ended.",
)
UNKNOWN: Final = Refusal(
    "datasets.unknown",
    "There is no such offer or order, or it has ended.",
    "`consilium datasets offers` and `consilium datasets orders` list what there is.",
)
WORD_OVER: Final = Refusal(
    "datasets.word_over",
    "The researcher's permission has ended.",
    "The buyer hands in a new one: `consilium datasets renew`.",
)

DISEASES: Final = application_slot("datasets", "diseases", (ID_BYTES, ID_BYTES), Wider, 640)
"""By institution and disease (`disease_key`)."""
OFFERS: Final = application_slot("datasets", "offers", (ID_BYTES,), Offered, 2 * 1024)
ORDERS: Final = application_slot("datasets", "orders", (ID_BYTES,), Ordered, 4 * 1024)
CONTENTS: Final = application_slot("datasets", "contents", (DIGEST_BYTES,), Made, 24)
HAD: Final = application_slot("datasets", "had", (ID_BYTES, ID_BYTES), Had, 8)
"""By offer and buyer."""
OWN: Final = ExpiringList("datasets", "own", (ID_BYTES,), OFFERS_MAX, TOO_MANY)
"""The offers of an institution."""
STANDING: Final = ExpiringList("datasets", "standing", (ID_BYTES,), ORDERS_MAX, TOO_MANY)
"""The orders for an offer."""
PLACED: Final = ExpiringList("datasets", "placed", (ID_BYTES,), ORDERS_MAX, TOO_MANY)
"""The orders of a buyer. Not in the list above: an offer's id is its maker's to choose, and could be a buyer's."""
OFFERED: Final = EventKind("datasets.offered", OfferChanged)
ORDERED: Final = EventKind("datasets.ordered", OrderChanged)

FLOW: Final = Workflow(
    Ordered,
    NOT_POSSIBLE,
    (
        Move("asked", "open", "owner", until="until_ms"),
        Move("asked", "denied", "owner", until="until_ms"),
        Move("open", "delivered", "owner", until="until_ms"),
        Move("disputed", "delivered", "owner", until="until_ms"),
        Move("accepted", "delivered", "owner", until="until_ms"),
        Move("delivered", "delivered", "owner", since="quiet_ms", until="until_ms"),
        Move("delivered", "accepted", "buyer", until="until_ms"),
        Move("delivered", "disputed", "buyer", until="quiet_ms"),
        Move("accepted", "earned", "owner", until="until_ms"),
        Move("delivered", "earned", "owner", since="quiet_ms", until="until_ms"),
    ),
)


# --- questions others ask ---------------------------------------------------------------------------------------------


def disease_key(disease: str) -> bytes:
    """A disease as a part of a state key."""
    return bytes(_DISEASE.digest(disease.encode())[:ID_BYTES])


def people_of(order: bytes) -> bytes:
    """What the fact is about for which the patients' part of an order waits. The institution's own waits for one about
    the order itself: so the two stand apart wherever money is looked for by what it waits for."""
    return bytes(_PEOPLE.digest(order)[:ID_BYTES])


def word_digest(chain_id: bytes, offer: bytes, buyer: bytes, word: Word) -> Digest:
    """What a checker signs (32 bytes)."""
    said = (chain_id, offer, buyer, word.order, word.checker, list(word.met), word.until_ms)
    return _ORDER.digest(codec.encode(said))


def offer_of(state: StateReader, offer: bytes, time_ms: int) -> Offered:
    """One that stands. Raises Refused `datasets.unknown`."""
    known = OFFERS.get(state, offer)
    if known is None or time_ms >= known.offer.until_ms:
        raise UNKNOWN(f"{offer.hex()}" + ("" if known is None else f" ended at {known.offer.until_ms} ms"))
    return known


def answer_of(
    state: StateReader,
    offered: Offered,
    asked: Asked,
    met: list[duo.Condition],
    charge: Callable[[int], object] = bool,
) -> Answer:
    """What the terms of an offer say to a request. Diseases are where the offer's institution placed them; `charge` is
    told what looking for each costs."""
    within = partial(_is_within, state, charge, offered.owner)
    return duo.decide(offered.offer.terms, asked, met, within)


class Part(NamedTuple):
    """To whom a part of an order's money goes, how much, and for which fact about what it waits."""

    to: bytes
    amount: int
    fact: FactKind
    subject: bytes


def parts_of(order: bytes, owner: bytes, offer: Offer) -> list[Part]:
    """Of what the money of an order consists."""
    parts = [Part(owner, offer.price - offer.share, EARNED, order)]
    if offer.fund is not None:
        parts.append(Part(offer.fund, offer.share, SHARED, people_of(order)))
    return [part for part in parts if part.amount]


# --- handlers ---------------------------------------------------------------------------------------------------------


def _place(body: Place, context: OperationContext) -> None:
    _require_institution(context)
    for line in body.lines:
        context.charge(DISEASE_WEIGHT)
        DISEASES.put(context.state, Wider(line.wider), context.sender, disease_key(line.disease))


def _offer(body: Offer, context: OperationContext) -> None:
    _require_institution(context)
    known = OFFERS.get(context.state, body.offer)
    if known is not None and known.owner != context.sender:
        raise NOT_YOURS(known.owner.hex())
    if (fault := _fault_of(body)) is not None:
        raise BAD_TERMS(fault)
    if not context.time_ms < body.until_ms <= context.time_ms + OFFER_MS_MAX:
        raise BAD_TERMS(f"it would end at {body.until_ms} ms")
    publisher = documents.served(context.state, body.document).publisher
    if publisher != context.sender:
        raise NOT_YOURS(f"{publisher.hex()} published the document")
    documents.keep(context, body.document)
    if body.content is not None:
        _require_own(body.content, context)
    ratings, stars = (0, 0) if known is None else (known.ratings, known.stars)
    OWN.add(context, body.offer, body.until_ms, context.sender)
    OFFERS.put(context.state, Offered(context.sender, body, ratings, stars), body.offer)
    OFFERED.emit(context, [body.offer, context.sender], OfferChanged(body.offer))


def _order(body: Order, context: OperationContext) -> None:
    _require_institution(context)
    order, offered = body.word.order, offer_of(context.state, body.offer, context.time_ms)
    offer = offered.offer
    if ORDERS.get(context.state, order) is not None:
        raise TAKEN(order.hex())
    if "disease" in body.asked.aims and not body.asked.diseases:
        raise BAD_ORDER("which disease?")
    last_ms = context.time_ms + offer.deliver_ms
    if not last_ms - LATE_MS <= body.until_ms <= last_ms or body.until_ms <= context.time_ms:
        raise BAD_ORDER(f"it would end at {body.until_ms} ms")
    _require_word(body.word, body.offer, offer.checkers, context)
    if body.price != offer.price:
        raise NOT_PAID(f"the price is {offer.price} minor units")
    answer = answer_of(context.state, offered, body.asked, body.word.met, context.charge)
    if answer.verdict == "no":
        told = str(answer).removeprefix("no: ")
        raise FORBIDDEN(f"{told}. The terms are for research on {', '.join(duo.accepted(offer.terms))}")
    for to, amount, fact, subject in parts_of(order, offered.owner, offer):
        about = pledge(offer.currency or b"", to, amount, fact.name, subject, body.until_ms)
        PLEDGED.use_up(context, context.sender, about, NOT_PAID)
    STANDING.add(context, order, body.until_ms, body.offer)
    PLACED.add(context, order, body.until_ms, context.sender)
    made = Ordered(
        state="open" if answer.verdict == "yes" else "asked",
        owner=offered.owner,
        buyer=context.sender,
        offer=offer,
        asked=body.asked,
        word=body.word,
        until_ms=body.until_ms,
        left=body.deliveries,
        people=0,
        content=None,
        quiet_ms=body.until_ms,
    )
    _keep(context, order, made)


def _decide(body: Decide, context: OperationContext) -> None:
    known = _known(body.order, context)
    _keep(context, body.order, FLOW.move(known, "open" if body.allow else "denied", context))


def _renew(body: Renew, context: OperationContext) -> None:
    known = _known(body.word.order, context)
    if context.sender != known.buyer or context.time_ms >= known.until_ms:
        raise NOT_POSSIBLE("its buyer renews it, before its end")
    _require_word(body.word, known.offer.offer, known.offer.checkers, context)
    if any(one not in body.word.met for one in known.word.met):
        raise BAD_WORD("it says less than the one before")
    _keep(context, body.word.order, msgspec.structs.replace(known, word=body.word))


def _deliver(body: Deliver, context: OperationContext) -> None:
    known = _known(body.order, context)
    moved = FLOW.move(known, "delivered", context)
    if known.state in ("accepted", "delivered") and not known.left:
        raise NOT_POSSIBLE("all was delivered")
    if context.time_ms >= known.word.until_ms:
        raise WORD_OVER(f"at {known.word.until_ms} ms")
    if body.people < known.offer.people_min:
        raise TOO_FEW(f"{body.people} persons, at least {known.offer.people_min} are promised")
    _require_own(body.content, context)
    CONTENTS.put(context.state, Made(context.sender), body.content)
    if known.buyer != known.owner and HAD.get(context.state, known.offer.offer, known.buyer) is None:
        HAD.put(context.state, Had(0), known.offer.offer, known.buyer)
    delivered = msgspec.structs.replace(
        moved,
        left=known.left - (known.state != "disputed"),
        people=body.people,
        content=body.content,
        quiet_ms=min(context.time_ms + QUIET_MS, known.until_ms),
    )
    _keep(context, body.order, delivered)


def _accept(body: Accept, context: OperationContext) -> None:
    known = _known(body.order, context)
    moved = FLOW.move(known, "accepted", context)
    if body.content != known.content:
        raise OTHER_CONTENT(f"{body.content.hex()}, delivered was {(known.content or b'').hex()}")
    _keep(context, body.order, moved)


def _dispute(body: Dispute, context: OperationContext) -> None:
    _keep(context, body.order, FLOW.move(_known(body.order, context), "disputed", context))


def _earn(body: Earn, context: OperationContext) -> None:
    known = _known(body.order, context)
    moved = FLOW.move(known, "earned", context)
    if known.left:
        raise NOT_POSSIBLE(f"{known.left} deliveries are to come")
    for part in parts_of(body.order, known.owner, known.offer):
        part.fact.make(context, part.subject, known.until_ms, NOT_POSSIBLE)
    _keep(context, body.order, moved)


def _rate(body: Rate, context: OperationContext) -> None:
    had = HAD.get(context.state, body.offer, context.sender)
    offered = OFFERS.get(context.state, body.offer)
    if had is None or offered is None:
        raise NOT_HAD(body.offer.hex())
    if had.stars:
        raise RATED(f"{had.stars} stars")
    HAD.put(context.state, Had(body.stars), body.offer, context.sender)
    rated = msgspec.structs.replace(offered, ratings=offered.ratings + 1, stars=offered.stars + body.stars)
    OFFERS.put(context.state, rated, body.offer)


# --- inside -----------------------------------------------------------------------------------------------------------


def _fault_of(body: Offer) -> str | None:
    if body.share > body.price or bool(body.share) != (body.fund is not None):
        return "the patients' share is a part of the price, and goes to a programme"
    if bool(body.price) != (body.currency is not None):
        return "a price has a currency"
    return duo.fault_of(body.terms)


def _is_within(
    state: StateReader, charge: Callable[[int], object], owner: bytes, disease: str, wanted: list[str]
) -> bool | None:
    """Whether it is one of these or narrower, as the owner placed it; None where the owner did not."""
    if not wanted:
        return False
    found, waiting = {disease}, deque([disease])
    while waiting:
        one = waiting.popleft()
        if one in wanted:
            return True
        charge(DISEASE_WEIGHT)
        known = DISEASES.get(state, owner, disease_key(one))
        if known is None and one == disease:
            return None
        for each in [] if known is None else known.wider:
            if each not in found and len(found) < ANCESTORS_MAX:
                found.add(each)
                waiting.append(each)
    return False


def _require_word(word: Word, offer: bytes, checkers: list[bytes], context: OperationContext) -> None:
    """That an institution which the offer names said so of this buyer, and still does."""
    if word.checker not in checkers:
        raise BAD_WORD(f"it is {word.checker.hex()}'s")
    problem = identity.key_standing(context.state, word.checker, word.key, context.time_ms)
    if problem is not None:
        raise Refused(problem, word.checker.hex())
    if not verify(word.key, word_digest(context.chain_id, offer, context.sender, word), word.signature):
        raise BAD_WORD("the signature is of something else")
    if context.time_ms >= word.until_ms:
        raise WORD_OVER(f"at {word.until_ms} ms")


def _require_own(content: bytes, context: OperationContext) -> None:
    made = CONTENTS.get(context.state, content)
    if made is not None and made.owner != context.sender:
        raise BOUGHT(f"{made.owner.hex()} made them")


def _known(order: bytes, context: OperationContext) -> Ordered:
    known = ORDERS.get(context.state, order)
    if known is None:
        raise UNKNOWN(order.hex())
    return known


def _keep(context: OperationContext, order: bytes, known: Ordered) -> None:
    ORDERS.put(context.state, known, order)
    told = [order, known.offer.offer, known.owner, known.buyer]
    ORDERED.emit(context, list(dict.fromkeys(told)), OrderChanged(order, known.state))


def _require_institution(context: OperationContext) -> None:
    if identity.require(context.state, context.sender).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", context.sender.hex())


CONTRACT: Final = Contract(
    name="datasets",
    operations=(
        OperationSpec("datasets.place", Place, _place),
        OperationSpec("datasets.offer", Offer, _offer),
        OperationSpec("datasets.order", Order, _order),
        OperationSpec("datasets.decide", Decide, _decide),
        OperationSpec("datasets.renew", Renew, _renew),
        OperationSpec("datasets.deliver", Deliver, _deliver),
        OperationSpec("datasets.accept", Accept, _accept),
        OperationSpec("datasets.dispute", Dispute, _dispute, quota=Quota.NEVER_REFUSED),
        OperationSpec("datasets.earn", Earn, _earn),
        OperationSpec("datasets.rate", Rate, _rate),
    ),
    slots=(DISEASES, OFFERS, ORDERS, CONTENTS, HAD, OWN.slot, STANDING.slot, PLACED.slot),
    events=(OFFERED, ORDERED),
    refusals=(
        BAD_ORDER,
        BAD_TERMS,
        BAD_WORD,
        BOUGHT,
        FORBIDDEN,
        NOT_HAD,
        NOT_PAID,
        NOT_POSSIBLE,
        NOT_YOURS,
        OTHER_CONTENT,
        RATED,
        TAKEN,
        TOO_FEW,
        TOO_MANY,
        UNKNOWN,
        WORD_OVER,
    ),
)
