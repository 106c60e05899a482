"""Accounts of institutions and of their programmes, in whole minor units of a currency for which its issuer stands.

Money begins with the issuer. What it pays out is *out*, and what comes back to it is not any more; at any moment all
balances and holds together are what is out. Whatever moves money ends in `_book`, which takes changes that add up to
zero and nothing else.

A *hold* is money that left a balance and has not arrived. Its rule says on whose word it goes on: the payer's, the
receiver's, that of a fact that another application makes, or that of a key. What is left at its end goes back. Held on
the word of a key, it is a voucher: people have no account, which would show whom they pay month by month.

Some of a voucher can be *pledged*: it waits for a receiver until that one has a fact, or until the pledge is over. Then
it is the voucher's again by itself: what is over is read as over, and nobody has to sweep.

A programme can be *bound* when it begins. Its money leaves as vouchers alone, which people earn by facts of one kind
and spend at the places that it named.

An account counts its entries, the issuer's too, and every entry is an event with its number: a statement that lacks one
shows it.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal, NamedTuple

import msgspec

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    PAID,
    PLEDGED,
    Contract,
    EventKind,
    ExpiringList,
    FactKind,
    OperationSpec,
    Quota,
    Refusal,
    application_slot,
    carried,
    fields,
    grant,
    identity,
    meant_for,
    payment,
    pledge,
    programme_of as programme_of,
)
from consilium.ledger.api import OperationContext, Tag, codec

AMOUNT_MAX: Final = codec.UINT_MAX
PARTS_MAX: Final = 64
DIGITS_MAX: Final = 4
NAME_CHARS_MAX: Final = 64
CURRENCIES_MAX: Final = 256
"""Of all issuers together."""
CODES_MAX: Final = 16
"""Currencies of one issuer."""
PROGRAMMES_MAX: Final = 128
"""Of one institution."""
LIFETIME_MS_MAX: Final = 10 * 366 * DAY_MS
LISTED_MS: Final = 366 * DAY_MS
"""After its end, so long a programme stands in the list of its institution: something may be left in it."""
PAID_MS: Final = 30 * DAY_MS
"""So long an application can rely on a payment."""
PLEDGES_MAX: Final = 8
"""Of one voucher, at a time."""
PLACES_MAX: Final = 128
"""Where the vouchers of one programme are taken."""
PLACES_TOLD: Final = 4
"""So many of them are named to whoever shows a voucher elsewhere."""
PART_WEIGHT: Final = 60
"""Looking at who gets a part of a transfer, and two entries."""
PLACE_WEIGHT: Final = 10
"""Looking at an institution that takes vouchers."""

_CURRENCY: Final = Tag("consilium/currency/1")

MONEY: Final = fields.Why("a sum between institutions: every node checks that nothing appears or vanishes")
CURRENCY: Final = fields.Why("whose money it is: its issuer answers for it")
ENTRY: Final = fields.Why("numbers the entries of an account: a missing one must be seen")
AWAITED: Final = fields.Why("which fact the money waits for: every node checks that it came")

Amount = Annotated[int, msgspec.Meta(ge=1, le=AMOUNT_MAX), MONEY]
Balance = Annotated[int, msgspec.Meta(ge=0, le=AMOUNT_MAX), MONEY]
Code = Annotated[str, msgspec.Meta(min_length=3, max_length=3, pattern=r"^[A-Z]{3}\Z"), CURRENCY]
Digits = Annotated[int, msgspec.Meta(ge=0, le=DIGITS_MAX), CURRENCY]
Currency = Annotated[codec.Bytes16, CURRENCY]
Holder = Annotated[codec.Bytes16, fields.Why("an institution or a programme: people have no account")]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX), fields.PUBLISHED]
FactName = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX), AWAITED]
Places = Annotated[
    list[codec.Bytes16],
    msgspec.Meta(min_length=1, max_length=PLACES_MAX),
    fields.Why("which institutions take the programme's vouchers: every node refuses them elsewhere"),
]
Lifetime = Annotated[int, msgspec.Meta(ge=DAY_MS, le=LIFETIME_MS_MAX), fields.PERIOD]
Rule = Literal["fact", "key", "payer", "receiver"]
"""On whose word held money goes on."""


# --- bodies ---------------------------------------------------------------------------------------------------------


class Open(codec.Wire, frozen=True):
    """`accounts.open`: by an institution with the role `issuer`, a currency for which it stands: how many digits its
    minor unit has, and its code of ISO 4217. At most `limit` is out at a time; said again, with another limit."""

    digits: Digits
    code: Code
    limit: Balance


class Start(codec.Wire, frozen=True):
    """`accounts.start`: by an institution, a programme with an account and an end: then what is left can only go back
    to the institution. Its id follows from both (`programme_of`). Said again, with another end."""

    name: Name
    until_ms: fields.Instant


class Part(codec.Wire, frozen=True):
    """What one receiver gets. `proof` names the payment for an application that relies on it."""

    to: Holder
    amount: Amount
    proof: fields.Id | None


class Transfer(codec.Wire, frozen=True):
    """`accounts.transfer`: by the institution whose account `source` is. All receivers get their part, or none does."""

    currency: Currency
    source: Holder
    parts: Annotated[list[Part], msgspec.Meta(min_length=1, max_length=PARTS_MAX), fields.PARTS]


class Awaited(codec.Wire, frozen=True):
    """A fact for which held money waits: its kind, who makes it, and what it is about. Unless that is the receiver, it
    is made for the receiver (`facts.meant_for`)."""

    name: FactName
    maker: fields.Who
    subject: fields.Id


class Hold(codec.Wire, frozen=True):
    """`accounts.hold`: by the institution whose account `source` is. The money is for `to`, or for whom `key` names.
    Before `until_ms` only the receiver gives it back. With a fact that the receiver makes, others can rely on it
    (`PLEDGED` in `kernel.payments`)."""

    hold: fields.Id
    currency: Currency
    source: Holder
    amount: Amount
    rule: Annotated[Rule, fields.CLOSED]
    to: Holder | None
    key: fields.SigningKey | None
    fact: Annotated[Awaited | None, fields.PARTS]
    until_ms: fields.Instant


class Take(codec.Wire, frozen=True):
    """`accounts.take`: by whoever the hold's rule lets, before its end. So much goes to the receiver, and the rest
    stays held. With a fact all of it goes; with a key it goes to the institution that hands in its word."""

    hold: fields.Id
    amount: Amount
    proof: fields.Id | None
    act: Annotated[carried.CarriedAct, fields.PROOF] | None


class Release(codec.Wire, frozen=True):
    """`accounts.release`: by the receiver, or once the hold is over by anybody: what is left goes back."""

    hold: fields.Id


class Pledge(codec.Wire, frozen=True):
    """`accounts.pledge`: by whoever has a voucher, handed in by any member: so much of it waits for `to`, who gets it
    once there is the fact. At `until_ms` it is the voucher's again. Others can rely on it, as on a hold of the
    receiver's. Said again meanwhile, it changes nothing."""

    hold: fields.Id
    to: Holder
    amount: Amount
    fact: Annotated[Awaited, fields.PARTS]
    until_ms: fields.Instant
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Collect(codec.Wire, frozen=True):
    """`accounts.collect`: by the receiver of what is pledged, before its end, with the fact about `subject`."""

    hold: fields.Id
    subject: fields.Id


