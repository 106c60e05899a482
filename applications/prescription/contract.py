"""Prescriptions: what was prescribed is given once, wherever the patient takes it, and no node learns what it was.

A *slip* is a prescription of one medicine as the chain knows it: which institution issued it, which pharmacy holds it,
how much of the whole is left, until when. Patient, doctor, medicine and amount are in a sealed text off the chain, of
which its digest stands here. Whoever has the slip's secret (a wallet, or the paper that a pharmacy is shown) speaks for
this one slip with a key of its own, inside the transaction of an institution.

An amount would say the medicine to whoever knows the packs. So every slip is `WHOLE` parts, with all its refills, and
the clients turn amounts into parts.

A slip is found by its *name*, and has another one for each operation: an operation shows the present name, and says
under which *place* (the name's hash) the slip stands from then on. Names follow from the slip's secret, so whoever has
that finds it. What was sent again, or was decided on what has changed since, is refused.

Who moves a slip could put it where nobody has the name. So the place itself serves as a name too, and the event of each
move has the place that was left among its subjects: whoever knows where the slip stood finds where it stands.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    Contract,
    EventKind,
    FactKind,
    LetterKind,
    OperationSpec,
    Quota,
    Rank,
    Refusal,
    application_slot,
    carried,
    fields,
    identity,
)
from consilium.ledger.api import OperationContext, StateReader, Tag, codec

WHOLE: Final = 720_720
"""The parts of every prescription: all numbers up to 16 divide it."""
LIFETIME_MS_MAX: Final = 732 * DAY_MS
FILLS_MAX: Final = 255
TRANSFERS_MAX: Final = 255
SILENT_MS: Final = 30 * DAY_MS
"""A pharmacy that did nothing with a slip for so long can be made to let go."""
KEPT_MS: Final = 30 * DAY_MS
"""A slip stays for so long after its end: what nobody picked up is taken back."""
USED_WITHIN_MS: Final = 400 * DAY_MS
"""That a slip was filled can be relied on for so long, by whoever pays."""
CLEARED_MAX: Final = 64
NO_TEXT: Final = bytes(32)
"""Stands for the sealed text of a slip that the patient deleted."""
NO_NAME: Final = bytes(ID_BYTES)
"""What the slip's key signs instead of names where it cannot know them."""

_PLACE: Final = Tag("consilium/prescription/place/1")

SHARE: Final = fields.Why("a share of the whole: every prescription has the same, so it names no amount")
NAME: Final = fields.Why("a name that serves once: it names neither the patient nor the slip's past")
TEXT: Final = fields.Why("a tagged hash of a sealed text: whoever holds the slip is given that very text")
MAY: Final = fields.Why("what an institution or its staff may do: whoever fills relies on it")

Name = Annotated[codec.Bytes16, NAME]
Place = Annotated[codec.Bytes16, NAME]
Parts = Annotated[int, msgspec.Meta(ge=0, le=WHOLE), SHARE]
SomeParts = Annotated[int, msgspec.Meta(ge=1, le=WHOLE), SHARE]
Text = Annotated[codec.Bytes32, TEXT]
Task = Literal["dispense", "prescribe"]
State = Literal["cancelled", "claimed", "deleted", "filled", "issued", "replaced"]


# --- bodies ---------------------------------------------------------------------------------------------------------


class Accredit(codec.Wire, frozen=True):
    """`prescription.accredit`: by an institution with the role `issuer`, that another institution or one of its staff
    may prescribe or dispense; said again, with a new end. An end that is over takes it back. While it holds, no other
    issuer changes it."""

    subject: fields.Who
    task: Annotated[Task, MAY]
    not_after: fields.Instant


