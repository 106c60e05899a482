"""Accounts: balances of institutions and their programmes, in integer minor units of a currency that an issuer backs.

Money originates with the issuer. Payments from the issuer put it into circulation (`out`), and payments to the
issuer take it out. The sum of all balances and holds always equals the amount in circulation. Every movement goes
through `_book`, which accepts only changes that add up to zero.

A *hold* is money in escrow. Its rule says what authorises the payout: the payer, the receiver, an attestation
(*fact*) from another application, or a key. The remainder is refunded after expiry. A hold controlled by a key is a
*voucher*. Individuals use vouchers because an account would reveal whom they pay over time.

Part of a voucher can be *pledged*: it is reserved until the receiver has the awaited attestation or the pledge
expires. Expired pledges are ignored when they are read, so they need no clean-up.

A programme can be *bound* (restricted) when it starts. It then pays out only as vouchers, which are earned through
attestations of one kind and spent at the institutions that it lists.

Every account, including the issuer's, numbers its entries and emits each one as an event, so a gap in a statement
is detectable.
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
"""The maximum number of currencies across all issuers."""
CODES_MAX: Final = 16
"""The maximum number of currencies for one issuer."""
PROGRAMMES_MAX: Final = 128
"""The maximum number of programmes for one institution."""
LIFETIME_MS_MAX: Final = 10 * 366 * DAY_MS
LISTED_MS: Final = 366 * DAY_MS
"""How long an ended programme stays in its institution's list, because it may still have a balance."""
PAID_MS: Final = 30 * DAY_MS
"""How long another application can rely on the attestation of a payment."""
PLEDGES_MAX: Final = 8
"""The maximum number of active pledges on one voucher."""
PLACES_MAX: Final = 128
"""The maximum number of institutions that accept one programme's vouchers."""
PLACES_TOLD: Final = 4
"""How many accepting institutions the error names if a voucher is presented elsewhere."""
PART_WEIGHT: Final = 60
"""The execution cost of one part of a transfer: a receiver look-up and two entries."""
PLACE_WEIGHT: Final = 10
"""The execution cost of checking one institution that accepts vouchers."""

_CURRENCY: Final = Tag("consilium/currency/1")

MONEY: Final = fields.Why("an amount between institutions: every node checks that money is conserved")
CURRENCY: Final = fields.Why("identifies the currency and the issuer that backs it")
ENTRY: Final = fields.Why("numbers an account's entries so that a gap is detectable")
AWAITED: Final = fields.Why("the attestation that unlocks the money: every node checks that it exists")

Amount = Annotated[int, msgspec.Meta(ge=1, le=AMOUNT_MAX), MONEY]
Balance = Annotated[int, msgspec.Meta(ge=0, le=AMOUNT_MAX), MONEY]
Code = Annotated[str, msgspec.Meta(min_length=3, max_length=3, pattern=r"^[A-Z]{3}\Z"), CURRENCY]
Digits = Annotated[int, msgspec.Meta(ge=0, le=DIGITS_MAX), CURRENCY]
Currency = Annotated[codec.Bytes16, CURRENCY]
Holder = Annotated[codec.Bytes16, fields.Why("an institution or a programme: individuals have no accounts")]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX), fields.PUBLISHED]
FactName = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX), AWAITED]
Places = Annotated[
    list[codec.Bytes16],
    msgspec.Meta(min_length=1, max_length=PLACES_MAX),
    fields.Why("the institutions that accept the programme's vouchers: every node rejects them elsewhere"),
]
Lifetime = Annotated[int, msgspec.Meta(ge=DAY_MS, le=LIFETIME_MS_MAX), fields.PERIOD]
Rule = Literal["fact", "key", "payer", "receiver"]
"""What authorises the payout of a hold."""


# --- operation bodies -------------------------------------------------------------------------------------------------


class Open(codec.Wire, frozen=True):
    """`accounts.open`: an institution with the `issuer` role opens a currency, giving its ISO 4217 code and decimal
    places. At most `limit` can be in circulation. Repeating the operation changes the limit.
    """

    digits: Digits
    code: Code
    limit: Balance


class Start(codec.Wire, frozen=True):
    """`accounts.start`: an institution starts a programme with its own account.

    After `until_ms`, the balance can only return to the institution. The id is derived from the owner and the name
    (`programme_of`). Repeating the operation changes the end time.
    """

    name: Name
    until_ms: fields.Instant