class Waive(codec.Wire, frozen=True):
    """`accounts.waive`: by the receiver of what is pledged: it is the voucher's again at once."""

    hold: fields.Id
    subject: fields.Id


class Bind(codec.Wire, frozen=True):
    """`accounts.bind`: by an institution, a programme whose money leaves only as vouchers: whoever has a fact of the
    kind `fact` earns one. It is taken at `places` alone, for `lifetime_ms` and to the end of that day (UTC). Said
    again, with further places, but not the institution itself, a later end, or another lifetime for new vouchers."""

    name: Name
    until_ms: fields.Instant
    fact: FactName
    places: Places
    lifetime_ms: Lifetime


class Grant(codec.Wire, frozen=True):
    """`accounts.grant`: by anybody, before the programme's end, once there is the fact in its name that somebody earned
    it. So much of its money becomes a voucher, on the word of `key`, which signs this."""

    programme: Holder
    currency: Currency
    voucher: fields.Id
    key: fields.SigningKey
    amount: Amount
    act: Annotated[carried.CarriedAct, fields.PROOF]


# --- state and events -----------------------------------------------------------------------------------------------


class Issued(codec.Wire, frozen=True):
    """A currency. `out` is what its issuer owes to all who have some, after so many entries."""

    issuer: fields.Who
    code: Code
    digits: Digits
    limit: Balance
    out: Balance
    entries: Annotated[codec.Uint, ENTRY]


class Listed(codec.Wire, frozen=True):
    """A currency in the list of all: its id follows from this (`currency_of`)."""

    issuer: fields.Who
    code: Code


