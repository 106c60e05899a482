"""Visits by video: hours that clinicians offer, places that patients book, and who came.

A patient books with a *slip*, a key that is made for one visit. Who, why and where to call stands in a sealed letter
for the clinic and the slip. The *desk* is a key that speaks for the clinician in these hours; the licence's
own key signed for it, so that no employer invents hours.

Both sides sign that they join, and by that the patient agrees to the form in force. So silence decides who pays:

| patient joined | clinician joined | said | what follows |
| --- | --- | --- | --- |
| yes | yes | that it took place, by both | kept: the fee is owed at once |
| yes | yes | by the clinician alone, and nobody objects within a day | kept: the fee is owed |
| yes | yes | by the clinician alone, and the patient objects | the fee is not owed until the patient agrees |
| yes | yes | nothing by the clinician | the fee is not owed |
| no | yes, and waited ten minutes | that nobody came | missed: the fee is owed |
| any | no | | the fee is not owed |

The fee waits elsewhere (`kernel.payments`), for the fact that it is owed. Where that does not come, it goes back by
itself: this contract moves no money. It makes its facts where the clinic is the sender, whose they are. What others
hand in for the patient is decided as well, and the clinic settles it.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    PLEDGED,
    Attestation,
    Contract,
    EventKind,
    ExpiringList,
    FactKind,
    LetterKind,
    OperationSpec,
    Quota,
    Rank,
    Refusal,
    RoomKind,
    about_key,
    application_slot,
    carried,
    credentials,
    documents,
    fields,
    identity,
    institution_of,
    pledge,
    require_attested,
)
from consilium.ledger.api import OperationContext, Refused, StateReader, Tag, codec

MINUTE_MS: Final = 60 * 1000
HOUR_MS: Final = 60 * MINUTE_MS
PLACES_MAX: Final = 48
"""Of one offer."""
MINUTES_MIN: Final = 10
MINUTES_MAX: Final = 240
"""Of one place."""
LENGTH_MS_MAX: Final = DAY_MS
"""Of one offer: it touches two days at most."""
AHEAD_MS_MAX: Final = 400 * DAY_MS
OFFERS_MAX: Final = 256
"""Of one institution that begin on one day."""
SPANS_MAX: Final = 24
"""Of one practitioner that begin on one day."""
NOTICE_MS_MAX: Final = 14 * DAY_MS

EARLY_MS: Final = 15 * MINUTE_MS
"""So long before the start both can join."""
WAIT_MS: Final = 10 * MINUTE_MS
"""So long a clinician waits for a patient who does not come."""
TALK_MS: Final = HOUR_MS
"""So long after the end the two can still talk."""
SAY_MS: Final = DAY_MS
"""So long after the end the clinician can say what became of the visit."""
OBJECT_MS: Final = DAY_MS
"""So long after that the patient can object."""
SETTLE_MS: Final = 14 * DAY_MS
"""So long after the end all can be settled, and the fee waits."""
KEPT_MS: Final = 30 * DAY_MS
"""So long after its end a visit stays, with its letter."""
RELIED_MS: Final = 400 * DAY_MS
"""So long others can rely on a visit that was kept."""
CLEARED_MAX: Final = 64
DROP_WEIGHT: Final = 100
"""Taking hours out of the lists of their day."""

_VISIT: Final = Tag("consilium/visit/id/1")

REGION: Final = fields.Why(
    "where the patient is during the visit, as a country or one of its parts: permits differ"
)
MONEY: Final = fields.Why("a price that the clinic shows to everybody: every node checks that so much waits")
PLACE: Final = fields.Why("which of the offered places: nobody else can book it")

Region = Annotated[str, msgspec.Meta(pattern=r"^[A-Z]{2}(-[A-Z0-9]{1,3})?\Z", max_length=6), REGION]
Place = Annotated[int, msgspec.Meta(ge=0, lt=PLACES_MAX), PLACE]
Minutes = Annotated[int, msgspec.Meta(ge=MINUTES_MIN, le=MINUTES_MAX), fields.PERIOD]
Fee = Annotated[codec.Uint, MONEY]
Currency = Annotated[codec.Bytes16, MONEY]
Form = Annotated[codec.Bytes32, fields.DOCUMENT]
Side = Literal["clinician", "patient"]
State = Literal["booked", "cancelled", "disputed", "ended", "kept", "missed"]
"""`ended`: the clinician alone says that it took place. `disputed`: the patient says that it did not."""


# --- bodies ---------------------------------------------------------------------------------------------------------


class Permit(codec.Wire, frozen=True):
    """`visit.permit`: by an institution with the role `issuer`, that a practitioner may see patients who are in a
    region. That of a country holds in all its parts. Said again, with a new end; one that is over takes it back. While
    it holds, no other issuer changes it."""

    practitioner: fields.Who
    region: Region
    until_ms: fields.Instant


class UseForm(codec.Wire, frozen=True):
    """`visit.form`: by an institution, which of its published documents patients agree to by joining. From then on
    nobody can withdraw it."""

    document: Form


class Offer(codec.Wire, frozen=True):
    """`visit.offer`: by an institution, hours of a practitioner: so many places of so many minutes, one after the
    other. `licence` is the `witness`'s credential, whose own key attests the offer. `desk` is made for these hours, and
    speaks for the practitioner in them. Who cancels later than `notice_ms` before the start owes the fee."""

    offer: fields.Id
    licence: fields.Id
    desk: fields.SigningKey
    from_ms: fields.Instant
    minutes: Minutes
    places: Annotated[int, msgspec.Meta(ge=1, le=PLACES_MAX), fields.COUNT]
    currency: Currency | None
    fee: Fee
    notice_ms: fields.Instant
    witness: Annotated[Attestation | None, fields.PARTS]


class Withdraw(codec.Wire, frozen=True):
    """`visit.withdraw`: by its institution: nobody books these hours any more. They are the practitioner's again once
    no place is taken: cancel the visits, and say it again."""

    offer: fields.Id


class Book(codec.Wire, frozen=True):
    """`visit.book`: by the institution that offers the place, with the word of the slip's `key`. The visit's id follows
    from that key (`visit_of`). `text` is a sealed letter. The fee waits already, for the fact `visit.owed` about this
    visit, until `pledged_until_ms`: set aside by `payer`, or in a voucher."""

    offer: fields.Id
    place: Place
    key: fields.SigningKey
    region: Region
    form: Form
    text: fields.Letter
    payer: fields.Who | None
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Join(codec.Wire, frozen=True):
    """`visit.join`: by any member, with the word of the slip (`patient`) or of the desk (`clinician`): that side is
    there. The patient agrees to the form by it. Said again, it changes nothing."""

    visit: fields.Id
    side: Annotated[Side, fields.CLOSED]
    form: Form
    act: Annotated[carried.CarriedAct, fields.PROOF]


class End(codec.Wire, frozen=True):
    """`visit.end`: by its institution, with the word of the desk: that the visit took place, or that the patient
    `missed` it."""

    visit: fields.Id
    missed: Annotated[bool, fields.CLOSED]
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Confirm(codec.Wire, frozen=True):
    """`visit.confirm`: by any member, with the word of the slip: that the visit took place, as the clinician says. It
    stands behind `visit.end` in the same transaction where the patient signs at once."""

    visit: fields.Id
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Object(codec.Wire, frozen=True):
    """`visit.object`: by any member, with the word of the slip, within a day: that the visit did not take place."""

    visit: fields.Id
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Settle(codec.Wire, frozen=True):
    """`visit.settle`: by its institution, once the patient has not objected for a day, or where another member handed
    in what the patient said: what follows becomes facts."""

    visit: fields.Id


class Cancel(codec.Wire, frozen=True):
    """`visit.cancel`: by its institution, until it is kept or missed: nothing is owed. Or by any member with the word
    of the slip, before the start; later than the notice, that is as not coming."""

    visit: fields.Id
    act: Annotated[carried.CarriedAct | None, fields.PROOF]


class Clear(codec.Wire, frozen=True):
    """`visit.clear`: by anybody, of offers and visits that ended thirty days ago. Others are left alone."""

    ids: Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=CLEARED_MAX), fields.ID]


# --- state and events -----------------------------------------------------------------------------------------------


class Permitted(codec.Wire, frozen=True):
    """That a practitioner may see patients in a region, which are the key."""

    issuer: fields.Who
    until_ms: fields.Instant


class FormInForce(codec.Wire, frozen=True):
    """What patients of an institution agree to, since when."""

    document: Form
    since_ms: fields.Time


class Span(codec.Wire, frozen=True):
    """Hours of an offer."""

    offer: fields.Id
    from_ms: fields.Instant
    until_ms: fields.Instant


class Busy(codec.Wire, frozen=True):
    """A practitioner's hours that begin on a day, which are the key: at whatever institution, they never overlap."""

    spans: Annotated[list[Span], msgspec.Meta(max_length=SPANS_MAX), fields.PARTS]


