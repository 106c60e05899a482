"""A trial: who takes part in running it, by which rules, and how far it is.

What never changes stands in `Trial`; what does, in `Course`. Parties are institutions of the network, kept apart where
one of them could otherwise foresee an arm or judge its own work.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.api import ID_BYTES, EventKind, Refusal, application_slot, fields, identity
from consilium.ledger.api import OperationContext, Refused, StateReader, codec

ARMS_MAX: Final = 8
SHARE_MAX: Final = 8
"""Of one arm in a block, beside the others."""
BLOCKS_MAX: Final = 4
"""Lengths of blocks among which the seeds choose."""
BLOCK_PLACES_MAX: Final = 64
STRATA_MAX: Final = 256
PLACES_MAX: Final = 16_384
"""Of all strata together."""
APART_MAX: Final = 8
"""Trials that somebody must not be in at the same time."""
APART_DAYS_MAX: Final = 3_660
SEEDERS: Final = 2
FORMS_MAX: Final = 64
"""Versions of the form of consent that were in force."""
NUMBER_MAX: Final = 2**32 - 1

SHARES: Final = fields.Why("how many of a block each arm gets: anybody recomputes the randomisation")
APART: Final = fields.Why("which trials exclude this one: its sites must be able to ask")
STRATUM: Final = fields.Why("a number whose meaning the sites alone are told: places follow each other in it")
PAPER: Final = fields.Why("a hash of a paper, which may stay in the house: nobody changes it unseen")
OUTCOMES: Final = fields.Why("a tagged hash over published outcomes: a report must answer the same question")

Number = Annotated[int, msgspec.Meta(ge=1, le=NUMBER_MAX), fields.COUNT]
Counted = Annotated[int, msgspec.Meta(ge=0, le=NUMBER_MAX), fields.COUNT]
Document = Annotated[codec.Bytes32, fields.DOCUMENT]
Paper = Annotated[codec.Bytes32, PAPER]
Root = Annotated[codec.Bytes32, fields.Why("a root over salted entries: it shows later what stood there now")]
Outcomes = Annotated[codec.Bytes32, OUTCOMES]


class Design(codec.Wire, frozen=True):
    """How arms are drawn. `shares` says how many of a block's places each arm gets, in their proportion; the seeds
    choose each block's length among `blocks`. Every stratum has `places`."""

    shares: Annotated[
        list[Annotated[int, msgspec.Meta(ge=1, le=SHARE_MAX)]],
        msgspec.Meta(min_length=2, max_length=ARMS_MAX),
        SHARES,
    ]
    blocks: Annotated[
        list[Annotated[int, msgspec.Meta(ge=2, le=BLOCK_PLACES_MAX)]],
        msgspec.Meta(min_length=1, max_length=BLOCKS_MAX),
        SHARES,
    ]
    strata: Annotated[int, msgspec.Meta(ge=1, le=STRATA_MAX), STRATUM]
    places: Annotated[int, msgspec.Meta(ge=1, le=PLACES_MAX), fields.COUNT]


class Apart(codec.Wire, frozen=True):
    """Who is in that trial, or left it less than so many days ago, does not come into this one."""

    trial: Annotated[codec.Bytes16, APART]
    days: Annotated[int, msgspec.Meta(ge=0, le=APART_DAYS_MAX), APART]


class Drawing(codec.Wire, frozen=True):
    """Who is who in the randomisation. The `seeders` commit a seed each. The `keeper` is given both, and so is the one
    who knows the list. The `desk` opens the blind in an emergency. The `monitors` see interim results by arm. In a
    `blind` trial no site is told an arm."""

    design: Annotated[Design, fields.PARTS]
    seeders: Annotated[list[codec.Bytes16], msgspec.Meta(min_length=SEEDERS, max_length=SEEDERS), fields.WHO]
    keeper: fields.Who
    desk: fields.Who
    monitors: fields.Who
    blind: Annotated[bool, fields.RULE]


class Trial(codec.Wire, frozen=True):
    """`owner` is the sponsor, `committee` the ethics committee. Where a trial is `numbered`, nobody is enrolled without
    the tag of an official number. Without `drawing` there is one arm, or the sites choose."""

    owner: fields.Who
    committee: fields.Who
    numbered: Annotated[bool, fields.RULE]
    apart: Annotated[list[Apart], msgspec.Meta(max_length=APART_MAX), fields.PARTS]
    drawing: Annotated[Drawing, fields.PARTS] | None
    begun_ms: fields.Time


class InForce(codec.Wire, frozen=True):
    """From when on a version of the form is the one that people sign, and by when those sign it who signed an older
    one; None: they need not."""

    form: Number
    from_ms: fields.Instant
    again_by_ms: fields.Instant | None