class Currencies(codec.Wire, frozen=True):
    """All that were opened, oldest first: who has to find one must not search."""

    listed: Annotated[list[Listed], msgspec.Meta(max_length=CURRENCIES_MAX), fields.PARTS]


class Programme(codec.Wire, frozen=True):
    """A programme of an institution."""

    owner: fields.Who
    name: Name
    until_ms: fields.Instant


class Account(codec.Wire, frozen=True):
    """What a holder has of a currency, which are the key, after so many entries."""

    balance: Balance
    entries: Annotated[codec.Uint, ENTRY]


class Bound(codec.Wire, frozen=True):
    """How people earn a programme's money, and where they spend it."""

    fact: FactName
    places: Places
    lifetime_ms: Lifetime


class Pledged(codec.Wire, frozen=True):
    """So much of a voucher waits for somebody, until then."""

    to: Holder
    amount: Amount
    fact: Annotated[Awaited, fields.PARTS]
    until_ms: fields.Instant


class Held(codec.Wire, frozen=True):
    """A hold, with what is left of it, and what of that is pledged or was."""

    currency: Currency
    source: Holder
    amount: Amount
    rule: Annotated[Rule, fields.CLOSED]
    to: Holder | None
    key: fields.SigningKey | None
    fact: Annotated[Awaited | None, fields.PARTS]
    until_ms: fields.Instant
    pledges: Annotated[list[Pledged], msgspec.Meta(max_length=PLEDGES_MAX), fields.PARTS]


class Booked(codec.Wire, frozen=True):
    """The data of `accounts.booked`: an entry of an account, its number, and the balance before and after it; of the
    currency's issuer, what is out. `other` is whom it came from or went to, or None for whom a key names. `hold` is the
    hold, if there is one, from which it may have come `back`; `proof` is the payment's name."""

    currency: Currency
    holder: Holder
    entry: Annotated[codec.Uint, ENTRY]
    before: Balance
    after: Balance
    other: Holder | None
    hold: fields.Id | None
    back: Annotated[bool, fields.CLOSED]
    proof: fields.Id | None


class HoldChanged(codec.Wire, frozen=True):
    """The data of `accounts.held`: so much is left of a hold."""

    hold: fields.Id
    left: Balance


# --- refusals -------------------------------------------------------------------------------------------------------

BAD_HOLD: Final = Refusal(
    "accounts.bad_hold",
    "The hold's rule does not fit who gets the money, or it ends in the past or too far ahead.",
    "Name a receiver; for a rule with a key or a fact, that too. A hold lasts ten years at most.",
)
HOLD_OVER: Final = Refusal(
    "accounts.hold_over", "The hold is over.", "What is left goes back: `consilium accounts release`."
)
HOLD_STANDS: Final = Refusal(
    "accounts.hold_stands",
    "The hold is not over, and only its receiver can give it back before.",
    "Wait for its end, or ask the receiver.",
)
HOLD_TAKEN: Final = Refusal(
    "accounts.hold_taken",
    "A hold has this id already.",
    "Look at it: it may be this very one. Else draw another id.",
)
LIMIT_REACHED: Final = Refusal(
    "accounts.limit_reached",
    "The issuer would stand for more of its currency than it said.",
    "Ask the issuer to raise its limit (`consilium accounts open`).",
)
MORE_THAN_HELD: Final = Refusal(
    "accounts.more_than_held", "Less than that is left of the hold.", "Take what is left."
)
NO_ACCOUNT: Final = Refusal(
    "accounts.no_account",
    "Only institutions that are members, and programmes that have not ended, get money.",
    "Name one of these. People get vouchers: `consilium accounts give`.",
)
NOT_A_PLACE: Final = Refusal(
    "accounts.not_a_place",
    "The voucher was earned, and its programme named other institutions that take it.",
    "Show it at one of these: `consilium accounts show` lists them.",
)
NOT_ENOUGH: Final = Refusal(
    "accounts.not_enough", "The account has less than that.", "The message says how much there is."
)
NOT_PLEDGED: Final = Refusal(
    "accounts.not_pledged",
    "Nothing of this voucher waits for you and this thing, or not any more.",
    "Look at what waits for you: `consilium accounts holds`.",
)
NOT_THE_HOLDER: Final = Refusal(
    "accounts.not_the_holder", "The account is another institution's.", "Ask that institution."
)
NOT_YOURS_TO_TAKE: Final = Refusal(
    "accounts.not_yours_to_take",
    "Somebody else decides when this money goes on.",
    "Look at it (`consilium accounts holds`): it says on whose word the money goes on.",
)
PLEDGED_ALREADY: Final = Refusal(
    "accounts.pledged_already",
    "Money waits for the same thing already, or eight things wait for a part of this voucher.",
    "Look at it (`consilium accounts holds`): it may be this very one. What is over is free by itself.",
)
PROGRAMME_BOUND: Final = Refusal(
    "accounts.programme_bound",
    "The programme's money is for people who earn it, and leaves in no other way before the programme's end.",
    "Pay from another account. What is left at the end goes back to the institution.",
)
PROGRAMME_OVER: Final = Refusal(
    "accounts.programme_over",
    "The programme has ended, or would in the past or too far ahead.",
    "What is left of it goes back to its institution. A programme lasts ten years at most.",
)
PROMISED: Final = Refusal(
    "accounts.promised",
    "A programme is bound when it begins, or never; and what a bound one promised, it keeps.",
    "Name all of its places and the same kind of fact, and no earlier end. For other rules begin another programme.",
)
PROVED_ALREADY: Final = Refusal(
    "accounts.proved_already", "A payment has this name already.", "Draw another name for each payment."
)
TOO_MANY: Final = Refusal(
    "accounts.too_many",
    "There is no room for another: a network has 256 currencies, an issuer 16, an institution 128 programmes.",
    "Use one that there is. A programme leaves the list a year after its end.",
)
UNKNOWN_CURRENCY: Final = Refusal(
    "accounts.unknown_currency",
    "Nobody has opened this currency, or with other digits.",
    "`consilium accounts currencies` lists those that there are.",
)
UNKNOWN_HOLD: Final = Refusal(
    "accounts.unknown_hold", "There is no such hold, or nothing is left of it.", "Look at the statement."
)
UNSEEN: Final = Refusal(
    "accounts.unseen", "What the money waits for has not happened, or served already.", "Wait until it has."
)

