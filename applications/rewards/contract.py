"""Rewards: what people earn by what they did, so much for each, so often, and no more than that by one person.

A fund has a programme, whose money is bound to what people earn (`applications/accounts`). Here it says for which facts
how much there is, whose word counts, and who admits people. Somebody who was admitted has a *member key* for this one
programme. With it, and with the key of the thing that was seen, such as a visit, they earn from home:

    rewards.earn      uses up the fact, and makes another: so much of the programme becomes this voucher
    accounts.grant    uses that one up, in the same transaction, and makes the voucher

What was seen is another application's fact, such as `visit.attended`. Where no application saw it, because somebody
came to a desk, the institution confirms it here, and hands out the key.

A programme can ask for an official number. Of it the ledger has a *mark*, which several institutions make together, so
one person has one membership, however many clinics admit them. Whoever lost the key gets another for the same
membership. What one person earned is counted by the calendar's year (UTC).
"""

from __future__ import annotations

from collections import Counter
from typing import Annotated, Final

import msgspec

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    Contract,
    EventKind,
    FactKind,
    OperationSpec,
    Quota,
    Refusal,
    about_key,
    application_slot,
    carried,
    day_of,
    fields,
    grant,
    identity,
    meant_for,
    programme_of,
)
from consilium.ledger.api import OperationContext, Tag, codec

NAME_CHARS_MAX: Final = 64
SCHEME_CHARS_MAX: Final = 24
KINDS_MAX: Final = 8
PLACES_MAX: Final = 128
"""Institutions whose facts count, and those that admit people."""
TIMES_MAX: Final = 1_000
LISTED_MAX: Final = 256
"""Programmes in the list of all. When it is full, whoever has most of them makes room."""
OWN_MAX: Final = 16
"""Of one institution, in this list."""
LIFETIME_MS_MAX: Final = 10 * 366 * DAY_MS
CONFIRMED_MS: Final = 366 * DAY_MS
"""So long somebody can earn by what was confirmed at a desk."""
MADE_OF_IT_MS: Final = 30 * DAY_MS
"""So long a voucher can be made of what was earned. Clients do both at once."""
CLEARED_MAX: Final = 64
CLEAR_WEIGHT: Final = 40

_MEMBER: Final = Tag("consilium/rewards/member/1")

MONEY: Final = fields.Why("how much there is for what: every node holds people and programme to it")
EARNED_SUM: Final = fields.Why("how much a member earned in a year: every node refuses more")
OFTEN: Final = fields.Why("how often a member earned in a year: every node refuses more")
MARK: Final = fields.Why(
    "made of an official number by several institutions together: nobody alone can tell whose it is"
)
MEMBER: Final = fields.Why("a pseudonym for this programme alone: what one person earns has a limit")

Amount = Annotated[int, msgspec.Meta(ge=1, le=codec.UINT_MAX), MONEY]
Name = Annotated[str, msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX), fields.PUBLISHED]
FactName = Annotated[
    str,
    msgspec.Meta(min_length=1, max_length=NAME_CHARS_MAX),
    fields.Why("for what people earn: every node checks that it came"),
]
Scheme = Annotated[str, msgspec.Meta(min_length=1, max_length=SCHEME_CHARS_MAX), fields.PUBLISHED]
Institutions = Annotated[
    list[codec.Bytes16],
    msgspec.Meta(min_length=1, max_length=PLACES_MAX),
    fields.Why("whose word counts: institutions act in the open"),
]
Mark = Annotated[codec.Bytes16, MARK]
Member = Annotated[codec.Bytes16, MEMBER]


# --- bodies ---------------------------------------------------------------------------------------------------------


class Kind(codec.Wire, frozen=True):
    """For a fact of this kind there is `amount`, at most `times_max` times a year for each member, and again after
    `again_ms` at the earliest."""

    fact: FactName
    amount: Amount
    times_max: Annotated[int, msgspec.Meta(ge=1, le=TIMES_MAX), MONEY]
    again_ms: Annotated[int, msgspec.Meta(ge=0, le=LIFETIME_MS_MAX), fields.PERIOD]