class Part(codec.Wire, frozen=True):
    """One receiver's share of a transfer. `proof` is a payment reference that another application can rely on."""

    to: Holder
    amount: Amount
    proof: fields.Id | None


class Transfer(codec.Wire, frozen=True):
    """`accounts.transfer`: the institution that owns `source` pays all of the receivers atomically."""

    currency: Currency
    source: Holder
    parts: Annotated[list[Part], msgspec.Meta(min_length=1, max_length=PARTS_MAX), fields.PARTS]


class Awaited(codec.Wire, frozen=True):
    """The attestation that unlocks a hold: its kind, its maker and its subject.

    If the maker is not the receiver, the attestation must be addressed to the receiver (`facts.meant_for`).
    """

    name: FactName
    maker: fields.Who
    subject: fields.Id


class Hold(codec.Wire, frozen=True):
    """`accounts.hold`: the institution that owns `source` reserves money for `to`, or for the receiver that `key`
    later names. Before `until_ms`, only the receiver can refund it. If the receiver makes the awaited attestation,
    other applications can rely on the hold (`PLEDGED` in `kernel.payments`).
    """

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
    """`accounts.take`: the party that the hold's rule authorises pays `amount` to the receiver before expiry.

    The rest stays held. A hold that awaits an attestation is paid in full. A voucher pays the institution that
    submits its signature.
    """

    hold: fields.Id
    amount: Amount
    proof: fields.Id | None
    act: Annotated[carried.CarriedAct, fields.PROOF] | None


class Release(codec.Wire, frozen=True):
    """`accounts.release`: refund the remainder of a hold.

    The receiver can do this at any time, and any member can after expiry.
    """

    hold: fields.Id


class Pledge(codec.Wire, frozen=True):
    """`accounts.pledge`: the bearer reserves part of a voucher for `to`, who can collect it once the attestation
    exists. Any member can relay the operation. At `until_ms` the amount returns to the voucher. Other applications can
    rely on the pledge as on a hold. Repeating an active pledge has no effect.
    """

    hold: fields.Id
    to: Holder
    amount: Amount
    fact: Annotated[Awaited, fields.PARTS]
    until_ms: fields.Instant
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Collect(codec.Wire, frozen=True):
    """`accounts.collect`: the receiver collects a pledge before expiry, consuming the attestation about `subject`."""

    hold: fields.Id
    subject: fields.Id


class Waive(codec.Wire, frozen=True):
    """`accounts.waive`: the receiver gives up a pledge, and the amount returns to the voucher immediately."""

    hold: fields.Id
    subject: fields.Id


class Bind(codec.Wire, frozen=True):
    """`accounts.bind`: an institution starts a programme that pays out only as vouchers, each earned by an attestation
    of the kind `fact`. A voucher is accepted only at `places`, for `lifetime_ms` rounded up to the end of the day
    (UTC). Repeating the operation can add places (but not the institution itself), postpone the end, or change the
    lifetime of new vouchers.
    """

    name: Name
    until_ms: fields.Instant
    fact: FactName
    places: Places
    lifetime_ms: Lifetime


class Grant(codec.Wire, frozen=True):
    """`accounts.grant`: fund a voucher from a programme before it ends, consuming the attestation, made in the
    programme's name, that the voucher was earned. `key` controls the voucher and signs this operation. Any member can
    submit it.
    """

    programme: Holder
    currency: Currency
    voucher: fields.Id
    key: fields.SigningKey
    amount: Amount
    act: Annotated[carried.CarriedAct, fields.PROOF]


# --- state and events -----------------------------------------------------------------------------------------------


class Issued(codec.Wire, frozen=True):
    """A currency. `out` is the amount in circulation, which the issuer owes. `entries` counts the issuer's entries."""

    issuer: fields.Who
    code: Code
    digits: Digits
    limit: Balance
    out: Balance
    entries: Annotated[codec.Uint, ENTRY]


class Listed(codec.Wire, frozen=True):
    """An entry in the index of currencies. `currency_of` derives the currency's id from it."""

    issuer: fields.Who
    code: Code


class Currencies(codec.Wire, frozen=True):
    """The index of all currencies, oldest first, so that clients do not have to search for them."""

    listed: Annotated[list[Listed], msgspec.Meta(max_length=CURRENCIES_MAX), fields.PARTS]