CURRENCIES: Final = application_slot("accounts", "currencies", (ID_BYTES,), Issued, 80)
LISTED: Final = application_slot("accounts", "listed", (), Currencies, 8 * 1024)
PROGRAMMES: Final = application_slot("accounts", "programmes", (ID_BYTES,), Programme, 320)
OWN: Final = ExpiringList("accounts", "own", (ID_BYTES,), PROGRAMMES_MAX, TOO_MANY)
"""The programmes of an institution."""
BOUND: Final = application_slot("accounts", "bound", (ID_BYTES,), Bound, 4 * 1024)
"""By programme."""
ACCOUNTS: Final = application_slot("accounts", "accounts", (ID_BYTES, ID_BYTES), Account, 24)
HOLDS: Final = application_slot("accounts", "holds", (ID_BYTES,), Held, 3 * 1024 + 512)
BOOKED: Final = EventKind("accounts.booked", Booked)
HELD: Final = EventKind("accounts.held", HoldChanged)


# --- questions others ask -------------------------------------------------------------------------------------------


def currency_of(issuer: bytes, code: str) -> bytes:
    """The id of an issuer's currency (16 bytes): there is one of each code."""
    return bytes(_CURRENCY.digest(issuer, code.encode())[:ID_BYTES])


def waiting(held: Held, time_ms: int) -> list[Pledged]:
    """What of a voucher waits for somebody at that block time. The rest is free."""
    return [one for one in held.pledges if time_ms < one.until_ms]


def free(held: Held, time_ms: int) -> int:
    """How much of a hold nobody else waits for at that block time, in minor units."""
    return held.amount - sum(one.amount for one in waiting(held, time_ms))


# --- handlers -------------------------------------------------------------------------------------------------------


def _open(body: Open, context: OperationContext) -> None:
    identity.require_role(context.state, context.sender, identity.ISSUER)
    currency = currency_of(context.sender, body.code)
    known = CURRENCIES.get(context.state, currency)
    if known is None:
        _list(Listed(context.sender, body.code), context)
        known = Issued(context.sender, body.code, body.digits, 0, 0, 0)
    if known.digits != body.digits:
        raise UNKNOWN_CURRENCY(f"{body.code} has {known.digits} digits for good")
    if known.out > body.limit:
        raise LIMIT_REACHED(f"{known.out} are out")
    CURRENCIES.put(context.state, msgspec.structs.replace(known, limit=body.limit), currency)