class Offered(codec.Wire, frozen=True):
    """An offer in state. `places` has the visit that took each, or None; `cancelled` are the last that left theirs:
    money may wait for them."""

    clinic: fields.Who
    practitioner: fields.Who
    licence: fields.Id
    desk: fields.SigningKey
    from_ms: fields.Instant
    until_ms: fields.Instant
    minutes: Minutes
    currency: Currency | None
    fee: Fee
    notice_ms: fields.Instant
    withdrawn: Annotated[bool, fields.CLOSED]
    places: Annotated[list[codec.Bytes16 | None], msgspec.Meta(max_length=PLACES_MAX), fields.ID]
    cancelled: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=PLACES_MAX), fields.ID]


class Visit(codec.Wire, frozen=True):
    """A visit in state. Its room is open from `opens_ms` to `closes_ms`. `patient_ms` and `clinician_ms` say when each
    joined, `said_ms` when the clinician said that it took place; `settled`, that the facts were made."""

    state: Annotated[State, fields.CLOSED]
    clinic: fields.Who
    offer: fields.Id
    place: Place
    key: fields.SigningKey
    desk: fields.SigningKey
    region: Region
    form: Form
    text: fields.Letter
    payer: fields.Who | None
    opens_ms: fields.Instant
    from_ms: fields.Instant
    until_ms: fields.Instant
    closes_ms: fields.Instant
    patient_ms: fields.Time | None
    clinician_ms: fields.Time | None
    said_ms: fields.Time | None
    settled: Annotated[bool, fields.CLOSED]