class Programme(codec.Wire, frozen=True):
    """A programme: a named budget that belongs to an institution and has its own accounts."""

    owner: fields.Who
    name: Name
    until_ms: fields.Instant


class Account(codec.Wire, frozen=True):
    """An account's balance and number of entries, keyed by currency and holder."""

    balance: Balance
    entries: Annotated[codec.Uint, ENTRY]


class Bound(codec.Wire, frozen=True):
    """The terms of a restricted programme: how its vouchers are earned, where they are accepted and for how long."""

    fact: FactName
    places: Places
    lifetime_ms: Lifetime


class Pledged(codec.Wire, frozen=True):
    """An amount that is reserved for a receiver until an attestation is made or `until_ms` passes."""

    to: Holder
    amount: Amount
    fact: Annotated[Awaited, fields.PARTS]
    until_ms: fields.Instant


class Held(codec.Wire, frozen=True):
    """A hold, with its remaining amount and its pledges, some of which may have expired."""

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
    """The data of `accounts.booked`: a numbered account entry with the balance before and after it.

    For the issuer, the balance is the amount in circulation. `other` is the counterparty, or None for a voucher.
    `hold` is the related hold, if any, and `back` marks a refund from it. `proof` is the payment reference.
    """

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
    """The data of `accounts.held`: the amount that remains in a hold."""

    hold: fields.Id
    left: Balance


# --- errors -----------------------------------------------------------------------------------------------------------

BAD_HOLD: Final = Refusal(
    "accounts.bad_hold",
    "The hold's rule does not match its receiver, key or event, or its expiry is in the past or too far "
    "ahead.",
    "Give the receiver, key or event that the rule requires. A hold can last at most ten years.",
)
HOLD_OVER: Final = Refusal(
    "accounts.hold_over", "The hold has expired.", "Refund the remainder with `consilium accounts release`."
)
HOLD_STANDS: Final = Refusal(
    "accounts.hold_stands",
    "The hold has not expired, so only its receiver can refund it.",
    "Wait until it expires, or ask the receiver to release it.",
)
HOLD_TAKEN: Final = Refusal(
    "accounts.hold_taken",
    "A hold with this id already exists.",
    "Check whether it is the hold that you meant to create. If not, use a new id.",
)
LIMIT_REACHED: Final = Refusal(
    "accounts.limit_reached",
    "The amount in circulation would exceed the issuer's limit for this currency.",
    "Ask the issuer to raise its limit (`consilium accounts open`).",
)
MORE_THAN_HELD: Final = Refusal(
    "accounts.more_than_held",
    "The amount does not match what is available in the hold.",
    "Take the available amount, which the message shows.",
)
NO_ACCOUNT: Final = Refusal(
    "accounts.no_account",
    "Only member institutions and programmes that have not ended can receive money.",
    "Choose one of these. To pay an individual, issue a voucher with `consilium accounts give`.",
)
NOT_A_PLACE: Final = Refusal(
    "accounts.not_a_place",
    "The programme that issued this voucher does not allow it to be redeemed at this institution.",
    "Present it at an institution that `consilium accounts show` lists.",
)
NOT_ENOUGH: Final = Refusal(
    "accounts.not_enough",
    "The account has insufficient funds.",
    "Pay no more than the balance that the message shows, or add funds first.",
)
NOT_PLEDGED: Final = Refusal(
    "accounts.not_pledged",
    "There is no active pledge to you for this subject.",
    "List your pledges with `consilium accounts holds`.",
)
NOT_THE_HOLDER: Final = Refusal(
    "accounts.not_the_holder",
    "The account belongs to another institution.",
    "Ask that institution to make the payment.",
)
NOT_YOURS_TO_TAKE: Final = Refusal(
    "accounts.not_yours_to_take",
    "You are not authorised to pay out this hold.",
    "Run `consilium accounts holds` to see who can authorise the payout.",
)
PLEDGED_ALREADY: Final = Refusal(
    "accounts.pledged_already",
    "Money is already pledged for this subject, or the voucher already has eight active pledges.",
    "Check `consilium accounts holds`: your pledge may already exist. Expired pledges are freed "
    "automatically.",
)
PROGRAMME_BOUND: Final = Refusal(
    "accounts.programme_bound",
    "Until this programme ends, its money can only be paid out as earned vouchers.",
    "Pay from another account. After the programme ends, its balance can be returned to the institution.",
)
PROGRAMME_OVER: Final = Refusal(
    "accounts.programme_over",
    "The programme has ended, or the requested end date is in the past or too far ahead.",
    "Return the balance of an ended programme to its institution. A programme can last at most ten years.",
)
PROMISED: Final = Refusal(
    "accounts.promised",
    "A programme can be restricted to earned vouchers only when it starts, and its terms cannot be narrowed "
    "later.",
    "Keep all accepting institutions and the same kind of event, and do not bring the end forward. For "
    "other terms, start a new programme.",
)
PROVED_ALREADY: Final = Refusal(
    "accounts.proved_already",
    "A payment with this reference already exists.",
    "Use a new reference for each payment.",
)
TOO_MANY: Final = Refusal(
    "accounts.too_many",
    "A limit has been reached: 256 currencies per network, 16 per issuer, or 128 programmes per institution.",
    "Use an existing one. A programme stops counting one year after it ends.",
)
UNKNOWN_CURRENCY: Final = Refusal(
    "accounts.unknown_currency",
    "This currency has not been opened, or it has a different number of decimal places.",
    "List the available currencies with `consilium accounts currencies`.",
)
UNKNOWN_HOLD: Final = Refusal(
    "accounts.unknown_hold",
    "The hold does not exist, or it has been paid out or refunded in full.",
    "Check the account with `consilium accounts statement`.",
)
UNSEEN: Final = Refusal(
    "accounts.unseen",
    "The event that unlocks this money has not been recorded, or it has already been used for a payment.",
    "Try again after the event is recorded.",
)