class Course(codec.Wire, frozen=True):
    """How far a trial is. `protocol` is the approved version by which people are enrolled; `forms` are those in force,
    the newest last."""

    protocols: Counted = 0
    drafts: Annotated[Counted, fields.COUNT] = 0
    protocol: Number | None = None
    forms: Annotated[list[InForce], msgspec.Meta(max_length=FORMS_MAX), fields.PARTS] = []  # noqa: RUF012
    registrations: Counted = 0
    registered_ms: fields.Time | None = None
    outcomes: Outcomes | None = None
    enrolled: Counted = 0
    left: Counted = 0
    first_enrolled_ms: fields.Time | None = None
    root: Root | None = None
    randomised: Counted = 0
    opened: Counted = 0
    interims: Counted = 0
    plan: Paper | None = None
    locked_ms: fields.Time | None = None
    revealed_ms: fields.Time | None = None
    reports: Counted = 0


class Site(codec.Wire, frozen=True):
    """An institution where people take part. `dispenser` is told their arms: the site itself, or in a blind trial a
    pharmacy. The counts are those of its data: what is missing shows."""

    dispenser: fields.Who
    since_ms: fields.Time
    ended_ms: fields.Time | None = None
    batches: Counted = 0
    entries: Counted = 0
    corrections: Counted = 0


class Dispenser(codec.Wire, frozen=True):
    """That an institution is told the arms of another one's people."""

    since_ms: fields.Time


class Told(codec.Wire, frozen=True):
    """The data of the events: which trial, and which of its versions, places or batches, where they are numbered."""

    trial: fields.Id
    number: Counted | None = None


class Begin(codec.Wire, frozen=True):
    """`trials.begin`: by an institution, the sponsor: a trial, who runs it with whom, and by which rules. None of that
    changes."""

    trial: fields.Id
    committee: fields.Who
    numbered: Annotated[bool, fields.RULE]
    apart: Annotated[list[Apart], msgspec.Meta(max_length=APART_MAX), fields.PARTS]
    drawing: Annotated[Drawing, fields.PARTS] | None


class Admit(codec.Wire, frozen=True):
    """`trials.admit`: by the sponsor, a site, and who is told its people's arms."""

    trial: fields.Id
    site: fields.Who
    dispenser: fields.Who


class Dismiss(codec.Wire, frozen=True):
    """`trials.dismiss`: by the sponsor, a site that enrols nobody any more. Its people stay, and so does its data."""

    trial: fields.Id
    site: fields.Who


BAD_DESIGN: Final = Refusal(
    "trials.bad_design",
    "Nothing can be drawn so: a block holds each arm's share a whole number of times, and places are limited.",
    "Take blocks that are multiples of the shares' sum: with two equal arms 4 or 6.",
)
LOCKED: Final = Refusal(
    "trials.locked",
    "The data of the trial is locked: nothing is added and nothing is corrected.",
    "Say in the report what came too late.",
)
NOT_APART: Final = Refusal(
    "trials.not_apart",
    "One institution would have two parts in this trial that must be kept apart.",
    "Sponsor, keeper of the list, emergency desk and monitors are others than the sites; committee, keeper, desk and "
    "monitors others than the sponsor; and the keeper gives no seed.",
)
NOT_YOURS: Final = Refusal(
    "trials.not_yours",
    "This is for another of the trial's institutions to do.",
    "`consilium trials show` says who is who.",
)
TAKEN: Final = Refusal(
    "trials.taken", "There is one with this id already.", "Look it up: an answer may have been lost."
)
UNKNOWN: Final = Refusal(
    "trials.unknown",
    "There is no such trial, site or version.",
    "`consilium trials show` lists what a trial has.",
)

TRIALS: Final = application_slot("trials", "trials", (ID_BYTES,), Trial, 768)
COURSES: Final = application_slot("trials", "courses", (ID_BYTES,), Course, 2_560)
SITES: Final = application_slot("trials", "sites", (ID_BYTES, ID_BYTES), Site, 96)
DISPENSERS: Final = application_slot("trials", "dispensers", (ID_BYTES, ID_BYTES), Dispenser, 16)

BEGUN: Final = EventKind("trials.begun", Told)
ADMITTED: Final = EventKind("trials.admitted", Told)
DISMISSED: Final = EventKind("trials.dismissed", Told)


# --- questions others ask ---------------------------------------------------------------------------------------------


def trial_of(state: StateReader, trial: bytes) -> Trial:
    """Raises Refused `trials.unknown`."""
    known = TRIALS.get(state, trial)
    if known is None:
        raise UNKNOWN(f"trial {trial.hex()}")
    return known


def course_of(state: StateReader, trial: bytes) -> Course:
    """How far a trial is."""
    return COURSES.get(state, trial) or Course()


def own_trial(context: OperationContext, trial: bytes) -> Trial:
    """A trial of the sender's. Raises Refused `trials.not_yours`."""
    known = trial_of(context.state, trial)
    require_sender(context, known.owner, "sponsor")
    return known