def _start(body: Start, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    programme = programme_of(context.sender, body.name)
    if BOUND.get(context.state, programme) is not None:
        raise PROMISED("it is bound")
    _begin(context, programme, body.name, body.until_ms)


def _transfer(body: Transfer, context: OperationContext) -> None:
    back_to = _require_holder(body.source, context)
    for part in body.parts:
        context.charge(PART_WEIGHT)
        if back_to is not None and part.to != back_to:
            raise PROGRAMME_OVER("what is left goes back to its institution")
        _require_receiver(part.to, context)
        gone = Change(body.source, -part.amount, part.to, part.proof)
        come = Change(part.to, part.amount, body.source, part.proof)
        _book(context, body.currency, (gone, come))
        _prove(context, body.currency, part.to, part.amount, part.proof)


def _hold(body: Hold, context: OperationContext) -> None:
    if _require_holder(body.source, context) is not None:
        raise PROGRAMME_OVER("what is left goes back to its institution")
    if HOLDS.get(context.state, body.hold) is not None:
        raise HOLD_TAKEN(body.hold.hex())
    fits = (body.to is None, body.key is None, body.fact is None) == _LEFT_OUT[body.rule]
    if not fits or not context.time_ms < body.until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise BAD_HOLD(f"{body.rule}, until {body.until_ms} ms")
    if body.to is not None:
        _require_receiver(body.to, context)
        if body.fact is not None:
            waits = Pledged(body.to, body.amount, body.fact, body.until_ms)
            _promise(context, body.currency, waits, context.sender)
    held = Held(
        body.currency, body.source, body.amount, body.rule, body.to, body.key, body.fact, body.until_ms, []
    )
    _book(context, body.currency, (Change(body.source, -body.amount, body.to),), body.hold, body.amount)
    _keep(context, body.hold, held)


def _take(body: Take, context: OperationContext) -> None:
    held = _held(body.hold, context)
    if context.time_ms >= held.until_ms:
        raise HOLD_OVER(f"it ended at {held.until_ms} ms")
    there = free(held, context.time_ms)
    if body.amount > there:
        more = f", and {held.amount - there} minor units wait for others" if there < held.amount else ""
        raise MORE_THAN_HELD(f"{there} minor units are left{more}")
    to = _receiver(body, held, context)
    _require_receiver(to, context)
    _lessen(context, body.hold, held, Change(to, body.amount, held.source, body.proof))
    _prove(context, held.currency, to, body.amount, body.proof)


def _release(body: Release, context: OperationContext) -> None:
    held = _held(body.hold, context)
    is_receiver = held.to is not None and _speaks_for(held.to, context)
    if not is_receiver and context.time_ms < held.until_ms:
        raise HOLD_STANDS(f"until {held.until_ms} ms")
    if held.to is not None and held.fact is not None:
        waited = Pledged(held.to, held.amount, held.fact, held.until_ms)
        _unpromise(context, held.currency, waited, _owner(held.source, context))
    _lessen(context, body.hold, held, Change(held.source, held.amount, held.to, back=True))


def _pledge(body: Pledge, context: OperationContext) -> None:
    held = _held(body.hold, context)
    if held.key is None:
        raise NOT_YOURS_TO_TAKE("it is no voucher")
    pledged = Pledged(body.to, body.amount, body.fact, body.until_ms)
    if pledged in waiting(held, context.time_ms):
        return  # somebody handed this in alone, without what relies on it
    bare = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "accounts.pledge", bare, held.key, context, once=True)
    if not context.time_ms < body.until_ms <= held.until_ms:
        raise HOLD_OVER(
            f"the voucher lasts until {held.until_ms} ms, and this would wait until {body.until_ms} ms"
        )
    _require_receiver(body.to, context)
    _require_place(held, body.to, context)
    others, there = waiting(held, context.time_ms), free(held, context.time_ms)
    if len(others) >= PLEDGES_MAX or any(one.fact.subject == body.fact.subject for one in others):
        raise PLEDGED_ALREADY(f"{len(others)} of {PLEDGES_MAX} parts wait for something")
    if body.amount > there:
        raise MORE_THAN_HELD(f"{there} minor units are free")
    receiver = _owner(body.to, context)
    if not PLEDGED.stands(context.state, context.time_ms, receiver, _promise_of(held.currency, pledged)):
        _promise(context, held.currency, pledged, receiver)  # else another's money waits for the same
    _keep(context, body.hold, msgspec.structs.replace(held, pledges=[*others, pledged]), pledged)


def _collect(body: Collect, context: OperationContext) -> None:
    pledged, held = _pledged(body.hold, body.subject, context)
    _require_receiver(pledged.to, context)
    _use_up(pledged.fact, context)
    _lessen(context, body.hold, held, Change(pledged.to, pledged.amount, held.source), pledged)