CURRENCIES: Final = application_slot("accounts", "currencies", (ID_BYTES,), Issued, 80)
LISTED: Final = application_slot("accounts", "listed", (), Currencies, 8 * 1024)
PROGRAMMES: Final = application_slot("accounts", "programmes", (ID_BYTES,), Programme, 320)
OWN: Final = ExpiringList("accounts", "own", (ID_BYTES,), PROGRAMMES_MAX, TOO_MANY)
"""The programmes of each institution."""
BOUND: Final = application_slot("accounts", "bound", (ID_BYTES,), Bound, 4 * 1024)
"""The terms of restricted programmes, by programme id."""
ACCOUNTS: Final = application_slot("accounts", "accounts", (ID_BYTES, ID_BYTES), Account, 24)
HOLDS: Final = application_slot("accounts", "holds", (ID_BYTES,), Held, 3 * 1024 + 512)
BOOKED: Final = EventKind("accounts.booked", Booked)
HELD: Final = EventKind("accounts.held", HoldChanged)


# --- queries for other modules ----------------------------------------------------------------------------------------


def currency_of(issuer: bytes, code: str) -> bytes:
    """Return the 16-byte id of an issuer's currency. An issuer has at most one currency for each code."""
    return bytes(_CURRENCY.digest(issuer, code.encode())[:ID_BYTES])


def waiting(held: Held, time_ms: int) -> list[Pledged]:
    """Return the voucher's pledges that are active at the given block time."""
    return [one for one in held.pledges if time_ms < one.until_ms]


def free(held: Held, time_ms: int) -> int:
    """Return the amount of a hold that is not pledged at the given block time, in minor units."""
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
        raise UNKNOWN_CURRENCY(f"{body.code} has {known.digits} decimal places, which cannot change")
    if known.out > body.limit:
        raise LIMIT_REACHED(f"{known.out} in circulation")
    CURRENCIES.put(context.state, msgspec.structs.replace(known, limit=body.limit), currency)