class Issue(codec.Wire, frozen=True):
    """`prescription.issue`: by an institution that may prescribe. `key` is made for this slip alone. At most `most`
    parts are given at one time, and so many again `every_ms` later; `fills` and `transfers` say how often. All times
    are whole days: an exact one would tie together what was written at one sitting."""

    place: Place
    key: fields.SigningKey
    from_ms: fields.Instant
    until_ms: fields.Instant
    most: SomeParts
    every_ms: fields.Instant
    fills: Annotated[int, msgspec.Meta(ge=1, le=FILLS_MAX), fields.COUNT]
    transfers: Annotated[int, msgspec.Meta(ge=0, le=TRANSFERS_MAX), fields.COUNT]
    text: Text


class Claim(codec.Wire, frozen=True):
    """`prescription.claim`: by the pharmacy that the slip's key names."""

    name: Name
    next: Place
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Report(codec.Wire, frozen=True):
    """`prescription.report`: by the pharmacy that holds it: what is being given, before it is filled."""

    name: Name
    next: Place
    note: Text


class Fill(codec.Wire, frozen=True):
    """`prescription.fill`: by the pharmacy that holds it. `note` is a sealed text of what was given, or None where that
    was reported. `fact` names the filling for whoever pays."""

    name: Name
    next: Place
    parts: SomeParts
    note: Text | None
    fact: fields.Id | None


class Release(codec.Wire, frozen=True):
    """`prescription.release`: by the pharmacy that holds it. If that did nothing for thirty days, or may not dispense
    any more, by the institution that issued it, or by any member with the word of the slip's key."""

    name: Name
    next: Place
    act: Annotated[carried.CarriedAct, fields.PROOF] | None


class Transfer(codec.Wire, frozen=True):
    """`prescription.transfer`: by the pharmacy that holds it, to another."""

    name: Name
    next: Place
    to: fields.Who


class Reverse(codec.Wire, frozen=True):
    """`prescription.reverse`: by the pharmacy that gave of it last, of that alone: nobody picked it up. All is as if it
    had not been given. A filling that somebody paid for stands."""

    name: Name
    next: Place
    note: Text


class Hold(codec.Wire, frozen=True):
    """`prescription.hold`: by the institution that issued it. Nothing is given until it resumes, not even by a pharmacy
    that holds the slip."""

    name: Name
    next: Place


class Resume(codec.Wire, frozen=True):
    """`prescription.resume`: by the institution that issued it."""

    name: Name
    next: Place


class Cancel(codec.Wire, frozen=True):
    """`prescription.cancel`: while a pharmacy holds it, by that pharmacy. Else by the institution that issued it (which
    may say that it is `replaced`), or by any member with the word of the slip's key, which deletes one that is filled.
    What was given stands."""

    name: Name
    next: Place
    replaced: Annotated[bool, fields.CLOSED]
    act: Annotated[carried.CarriedAct, fields.PROOF] | None


class Supply(codec.Wire, frozen=True):
    """`prescription.supply`: by an institution that may dispense, and gave it in an emergency without asking, with the
    word of the slip's key. It always stands; what was more than was left is counted as `over`. Offline nobody knows the
    slip's present name: the key signs `NO_NAME` for `name` and `next`."""

    name: Name
    next: Place
    parts: SomeParts
    note: Text
    act: Annotated[carried.CarriedAct, fields.PROOF]


class Clear(codec.Wire, frozen=True):
    """`prescription.clear`: by anybody, of slips that ended thirty days ago, by name or place. Others are left
    alone."""

    names: Annotated[list[codec.Bytes16], msgspec.Meta(min_length=1, max_length=CLEARED_MAX), NAME]


# --- state and events -----------------------------------------------------------------------------------------------


class Accredited(codec.Wire, frozen=True):
    """That somebody may do a task. Subject and task are the key."""

    issuer: fields.Who
    not_after: fields.Instant


class Given(codec.Wire, frozen=True):
    """What was given last, and can be taken back: `parts` of those that were left and `over` beyond them; how `ready`,
    `again_ms` and `fills` were before; and the fact that was made of it."""

    pharmacy: fields.Who
    parts: Parts
    over: Parts
    ready: Parts
    again_ms: fields.Instant
    fills: Annotated[int, msgspec.Meta(ge=0, le=FILLS_MAX), fields.COUNT]
    fact: fields.Id | None