def _waive(body: Waive, context: OperationContext) -> None:
    pledged, held = _pledged(body.hold, body.subject, context)
    _unpromise(context, held.currency, pledged, context.sender)
    _keep(context, body.hold, held, pledged)


def _bind(body: Bind, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    programme = programme_of(context.sender, body.name)
    known, bound = PROGRAMMES.get(context.state, programme), BOUND.get(context.state, programme)
    places: list[bytes] = [] if bound is None else bound.places
    if known is not None:
        if bound is None:
            raise PROMISED("it began without being bound")
        if bound.fact != body.fact or body.until_ms < known.until_ms:
            raise PROMISED(f"with {bound.fact}, until {known.until_ms} ms")
        if any(place not in body.places for place in places):
            raise PROMISED(f"at {len(places)} places")
        if context.sender in body.places and context.sender not in places:
            raise PROMISED("the institution itself is a place from the beginning, or never")
    for place in body.places:
        context.charge(PLACE_WEIGHT)
        if place not in places:
            _require_institution(place, context)
    _begin(context, programme, body.name, body.until_ms)
    BOUND.put(context.state, Bound(body.fact, body.places, body.lifetime_ms), programme)


def _grant(body: Grant, context: OperationContext) -> None:
    programme = PROGRAMMES.get(context.state, body.programme)
    bound = BOUND.get(context.state, body.programme)
    if programme is None or bound is None:
        raise NOT_THE_HOLDER("nobody earns money there")
    if context.time_ms >= programme.until_ms:
        raise PROGRAMME_OVER(f"it ended at {programme.until_ms} ms")
    bare = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "accounts.grant", bare, body.key, context, once=False)
    earned = grant(body.programme, body.currency, body.voucher, body.key, body.amount)
    FactKind(bound.fact).use_up(context, body.programme, earned, UNSEEN)
    if HOLDS.get(context.state, body.voucher) is not None:
        raise HOLD_TAKEN(body.voucher.hex())
    end = context.time_ms + bound.lifetime_ms
    last_ms = end + -end % DAY_MS
    held = Held(body.currency, body.programme, body.amount, "key", None, body.key, None, last_ms, [])
    gone = Change(body.programme, -body.amount, None)
    _book(context, body.currency, (gone,), body.voucher, body.amount)
    _keep(context, body.voucher, held)


# --- inside ---------------------------------------------------------------------------------------------------------

_LEFT_OUT: Final[dict[str, tuple[bool, bool, bool]]] = {
    "fact": (False, True, False),
    "key": (True, False, True),
    "payer": (False, True, True),
    "receiver": (False, True, True),
}
"""Whether `to`, `key` and `fact` are left out, for each rule."""


class Change(NamedTuple):
    """What is booked on one account: so much more, or less. `other` is whom it comes from or goes to."""

    holder: bytes
    amount: int
    other: bytes | None
    proof: bytes | None = None
    back: bool = False


def _list(one: Listed, context: OperationContext) -> None:
    known = LISTED.get(context.state)
    listed = [] if known is None else known.listed
    if len(listed) >= CURRENCIES_MAX or sum(other.issuer == one.issuer for other in listed) >= CODES_MAX:
        raise TOO_MANY(one.code)
    LISTED.put(context.state, Currencies([*listed, one]))


def _begin(context: OperationContext, programme: bytes, name: str, until_ms: int) -> None:
    """A programme of the sender, or another end for it."""
    if not context.time_ms < until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise PROGRAMME_OVER(f"at {until_ms} ms")
    OWN.add(context, programme, until_ms + LISTED_MS, context.sender)
    PROGRAMMES.put(context.state, Programme(context.sender, name, until_ms), programme)


def _promise(context: OperationContext, currency: bytes, one: Pledged, maker: bytes) -> None:
    """Let another application rely on it that the money waits, where nobody but the receiver makes the fact."""
    if one.fact.maker == _owner(one.to, context):
        PLEDGED.make(context, _promise_of(currency, one), one.until_ms, PLEDGED_ALREADY, maker=maker)


def _unpromise(context: OperationContext, currency: bytes, one: Pledged, maker: bytes) -> None:
    """The receiver gave it back: whoever has not relied on it yet does not any more."""
    subject = _promise_of(currency, one)
    if PLEDGED.stands(context.state, context.time_ms, maker, subject):
        PLEDGED.use_up(context, maker, subject, NOT_PLEDGED)


def _promise_of(currency: bytes, one: Pledged) -> bytes:
    return pledge(currency, one.to, one.amount, one.fact.name, one.fact.subject, one.until_ms)