def _start(body: Start, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    programme = programme_of(context.sender, body.name)
    if BOUND.get(context.state, programme) is not None:
        raise PROMISED("the programme is restricted to earned vouchers")
    _begin(context, programme, body.name, body.until_ms)


def _transfer(body: Transfer, context: OperationContext) -> None:
    back_to = _require_holder(body.source, context)
    for part in body.parts:
        context.charge(PART_WEIGHT)
        if back_to is not None and part.to != back_to:
            raise PROGRAMME_OVER("its balance can only be returned to its institution")
        _require_receiver(part.to, context)
        gone = Change(body.source, -part.amount, part.to, part.proof)
        come = Change(part.to, part.amount, body.source, part.proof)
        _book(context, body.currency, (gone, come))
        _prove(context, body.currency, part.to, part.amount, part.proof)


def _hold(body: Hold, context: OperationContext) -> None:
    if _require_holder(body.source, context) is not None:
        raise PROGRAMME_OVER("its balance can only be returned to its institution")
    if HOLDS.get(context.state, body.hold) is not None:
        raise HOLD_TAKEN(body.hold.hex())
    fits = (body.to is None, body.key is None, body.fact is None) == _LEFT_OUT[body.rule]
    if not fits or not context.time_ms < body.until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise BAD_HOLD(f"{body.rule}, until {body.until_ms} ms")
    if body.to is not None:
        _require_receiver(body.to, context)
        if body.fact is not None:
            waits = Pledged(body.to, body.amount, body.fact, body.until_ms)
            _attest_pledge(context, body.currency, waits, context.sender)
    held = Held(
        body.currency, body.source, body.amount, body.rule, body.to, body.key, body.fact, body.until_ms, []
    )
    _book(context, body.currency, (Change(body.source, -body.amount, body.to),), body.hold, body.amount)
    _store_hold(context, body.hold, held)


def _take(body: Take, context: OperationContext) -> None:
    held = _held(body.hold, context)
    if context.time_ms >= held.until_ms:
        raise HOLD_OVER(f"it ended at {held.until_ms} ms")
    there = free(held, context.time_ms)
    if body.amount > there:
        more = f", and {held.amount - there} minor units are pledged to others" if there < held.amount else ""
        raise MORE_THAN_HELD(f"{there} minor units are left{more}")
    to = _receiver(body, held, context)
    _require_receiver(to, context)
    _pay_from_hold(context, body.hold, held, Change(to, body.amount, held.source, body.proof))
    _prove(context, held.currency, to, body.amount, body.proof)


def _release(body: Release, context: OperationContext) -> None:
    held = _held(body.hold, context)
    is_receiver = held.to is not None and _is_owner(held.to, context)
    if not is_receiver and context.time_ms < held.until_ms:
        raise HOLD_STANDS(f"until {held.until_ms} ms")
    if held.to is not None and held.fact is not None:
        waited = Pledged(held.to, held.amount, held.fact, held.until_ms)
        _withdraw_attestation(context, held.currency, waited, _owner(held.source, context))
    _pay_from_hold(context, body.hold, held, Change(held.source, held.amount, held.to, back=True))


def _pledge(body: Pledge, context: OperationContext) -> None:
    held = _held(body.hold, context)
    if held.key is None:
        raise NOT_YOURS_TO_TAKE("the hold is not a voucher")
    pledged = Pledged(body.to, body.amount, body.fact, body.until_ms)
    if pledged in waiting(held, context.time_ms):
        return  # the pledge was already relayed separately from the operation that relies on it
    bare = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "accounts.pledge", bare, held.key, context, once=True)
    if not context.time_ms < body.until_ms <= held.until_ms:
        raise HOLD_OVER(
            f"the voucher is valid until {held.until_ms} ms, but the pledge would last until {body.until_ms} "
            "ms"
        )
    _require_receiver(body.to, context)
    _require_place(held, body.to, context)
    others, there = waiting(held, context.time_ms), free(held, context.time_ms)
    if len(others) >= PLEDGES_MAX or any(one.fact.subject == body.fact.subject for one in others):
        raise PLEDGED_ALREADY(f"{len(others)} of {PLEDGES_MAX} pledges are active")
    if body.amount > there:
        raise MORE_THAN_HELD(f"{there} minor units are free")
    receiver = _owner(body.to, context)
    if not PLEDGED.stands(context.state, context.time_ms, receiver, _pledge_subject(held.currency, pledged)):
        # otherwise another pledge has already made this attestation
        _attest_pledge(context, held.currency, pledged, receiver)
    _store_hold(context, body.hold, msgspec.structs.replace(held, pledges=[*others, pledged]), pledged)


def _collect(body: Collect, context: OperationContext) -> None:
    pledged, held = _pledged(body.hold, body.subject, context)
    _require_receiver(pledged.to, context)
    _use_up(pledged.fact, context)
    _pay_from_hold(context, body.hold, held, Change(pledged.to, pledged.amount, held.source), pledged)


def _waive(body: Waive, context: OperationContext) -> None:
    pledged, held = _pledged(body.hold, body.subject, context)
    _withdraw_attestation(context, held.currency, pledged, context.sender)
    _store_hold(context, body.hold, held, pledged)


