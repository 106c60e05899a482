"""Trial data: numbered batches, the data lock, the analysis plan, reports, and adverse reactions with deadlines.

Entries are encrypted. For each batch the chain has a Merkle root and running counts of entries and corrections, so
a reader can verify that nothing is missing and see every value before its correction.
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
    number_key,
    own_trial,
    progress_of,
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
"""The maximum number of entries in one batch."""

DUE: Final = fields.Why("the statutory deadline of 7 or 15 days, so that an overdue report is visible")


class Record(codec.Wire, frozen=True):
    """`trials.record`: a site submits its next batch of `entries`, including some `corrections`.

    `sealed` is the digest of the batch, encrypted for the sponsor and monitors.
    """

    trial: fields.Id
    number: Number
    entries: Annotated[int, msgspec.Meta(ge=1, le=ENTRIES_MAX), fields.COUNT]
    corrections: Counted
    root: Root
    sealed: fields.Letter


class Plan(codec.Wire, frozen=True):
    """`trials.plan`: the sponsor records the analysis plan's digest. It can be replaced until a seed is revealed."""

    trial: fields.Id
    document: Paper


class Lock(codec.Wire, frozen=True):
    """`trials.lock`: the sponsor permanently locks the data of all sites."""

    trial: fields.Id


class Report(codec.Wire, frozen=True):
    """`trials.report`: the sponsor records its published results and the primary `outcomes` that they report."""

    trial: fields.Id
    document: Document
    outcomes: Outcomes


class Alert(codec.Wire, frozen=True):
    """`trials.alert`: the sponsor records an unexpected serious adverse reaction, without naming the participant.

    Its report is due in 7 calendar `days` if it was fatal or life-threatening, and otherwise in 15.
    """

    trial: fields.Id
    reaction: fields.Id
    days: Annotated[Literal[7, 15], DUE]


class Notify(codec.Wire, frozen=True):
    """`trials.notify`: the sponsor sends a reaction's report or follow-up, encrypted for the ethics committee.

    A late report is accepted, and shown as late.
    """

    reaction: fields.Id
    sealed: fields.Letter


class TrialBatch(codec.Wire, frozen=True):
    """A batch of a site's data. Its entries are numbered from `first`."""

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
    """An adverse reaction's reporting deadline and status."""

    trial: fields.Id
    learnt_ms: fields.Time
    due_ms: fields.Instant
    owner: fields.Who
    committee: fields.Who
    told_ms: fields.Time | None = None
    sealed: fields.Letter | None = None

    def is_late(self, time_ms: int) -> bool:
        """Return whether the reaction was reported late, or is overdue at this block time."""
        return (self.told_ms or time_ms) >= self.due_ms