class HoursChanged(codec.Wire, frozen=True):
    """The data of `visit.hours`: an offer is new, or `withdrawn`."""

    offer: fields.Id
    withdrawn: Annotated[bool, fields.CLOSED]


class Changed(codec.Wire, frozen=True):
    """The data of `visit.changed`: in which state the visit is, and who has joined."""

    visit: fields.Id
    state: Annotated[State, fields.CLOSED]
    patient: Annotated[bool, fields.CLOSED]
    clinician: Annotated[bool, fields.CLOSED]


# --- refusals -------------------------------------------------------------------------------------------------------

BAD_HOURS: Final = Refusal(
    "visit.bad_hours",
    "The hours are in the past, too far ahead or too long, begin within a minute, or have a fee without a currency.",
    "An offer begins on a whole minute within the next 400 days, and lasts a day at most.",
)
BEGUN: Final = Refusal("visit.begun", "The visit's time has begun.", "Join it, or book another place.")
CLOSED: Final = Refusal(
    "visit.closed",
    "The visit is over for this: it was cancelled, missed or ended, or too much time has passed.",
    "Look at the visit (`consilium visit show`): it says what became of it, and what is still possible.",
)
FORM_OUT_OF_DATE: Final = Refusal(
    "visit.form_out_of_date",
    "The clinic has another form of consent in force by now, or none.",
    "Read the form in force, and sign again. A patient who has not seen it yet owes nothing for not coming.",
)
STATES: Final[Mapping[State, str]] = {
    "booked": "nobody has said yet what became of it",
    "cancelled": "it was cancelled",
    "disputed": "the patient says that it did not take place",
    "ended": "the clinician has said that it took place",
    "kept": "it took place",
    "missed": "the patient missed it",
}
"""What is said of a visit that is closed for something."""
NOBODY_WAITED: Final = Refusal(
    "visit.nobody_waited",
    "The clinician has not waited for ten minutes from the start, within the visit's time.",
    "Wait for the patient until the ten minutes are over.",
)
NOT_JOINED: Final = Refusal(
    "visit.not_joined",
    "Not both sides have signed that they joined.",
    "Join first (`consilium visit join`), as long as the visit's time lasts. Who did not join in time was not there: "
    "the clinic cancels the visit, or says that it was missed.",
)
NOT_LICENSED: Final = Refusal(
    "visit.not_licensed",
    "The clinician's licence does not hold at the time of the visit, or was taken back.",
    "Nothing is owed for the visit. Book another clinician; the clinic renews the licence first.",
)
NOT_PERMITTED: Final = Refusal(
    "visit.not_permitted",
    "The clinician may not see patients in that region, or not any more at the time of the visit.",
    "Book a clinician who may, or ask an institution with the role issuer (`consilium visit permit`).",
)
NOT_PLEDGED: Final = Refusal(
    "visit.not_pledged",
    "The fee does not wait for this visit: not so much, not for this clinic, or not long enough.",
    "Set the fee aside in the same transaction, right before the booking.",
)
NOT_THE_CLINIC: Final = Refusal(
    "visit.not_the_clinic", "The visit, or the offer, is another institution's.", "Ask that institution."
)
NOT_YET: Final = Refusal(
    "visit.not_yet",
    "It is too early for that: both join from fifteen minutes before the start on, and a patient has a day to object.",
    "The message says from when on.",
)
OVERLAPPING: Final = Refusal(
    "visit.overlapping",
    "The practitioner has offered hours at that time, here or at another institution, or too many on that day.",
    "Choose other hours, or withdraw the others first.",
)
PERMITTED_BY_ANOTHER: Final = Refusal(
    "visit.permitted_by_another",
    "Another issuer says so already, and answers for it.",
    "Ask that issuer, or wait until its word ends.",
)
SLIP_USED: Final = Refusal(
    "visit.slip_used",
    "A visit was booked with this slip already.",
    "Look at it. Each visit takes a new slip.",
)
STANDS: Final = Refusal(
    "visit.stands",
    "None of these ended thirty days ago.",
    "Wait: what is to be settled needs them for so long.",
)
TAKEN: Final = Refusal(
    "visit.taken",
    "The place is taken, or is not offered any more.",
    "Choose another (`consilium visit offers`).",
)
TOO_MANY: Final = Refusal(
    "visit.too_many",
    "The institution has 256 offers on that day already.",
    "Offer longer hours instead of more.",
)
UNKNOWN: Final = Refusal(
    "visit.unknown",
    "There is no such visit or offer: it is gone after its end, or it is of another network.",
    "Look at the slip, and at the network.",
)