def _bind(body: Bind, context: OperationContext) -> None:
    _require_institution(context.sender, context)
    programme = programme_of(context.sender, body.name)
    known, bound = PROGRAMMES.get(context.state, programme), BOUND.get(context.state, programme)
    places: list[bytes] = [] if bound is None else bound.places
    if known is not None:
        if bound is None:
            raise PROMISED("the programme started without a restriction")
        if bound.fact != body.fact or body.until_ms < known.until_ms:
            raise PROMISED(f"with {bound.fact}, until {known.until_ms} ms")
        if any(place not in body.places for place in places):
            raise PROMISED(f"at {len(places)} places")
        if context.sender in body.places and context.sender not in places:
            raise PROMISED("the owner cannot be added as an accepting institution later")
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
        raise NOT_THE_HOLDER("the programme does not issue earned vouchers")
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
    _store_hold(context, body.voucher, held)


# --- internals --------------------------------------------------------------------------------------------------------

_LEFT_OUT: Final[dict[str, tuple[bool, bool, bool]]] = {
    "fact": (False, True, False),
    "key": (True, False, True),
    "payer": (False, True, True),
    "receiver": (False, True, True),
}
"""For each rule, whether `to`, `key` and `fact` must be None."""


class Change(NamedTuple):
    """A signed change to one account's balance. `other` is the counterparty."""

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
    """Create a programme that the sender owns, or change its end time."""
    if not context.time_ms < until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise PROGRAMME_OVER(f"at {until_ms} ms")
    OWN.add(context, programme, until_ms + LISTED_MS, context.sender)
    PROGRAMMES.put(context.state, Programme(context.sender, name, until_ms), programme)


def _attest_pledge(context: OperationContext, currency: bytes, one: Pledged, maker: bytes) -> None:
    """Attest for other applications that the money is reserved, if the receiver is the maker of the awaited
    attestation.
    """
    if one.fact.maker == _owner(one.to, context):
        PLEDGED.make(context, _pledge_subject(currency, one), one.until_ms, PLEDGED_ALREADY, maker=maker)


def _withdraw_attestation(context: OperationContext, currency: bytes, one: Pledged, maker: bytes) -> None:
    """Withdraw the unused attestation that the money is reserved, because the receiver has given the money back."""
    subject = _pledge_subject(currency, one)
    if PLEDGED.stands(context.state, context.time_ms, maker, subject):
        PLEDGED.use_up(context, maker, subject, NOT_PLEDGED)


def _pledge_subject(currency: bytes, one: Pledged) -> bytes:
    return pledge(currency, one.to, one.amount, one.fact.name, one.fact.subject, one.until_ms)


def _pledged(hold: bytes, subject: bytes, context: OperationContext) -> tuple[Pledged, Held]:
    """Return the sender's active pledge for `subject`, and the voucher without that pledge."""
    held = _held(hold, context)
    pledges = waiting(held, context.time_ms)
    found = next((one for one in pledges if one.fact.subject == subject), None)
    if found is None or not _is_owner(found.to, context):
        raise NOT_PLEDGED(subject.hex())
    others = [one for one in pledges if one != found]
    return found, msgspec.structs.replace(held, pledges=others)


def _receiver(body: Take, held: Held, context: OperationContext) -> bytes:
    """Check that the hold's rule authorises the sender to pay it out, and return the receiver."""
    if held.rule == "key":
        if held.key is None or body.act is None or body.act.carrier is None:
            raise NOT_YOURS_TO_TAKE(
                "the voucher's signature is missing or does not name the submitting institution"
            )
        bare = msgspec.structs.replace(body, act=None)
        is_part = body.amount < held.amount  # a full redemption leaves nothing that a replay could take
        carried.require(body.act, "accounts.take", bare, held.key, context, once=is_part)
        _require_place(held, context.sender, context)
        return context.sender
    decides = held.source if held.rule == "payer" else held.to
    if held.to is None or decides is None or not _is_owner(decides, context):
        raise NOT_YOURS_TO_TAKE(f"only the {'payer' if held.rule == 'payer' else 'receiver'} is")
    if held.fact is not None:
        if body.amount != held.amount:
            raise MORE_THAN_HELD(
                f"a hold that awaits an event must be taken in full: {held.amount} minor units"
            )
        _use_up(held.fact, context)
    return held.to


def _use_up(fact: Awaited, context: OperationContext) -> None:
    is_own = fact.maker == context.sender
    subject = fact.subject if is_own else meant_for(context.sender, fact.subject)
    FactKind(fact.name).use_up(context, fact.maker, subject, UNSEEN)


