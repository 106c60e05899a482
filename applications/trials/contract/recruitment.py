"""Finding people for a trial: how many would fit at an institution, whom it asks, and who says yes.

An institution never says who fits. It publishes a coarse count, and asks its own patients by one sealed letter that is
always as long as for hundreds, so that nothing here tells how many were asked, or who. Who says yes has a key that was
made for this; who does not leaves no trace at all.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.applications.trials.contract.documents import NOT_APPROVED, in_force
from consilium.applications.trials.contract.participants import participant_of, require_standing
from consilium.applications.trials.contract.trial import (
    SITES,
    TAKEN,
    UNKNOWN,
    Counted,
    Document,
    Told,
    require_open,
    site_of,
    trial_of,
)
from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    KEY_BYTES,
    SMALLEST,
    CarriedAct,
    EventKind,
    LetterKind,
    Refusal,
    application_slot,
    carried,
    documents,
    fields,
    identity,
)
from consilium.ledger.api import OperationContext, Refused, StateReader, codec

CALL: Final = "trials.call"
"""The name under which is published who may take part."""
STEP: Final = 10
INVITED_MS: Final = 60 * DAY_MS
"""So long people can say yes."""
ANSWERED_MS: Final = 90 * DAY_MS
"""So long the site can read how to reach them."""

AT_LEAST: Final = fields.Why("a coarse count over many persons, which their institution gives for everybody")
WILLING: Final = fields.Why(
    "made for one invitation: ties nothing else to the person, and speaks for their yes"
)


class Count(codec.Wire, frozen=True):
    """`trials.count`: by an institution, once, how many of its patients would fit whom a `call` looks for: 0 for less
    than 11, then 11, 20, 30 and so on for so many at least."""

    trial: fields.Id
    call: Document
    least: Annotated[Counted, AT_LEAST]


class Invite(codec.Wire, frozen=True):
    """`trials.invite`: by an institution, whom of its patients it asks: `sealed` to each, in one letter that is as long
    for nobody as for hundreds. Whoever has the invitation's `key` gets it, and everybody can make that. The ethics
    committee has approved protocol and form."""

    invitation: fields.Id
    trial: fields.Id
    call: Document
    key: fields.SigningKey
    sealed: fields.Letter


class Answer(codec.Wire, frozen=True):
    """`trials.answer`: by somebody who was asked, that they would take part; any member hands it in. `sealed` tells a
    site how to reach them; null takes it back. Who says nothing says no."""

    invitation: fields.Id
    site: fields.Who
    key: Annotated[codec.Bytes32, WILLING]
    sealed: fields.Letter | None
    act: Annotated[CarriedAct, fields.PROOF]


class Fitting(codec.Wire, frozen=True):
    """What an institution said of a call."""

    least: Annotated[Counted, AT_LEAST]
    said_ms: fields.Time


class Invitation(codec.Wire, frozen=True):
    """An institution's letter to its patients."""

    trial: fields.Id
    call: Document
    owner: fields.Who
    key: fields.SigningKey
    sealed: fields.Letter
    until_ms: fields.Instant


class Willing(codec.Wire, frozen=True):
    """Somebody who would take part, or would no more."""

    invitation: fields.Id
    site: fields.Who
    key: Annotated[codec.Bytes32, WILLING]
    sealed: fields.Letter | None
    until_ms: fields.Instant


CALL_OVER: Final = Refusal(
    "trials.call_over",
    "The time to answer this invitation is over.",
    "Ask the institution that invited you: it knows whether the trial still looks for people.",
)
NO_CALL: Final = Refusal(
    "trials.no_call",
    "This document does not say who may take part in the trial, or is not its sponsor's or a site's.",
    "Take the digest that `consilium trials call` printed.",
)
SMALL_COUNT: Final = Refusal(
    "trials.small_count",
    "So exact a count could single somebody out.",
    "Give 0 for less than 11, then 11, 20, 30 and so on. `consilium trials count` does that by itself.",
)