class Open(codec.Wire, frozen=True):
    """`rewards.open`: by an institution, the rules of its programme of this name: what `seers` have seen counts, and
    `admitters` admit people. A member earns at most `year_max` in a year. `scheme` is the official number that is asked
    for, if one is. Said again, with other rules from then on; what number is asked for stays."""

    name: Name
    currency: Annotated[codec.Bytes16, MONEY]
    kinds: Annotated[list[Kind], msgspec.Meta(min_length=1, max_length=KINDS_MAX), fields.PARTS]
    year_max: Amount
    seers: Institutions
    admitters: Institutions
    scheme: Scheme | None
    until_ms: fields.Instant


class Admit(codec.Wire, frozen=True):
    """`rewards.admit`: by an institution that admits people, somebody with a member key of their own. `mark` is of
    their official number, where the programme asks for one: it is there once. `instead` says that the person has lost
    the key, and this one takes its place: what they earned stays counted."""

    programme: fields.Id
    member: Member
    mark: Mark | None
    instead: Annotated[bool, fields.CLOSED]


class Confirm(codec.Wire, frozen=True):
    """`rewards.confirm`: by an institution, that somebody did what it sees at its own desk, such as keeping an
    appointment. Who has the secret of `key` earns by it, once."""

    key: fields.SigningKey


class Earn(codec.Wire, frozen=True):
    """`rewards.earn`: by a member, handed in by anybody. `seer` has seen what `key` was made for. `voucher` and
    `voucher_key` are what the money becomes, by `accounts.grant` behind this; until then, said again, it changes
    nothing. `word` is the member key's, over all but both signatures; `act` is the word of `key`, over all but itself.
    """

    fact: FactName
    seer: fields.Who
    key: fields.SigningKey
    member_key: fields.SigningKey
    voucher: fields.Id
    voucher_key: fields.SigningKey
    word: Annotated[carried.CarriedAct | None, fields.PROOF]
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Clear(codec.Wire, frozen=True):
    """`rewards.clear`: by anybody, once a programme has ended: who its members were leaves the state."""

    members: Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=CLEARED_MAX), fields.NAMED]


# --- state and events -----------------------------------------------------------------------------------------------


class RewardRules(codec.Wire, frozen=True):
    """The rules of a programme, which is the key."""

    owner: fields.Who
    name: Name
    currency: Annotated[codec.Bytes16, MONEY]
    kinds: Annotated[list[Kind], msgspec.Meta(min_length=1, max_length=KINDS_MAX), fields.PARTS]
    year_max: Amount
    seers: Institutions
    admitters: Institutions
    scheme: Scheme | None
    until_ms: fields.Instant


class Listed(codec.Wire, frozen=True):
    """A programme in the list of all."""

    programme: fields.Id
    owner: fields.Who
    until_ms: fields.Instant


class Programmes(codec.Wire, frozen=True):
    """Those that run, oldest first: people who look for one must not search."""

    listed: Annotated[list[Listed], msgspec.Meta(max_length=LISTED_MAX), fields.PARTS]


class Times(codec.Wire, frozen=True):
    """How often a member earned by a kind of fact this year, and when the last time was."""

    fact: FactName
    count: Annotated[codec.Uint, OFTEN]
    last_ms: fields.Time


class Membership(codec.Wire, frozen=True):
    """Somebody who was admitted, under their member key. `total` and `times` are of this `year`."""

    programme: fields.Id
    by: fields.Who
    mark: Mark | None
    year: Annotated[codec.Uint, fields.TIME]
    total: Annotated[codec.Uint, EARNED_SUM]
    times: Annotated[list[Times], msgspec.Meta(max_length=KINDS_MAX), fields.PARTS]


class Marked(codec.Wire, frozen=True):
    """Whose mark it is."""

    member: Member


class ProgrammeOpened(codec.Wire, frozen=True):
    """The data of `rewards.opened`, which is about a programme and its owner."""

    until_ms: fields.Instant


class Admitted(codec.Wire, frozen=True):
    """The data of `rewards.admitted`, which is about a programme, a member, and who admitted them."""

    instead: Annotated[bool, fields.CLOSED]


class Earned(codec.Wire, frozen=True):
    """The data of `rewards.earned`, which is about a member, a programme, and what the member did it by: so much
    becomes this voucher."""

    fact: FactName
    amount: Amount
    voucher: fields.Id


