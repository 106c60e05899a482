"""Devices at home, as far as everybody must be able to rely on it: that nothing of what they sent was changed or left
out later, and who looked when something needed a look.

A *gateway* takes in what devices send. Once a minute it anchors a root over all of that: readings, clocks, who had
which device from when until when. Minutes follow each other in a list of their own (`ledger.merkle`), whose newest
root stands in state: so one that is missing shows, and whatever came in can be proved against it for ever, by itself.
A gateway sends each minute, whether anybody measured or not, and the root says nothing of how much or whose.

A *plan* says who is asked in which order when something needs a look, and for how long each. It stands before anything
is flagged by it. Contracts have no timers: whose turn it is follows from block time, whenever somebody asks. Nobody is
woken by any of this, and nobody is promised to be.

No patient is here, no device, and nothing that stands for one.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.api import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Refusal,
    application_slot,
    attestation,
    fields,
    identity,
    teams,
    weights,
)
from consilium.ledger.api import Digest, OperationContext, StateReader, Tag, codec, merkle

MINUTE_MS: Final = 60_000
MINUTE_MAX: Final = codec.UINT_MAX // MINUTE_MS
RESPONDERS_MAX: Final = 6
"""An event names eight subjects: the look, the institution, and who is asked."""
TURN_MINUTES_MAX: Final = 7 * 24 * 60

MINUTES: Final = fields.Why(
    "which minutes a gateway took in: one that is missing must be seen. It anchors each, also where nobody measured"
)
ROOT: Final = fields.Why(
    "the root of a salted tree: it fixes what came in, and says nothing of how much or whose"
)
RULES: Final = fields.Why(
    "a tagged hash of a salted text: what needs a look is fixed before, and nobody reads it here"
)
ASKED: Final = fields.Why(
    "who is asked, in this order: whose turn it is must be known. Staff act under their own ids"
)
TURN: Final = fields.Why("how long each has: whose turn it is follows from it, on every node alike")

Minute = Annotated[int, msgspec.Meta(ge=0, le=MINUTE_MAX), MINUTES]
"""Counted since 1970."""
Responders = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=RESPONDERS_MAX), ASKED]
TurnMinutes = Annotated[int, msgspec.Meta(ge=1, le=TURN_MINUTES_MAX), TURN]

_MINUTE: Final = Tag("devices/minute")
_RULES: Final = Tag("devices/rules")


# --- bodies ---------------------------------------------------------------------------------------------------------


class Anchor(codec.Wire, frozen=True):
    """`devices.anchor`: by a gateway, which is an application of an institution, or the institution itself. `root` is
    over all that it took in from the minute `first` to `last`, both included, and `history` over all its minutes with
    these. Said again, it has no effect."""

    first: Minute
    last: Minute
    root: Annotated[codec.Bytes32, ROOT]
    history: Annotated[codec.Bytes32, ROOT]


class Plan(codec.Wire, frozen=True):
    """`devices.plan`: by an institution or its staff. `rules` is `rules_digest` of what needs a look. The `responders`
    are practitioners, teams, or institutions with all who work there; each has so many `minutes`, and the last one's
    turn does not end. Said again, it takes the place of what was said before, for what is flagged from then on; without
    responders it ends the plan."""

    plan: fields.Id
    rules: Annotated[codec.Bytes32, RULES]
    responders: Responders
    minutes: TurnMinutes


class Flag(codec.Wire, frozen=True):
    """`devices.flag`: by who works for the plan's institution, also its gateways: something needs a look."""

    look: fields.Id
    plan: fields.Id


class Answer(codec.Wire, frozen=True):
    """`devices.answer`: by a responder whose turn has come: they look now."""

    look: fields.Id


class Close(codec.Wire, frozen=True):
    """`devices.close`: by a responder, once somebody has answered; or by the plan's institution, which may do so where
    those whom it asked have left."""

    look: fields.Id


# --- state and events -----------------------------------------------------------------------------------------------