def _pay_from_hold(
    context: OperationContext, hold: bytes, held: Held, change: Change, pledged: Pledged | None = None
) -> None:
    """Move money from a hold to an account, and delete the hold if it is then empty."""
    _book(context, held.currency, (change,), hold, -change.amount)
    _store_hold(context, hold, msgspec.structs.replace(held, amount=held.amount - change.amount), pledged)


def _store_hold(context: OperationContext, hold: bytes, held: Held, pledged: Pledged | None = None) -> None:
    """Store or delete a hold, and emit an event that is indexed by its parties and the awaited subject.

    `pledged` is the pledge that has just started or ended, if any.
    """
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
    """Apply changes to accounts. Together with the change in held money, they must add up to zero."""
    if sum(one.amount for one in changes) + held:
        raise ValueError("the changes do not add up to zero")
    for one in changes:
        issued = CURRENCIES.get(context.state, currency)
        if issued is None:
            raise UNKNOWN_CURRENCY(currency.hex())
        if one.holder == issued.issuer:
            entry, before = issued.entries, issued.out
            after = _change_circulation(context, currency, issued, -one.amount)
        else:
            account = ACCOUNTS.get(context.state, currency, one.holder) or Account(0, 0)
            entry, before, after = account.entries, account.balance, account.balance + one.amount
            if after < 0:
                raise NOT_ENOUGH(f"the balance is {before} minor units")
            ACCOUNTS.put(context.state, Account(after, entry + 1), currency, one.holder)
        booked = Booked(currency, one.holder, entry, before, after, one.other, hold, one.back, one.proof)
        told = dict.fromkeys(who for who in (one.holder, one.other, hold) if who is not None)
        BOOKED.emit(context, list(told), booked)


def _change_circulation(context: OperationContext, currency: bytes, issued: Issued, amount: int) -> int:
    """Change the amount in circulation by `amount`, and return the new total."""
    out = issued.out + amount
    if amount > 0:
        identity.require_role(context.state, issued.issuer, identity.ISSUER)
        if out > issued.limit:
            raise LIMIT_REACHED(f"{issued.out} of {issued.limit} minor units are in circulation")
    CURRENCIES.put(
        context.state, msgspec.structs.replace(issued, out=out, entries=issued.entries + 1), currency
    )
    return out


def _prove(context: OperationContext, currency: bytes, to: bytes, amount: int, name: bytes | None) -> None:
    """Make a single-use attestation of the payment for other applications, if the payment has a reference."""
    if name is not None:
        subject = payment(currency, to, amount, name)
        PAID.make(context, subject, context.time_ms + PAID_MS, PROVED_ALREADY)


def _held(hold: bytes, context: OperationContext) -> Held:
    known = HOLDS.get(context.state, hold)
    if known is None:
        raise UNKNOWN_HOLD(hold.hex())
    return known


def _owner(holder: bytes, context: OperationContext) -> bytes:
    """Return the institution that owns a programme, or the holder itself if it is not a programme."""
    programme = PROGRAMMES.get(context.state, holder)
    return holder if programme is None else programme.owner


def _is_owner(holder: bytes, context: OperationContext) -> bool:
    return context.sender == _owner(holder, context)


def _require_holder(holder: bytes, context: OperationContext) -> bytes | None:
    """Check that the sender may pay from the account.

    For an ended programme, return its institution, which is the only permitted receiver. Otherwise return None.
    """
    if not _is_owner(holder, context):
        raise NOT_THE_HOLDER(holder.hex())
    _require_institution(context.sender, context)
    programme = PROGRAMMES.get(context.state, holder)
    if programme is not None and context.time_ms >= programme.until_ms:
        return programme.owner
    if programme is not None and BOUND.get(context.state, holder) is not None:
        raise PROGRAMME_BOUND(f"until {programme.until_ms} ms")
    return None


def _require_place(held: Held, to: bytes, context: OperationContext) -> None:
    """Check that `to` may accept the voucher. An earned voucher is accepted only where its programme allows."""
    bound = BOUND.get(context.state, held.source)
    if bound is not None and to not in bound.places:
        more = len(bound.places) - PLACES_TOLD
        told = ", ".join(one.hex() for one in bound.places[:PLACES_TOLD])
        raise NOT_A_PLACE(f"present it at {told}{f', or {more} others' if more > 0 else ''}")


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