def drawing_of(known: Trial) -> Drawing:
    """Raises Refused `trials.unknown` for a trial in which nothing is drawn."""
    if known.drawing is None:
        raise UNKNOWN("nothing is drawn in this trial")
    return known.drawing


def require_sender(context: OperationContext, who: bytes, part: str) -> None:
    """Raises Refused `trials.not_yours`."""
    if context.sender != who:
        raise NOT_YOURS(f"the {part} is {who.hex()}")


def require_open(context: OperationContext, trial: bytes) -> Course:
    """The course of a trial whose data is not locked."""
    course = course_of(context.state, trial)
    if course.locked_ms is not None:
        raise LOCKED(f"since {course.locked_ms} ms")
    return course


def site_of(state: StateReader, trial: bytes, who: bytes) -> Site:
    """Raises Refused `trials.unknown`."""
    known = SITES.get(state, trial, who)
    if known is None:
        raise UNKNOWN(f"{who.hex()} is no site of {trial.hex()}")
    return known


def place_of(number: int) -> bytes:
    """A number as a part of a state key."""
    return number.to_bytes(4, "big")


# --- handlers ---------------------------------------------------------------------------------------------------------


def begin(body: Begin, context: OperationContext) -> None:
    """See `Begin`."""
    state, owner = context.state, context.sender
    _require_institution(context, owner)
    if TRIALS.get(state, body.trial) is not None:
        raise TAKEN(body.trial.hex())
    others = [body.committee]
    if body.drawing is not None:
        _require_sound(body.drawing, owner)
        others += [body.drawing.keeper, body.drawing.desk, body.drawing.monitors, *body.drawing.seeders]
    for who in others:
        _require_institution(context, who)
    if body.committee == owner:
        raise NOT_APART("the sponsor is no ethics committee")
    made = Trial(owner, body.committee, body.numbered, body.apart, body.drawing, context.time_ms)
    TRIALS.put(state, made, body.trial)
    COURSES.put(state, Course(), body.trial)
    BEGUN.emit(context, list(dict.fromkeys([body.trial, owner, *others]))[:8], Told(body.trial))


def admit(body: Admit, context: OperationContext) -> None:
    """See `Admit`."""
    known = own_trial(context, body.trial)
    require_open(context, body.trial)
    _require_institution(context, body.site)
    _require_institution(context, body.dispenser)
    drawing = known.drawing
    if drawing is not None:
        if body.site in (drawing.keeper, drawing.desk, drawing.monitors):
            raise NOT_APART("who knows arms is no site")
        if drawing.blind:
            _require_blind(body, known.owner, context)
    before = SITES.get(context.state, body.trial, body.site)
    site = before or Site(body.dispenser, context.time_ms)
    site = msgspec.structs.replace(site, dispenser=body.dispenser, ended_ms=None)
    SITES.put(context.state, site, body.trial, body.site)
    ADMITTED.emit(context, [body.trial, known.owner, body.site], Told(body.trial))


def dismiss(body: Dismiss, context: OperationContext) -> None:
    """See `Dismiss`."""
    known = own_trial(context, body.trial)
    site = site_of(context.state, body.trial, body.site)
    if site.ended_ms is not None:
        raise UNKNOWN(f"{body.site.hex()} is a site no more")
    ended = msgspec.structs.replace(site, ended_ms=context.time_ms)
    SITES.put(context.state, ended, body.trial, body.site)
    DISMISSED.emit(context, [body.trial, known.owner, body.site], Told(body.trial))


def _require_institution(context: OperationContext, who: bytes) -> None:
    if identity.require(context.state, who).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", who.hex())


def _require_blind(body: Admit, owner: bytes, context: OperationContext) -> None:
    """Whoever is told arms at one site could count at another which comes next."""
    state = context.state
    if body.dispenser in (body.site, owner) or SITES.get(state, body.trial, body.dispenser) is not None:
        raise NOT_APART("in a blind trial neither a site nor the sponsor is told an arm")
    if DISPENSERS.get(state, body.trial, body.site) is not None:
        raise NOT_APART(f"{body.site.hex()} is told the arms of another site")
    DISPENSERS.put(state, Dispenser(context.time_ms), body.trial, body.dispenser)


def _require_sound(drawing: Drawing, owner: bytes) -> None:
    design = drawing.design
    if any(length % sum(design.shares) for length in design.blocks):
        raise BAD_DESIGN(f"a block is a multiple of {sum(design.shares)}")
    if design.strata * design.places > PLACES_MAX:
        raise BAD_DESIGN(f"{design.strata * design.places} places; the limit is {PLACES_MAX}")
    if owner in (drawing.keeper, drawing.desk, drawing.monitors):
        raise NOT_APART("the sponsor is told no arm")
    if drawing.keeper in drawing.seeders or drawing.seeders[0] == drawing.seeders[1]:
        raise NOT_APART("two institutions give the seeds, and neither is the keeper")