class Gateway(codec.Wire, frozen=True):
    """What a gateway has anchored since its first minute: how many roots, the newest minute, and how many minutes
    between are `missing`. `peaks` are those of the tree over all roots (`merkle.MountainRange`)."""

    since: Minute
    last: Minute
    missing: Annotated[codec.Uint, MINUTES]
    count: Annotated[codec.Uint, MINUTES]
    peaks: Annotated[list[codec.Bytes32], msgspec.Meta(max_length=merkle.PEAKS_MAX), ROOT]


class StandingPlan(codec.Wire, frozen=True):
    """A plan, and whose it is."""

    institution: fields.Who
    rules: Annotated[codec.Bytes32, RULES]
    responders: Responders
    minutes: TurnMinutes
    since_ms: fields.Time


class Look(codec.Wire, frozen=True):
    """Something that needs a look. `flagged_ms` is the beginning of the minute: turns change with whole minutes."""

    institution: fields.Who
    responders: Responders
    minutes: TurnMinutes
    flagged_ms: fields.Time
    answered_by: fields.Who | None = None
    answered_ms: fields.Time | None = None


class Began(codec.Wire, frozen=True):
    """The data of `devices.began`: a gateway has anchored its first minute."""

    since: Minute


class Looked(codec.Wire, frozen=True):
    """The data of `devices.flagged`, `devices.answered` and `devices.closed`: who did it, and who has looked, when."""

    look: fields.Id
    by: fields.Who
    flagged_ms: fields.Time
    answered_by: fields.Who | None
    answered_ms: fields.Time | None


# --- refusals -------------------------------------------------------------------------------------------------------

ANCHORED_ALREADY: Final = Refusal(
    "devices.anchored_already",
    "The gateway has anchored these minutes, or later ones.",
    "Look at what it anchored last: its book may be an older copy.",
)
ANSWERED_ALREADY: Final = Refusal(
    "devices.answered_already", "Somebody looks at it already.", "Ask them whether they need help."
)
BAD_PLAN: Final = Refusal(
    "devices.bad_plan", "Somebody is asked twice in this plan.", "Name each responder once, in their order."
)
CLOCK_AHEAD: Final = Refusal(
    "devices.clock_ahead",
    "The gateway's clock is ahead of the network's.",
    "Set the clock of the computer that it runs on; it anchors what it has taken in afterwards.",
)
ID_TAKEN: Final = Refusal("devices.id_taken", "A plan or look has this id already.", "Draw another.")
NOT_A_GATEWAY: Final = Refusal(
    "devices.not_a_gateway",
    "Gateways are applications of an institution, or the institution itself.",
    "Enrol one: `consilium devices enrol`.",
)
NOT_A_RESPONDER: Final = Refusal(
    "devices.not_a_responder",
    "The plan does not ask this person, or their team or institution.",
    "Ask one of its responders, or change the plan for what comes next.",
)
NOT_ANSWERED: Final = Refusal(
    "devices.not_answered", "Nobody has looked at it yet.", "Answer first, and close it afterwards."
)
NOT_YOUR_TURN: Final = Refusal(
    "devices.not_your_turn",
    "Somebody before is still being asked.",
    "Wait until the turn comes, which `consilium devices looks` tells, or ask them to answer.",
)
NOT_YOURS: Final = Refusal(
    "devices.not_yours", "The plan is another institution's.", "Let who works there do it, or make a plan."
)
OTHER_HISTORY: Final = Refusal(
    "devices.other_history",
    "The gateway's earlier minutes are not those that it anchored.",
    "Its book is not whole: it may be an older copy. Bring the newest one back, or enrol a new gateway for this one.",
)
UNKNOWN_LOOK: Final = Refusal(
    "devices.unknown_look",
    "There is nothing to look at under this id: it never was, or is closed.",
    "`consilium devices looks` lists what waits.",
)
UNKNOWN_PLAN: Final = Refusal(
    "devices.unknown_plan",
    "There is no such plan, or it has ended.",
    "`consilium devices plans` lists those that stand.",
)

GATEWAYS: Final = application_slot("devices", "gateways", (ID_BYTES,), Gateway, 2_560)
PLANS: Final = application_slot("devices", "plans", (ID_BYTES,), StandingPlan, 256)
LOOKS: Final = application_slot("devices", "looks", (ID_BYTES,), Look, 256)