PERMITS: Final = application_slot("visit", "permits", (ID_BYTES, 6), Permitted, 32)
FORMS: Final = application_slot("visit", "forms", (ID_BYTES,), FormInForce, 48)
BUSY: Final = application_slot("visit", "busy", (ID_BYTES, 4), Busy, 1_024)
DAYS: Final = ExpiringList("visit", "days", (ID_BYTES, 4), OFFERS_MAX, TOO_MANY)
"""What an institution offers that begins on a day, until all of it can be settled."""
OFFERS: Final = application_slot("visit", "offers", (ID_BYTES,), Offered, 2_048)
VISITS: Final = application_slot("visit", "visits", (ID_BYTES,), Visit, 384)
HOURS: Final = EventKind("visit.hours", HoursChanged)
CHANGED: Final = EventKind("visit.changed", Changed)

OWED: Final = FactKind("visit.owed")
"""About a visit: its fee goes to the clinic."""
KEPT: Final = FactKind("visit.kept")
"""About a visit: a claim can rest on it."""
ATTENDED: Final = FactKind("visit.attended")
"""About a slip's key (`earning.about_key`): whoever has it earns by it."""

LETTER: Final = LetterKind(
    VISITS, digest="text", readers=("clinic", "key"), until="until_ms", kept_ms=KEPT_MS
)
ROOM: Final = RoomKind(VISITS, sides=("key", "desk"), opens="opens_ms", until="closes_ms", keeper="clinic")
"""Side 0 is the patient, side 1 the clinician."""


# --- questions others ask -------------------------------------------------------------------------------------------


def visit_of(key: bytes) -> bytes:
    """The id of the visit that is booked with a slip of this key (16 bytes): one slip, one visit.

    It differs from `about_key`: whoever has a key can use up any fact about that, and a fee or claim needs its own."""
    return bytes(_VISIT.digest(key)[:ID_BYTES])