def _pledged(hold: bytes, subject: bytes, context: OperationContext) -> tuple[Pledged, Held]:
    """What waits there for the sender and this thing; and the voucher as it is without."""
    held = _held(hold, context)
    pledges = waiting(held, context.time_ms)
    found = next((one for one in pledges if one.fact.subject == subject), None)
    if found is None or not _speaks_for(found.to, context):
        raise NOT_PLEDGED(subject.hex())
    others = [one for one in pledges if one != found]
    return found, msgspec.structs.replace(held, pledges=others)


def _receiver(body: Take, held: Held, context: OperationContext) -> bytes:
    """Who gets what is taken, where the rule lets this sender say so."""
    if held.rule == "key":
        if held.key is None or body.act is None or body.act.carrier is None:
            raise NOT_YOURS_TO_TAKE("the voucher's word is missing, or names nobody who may hand it in")
        bare = msgspec.structs.replace(body, act=None)
        is_part = body.amount < held.amount  # of the whole nothing is left that could be taken again
        carried.require(body.act, "accounts.take", bare, held.key, context, once=is_part)
        _require_place(held, context.sender, context)
        return context.sender
    decides = held.source if held.rule == "payer" else held.to
    if held.to is None or decides is None or not _speaks_for(decides, context):
        raise NOT_YOURS_TO_TAKE(f"the {'payer' if held.rule == 'payer' else 'receiver'} does")
    if held.fact is not None:
        if body.amount != held.amount:
            raise MORE_THAN_HELD(f"with a fact all of it goes: {held.amount} minor units")
        _use_up(held.fact, context)
    return held.to


def _use_up(fact: Awaited, context: OperationContext) -> None:
    is_own = fact.maker == context.sender
    subject = fact.subject if is_own else meant_for(context.sender, fact.subject)
    FactKind(fact.name).use_up(context, fact.maker, subject, UNSEEN)


def _lessen(
    context: OperationContext, hold: bytes, held: Held, change: Change, pledged: Pledged | None = None
) -> None:
    """Some held money, to an account; the hold is gone with the last of it."""
    _book(context, held.currency, (change,), hold, -change.amount)
    _keep(context, hold, msgspec.structs.replace(held, amount=held.amount - change.amount), pledged)


def _keep(context: OperationContext, hold: bytes, held: Held, pledged: Pledged | None = None) -> None:
    """Write a hold, and tell whom and what it is about: what waits for a fact is found by the thing that it is about.
    `pledged` is what of a voucher began to wait, or ends."""
    if held.amount:
        HOLDS.put(context.state, held, hold)
    else:
        context.state.delete(HOLDS.key(hold))
    to, fact = (held.to, held.fact) if pledged is None else (pledged.to, pledged.fact)
    about = None if fact is None else fact.subject
    told = dict.fromkeys(who for who in (held.source, to, about, hold) if who is not None)
    HELD.emit(context, list(told), HoldChanged(hold, held.amount))


def _book(
    context: OperationContext,
    currency: bytes,
    changes: tuple[Change, ...],
    hold: bytes | None = None,
    held: int = 0,
) -> None:
    """Change accounts, and what is held, by amounts that add up to zero."""
    if sum(one.amount for one in changes) + held:
        raise ValueError("the changes do not add up to zero")
    for one in changes:
        issued = CURRENCIES.get(context.state, currency)
        if issued is None:
            raise UNKNOWN_CURRENCY(currency.hex())
        if one.holder == issued.issuer:
            entry, before = issued.entries, issued.out
            after = _put_out(context, currency, issued, -one.amount)
        else:
            account = ACCOUNTS.get(context.state, currency, one.holder) or Account(0, 0)
            entry, before, after = account.entries, account.balance, account.balance + one.amount
            if after < 0:
                raise NOT_ENOUGH(f"there are {before} minor units")
            ACCOUNTS.put(context.state, Account(after, entry + 1), currency, one.holder)
        booked = Booked(currency, one.holder, entry, before, after, one.other, hold, one.back, one.proof)
        told = dict.fromkeys(who for who in (one.holder, one.other, hold) if who is not None)
        BOOKED.emit(context, list(told), booked)


def _put_out(context: OperationContext, currency: bytes, issued: Issued, amount: int) -> int:
    """So much more of a currency is out, or less. Returns how much that is."""
    out = issued.out + amount
    if amount > 0:
        identity.require_role(context.state, issued.issuer, identity.ISSUER)
        if out > issued.limit:
            raise LIMIT_REACHED(f"{issued.out} of {issued.limit} minor units are out")
    CURRENCIES.put(
        context.state, msgspec.structs.replace(issued, out=out, entries=issued.entries + 1), currency
    )
    return out