class Slip(codec.Wire, frozen=True):
    """A slip in state. `ready` parts can be given now, and `most` again from `again_ms` on. `acted_ms` is when the
    pharmacy that holds it last did something. `note` says all that was given so far, `reported` what is being given."""

    state: Annotated[State, fields.CLOSED]
    stopped: Annotated[bool, fields.CLOSED]
    key: fields.SigningKey
    clinic: fields.Who
    pharmacy: fields.Who | None
    acted_ms: fields.Time
    from_ms: fields.Instant
    until_ms: fields.Instant
    left: Parts
    most: SomeParts
    ready: Parts
    again_ms: fields.Instant
    every_ms: fields.Instant
    fills: Annotated[int, msgspec.Meta(ge=0, le=FILLS_MAX), fields.COUNT]
    transfers: Annotated[int, msgspec.Meta(ge=0, le=TRANSFERS_MAX), fields.COUNT]
    over: Annotated[codec.Uint, SHARE]
    last: Annotated[Given | None, fields.PARTS]
    text: Text
    note: Text | None
    reported: Text | None


class Changed(codec.Wire, frozen=True):
    """The data of `prescription.changed`: where the slip stands from now on, and in which state. Whoever has its secret
    knows which it is."""

    place: Place
    state: Annotated[State, fields.CLOSED]


# --- refusals -------------------------------------------------------------------------------------------------------

ACCREDITED_BY_ANOTHER: Final = Refusal(
    "prescription.accredited_by_another",
    "Another issuer says so already, and answers for it.",
    "Ask that issuer, or wait until its word ends.",
)
BAD_LIMITS: Final = Refusal(
    "prescription.bad_limits",
    "The limits contradict each other, or lie in the past or too far ahead.",
    "Compare the first and last day; a prescription lasts two years at most.",
)
BEFORE_ITS_TIME: Final = Refusal(
    "prescription.before_its_time", "Its first day has not come.", "The slip says from when on."
)
CANCELLED: Final = Refusal(
    "prescription.cancelled", "The prescription was cancelled.", "Ask the doctor for another."
)
DELETED: Final = Refusal(
    "prescription.deleted", "The patient deleted it after it was filled.", "Ask the doctor for another."
)
MORE_THAN_PRESCRIBED: Final = Refusal(
    "prescription.more_than_prescribed",
    "It is more than is left, or than is given at one time.",
    "Give less.",
)
NOTHING_REPORTED: Final = Refusal(
    "prescription.nothing_reported", "Nobody said what was given.", "Fill with what was given."
)
NOTHING_TO_CLEAR: Final = Refusal(
    "prescription.nothing_to_clear",
    "None of these slips ended thirty days ago.",
    "Wait: what is given in an emergency, or taken back, needs the slip for so long.",
)
NOTHING_TO_REVERSE: Final = Refusal(
    "prescription.nothing_to_reverse",
    "This pharmacy did not give the last portion, or took it back.",
    "Only the newest filling can be taken back. Ask the doctor for another prescription.",
)
NOT_ACCREDITED: Final = Refusal(
    "prescription.not_accredited",
    "No issuer says that this institution, or this person, may do so, or not any more.",
    "Ask an institution with the role issuer (`consilium prescription accredit`).",
)
NOT_SIGNED_FOR: Final = Refusal(
    "prescription.not_signed_for",
    "The word of the slip's key is missing, or names nobody who may hand it in.",
    "Let whoever has the slip sign, for the pharmacy by its id.",
)
NOT_THE_HOLDER: Final = Refusal(
    "prescription.not_the_holder",
    "This pharmacy does not hold the prescription.",
    "Claim it first; if another pharmacy holds it, that one must let go.",
)
NOT_THE_PRESCRIBER: Final = Refusal(
    "prescription.not_the_prescriber",
    "Only the institution that issued a prescription changes it.",
    "Ask that institution.",
)
ON_HOLD: Final = Refusal(
    "prescription.on_hold", "The doctor stopped it for the moment.", "Ask the institution that issued it."
)
PAID_FOR: Final = Refusal(
    "prescription.paid_for",
    "Somebody relied on this filling already, to pay for it.",
    "Settle that with whoever paid; the doctor prescribes anew what the patient still needs.",
)
PAST_ITS_END: Final = Refusal(
    "prescription.past_its_end", "Its last day is over.", "Ask the doctor for another prescription."
)
PLACE_TAKEN: Final = Refusal(
    "prescription.place_taken", "A slip stands there already.", "Draw another secret."
)
REPLACED: Final = Refusal(
    "prescription.replaced", "The doctor replaced it by another prescription.", "Ask for the newer slip."
)
TOO_EARLY: Final = Refusal(
    "prescription.too_early", "The time between two fillings is not over.", "The message says when it is."
)
TOO_OFTEN: Final = Refusal(
    "prescription.too_often",
    "It was filled or transferred as often as allowed.",
    "The pharmacy that holds it gives the rest, or the doctor prescribes anew.",
)
UNKNOWN: Final = Refusal(
    "prescription.unknown",
    "No slip has this name: somebody acted on it meanwhile, it is gone after its end, or it is of another network.",
    "Look at the slip again (`consilium prescription show`). If there is none, ask whoever issued it.",
)
USED_UP: Final = Refusal("prescription.used_up", "Everything was given.", "Ask the doctor for another.")
WITH_A_PHARMACY: Final = Refusal(
    "prescription.with_a_pharmacy", "A pharmacy is at work on it.", "That pharmacy fills it, or lets go."
)