def day_key(time_ms: int) -> bytes:
    """The day of a block time, as keys of state have it."""
    return (time_ms // DAY_MS).to_bytes(4, "big")


def pledged_until_ms(until_ms: int) -> int:
    """Until when the fee waits for a visit that ends at `until_ms`."""
    return until_ms + SETTLE_MS


def may_see(state: StateReader, practitioner: bytes, region: str, time_ms: int) -> bool:
    """Whether an issuer who still is one permits the practitioner to see patients there, at that block time."""
    for part in dict.fromkeys((region, region[:2])):
        known = PERMITS.get(state, practitioner, _region_key(part))
        if (
            known is not None
            and time_ms < known.until_ms
            and identity.has_role(state, known.issuer, identity.ISSUER)
        ):
            return True
    return False


def require_able(state: StateReader, offer: Offered, region: str, time_ms: int) -> None:
    """That the clinician may see a patient there at that block time, as far as is known now. Raises a refusal that says
    what is in the way."""
    problem = identity.standing(state, offer.practitioner) or credentials.problem_of(
        state, offer.licence, offer.practitioner, credentials.LICENCE, time_ms
    )
    if problem is not None:
        raise NOT_LICENSED(problem)
    if not may_see(state, offer.practitioner, region, time_ms):
        raise NOT_PERMITTED(f"a patient in {region}")


def require_form(state: StateReader, clinic: bytes, document: bytes) -> None:
    """That this is the clinic's form in force. Raises a refusal."""
    known = FORMS.get(state, clinic)
    if known is None or known.document != document:
        raise FORM_OUT_OF_DATE("there is none" if known is None else known.document.hex())


# --- handlers: what is offered --------------------------------------------------------------------------------------


def _permit(body: Permit, context: OperationContext) -> None:
    state = context.state
    identity.require_role(state, context.sender, identity.ISSUER)
    who = identity.IDENTITIES.get(state, body.practitioner)
    if who is None or who.kind != identity.PRACTITIONER or who.sponsor == context.sender:
        raise NOT_PERMITTED("an issuer permits practitioners of others, and not its own")
    key = (body.practitioner, _region_key(body.region))
    known = PERMITS.get(state, *key)
    if (
        known is not None
        and known.issuer != context.sender
        and context.time_ms < known.until_ms
        and identity.has_role(state, known.issuer, identity.ISSUER)
    ):
        raise PERMITTED_BY_ANOTHER(known.issuer.hex())
    if context.time_ms < body.until_ms:
        PERMITS.put(state, Permitted(context.sender, body.until_ms), *key)
    else:
        state.delete(PERMITS.key(*key))


def _form(body: UseForm, context: OperationContext) -> None:
    known = documents.served(context.state, body.document)
    if known.publisher != context.sender:
        raise NOT_THE_CLINIC(known.publisher.hex())
    documents.keep(context, body.document)
    FORMS.put(context.state, FormInForce(body.document, context.time_ms), context.sender)


def _offer(body: Offer, context: OperationContext) -> None:
    state = context.state
    if identity.require(state, context.sender).kind != identity.INSTITUTION:
        raise NOT_THE_CLINIC("institutions offer hours")
    until_ms = _end_of(body, context.time_ms)
    if OFFERS.get(state, body.offer) is not None:
        raise TAKEN(f"the id {body.offer.hex()}")
    who = _require_practitioner(body, context, until_ms)
    offered = Offered(
        clinic=context.sender,
        practitioner=who,
        licence=body.licence,
        desk=body.desk,
        from_ms=body.from_ms,
        until_ms=until_ms,
        minutes=body.minutes,
        currency=body.currency,
        fee=body.fee,
        notice_ms=body.notice_ms,
        withdrawn=False,
        places=[None] * body.places,
        cancelled=[],
    )
    _occupy(body.offer, offered, context)
    DAYS.add(context, body.offer, pledged_until_ms(until_ms), context.sender, day_key(body.from_ms))
    OFFERS.put(state, offered, body.offer)
    HOURS.emit(context, [context.sender, who], HoursChanged(body.offer, False))


def _end_of(body: Offer, time_ms: int) -> int:
    length_ms = body.minutes * body.places * MINUTE_MS
    if not time_ms < body.from_ms <= time_ms + AHEAD_MS_MAX or body.from_ms % MINUTE_MS:
        raise BAD_HOURS(f"from {body.from_ms} ms")
    if length_ms > LENGTH_MS_MAX or body.notice_ms > NOTICE_MS_MAX:
        raise BAD_HOURS(f"{length_ms} ms long, {body.notice_ms} ms of notice")
    if (body.currency is None) != (body.fee == 0):
        raise BAD_HOURS(f"a fee of {body.fee}")
    return body.from_ms + length_ms


def _require_practitioner(body: Offer, context: OperationContext, until_ms: int) -> bytes:
    """Who attests the offer with the licence's own key, and will still have the licence then."""
    if body.witness is None:
        raise NOT_LICENSED("the practitioner's word is missing")
    bare = msgspec.structs.replace(body, witness=None)
    require_attested(body.witness, "visit.offer", bare, context)
    who = body.witness.identity
    employers = (institution_of(context.state, who), context.sender)
    credentials.require_held(context.state, body.licence, who, body.witness.key, employers, until_ms - 1)
    return who


def _occupy(identifier: bytes, offer: Offered, context: OperationContext) -> None:
    """Write down the practitioner's hours. An offer lasts a day at most, so only neighbouring days can overlap."""
    state, who = context.state, offer.practitioner
    for at_ms in (offer.from_ms - DAY_MS, offer.from_ms, offer.from_ms + DAY_MS):
        busy = BUSY.get(state, who, day_key(at_ms))
        for span in [] if busy is None else busy.spans:
            if span.from_ms < offer.until_ms and offer.from_ms < span.until_ms:
                raise OVERLAPPING(f"from {span.from_ms} ms to {span.until_ms} ms")
    today = BUSY.get(state, who, day_key(offer.from_ms))
    spans = [] if today is None else today.spans
    if len(spans) >= SPANS_MAX:
        raise OVERLAPPING(f"{SPANS_MAX} offers on that day")
    taken = Busy([*spans, Span(identifier, offer.from_ms, offer.until_ms)])
    BUSY.put(state, taken, who, day_key(offer.from_ms))


def _withdraw(body: Withdraw, context: OperationContext) -> None:
    offer = _offered(body.offer, context)
    if all(one is None for one in offer.places):
        _free_hours(body.offer, offer, context)
    OFFERS.put(context.state, msgspec.structs.replace(offer, withdrawn=True), body.offer)
    HOURS.emit(context, [offer.clinic, offer.practitioner], HoursChanged(body.offer, True))


# --- handlers: a visit ----------------------------------------------------------------------------------------------


def _book(body: Book, context: OperationContext) -> None:
    state, visit = context.state, visit_of(body.key)
    offer = _offered(body.offer, context)
    carried.require(
        body.act, "visit.book", msgspec.structs.replace(body, act=None), body.key, context, once=False
    )
    _require_new(visit, body.key, context)
    if body.place >= len(offer.places) or offer.places[body.place] is not None or offer.withdrawn:
        raise TAKEN(f"place {body.place}")
    from_ms = offer.from_ms + body.place * offer.minutes * MINUTE_MS
    until_ms = from_ms + offer.minutes * MINUTE_MS
    if context.time_ms >= from_ms:
        raise BEGUN(f"at {from_ms} ms")
    require_form(state, offer.clinic, body.form)
    require_able(state, offer, body.region, until_ms - 1)
    _require_pledged(body, visit, offer, until_ms, context)
    booked = Visit(
        state="booked",
        clinic=offer.clinic,
        offer=body.offer,
        place=body.place,
        key=body.key,
        desk=offer.desk,
        region=body.region,
        form=body.form,
        text=body.text,
        payer=body.payer,
        opens_ms=from_ms - EARLY_MS,
        from_ms=from_ms,
        until_ms=until_ms,
        closes_ms=until_ms + TALK_MS,
        patient_ms=None,
        clinician_ms=None,
        said_ms=None,
        settled=False,
    )
    taken = _with_place(offer, body.place, visit)
    OFFERS.put(state, taken, body.offer)
    _keep(visit, booked, context)


def _require_new(visit: bytes, key: bytes, context: OperationContext) -> None:
    """A slip serves once. Facts outlive their visit: a second one could not be made."""
    facts = ((OWED, visit), (KEPT, visit), (ATTENDED, about_key(key)))
    is_known = VISITS.get(context.state, visit) is not None or any(
        fact.stands(context.state, context.time_ms, context.sender, about) for fact, about in facts
    )
    if is_known:
        raise SLIP_USED(visit.hex())


def _require_pledged(
    body: Book, visit: bytes, offer: Offered, until_ms: int, context: OperationContext
) -> None:
    if offer.currency is None:
        return
    about = pledge(offer.currency, context.sender, offer.fee, OWED.name, visit, pledged_until_ms(until_ms))
    PLEDGED.use_up(context, body.payer or context.sender, about, NOT_PLEDGED)


def _join(body: Join, context: OperationContext) -> None:
    visit = _known(body.visit, context)
    is_patient = body.side == "patient"
    _require_word(body, "visit.join", visit.key if is_patient else visit.desk, context)
    if visit.state != "booked" or context.time_ms >= visit.until_ms:
        raise CLOSED(f"{STATES[visit.state]}; its time ends at {visit.until_ms} ms")
    if context.time_ms < visit.opens_ms:
        raise NOT_YET(f"from {visit.opens_ms} ms on")
    if (visit.patient_ms if is_patient else visit.clinician_ms) is not None:
        return
    require_form(context.state, visit.clinic, body.form)
    require_able(context.state, _offer_of(visit, context), visit.region, context.time_ms)
    if is_patient:
        joined = msgspec.structs.replace(visit, patient_ms=context.time_ms, form=body.form)
    else:
        joined = msgspec.structs.replace(visit, clinician_ms=context.time_ms)
    _keep(body.visit, joined, context)


def _end(body: End, context: OperationContext) -> None:
    visit = _own(body.visit, context)
    _require_word(body, "visit.end", visit.desk, context)
    if visit.state != "booked" or context.time_ms >= visit.until_ms + SAY_MS:
        raise CLOSED(f"{STATES[visit.state]}; its time ends at {visit.until_ms} ms")
    if body.missed:
        _require_missed(visit, context)
        _finish(body.visit, visit, "missed", context)
        return
    if visit.patient_ms is None or visit.clinician_ms is None:
        raise NOT_JOINED(f"{'the patient' if visit.patient_ms is None else 'the clinician'} has not")
    _keep(body.visit, msgspec.structs.replace(visit, state="ended", said_ms=context.time_ms), context)


def _require_missed(visit: Visit, context: OperationContext) -> None:
    """The patient could have come, and did not, and the clinician waited."""
    if visit.patient_ms is not None:
        raise CLOSED("the patient has joined")
    if visit.clinician_ms is None:
        raise NOT_JOINED("the clinician has not")
    waited_ms = max(visit.from_ms, visit.clinician_ms) + WAIT_MS
    if waited_ms > min(context.time_ms, visit.until_ms):
        raise NOBODY_WAITED(f"the ten minutes end at {waited_ms} ms")
    _require_open_to_patient(visit, context)


def _require_open_to_patient(visit: Visit, context: OperationContext) -> None:
    """Who would be refused at the door, or has to read another form first, has not stayed away."""
    require_form(context.state, visit.clinic, visit.form)
    require_able(
        context.state, _offer_of(visit, context), visit.region, min(context.time_ms, visit.until_ms - 1)
    )


def _confirm(body: Confirm, context: OperationContext) -> None:
    visit = _known(body.visit, context)
    _require_word(body, "visit.confirm", visit.key, context)
    if visit.state not in ("disputed", "ended") or context.time_ms >= pledged_until_ms(visit.until_ms):
        raise CLOSED(STATES[visit.state])
    _finish(body.visit, visit, "kept", context)


def _object(body: Object, context: OperationContext) -> None:
    visit = _known(body.visit, context)
    _require_word(body, "visit.object", visit.key, context)
    if visit.state != "ended" or visit.said_ms is None:
        raise CLOSED(STATES[visit.state])
    if context.time_ms >= visit.said_ms + OBJECT_MS:
        raise CLOSED(f"the day to object ended at {visit.said_ms + OBJECT_MS} ms")
    _keep(body.visit, msgspec.structs.replace(visit, state="disputed"), context)


def _settle(body: Settle, context: OperationContext) -> None:
    visit = _own(body.visit, context)
    if visit.settled or context.time_ms >= pledged_until_ms(visit.until_ms):
        raise CLOSED("it is settled" if visit.settled else f"since {pledged_until_ms(visit.until_ms)} ms")
    match visit.state:
        case "kept" | "missed":
            _finish(body.visit, visit, visit.state, context)
        case "ended" if visit.said_ms is not None:
            if context.time_ms < visit.said_ms + OBJECT_MS:
                raise NOT_YET(f"from {visit.said_ms + OBJECT_MS} ms on")
            _finish(body.visit, visit, "kept", context)
        case _:
            raise CLOSED(STATES[visit.state])


def _cancel(body: Cancel, context: OperationContext) -> None:
    visit = _known(body.visit, context)
    if body.act is None:
        if visit.clinic != context.sender:
            raise NOT_THE_CLINIC(visit.clinic.hex())
        if visit.state not in ("booked", "disputed", "ended"):
            raise CLOSED(STATES[visit.state])
    else:
        _require_word(body, "visit.cancel", visit.key, context)
        if visit.state != "booked":
            raise CLOSED(STATES[visit.state])
        if context.time_ms >= visit.from_ms:
            raise BEGUN(f"at {visit.from_ms} ms")
        if _is_late(visit, context):
            _finish(body.visit, visit, "missed", context)
            return
    offer = OFFERS.get(context.state, visit.offer)
    if offer is not None:
        free = _with_place(offer, visit.place, None)
        cancelled = [*offer.cancelled, body.visit][-PLACES_MAX:]
        OFFERS.put(context.state, msgspec.structs.replace(free, cancelled=cancelled), visit.offer)
    closed = msgspec.structs.replace(
        visit, state="cancelled", closes_ms=min(context.time_ms, visit.closes_ms)
    )
    _keep(body.visit, closed, context)


def _is_late(visit: Visit, context: OperationContext) -> bool:
    """Whether the fee is owed by whoever cancels now: not for a visit that the patient could not have."""
    offer = _offer_of(visit, context)
    if not offer.fee or context.time_ms < visit.from_ms - offer.notice_ms:
        return False
    try:
        _require_open_to_patient(visit, context)
    except Refused:
        return False
    return True


def _clear(body: Clear, context: OperationContext) -> None:
    state, is_any = context.state, False
    for one in body.ids:
        visit, offer = VISITS.get(state, one), OFFERS.get(state, one)
        if visit is not None and context.time_ms >= visit.until_ms + KEPT_MS:
            state.delete(VISITS.key(one))
            is_any = True
        if offer is not None and context.time_ms >= offer.until_ms + KEPT_MS:
            context.charge(DROP_WEIGHT)
            _free_hours(one, offer, context)
            DAYS.remove(context, one, offer.clinic, day_key(offer.from_ms))
            state.delete(OFFERS.key(one))
            is_any = True
    if not is_any:
        raise STANDS()


# --- inside ---------------------------------------------------------------------------------------------------------


def _region_key(region: str) -> bytes:
    return region.encode().ljust(6, b"\x00")


def _offered(identifier: bytes, context: OperationContext) -> Offered:
    """An offer of the sender's."""
    offer = OFFERS.get(context.state, identifier)
    if offer is None:
        raise UNKNOWN(identifier.hex())
    if offer.clinic != context.sender:
        raise NOT_THE_CLINIC(offer.clinic.hex())
    return offer


def _offer_of(visit: Visit, context: OperationContext) -> Offered:
    offer = OFFERS.get(context.state, visit.offer)
    if offer is None:
        raise UNKNOWN(visit.offer.hex())
    return offer


def _known(identifier: bytes, context: OperationContext) -> Visit:
    visit = VISITS.get(context.state, identifier)
    if visit is None:
        raise UNKNOWN(identifier.hex())
    return visit


def _own(identifier: bytes, context: OperationContext) -> Visit:
    visit = _known(identifier, context)
    if visit.clinic != context.sender:
        raise NOT_THE_CLINIC(visit.clinic.hex())
    return visit


def _require_word(
    body: Join | End | Confirm | Object | Cancel, operation: str, key: bytes, context: OperationContext
) -> None:
    """The visit's states let nothing through twice: no act need be remembered."""
    if body.act is not None:
        bare = msgspec.structs.replace(body, act=None)
        carried.require(body.act, operation, bare, key, context, once=False)


def _finish(
    identifier: bytes, visit: Visit, state: Literal["kept", "missed"], context: OperationContext
) -> None:
    """The visit is kept or missed, and the clinic's facts say so: another sender's would be another's."""
    is_own = context.sender == visit.clinic
    if is_own:
        offer = _offer_of(visit, context)
        if offer.fee:
            OWED.make(context, identifier, pledged_until_ms(visit.until_ms), CLOSED)
        if state == "kept":
            for fact, about in ((KEPT, identifier), (ATTENDED, about_key(visit.key))):
                fact.make(context, about, context.time_ms + RELIED_MS, CLOSED)
    _keep(identifier, msgspec.structs.replace(visit, state=state, settled=is_own), context)


def _with_place(offer: Offered, place: int, by: bytes | None) -> Offered:
    places = [by if number == place else one for number, one in enumerate(offer.places)]
    return msgspec.structs.replace(offer, places=places)


def _free_hours(identifier: bytes, offer: Offered, context: OperationContext) -> None:
    """They are the practitioner's again."""
    state, day = context.state, day_key(offer.from_ms)
    busy = BUSY.get(state, offer.practitioner, day)
    spans = [one for one in ([] if busy is None else busy.spans) if one.offer != identifier]
    if spans:
        BUSY.put(state, Busy(spans), offer.practitioner, day)
    else:
        state.delete(BUSY.key(offer.practitioner, day))


def _keep(identifier: bytes, visit: Visit, context: OperationContext) -> None:
    VISITS.put(context.state, visit, identifier)
    told = Changed(identifier, visit.state, visit.patient_ms is not None, visit.clinician_ms is not None)
    CHANGED.emit(context, [identifier, visit.clinic], told)


CONTRACT: Final = Contract(
    name="visit",
    operations=(
        OperationSpec("visit.permit", Permit, _permit, rank=Rank.TAKES_RIGHTS),
        OperationSpec("visit.form", UseForm, _form),
        OperationSpec("visit.offer", Offer, _offer),
        OperationSpec("visit.withdraw", Withdraw, _withdraw, rank=Rank.TAKES_RIGHTS),
        OperationSpec("visit.book", Book, _book, quota=Quota.CARE, from_home=True),
        OperationSpec("visit.join", Join, _join, quota=Quota.CARE, from_home=True),
        OperationSpec("visit.end", End, _end, quota=Quota.CARE),
        OperationSpec("visit.confirm", Confirm, _confirm, quota=Quota.CARE, from_home=True),
        OperationSpec("visit.object", Object, _object, quota=Quota.CARE, from_home=True),
        OperationSpec("visit.settle", Settle, _settle, quota=Quota.CARE),
        OperationSpec("visit.cancel", Cancel, _cancel, quota=Quota.CARE, from_home=True),
        OperationSpec("visit.clear", Clear, _clear, quota=Quota.NEVER_REFUSED),
    ),
    slots=(PERMITS, FORMS, BUSY, DAYS.slot, OFFERS, VISITS),
    events=(HOURS, CHANGED),
    refusals=(
        BAD_HOURS,
        BEGUN,
        CLOSED,
        FORM_OUT_OF_DATE,
        NOBODY_WAITED,
        NOT_JOINED,
        NOT_LICENSED,
        NOT_PERMITTED,
        NOT_PLEDGED,
        NOT_THE_CLINIC,
        NOT_YET,
        OVERLAPPING,
        PERMITTED_BY_ANOTHER,
        SLIP_USED,
        STANDS,
        TAKEN,
        TOO_MANY,
        UNKNOWN,
    ),
    letters=(LETTER,),
    rooms=(ROOM,),
)