def _prove(context: OperationContext, currency: bytes, to: bytes, amount: int, name: bytes | None) -> None:
    """Let another application rely on a payment, once."""
    if name is not None:
        subject = payment(currency, to, amount, name)
        PAID.make(context, subject, context.time_ms + PAID_MS, PROVED_ALREADY)


def _held(hold: bytes, context: OperationContext) -> Held:
    known = HOLDS.get(context.state, hold)
    if known is None:
        raise UNKNOWN_HOLD(hold.hex())
    return known


def _owner(holder: bytes, context: OperationContext) -> bytes:
    """The holder itself, or the institution whose programme that is."""
    programme = PROGRAMMES.get(context.state, holder)
    return holder if programme is None else programme.owner


def _speaks_for(holder: bytes, context: OperationContext) -> bool:
    return context.sender == _owner(holder, context)


def _require_holder(holder: bytes, context: OperationContext) -> bytes | None:
    """That the sender decides about an account. Returns the only one to whom money can go from there, if the programme
    has ended."""
    if not _speaks_for(holder, context):
        raise NOT_THE_HOLDER(holder.hex())
    _require_institution(context.sender, context)
    programme = PROGRAMMES.get(context.state, holder)
    if programme is not None and context.time_ms >= programme.until_ms:
        return programme.owner
    if programme is not None and BOUND.get(context.state, holder) is not None:
        raise PROGRAMME_BOUND(f"until {programme.until_ms} ms")
    return None


def _require_place(held: Held, to: bytes, context: OperationContext) -> None:
    """That a voucher is taken there: one that was earned, only where its programme said."""
    bound = BOUND.get(context.state, held.source)
    if bound is not None and to not in bound.places:
        more = len(bound.places) - PLACES_TOLD
        told = ", ".join(one.hex() for one in bound.places[:PLACES_TOLD])
        raise NOT_A_PLACE(f"show it at {told}{f', or {more} others' if more > 0 else ''}")


def _require_receiver(to: bytes, context: OperationContext) -> None:
    programme = PROGRAMMES.get(context.state, to)
    if programme is not None and context.time_ms >= programme.until_ms:
        raise NO_ACCOUNT(f"the programme ended at {programme.until_ms} ms")
    _require_institution(to if programme is None else programme.owner, context)


def _require_institution(who: bytes, context: OperationContext) -> None:
    known = identity.IDENTITIES.get(context.state, who)
    is_institution = known is not None and known.kind == identity.INSTITUTION
    if not is_institution or identity.standing(context.state, who) is not None:
        raise NO_ACCOUNT(who.hex())


CONTRACT: Final = Contract(
    name="accounts",
    operations=(
        OperationSpec("accounts.open", Open, _open),
        OperationSpec("accounts.start", Start, _start),
        OperationSpec("accounts.transfer", Transfer, _transfer, quota=Quota.CARE),
        OperationSpec("accounts.hold", Hold, _hold),
        OperationSpec("accounts.take", Take, _take, quota=Quota.CARE),
        OperationSpec("accounts.release", Release, _release, quota=Quota.NEVER_REFUSED),
        OperationSpec("accounts.pledge", Pledge, _pledge, quota=Quota.CARE, from_home=True),
        OperationSpec("accounts.collect", Collect, _collect, quota=Quota.CARE),
        OperationSpec("accounts.waive", Waive, _waive, quota=Quota.NEVER_REFUSED),
        OperationSpec("accounts.bind", Bind, _bind),
        OperationSpec("accounts.grant", Grant, _grant, from_home=True),
    ),
    slots=(CURRENCIES, LISTED, PROGRAMMES, OWN.slot, BOUND, ACCOUNTS, HOLDS),
    events=(BOOKED, HELD),
    refusals=(
        BAD_HOLD,
        HOLD_OVER,
        HOLD_STANDS,
        HOLD_TAKEN,
        LIMIT_REACHED,
        MORE_THAN_HELD,
        NO_ACCOUNT,
        NOT_A_PLACE,
        NOT_ENOUGH,
        NOT_PLEDGED,
        NOT_THE_HOLDER,
        NOT_YOURS_TO_TAKE,
        PLEDGED_ALREADY,
        PROGRAMME_BOUND,
        PROGRAMME_OVER,
        PROMISED,
        PROVED_ALREADY,
        TOO_MANY,
        UNKNOWN_CURRENCY,
        UNKNOWN_HOLD,
        UNSEEN,
    ),
)