ACCREDITED: Final = application_slot("prescription", "accredited", (ID_BYTES, 1), Accredited, 32)
SLIPS: Final = application_slot("prescription", "slips", (ID_BYTES,), Slip, 384)
CHANGED: Final = EventKind("prescription.changed", Changed)
GIVEN: Final = FactKind("prescription.filled")

_READERS: Final = ("clinic", "key", "last.pharmacy", "pharmacy")
TEXT_LETTER: Final = LetterKind(SLIPS, digest="text", readers=_READERS)
NOTE_LETTER: Final = LetterKind(SLIPS, digest="note", readers=_READERS)
REPORT_LETTER: Final = LetterKind(SLIPS, digest="reported", readers=_READERS)

_TASKS: Final[dict[str, bytes]] = {"dispense": b"\x00", "prescribe": b"\x01"}
_ENDED: Final = ("cancelled", "deleted", "filled", "replaced")


# --- questions others ask -------------------------------------------------------------------------------------------


def place_of(name: bytes) -> bytes:
    """Where the slip of this name stands (16 bytes)."""
    return bytes(_PLACE.digest(name)[:ID_BYTES])


def may(state: StateReader, subject: bytes, task: Task, time_ms: int) -> bool:
    """Whether somebody who stands may prescribe or dispense, by the word of an issuer who still is one."""
    return identity.standing(state, subject) is None and accredited(state, subject, task, time_ms)


def accredited(state: StateReader, subject: bytes, task: Task, time_ms: int) -> bool:
    """Whether an issuer who still is one says so, whatever became of the subject: who left has prescribed before."""
    known = ACCREDITED.get(state, subject, _TASKS[task])
    return (
        known is not None
        and time_ms < known.not_after
        and identity.has_role(state, known.issuer, identity.ISSUER)
    )


def find(state: StateReader, name: bytes) -> tuple[bytes, Slip] | None:
    """Where the slip of this name stands, and the slip; a place is as good as a name."""
    for place in (place_of(name), name):
        slip = SLIPS.get(state, place)
        if slip is not None:
            return place, slip
    return None