# --- refusals -------------------------------------------------------------------------------------------------------

ADMITTED_ALREADY: Final = Refusal(
    "rewards.admitted_already",
    "This person is a member already, by this key or by their official number.",
    "They earn with the member code that they have. Where it is lost, admit them with another one in its place.",
)
BAD_RULES: Final = Refusal(
    "rewards.bad_rules",
    "The rules end in the past or too far ahead, name a kind twice, or ask for another official number than before.",
    "Correct them. For another official number begin another programme.",
)
CONFIRMED_ALREADY: Final = Refusal(
    "rewards.confirmed_already",
    "This was confirmed before.",
    "Each code is for one person and one appointment: make another.",
)
ENOUGH: Final = Refusal(
    "rewards.enough",
    "This member has earned as much, or as often, as the programme allows in a year.",
    "Earn it next year (the year of UTC), while what was seen still counts.",
)
NO_ADMITTER: Final = Refusal(
    "rewards.no_admitter",
    "The programme does not let this institution admit people.",
    "`consilium rewards show` lists those that do. The programme's owner can add you.",
)
NO_MEMBER: Final = Refusal(
    "rewards.no_member",
    "Nobody was admitted with this member code, or another one took its place.",
    "Have yourself admitted: show the code that begins with JOIN at an institution of the programme.",
)
NOT_REWARDED: Final = Refusal(
    "rewards.not_rewarded",
    "The programme does not reward this, or not at this institution.",
    "`consilium rewards show` says what it rewards, and where.",
)
NOT_SEEN: Final = Refusal(
    "rewards.not_seen",
    "It was not seen yet, or it was rewarded already.",
    "Each visit or vaccination earns once. Look at what you earned: `consilium rewards mine`.",
)
NUMBER_ASKED: Final = Refusal(
    "rewards.number_asked",
    "The programme asks for an official number and none was given, or it asks for none.",
    "`consilium rewards show` says which number it asks for.",
)
OVER: Final = Refusal(
    "rewards.over",
    "The programme has ended.",
    "What was earned before can still be spent, as long as the voucher lasts.",
)
STILL_RUNS: Final = Refusal(
    "rewards.still_runs",
    "The programme has not ended, and its members still earn.",
    "Clear them after its end: `consilium rewards show` says when that is.",
)
TOO_SOON: Final = Refusal(
    "rewards.too_soon",
    "The programme rewards this again only after some time.",
    "The message says from when on. Until then it is not lost.",
)
TOO_MANY: Final = Refusal(
    "rewards.too_many",
    "The institution has 16 programmes of rewards already that run.",
    "Wait until one has ended, or give one that there is other rules.",
)
UNKNOWN: Final = Refusal(
    "rewards.unknown",
    "There is no such programme of rewards.",
    "`consilium rewards list` shows those that there are.",
)

PROGRAMMES: Final = application_slot("rewards", "programmes", (ID_BYTES,), RewardRules, 8 * 1024)
LISTED: Final = application_slot("rewards", "listed", (), Programmes, 16 * 1024)
MEMBERS: Final = application_slot("rewards", "members", (ID_BYTES,), Membership, 3 * 1024)
MARKS: Final = application_slot("rewards", "marks", (ID_BYTES, ID_BYTES), Marked, 24)
"""By programme and mark."""
OPENED: Final = EventKind("rewards.opened", ProgrammeOpened)
ADMITTED: Final = EventKind("rewards.admitted", Admitted)
PAID: Final = EventKind("rewards.earned", Earned)
KEPT: Final = FactKind("rewards.kept")
"""That an institution saw it at its desk; about a key, as `kernel.earning` has it."""
CONFIRMED: Final = FactKind("rewards.confirmed")
"""That an institution said so, which stays when somebody has earned by it. It is about no key: nobody earns by this."""
EARNED: Final = FactKind("rewards.earned")
"""That somebody earned something; about a `grant` of `kernel.earning`, in the programme's name."""


# --- questions others ask -------------------------------------------------------------------------------------------