BEGAN: Final = EventKind("devices.began", Began)
FLAGGED: Final = EventKind("devices.flagged", Looked)
ANSWERED: Final = EventKind("devices.answered", Looked)
CLOSED: Final = EventKind("devices.closed", Looked)


# --- questions others ask -------------------------------------------------------------------------------------------


def minute_leaf(first: int, last: int, root: bytes) -> bytes:
    """What stands for some minutes in the tree over all of a gateway's: the hash of its leaf (32 bytes)."""
    said = _MINUTE.digest(first.to_bytes(8, "big"), last.to_bytes(8, "big"), root)
    return merkle.leaf_hash(said)


def history_of(known: Gateway | None) -> Digest:
    """The root over all minutes that a gateway has anchored."""
    return merkle.EMPTY_ROOT if known is None else _range_of(known).root()


def rules_digest(salt: bytes, rules: str) -> Digest:
    """What a plan says of its rules: whoever is shown both can hold them against it. `salt` has 16 bytes."""
    return _RULES.digest(salt, rules.encode())


def turn_of(look: Look, time_ms: int) -> int:
    """Which of the responders is asked at that time. The last one's turn does not end."""
    passed = max(0, time_ms - look.flagged_ms) // (look.minutes * MINUTE_MS)
    return min(passed, len(look.responders) - 1)


def is_meant(state: StateReader, who: bytes, responder: bytes) -> bool:
    """Whether somebody is this responder, works there, or is in this team."""
    return (
        who == responder
        or attestation.institution_of(state, who) == responder
        or responder in teams.teams_of(state, who)
    )


# --- handlers -------------------------------------------------------------------------------------------------------


def _anchor(body: Anchor, context: OperationContext) -> None:
    sender = identity.require(context.state, context.sender)
    if sender.kind not in (identity.INSTITUTION, identity.APPLICATION):
        raise NOT_A_GATEWAY(context.sender.hex())
    known = GATEWAYS.get(context.state, context.sender)
    if known is not None and known.last == body.last and history_of(known) == body.history:
        return  # said again, by who heard no answer
    if body.last < body.first or (known is not None and body.first <= known.last):
        raise ANCHORED_ALREADY(f"minute {body.first}" + (f"; the newest is {known.last}" if known else ""))
    if body.last * MINUTE_MS > context.time_ms + MINUTE_MS:
        raise CLOCK_AHEAD(
            f"minute {body.last} begins at {body.last * MINUTE_MS} ms; it is {context.time_ms} ms"
        )
    before = merkle.MountainRange() if known is None else _range_of(known)
    grown = before.append(minute_leaf(body.first, body.last, body.root))
    if grown.root() != body.history:
        raise OTHER_HISTORY(f"of {before.count} minutes")
    since = body.first if known is None else known.since
    missing = 0 if known is None else known.missing + body.first - known.last - 1
    GATEWAYS.put(
        context.state, Gateway(since, body.last, missing, grown.count, list(grown.peaks)), context.sender
    )
    if known is None:
        told = dict.fromkeys((sender.sponsor or context.sender, context.sender))
        BEGAN.emit(context, list(told), Began(since))


def _plan(body: Plan, context: OperationContext) -> None:
    institution = _institution(context)
    if identity.require(context.state, context.sender).kind == identity.APPLICATION:
        raise NOT_YOURS("people make plans, and gateways follow them")
    known = PLANS.get(context.state, body.plan)
    if known is not None and known.institution != institution:
        raise ID_TAKEN(body.plan.hex())
    if len(set(body.responders)) < len(body.responders):
        raise BAD_PLAN()
    if not body.responders:
        if known is None:
            raise UNKNOWN_PLAN(body.plan.hex())
        context.state.delete(PLANS.key(body.plan))
        return
    plan = StandingPlan(institution, body.rules, body.responders, body.minutes, context.time_ms)
    PLANS.put(context.state, plan, body.plan)