NOT_READY: Final = Refusal(
    "trials.not_ready",
    "Results can be reported, and the randomisation verified, only after the data lock and once both seeds "
    "are revealed.",
    "Run `consilium trials lock`, then `consilium trials reveal` for both seeds.",
)
OTHER_OUTCOMES: Final = Refusal(
    "trials.other_outcomes",
    "The report's primary outcomes differ from the registered ones.",
    "Name exactly the registered primary outcomes. The report can present others as additional outcomes.",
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


def require_ready(trial: Trial, progress: Course) -> None:
    """Raise `trials.not_ready` unless the data is locked and any randomisation is revealed."""
    if progress.locked_ms is None or (trial.drawing is not None and progress.revealed_ms is None):
        raise NOT_READY(
            "the data is not locked" if progress.locked_ms is None else "the arms are not revealed"
        )


def record(body: Record, context: OperationContext) -> None:
    """Execute `trials.record`: store a site's next batch of data. `Record` describes the rules."""
    state, site_id = context.state, context.sender
    trial = trial_of(state, body.trial)
    site = site_of(state, body.trial, site_id)
    require_open(context, body.trial)
    if body.number != site.batches + 1 or body.corrections > body.entries:
        raise NOT_NEXT(f"the site has {site.batches} batches")
    batch = TrialBatch(
        first=site.entries + 1,
        entries=body.entries,
        corrections=body.corrections,
        root=body.root,
        said_ms=context.time_ms,
        site=site_id,
        owner=trial.owner,
        monitors=trial.drawing.monitors if trial.drawing else None,
        sealed=body.sealed,
    )
    BATCHES.put(state, batch, body.trial, site_id, number_key(body.number))
    updated_site = msgspec.structs.replace(
        site,
        batches=body.number,
        entries=site.entries + body.entries,
        corrections=site.corrections + body.corrections,
    )
    SITES.put(state, updated_site, body.trial, site_id)
    RECORDED.emit(context, [body.trial, site_id, trial.owner], Told(body.trial, body.number))


def plan(body: Plan, context: OperationContext) -> None:
    """Execute `trials.plan`: store the digest of the analysis plan. `Plan` describes the rules."""
    trial, progress = own_trial(context, body.trial), progress_of(context.state, body.trial)
    provider_ids = trial.drawing.seeders if trial.drawing else []
    seeds = [SEEDS.get(context.state, body.trial, provider_id) for provider_id in provider_ids]
    if any(commitment is not None and commitment.seed is not None for commitment in seeds):
        raise LOCKED("a seed is already revealed, so the other seed's provider knows all allocations")
    COURSES.put(context.state, msgspec.structs.replace(progress, plan=body.document), body.trial)
    PLANNED.emit(context, [body.trial, trial.owner], Told(body.trial))


def lock(body: Lock, context: OperationContext) -> None:
    """Execute `trials.lock`: lock the trial's data. `Lock` describes the rules."""
    trial, progress = own_trial(context, body.trial), require_open(context, body.trial)
    COURSES.put(context.state, msgspec.structs.replace(progress, locked_ms=context.time_ms), body.trial)
    LOCKED_DATA.emit(context, [body.trial, trial.owner], Told(body.trial))


def report(body: Report, context: OperationContext) -> None:
    """Execute `trials.report`: record the published results. `Report` describes the rules."""
    state, trial = context.state, own_trial(context, body.trial)
    progress = progress_of(state, body.trial)
    require_ready(trial, progress)
    if documents.served(state, body.document).publisher != trial.owner:
        raise NOT_YOURS("the report must be published by the sponsor")
    if body.outcomes != progress.outcomes:
        raise OTHER_OUTCOMES()
    documents.keep(context, body.document)
    COURSES.put(state, msgspec.structs.replace(progress, reports=progress.reports + 1), body.trial)
    REPORTED.emit(context, [body.trial, trial.owner], Told(body.trial, progress.reports + 1))


def alert(body: Alert, context: OperationContext) -> None:
    """Execute `trials.alert`: record an adverse reaction and its deadline. `Alert` describes the rules."""
    trial = own_trial(context, body.trial)
    if REACTIONS.get(context.state, body.reaction) is not None:
        raise TAKEN(body.reaction.hex())
    due_ms = (context.time_ms // DAY_MS + body.days + 1) * DAY_MS  # the deadline includes the whole last day
    reaction = Reaction(body.trial, context.time_ms, due_ms, trial.owner, trial.committee)
    REACTIONS.put(context.state, reaction, body.reaction)
    ALERTED.emit(context, [body.reaction, body.trial, trial.owner, trial.committee], Told(body.trial))


def notify(body: Notify, context: OperationContext) -> None:
    """Execute `trials.notify`: attach a report to an adverse reaction. `Notify` describes the rules."""
    reaction = REACTIONS.get(context.state, body.reaction)
    if reaction is None:
        raise UNKNOWN(f"reaction {body.reaction.hex()}")
    own_trial(context, reaction.trial)
    reported_reaction = msgspec.structs.replace(
        reaction, told_ms=reaction.told_ms or context.time_ms, sealed=body.sealed
    )
    REACTIONS.put(context.state, reported_reaction, body.reaction)
    NOTIFIED.emit(
        context, [body.reaction, reaction.trial, reaction.owner, reaction.committee], Told(reaction.trial)
    )