def member_of(key: bytes) -> bytes:
    """What a member is called (16 bytes), by their key."""
    return bytes(_MEMBER.digest(key)[:ID_BYTES])


def this_year(known: Membership, time_ms: int) -> Membership:
    """A membership as it counts at that block time: a new year begins with nothing earned."""
    year = day_of(time_ms).year
    if known.year == year:
        return known
    times = [msgspec.structs.replace(one, count=0) for one in known.times]
    return msgspec.structs.replace(known, year=year, total=0, times=times)


# --- handlers -------------------------------------------------------------------------------------------------------


def _open(body: Open, context: OperationContext) -> None:
    identity.require_institution(context.state, context.sender, "active")
    programme = programme_of(context.sender, body.name)
    known = PROGRAMMES.get(context.state, programme)
    if known is not None and known.scheme != body.scheme:
        raise BAD_RULES(f"it asks for {known.scheme or 'no number'}")
    if not context.time_ms < body.until_ms <= context.time_ms + LIFETIME_MS_MAX:
        raise BAD_RULES(f"until {body.until_ms} ms")
    if len(dict.fromkeys(one.fact for one in body.kinds)) < len(body.kinds):
        raise BAD_RULES("a kind of fact stands there twice")
    rules = RewardRules(
        owner=context.sender,
        name=body.name,
        currency=body.currency,
        kinds=body.kinds,
        year_max=body.year_max,
        seers=body.seers,
        admitters=body.admitters,
        scheme=body.scheme,
        until_ms=body.until_ms,
    )
    _list(Listed(programme, context.sender, body.until_ms), context)
    PROGRAMMES.put(context.state, rules, programme)
    OPENED.emit(context, [programme, context.sender], ProgrammeOpened(body.until_ms))


def _admit(body: Admit, context: OperationContext) -> None:
    state = context.state
    rules = _running(body.programme, context)
    if context.sender not in rules.admitters:
        raise NO_ADMITTER(context.sender.hex())
    if (body.mark is None) != (rules.scheme is None) or (body.instead and body.mark is None):
        raise NUMBER_ASKED(rules.scheme or "none")
    if MEMBERS.get(state, body.member) is not None:
        raise ADMITTED_ALREADY(body.member.hex())
    membership = Membership(body.programme, context.sender, body.mark, 0, 0, [])
    if body.mark is not None:
        marked = MARKS.get(state, body.programme, body.mark)
        if marked is not None and not body.instead:
            raise ADMITTED_ALREADY("by their official number")
        if marked is None and body.instead:
            raise NO_MEMBER("nobody was admitted with this number")
        if marked is not None:
            before = _member(marked.member, context)
            membership = msgspec.structs.replace(before, by=context.sender)
            state.delete(MEMBERS.key(marked.member))
        MARKS.put(state, Marked(body.member), body.programme, body.mark)
    MEMBERS.put(state, membership, body.member)
    ADMITTED.emit(context, [body.programme, body.member, context.sender], Admitted(body.instead))


def _confirm(body: Confirm, context: OperationContext) -> None:
    identity.require_institution(context.state, context.sender, "active")
    about, until_ms = about_key(body.key), context.time_ms + CONFIRMED_MS
    CONFIRMED.make(context, meant_for(context.sender, about), until_ms, CONFIRMED_ALREADY)
    KEPT.make(context, about, until_ms, CONFIRMED_ALREADY)


def _earn(body: Earn, context: OperationContext) -> None:
    member = member_of(body.member_key)
    membership = _member(member, context)
    rules = _running(membership.programme, context)
    unsigned = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "rewards.earn", unsigned, body.key, context, once=False)
    if body.word is None:
        raise NO_MEMBER("the member key has not signed")
    bare = msgspec.structs.replace(unsigned, word=None)
    carried.require(body.word, "rewards.earn", bare, body.member_key, context, once=False)
    kind = next((one for one in rules.kinds if one.fact == body.fact), None)
    if kind is None or body.seer not in rules.seers:
        raise NOT_REWARDED(body.fact)
    programme, about = membership.programme, about_key(body.key)
    earned = grant(programme, rules.currency, body.voucher, body.voucher_key, kind.amount)
    if EARNED.stands(context.state, context.time_ms, programme, earned):
        return  # somebody handed this in alone, without what makes the voucher of it
    FactKind(kind.fact).use_up(context, body.seer, about, NOT_SEEN)
    MEMBERS.put(context.state, _counted(membership, kind, rules, context), member)
    EARNED.make(context, earned, context.time_ms + MADE_OF_IT_MS, NOT_SEEN, maker=programme)
    PAID.emit(context, [member, programme, about], Earned(kind.fact, kind.amount, body.voucher))