def require_givable(slip: Slip, parts: int, time_ms: int) -> Slip:
    """The slip with so many parts taken from it, whoever does it. Raises a refusal that says what is in the way."""
    _require_live(slip, time_ms)
    if parts > slip.left or parts > slip.most:
        raise MORE_THAN_PRESCRIBED(f"{slip.left} of {WHOLE} parts are left, {slip.most} at a time")
    if parts > slip.ready and time_ms < slip.again_ms:
        raise TOO_EARLY(f"again from {slip.again_ms} ms on; until then {slip.ready} parts")
    return msgspec.structs.replace(_given(slip, parts, time_ms), fills=slip.fills - 1)


def require_claimable(slip: Slip, time_ms: int) -> None:
    """That a pharmacy can take it on now. Raises a refusal that says what is in the way."""
    _require_live(slip, time_ms)
    if slip.pharmacy is not None:
        raise WITH_A_PHARMACY()


def _require_open(slip: Slip) -> None:
    match slip.state:
        case "cancelled":
            raise CANCELLED()
        case "deleted":
            raise DELETED()
        case "filled":
            raise USED_UP()
        case "replaced":
            raise REPLACED()


def _require_live(slip: Slip, time_ms: int) -> None:
    _require_open(slip)
    if slip.stopped:
        raise ON_HOLD()
    if time_ms >= slip.until_ms:
        raise PAST_ITS_END(f"it ended at {slip.until_ms} ms")
    if time_ms < slip.from_ms:
        raise BEFORE_ITS_TIME(f"it begins at {slip.from_ms} ms")


def _given(slip: Slip, parts: int, time_ms: int) -> Slip:
    """Of what is ready first; beyond that a new portion begins, if it is time. What was given in an emergency takes the
    rest of the portion with it, and puts off none of those to come."""
    ready, again_ms = slip.ready, slip.again_ms
    if parts > ready and time_ms >= again_ms:
        ready, again_ms = slip.most, time_ms + slip.every_ms
    return msgspec.structs.replace(
        slip, left=slip.left - parts, ready=max(ready - parts, 0), again_ms=again_ms
    )


# --- handlers -------------------------------------------------------------------------------------------------------


def _accredit(body: Accredit, context: OperationContext) -> None:
    state = context.state
    identity.require_role(state, context.sender, identity.ISSUER)
    subject = identity.IDENTITIES.get(state, body.subject)
    if (
        subject is None
        or subject.kind not in (identity.INSTITUTION, identity.PRACTITIONER)
        or context.sender in (body.subject, subject.sponsor)
    ):
        raise NOT_ACCREDITED(
            "an issuer accredits other institutions and their staff, neither itself nor its own"
        )
    key = (body.subject, _TASKS[body.task])
    known = ACCREDITED.get(state, *key)
    if known and known.issuer != context.sender and may(state, body.subject, body.task, context.time_ms):
        raise ACCREDITED_BY_ANOTHER(known.issuer.hex())
    ACCREDITED.put(state, Accredited(context.sender, body.not_after), *key)


def _issue(body: Issue, context: OperationContext) -> None:
    _require_may(context, "prescribe")
    _require_limits(body, context.time_ms)
    if SLIPS.get(context.state, body.place) is not None:
        raise PLACE_TAKEN(body.place.hex())
    issued = Slip(
        state="issued",
        stopped=False,
        key=body.key,
        clinic=context.sender,
        pharmacy=None,
        acted_ms=context.time_ms,
        from_ms=body.from_ms,
        until_ms=body.until_ms,
        left=WHOLE,
        most=body.most,
        ready=0,
        again_ms=0,
        every_ms=body.every_ms,
        fills=body.fills,
        transfers=body.transfers,
        over=0,
        last=None,
        text=body.text,
        note=None,
        reported=None,
    )
    _keep(issued, body.place, [context.sender], context)