FITTING: Final = application_slot("trials", "fitting", (KEY_BYTES, ID_BYTES), Fitting, 32)
INVITATIONS: Final = application_slot("trials", "invitations", (ID_BYTES,), Invitation, 256)
WILLINGNESS: Final = application_slot("trials", "willing", (ID_BYTES,), Willing, 192)
INVITATION_LETTER: Final = LetterKind(
    INVITATIONS, digest="sealed", readers=("owner", "key"), until="until_ms", kept_ms=ANSWERED_MS
)
"""It has what somebody needs who takes back a yes, so it is kept as long as one stands."""
ANSWER_LETTER: Final = LetterKind(WILLINGNESS, digest="sealed", readers=("site", "key"), until="until_ms")

FITTING_COUNTED: Final = EventKind("trials.counted", Told)
INVITED: Final = EventKind("trials.invited", Told)
ANSWERED: Final = EventKind("trials.answered", Told)


def at_least(count: int) -> int:
    """What is published of a count: whoever knows one of them cannot tell whether they are in it."""
    return 0 if count < SMALLEST else max(SMALLEST, count - count % STEP)


def require_call(state: StateReader, trial: bytes, call: bytes) -> None:
    """That the trial's sponsor or a site published whom it looks for. Raises Refused `trials.no_call`,
    `trials.unknown`, `documents.*`."""
    known, said = trial_of(state, trial), documents.served(state, call)
    site = SITES.get(state, trial, said.publisher)
    if said.name != CALL or (said.publisher != known.owner and (site is None or site.ended_ms is not None)):
        raise NO_CALL(call.hex())


# --- handlers ---------------------------------------------------------------------------------------------------------


def count(body: Count, context: OperationContext) -> None:
    """See `Count`."""
    state, sender = context.state, context.sender
    require_open(context, body.trial)
    require_call(state, body.trial, body.call)
    _require_institution(context)
    if body.least != at_least(body.least):
        raise SMALL_COUNT(str(body.least))
    if FITTING.get(state, body.call, sender) is not None:
        raise TAKEN("this institution has said how many fit")
    FITTING.put(state, Fitting(body.least, context.time_ms), body.call, sender)
    FITTING_COUNTED.emit(context, [body.trial, sender], Told(body.trial, body.least))


def invite(body: Invite, context: OperationContext) -> None:
    """See `Invite`."""
    state, course = context.state, require_open(context, body.trial)
    require_call(state, body.trial, body.call)
    _require_institution(context)
    if course.protocol is None or in_force(course, context.time_ms) is None:
        raise NOT_APPROVED("nobody is asked before protocol and form are approved")
    if INVITATIONS.get(state, body.invitation) is not None:
        raise TAKEN(body.invitation.hex())
    until_ms = context.time_ms + INVITED_MS
    made = Invitation(body.trial, body.call, context.sender, body.key, body.sealed, until_ms)
    INVITATIONS.put(state, made, body.invitation)
    INVITED.emit(context, [body.invitation, body.trial, context.sender], Told(body.trial))


def answer(body: Answer, context: OperationContext) -> None:
    """See `Answer`."""
    state, who = context.state, participant_of(body.key)
    asked, before = INVITATIONS.get(state, body.invitation), WILLINGNESS.get(state, who)
    if asked is None:
        raise UNKNOWN(f"invitation {body.invitation.hex()}")
    if before is not None and before.invitation != body.invitation:
        raise TAKEN("the key has answered another invitation")
    if body.sealed is not None:
        if context.time_ms >= asked.until_ms:
            raise CALL_OVER(f"it ended at {asked.until_ms} ms")
        require_standing(site_of(state, asked.trial, body.site))
    bare = msgspec.structs.replace(body, act=None)
    carried.require(body.act, "trials.answer", bare, body.key, context, once=True)
    until_ms = context.time_ms + ANSWERED_MS
    said = Willing(body.invitation, body.site, body.key, body.sealed, until_ms)
    WILLINGNESS.put(state, said, who)
    ANSWERED.emit(context, [who, asked.trial, body.site], Told(asked.trial))


def _require_institution(context: OperationContext) -> None:
    if identity.require(context.state, context.sender).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", context.sender.hex())
