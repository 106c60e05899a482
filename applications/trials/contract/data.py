"""What a trial finds: data by numbered batches, its lock, the plan of its analysis, reports, and reactions with due
times.

Entries are sealed. Of a site's day the chain has a root, and how many entries and corrections there are, counted
through the whole trial: so whoever reads them sees that none is missing, and what stood there before a correction.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.trials.contract.documents import NOT_NEXT
from consilium.applications.trials.contract.randomisation import SEEDS
from consilium.applications.trials.contract.trial import (
    COURSES,
    LOCKED,
    NOT_YOURS,
    SITES,
    TAKEN,
    UNKNOWN,
    Counted,
    Course,
    Document,
    Number,
    Outcomes,
    Paper,
    Root,
    Told,
    Trial,
    course_of,
    own_trial,
    place_of,
    require_open,
    site_of,
    trial_of,
)
from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    EventKind,
    LetterKind,
    Refusal,
    application_slot,
    documents,
    fields,
)
from consilium.ledger.api import OperationContext, codec

ENTRIES_MAX: Final = 4_096
"""Of one batch."""

DUE: Final = fields.Why("seven days or fifteen, as the law has it: that a report is overdue must be visible")


class Record(codec.Wire, frozen=True):
    """`trials.record`: by a site, its next batch of data: `entries` of which some are `corrections`, `sealed` for
    sponsor and monitors."""

    trial: fields.Id
    number: Number
    entries: Annotated[int, msgspec.Meta(ge=1, le=ENTRIES_MAX), fields.COUNT]
    corrections: Counted
    root: Root
    sealed: fields.Letter


class Plan(codec.Wire, frozen=True):
    """`trials.plan`: by the sponsor, the plan of the analysis, by its digest; a newer one until a seed is revealed."""

    trial: fields.Id
    document: Paper


class Lock(codec.Wire, frozen=True):
    """`trials.lock`: by the sponsor, the data of all sites, for good."""

    trial: fields.Id


class Report(codec.Wire, frozen=True):
    """`trials.report`: by the sponsor, results that it published, with the primary `outcomes` that they answer."""

    trial: fields.Id
    document: Document
    outcomes: Outcomes


class Alert(codec.Wire, frozen=True):
    """`trials.alert`: by the sponsor, that it learnt of an unexpected serious reaction, which is to be reported within
    so many calendar days: 7 where it was fatal or threatened a life, else 15. Whose it was is not
    said."""

    trial: fields.Id
    reaction: fields.Id
    days: Annotated[Literal[7, 15], DUE]


class Notify(codec.Wire, frozen=True):
    """`trials.notify`: by the sponsor, the report of a reaction, `sealed` for the ethics committee; again, what became
    of it. Late is late, and is taken."""

    reaction: fields.Id
    sealed: fields.Letter


class TrialBatch(codec.Wire, frozen=True):
    """Some data of a site. Its entries are numbered on from `first`."""

    first: Number
    entries: fields.Count
    corrections: Counted
    root: Root
    said_ms: fields.Time
    site: fields.Who
    owner: fields.Who
    monitors: fields.Who | None
    sealed: fields.Letter


class Reaction(codec.Wire, frozen=True):
    """What became of a reaction, and until when it was to be reported."""

    trial: fields.Id
    learnt_ms: fields.Time
    due_ms: fields.Instant
    owner: fields.Who
    committee: fields.Who
    told_ms: fields.Time | None = None
    sealed: fields.Letter | None = None

    def is_late(self, time_ms: int) -> bool:
        """Whether it was reported late, or is overdue at that block time."""
        return (self.told_ms or time_ms) >= self.due_ms


NOT_READY: Final = Refusal(
    "trials.not_ready",
    "Results are reported, and arms drawn again, once the data is locked and both seeds are revealed.",
    "`consilium trials lock`, then both seeds (`consilium trials reveal`).",
)
OTHER_OUTCOMES: Final = Refusal(
    "trials.other_outcomes",
    "The report answers another question than the one that was registered.",
    "Report the registered primary outcomes first. Others can stand beside them, as what they are.",
)

BATCHES: Final = application_slot("trials", "batches", (ID_BYTES, ID_BYTES, 4), TrialBatch, 192)
REACTIONS: Final = application_slot("trials", "reactions", (ID_BYTES,), Reaction, 160)
DATA_LETTER: Final = LetterKind(BATCHES, digest="sealed", readers=("owner", "monitors", "site"))
REACTION_LETTER: Final = LetterKind(REACTIONS, digest="sealed", readers=("committee", "owner"))

RECORDED: Final = EventKind("trials.recorded", Told)
PLANNED: Final = EventKind("trials.planned", Told)
LOCKED_DATA: Final = EventKind("trials.locked", Told)
REPORTED: Final = EventKind("trials.reported", Told)
ALERTED: Final = EventKind("trials.alerted", Told)
NOTIFIED: Final = EventKind("trials.notified", Told)


def require_ready(trial: Trial, course: Course) -> None:
    """That results may be reported. Raises Refused `trials.not_ready`."""
    if course.locked_ms is None or (trial.drawing is not None and course.revealed_ms is None):
        raise NOT_READY("the data is not locked" if course.locked_ms is None else "the arms are not revealed")


def record(body: Record, context: OperationContext) -> None:
    """See `Record`."""
    state, who = context.state, context.sender
    trial = trial_of(state, body.trial)
    site = site_of(state, body.trial, who)
    require_open(context, body.trial)
    if body.number != site.batches + 1 or body.corrections > body.entries:
        raise NOT_NEXT(f"the site has {site.batches} batches")
    batch = TrialBatch(
        first=site.entries + 1,
        entries=body.entries,
        corrections=body.corrections,
        root=body.root,
        said_ms=context.time_ms,
        site=who,
        owner=trial.owner,
        monitors=trial.drawing.monitors if trial.drawing else None,
        sealed=body.sealed,
    )
    BATCHES.put(state, batch, body.trial, who, place_of(body.number))
    counted = msgspec.structs.replace(
        site,
        batches=body.number,
        entries=site.entries + body.entries,
        corrections=site.corrections + body.corrections,
    )
    SITES.put(state, counted, body.trial, who)
    RECORDED.emit(context, [body.trial, who, trial.owner], Told(body.trial, body.number))


def plan(body: Plan, context: OperationContext) -> None:
    """See `Plan`."""
    own, course = own_trial(context, body.trial), course_of(context.state, body.trial)
    seeders = own.drawing.seeders if own.drawing else []
    seeds = [SEEDS.get(context.state, body.trial, one) for one in seeders]
    if any(one is not None and one.seed is not None for one in seeds):
        raise LOCKED("a seed is revealed: who gave the other one knows all arms")
    COURSES.put(context.state, msgspec.structs.replace(course, plan=body.document), body.trial)
    PLANNED.emit(context, [body.trial, own.owner], Told(body.trial))


def lock(body: Lock, context: OperationContext) -> None:
    """See `Lock`."""
    own, course = own_trial(context, body.trial), require_open(context, body.trial)
    COURSES.put(context.state, msgspec.structs.replace(course, locked_ms=context.time_ms), body.trial)
    LOCKED_DATA.emit(context, [body.trial, own.owner], Told(body.trial))


def report(body: Report, context: OperationContext) -> None:
    """See `Report`."""
    state, own = context.state, own_trial(context, body.trial)
    course = course_of(state, body.trial)
    require_ready(own, course)
    if documents.served(state, body.document).publisher != own.owner:
        raise NOT_YOURS("the sponsor publishes its report")
    if body.outcomes != course.outcomes:
        raise OTHER_OUTCOMES()
    documents.keep(context, body.document)
    COURSES.put(state, msgspec.structs.replace(course, reports=course.reports + 1), body.trial)
    REPORTED.emit(context, [body.trial, own.owner], Told(body.trial, course.reports + 1))


def alert(body: Alert, context: OperationContext) -> None:
    """See `Alert`."""
    own = own_trial(context, body.trial)
    if REACTIONS.get(context.state, body.reaction) is not None:
        raise TAKEN(body.reaction.hex())
    due_ms = (context.time_ms // DAY_MS + body.days + 1) * DAY_MS  # calendar days: the last one counts whole
    learnt = Reaction(body.trial, context.time_ms, due_ms, own.owner, own.committee)
    REACTIONS.put(context.state, learnt, body.reaction)
    ALERTED.emit(context, [body.reaction, body.trial, own.owner, own.committee], Told(body.trial))


def notify(body: Notify, context: OperationContext) -> None:
    """See `Notify`."""
    known = REACTIONS.get(context.state, body.reaction)
    if known is None:
        raise UNKNOWN(f"reaction {body.reaction.hex()}")
    own_trial(context, known.trial)
    told = msgspec.structs.replace(known, told_ms=known.told_ms or context.time_ms, sealed=body.sealed)
    REACTIONS.put(context.state, told, body.reaction)
    NOTIFIED.emit(context, [body.reaction, known.trial, known.owner, known.committee], Told(known.trial))