def _require_limits(body: Issue, time_ms: int) -> None:
    if any(one % DAY_MS for one in (body.from_ms, body.until_ms, body.every_ms)):
        raise BAD_LIMITS("times are whole days")
    if not max(body.from_ms, time_ms) < body.until_ms <= time_ms + LIFETIME_MS_MAX:
        raise BAD_LIMITS(f"from {body.from_ms} until {body.until_ms} ms")
    if body.every_ms > LIFETIME_MS_MAX:
        raise BAD_LIMITS(f"every {body.every_ms} ms")
    if body.most * body.fills < WHOLE:
        raise BAD_LIMITS(f"{body.fills} times {body.most} parts are less than the whole of {WHOLE}")


def _claim(body: Claim, context: OperationContext) -> None:
    _require_may(context, "dispense")
    slip = _known(body.name, context)
    require_claimable(slip, context.time_ms)
    _require_word(body, slip, "prescription.claim", context, named=True)
    claimed = msgspec.structs.replace(
        slip, state="claimed", pharmacy=context.sender, acted_ms=context.time_ms
    )
    _move(body, claimed, context)


def _report(body: Report, context: OperationContext) -> None:
    slip = _held(body.name, context)
    _require_live(slip, context.time_ms)
    _move(body, msgspec.structs.replace(slip, reported=body.note, acted_ms=context.time_ms), context)


def _fill(body: Fill, context: OperationContext) -> None:
    slip = _held(body.name, context)
    note = body.note or slip.reported
    if note is None:
        raise NOTHING_REPORTED()
    given = require_givable(slip, body.parts, context.time_ms)
    if body.fact is not None:
        GIVEN.make(context, body.fact, context.time_ms + USED_WITHIN_MS, PLACE_TAKEN)
    noted = msgspec.structs.replace(
        given,
        note=note,
        reported=None,
        last=_last(slip, body.parts, 0, body.fact, context),
        acted_ms=context.time_ms,
    )
    _move(body, _done(noted), context)


def _release(body: Release, context: OperationContext) -> None:
    slip = _known(body.name, context)
    if slip.pharmacy is None:
        raise NOT_THE_HOLDER("nobody holds it")
    if slip.pharmacy != context.sender:
        silent = context.time_ms >= slip.acted_ms + SILENT_MS
        if not silent and may(context.state, slip.pharmacy, "dispense", context.time_ms):
            raise WITH_A_PHARMACY(f"it acted at {slip.acted_ms} ms")
        if slip.clinic != context.sender:
            _require_word(body, slip, "prescription.release", context)
    _move(body, _let_go(slip), context)


def _transfer(body: Transfer, context: OperationContext) -> None:
    slip = _held(body.name, context)
    _require_live(slip, context.time_ms)
    if not slip.transfers:
        raise TOO_OFTEN("no transfer is left")
    _require_may(context, "dispense", body.to)
    moved = msgspec.structs.replace(
        slip, pharmacy=body.to, transfers=slip.transfers - 1, reported=None, acted_ms=context.time_ms
    )
    _move(body, moved, context)


def _reverse(body: Reverse, context: OperationContext) -> None:
    slip = _known(body.name, context)
    last = slip.last
    if last is None or last.pharmacy != context.sender:
        raise NOTHING_TO_REVERSE()
    if last.fact is not None:
        GIVEN.use_up(context, context.sender, last.fact, PAID_FOR)
    back = msgspec.structs.replace(
        slip,
        left=slip.left + last.parts,
        over=slip.over - last.over,
        ready=last.ready,
        again_ms=last.again_ms,
        fills=last.fills,
        last=None,
        note=body.note,
    )
    if slip.state == "filled" and back.left and back.fills:
        back = msgspec.structs.replace(back, state="issued")
    _move(body, back, context)


def _hold(body: Hold, context: OperationContext) -> None:
    slip = _prescribed(body.name, context)
    _require_live(slip, max(context.time_ms, slip.from_ms))
    _move(body, msgspec.structs.replace(slip, stopped=True), context)