def _flag(body: Flag, context: OperationContext) -> None:
    plan = PLANS.get(context.state, body.plan)
    if plan is None:
        raise UNKNOWN_PLAN(body.plan.hex())
    if plan.institution != _institution(context):
        raise NOT_YOURS(plan.institution.hex())
    if LOOKS.get(context.state, body.look) is not None:
        raise ID_TAKEN(body.look.hex())
    flagged_ms = context.time_ms // MINUTE_MS * MINUTE_MS
    look = Look(plan.institution, plan.responders, plan.minutes, flagged_ms)
    LOOKS.put(context.state, look, body.look)
    _tell(FLAGGED, body.look, look, context)


def _answer(body: Answer, context: OperationContext) -> None:
    look = _look(body.look, context)
    places = _places(look, context)
    if not places:
        raise NOT_A_RESPONDER(context.sender.hex())
    if look.answered_by is not None:
        raise ANSWERED_ALREADY(look.answered_by.hex())
    turn = turn_of(look, context.time_ms)
    if min(places) > turn:
        raise NOT_YOUR_TURN(look.responders[turn].hex())
    answered = msgspec.structs.replace(look, answered_by=context.sender, answered_ms=context.time_ms)
    LOOKS.put(context.state, answered, body.look)
    _tell(ANSWERED, body.look, answered, context)


def _close(body: Close, context: OperationContext) -> None:
    look = _look(body.look, context)
    places = _places(look, context)
    if not places and context.sender != look.institution:
        raise NOT_A_RESPONDER(context.sender.hex())
    if places and look.answered_by is None:
        raise NOT_ANSWERED(body.look.hex())
    context.state.delete(LOOKS.key(body.look))
    _tell(CLOSED, body.look, look, context)


# --- inside ---------------------------------------------------------------------------------------------------------


def _range_of(known: Gateway) -> merkle.MountainRange:
    return merkle.MountainRange(known.count, tuple(known.peaks))


def _institution(context: OperationContext) -> bytes:
    """Whom the sender is or works for. Raises NOT_YOURS for patients."""
    found = attestation.institution_of(context.state, context.sender)
    if found is None:
        raise NOT_YOURS(context.sender.hex())
    return found


def _look(look: bytes, context: OperationContext) -> Look:
    known = LOOKS.get(context.state, look)
    if known is None:
        raise UNKNOWN_LOOK(look.hex())
    return known


def _places(look: Look, context: OperationContext) -> list[int]:
    """As which of the responders the sender may act."""
    context.charge(weights.FACT * len(look.responders))
    return [
        place for place, one in enumerate(look.responders) if is_meant(context.state, context.sender, one)
    ]


def _tell(kind: EventKind, identifier: bytes, look: Look, context: OperationContext) -> None:
    told = dict.fromkeys((identifier, look.institution, *look.responders))
    data = Looked(identifier, context.sender, look.flagged_ms, look.answered_by, look.answered_ms)
    kind.emit(context, list(told), data)


CONTRACT: Final = Contract(
    name="devices",
    operations=(
        OperationSpec("devices.anchor", Anchor, _anchor, quota=Quota.CARE),
        OperationSpec("devices.plan", Plan, _plan, quota=Quota.CARE),
        OperationSpec("devices.flag", Flag, _flag, quota=Quota.CARE),
        OperationSpec("devices.answer", Answer, _answer, quota=Quota.NEVER_REFUSED),
        OperationSpec("devices.close", Close, _close, quota=Quota.NEVER_REFUSED),
    ),
    slots=(GATEWAYS, PLANS, LOOKS),
    events=(BEGAN, FLAGGED, ANSWERED, CLOSED),
    refusals=(
        ANCHORED_ALREADY,
        ANSWERED_ALREADY,
        BAD_PLAN,
        CLOCK_AHEAD,
        ID_TAKEN,
        NOT_ANSWERED,
        NOT_A_GATEWAY,
        NOT_A_RESPONDER,
        NOT_YOURS,
        NOT_YOUR_TURN,
        OTHER_HISTORY,
        UNKNOWN_LOOK,
        UNKNOWN_PLAN,
    ),
)