def _clear(body: Clear, context: OperationContext) -> None:
    for member in body.members:
        context.charge(CLEAR_WEIGHT)
        known = _member(member, context)
        rules = PROGRAMMES.get(context.state, known.programme)
        if rules is not None and context.time_ms < rules.until_ms:
            raise STILL_RUNS(f"it lasts until {rules.until_ms} ms")
        if known.mark is not None:
            context.state.delete(MARKS.key(known.programme, known.mark))
        context.state.delete(MEMBERS.key(member))


# --- inside ---------------------------------------------------------------------------------------------------------


def _list(new: Listed, context: OperationContext) -> None:
    known = LISTED.get(context.state)
    listed = [] if known is None else known.listed
    others = [one for one in listed if context.time_ms < one.until_ms and one.programme != new.programme]
    owners = Counter(one.owner for one in others)
    if owners[new.owner] >= OWN_MAX:
        raise TOO_MANY(f"there are {owners[new.owner]}")
    if len(others) >= LISTED_MAX:  # nobody fills it for others, and what is not listed goes on all the same
        others.remove(max(others, key=lambda one: owners[one.owner]))  # of equals the oldest
    LISTED.put(context.state, Programmes([*others, new]))


def _counted(before: Membership, kind: Kind, rules: RewardRules, context: OperationContext) -> Membership:
    """The membership with one more. Raises where it would be too much, too often or too soon."""
    known = this_year(before, context.time_ms)
    own = next((one for one in known.times if one.fact == kind.fact), None)
    count = 0 if own is None else own.count
    if count >= kind.times_max:
        raise ENOUGH(f"{count} times")
    if own is not None and context.time_ms < own.last_ms + kind.again_ms:
        raise TOO_SOON(f"again from {own.last_ms + kind.again_ms} ms on")
    if known.total + kind.amount > rules.year_max:
        raise ENOUGH(f"{known.total} of {rules.year_max} minor units")
    kinds = [one.fact for one in rules.kinds]
    others = [one for one in known.times if one.fact != kind.fact and one.fact in kinds]
    times = [*others, Times(kind.fact, count + 1, context.time_ms)]
    return msgspec.structs.replace(known, total=known.total + kind.amount, times=times)


def _member(member: bytes, context: OperationContext) -> Membership:
    known = MEMBERS.get(context.state, member)
    if known is None:
        raise NO_MEMBER(member.hex())
    return known


def _running(programme: bytes, context: OperationContext) -> RewardRules:
    rules = PROGRAMMES.get(context.state, programme)
    if rules is None:
        raise UNKNOWN(programme.hex())
    if context.time_ms >= rules.until_ms:
        raise OVER(f"at {rules.until_ms} ms")
    return rules


CONTRACT: Final = Contract(
    name="rewards",
    operations=(
        OperationSpec("rewards.open", Open, _open),
        OperationSpec("rewards.admit", Admit, _admit),
        OperationSpec("rewards.confirm", Confirm, _confirm),
        OperationSpec("rewards.earn", Earn, _earn, from_home=True),
        OperationSpec("rewards.clear", Clear, _clear, quota=Quota.NEVER_REFUSED),
    ),
    slots=(PROGRAMMES, LISTED, MEMBERS, MARKS),
    events=(OPENED, ADMITTED, PAID),
    refusals=(
        ADMITTED_ALREADY,
        BAD_RULES,
        CONFIRMED_ALREADY,
        ENOUGH,
        NO_ADMITTER,
        NO_MEMBER,
        NOT_REWARDED,
        NOT_SEEN,
        NUMBER_ASKED,
        OVER,
        STILL_RUNS,
        TOO_MANY,
        TOO_SOON,
        UNKNOWN,
    ),
)