def _resume(body: Resume, context: OperationContext) -> None:
    slip = _prescribed(body.name, context)
    _move(body, msgspec.structs.replace(slip, stopped=False), context)


def _cancel(body: Cancel, context: OperationContext) -> None:
    slip = _known(body.name, context)
    if body.act is not None:
        _require_word(body, slip, "prescription.cancel", context)
        if slip.state == "filled":  # it stays without its texts: who gave in an emergency can still say so
            deleted = _let_go(slip, state="deleted")
            _move(body, msgspec.structs.replace(deleted, text=NO_TEXT, note=None), context)
            return
    elif context.sender not in (slip.clinic, slip.pharmacy):
        raise NOT_THE_PRESCRIBER()
    _require_open(slip)
    if slip.pharmacy not in (None, context.sender) or (slip.pharmacy is not None and body.act is not None):
        raise WITH_A_PHARMACY()
    if body.replaced and slip.clinic != context.sender:
        raise NOT_THE_PRESCRIBER()
    _move(body, _let_go(slip, state="replaced" if body.replaced else "cancelled"), context)


def _supply(body: Supply, context: OperationContext) -> None:
    _require_may(context, "dispense")
    slip = _known(body.name, context)
    signed = msgspec.structs.replace(body, name=NO_NAME, next=NO_NAME)
    _require_word(signed, slip, "prescription.supply", context, named=True)
    covered = 0 if slip.state in _ENDED else min(body.parts, slip.left)
    over = body.parts - covered
    supplied = msgspec.structs.replace(
        _given(slip, covered, context.time_ms),
        over=slip.over + over,
        last=_last(slip, covered, over, None, context),
        note=body.note,
    )
    _move(body, _done(supplied), context)


def _clear(body: Clear, context: OperationContext) -> None:
    found = [one for one in (find(context.state, name) for name in body.names) if one is not None]
    over = [place for place, slip in found if context.time_ms >= slip.until_ms + KEPT_MS]
    if not over:
        raise NOTHING_TO_CLEAR()
    for place in over:
        context.state.delete(SLIPS.key(place))


# --- inside ---------------------------------------------------------------------------------------------------------

_Moving = Claim | Report | Fill | Release | Transfer | Reverse | Hold | Resume | Cancel | Supply


def _require_may(context: OperationContext, task: Task, who: bytes | None = None) -> None:
    """The sender, or `who`, is an institution that may. Its staff are named in the sealed text alone."""
    subject = who or context.sender
    known = identity.IDENTITIES.get(context.state, subject)
    is_institution = known is not None and known.kind == identity.INSTITUTION
    if not is_institution or not may(context.state, subject, task, context.time_ms):
        raise NOT_ACCREDITED(f"{subject.hex()} to {task}")


def _require_word(
    body: Claim | Release | Cancel | Supply,
    slip: Slip,
    operation: str,
    context: OperationContext,
    *,
    named: bool = False,
) -> None:
    """The slip's key wants it. It serves once: who moves the slip could bring it back to where it was signed for. And
    it is `named` for the sender where that one gains by it: others see it on its way."""
    if body.act is None:
        raise NOT_SIGNED_FOR("the word of the slip's key is missing")
    if named and body.act.carrier is None:
        raise NOT_SIGNED_FOR("it names no pharmacy")
    bare = msgspec.structs.replace(body, act=None)
    carried.require(body.act, operation, bare, slip.key, context, once=True)


def _known(name: bytes, context: OperationContext) -> Slip:
    found = find(context.state, name)
    if found is None:
        raise UNKNOWN()
    return found[1]


def _held(name: bytes, context: OperationContext) -> Slip:
    slip = _known(name, context)
    if slip.pharmacy != context.sender:
        _require_live(slip, context.time_ms)  # what nobody can fill any more, nobody need claim
        raise NOT_THE_HOLDER()
    _require_may(context, "dispense")
    return slip


def _prescribed(name: bytes, context: OperationContext) -> Slip:
    slip = _known(name, context)
    if slip.clinic != context.sender:
        raise NOT_THE_PRESCRIBER()
    return slip


def _last(slip: Slip, parts: int, over: int, fact: bytes | None, context: OperationContext) -> Given:
    return Given(context.sender, parts, over, slip.ready, slip.again_ms, slip.fills, fact)


def _let_go(slip: Slip, state: State = "issued") -> Slip:
    return msgspec.structs.replace(slip, state=state, pharmacy=None, reported=None)


def _done(slip: Slip) -> Slip:
    """Filled once nothing is left, or no filling."""
    over = slip.state not in _ENDED and not (slip.left and slip.fills)
    return _let_go(slip, state="filled") if over else slip


def _move(body: _Moving, slip: Slip, context: OperationContext) -> None:
    """The slip as it is from now on, where the body wants it; whoever knew where it was, or held it, is told.

    A patient knows the places to come, and might have an accomplice fill them with other slips, so that the doctor
    cannot stop this one. Then it stands at a place that nobody knows before.
    """
    found = find(context.state, body.name)
    if found is None:
        raise UNKNOWN()
    place, before = found
    is_free = SLIPS.get(context.state, body.next) is None
    after = body.next if is_free else place_of(body.next + context.transaction)
    _keep(slip, after, [slip.clinic, slip.pharmacy, before.pharmacy, place], context)
    context.state.delete(SLIPS.key(place))


def _keep(slip: Slip, place: bytes, told: list[bytes | None], context: OperationContext) -> None:
    if SLIPS.get(context.state, place) is not None:
        raise PLACE_TAKEN(place.hex())
    SLIPS.put(context.state, slip, place)
    subjects = [who for who in dict.fromkeys(told) if who is not None]
    CHANGED.emit(context, subjects, Changed(place, slip.state))


CONTRACT: Final = Contract(
    name="prescription",
    operations=(
        OperationSpec(
            "prescription.accredit", Accredit, _accredit, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("prescription.issue", Issue, _issue, quota=Quota.CARE),
        OperationSpec("prescription.claim", Claim, _claim, quota=Quota.CARE),
        OperationSpec("prescription.report", Report, _report, quota=Quota.CARE),
        OperationSpec("prescription.fill", Fill, _fill, quota=Quota.CARE),
        OperationSpec("prescription.release", Release, _release, quota=Quota.CARE),
        OperationSpec("prescription.transfer", Transfer, _transfer, quota=Quota.CARE),
        OperationSpec("prescription.reverse", Reverse, _reverse, quota=Quota.CARE),
        OperationSpec("prescription.hold", Hold, _hold, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED),
        OperationSpec("prescription.resume", Resume, _resume, quota=Quota.CARE),
        OperationSpec(
            "prescription.cancel", Cancel, _cancel, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
        OperationSpec("prescription.supply", Supply, _supply, quota=Quota.CARE),
        OperationSpec("prescription.clear", Clear, _clear, quota=Quota.NEVER_REFUSED),
    ),
    slots=(ACCREDITED, SLIPS),
    events=(CHANGED,),
    letters=(TEXT_LETTER, NOTE_LETTER, REPORT_LETTER),
    refusals=(
        ACCREDITED_BY_ANOTHER,
        BAD_LIMITS,
        BEFORE_ITS_TIME,
        CANCELLED,
        DELETED,
        MORE_THAN_PRESCRIBED,
        NOTHING_REPORTED,
        NOTHING_TO_CLEAR,
        NOTHING_TO_REVERSE,
        NOT_ACCREDITED,
        NOT_SIGNED_FOR,
        NOT_THE_HOLDER,
        NOT_THE_PRESCRIBER,
        ON_HOLD,
        PAID_FOR,
        PAST_ITS_END,
        PLACE_TAKEN,
        REPLACED,
        TOO_EARLY,
        TOO_OFTEN,
        UNKNOWN,
        USED_UP,
        WITH_A_PHARMACY,
    ),
)
