"""A register of clinical trials: what was said of a trial, when, and by whom. Nothing of it is ever changed or removed.

A trial belongs to the institution that enters it, its *owner*. It has versions, numbered from 1, each with the block
time at which it was said: a registration, a protocol, an analysis plan, a consent form. A version is a published
document; or it is *closed*: a salted hash, which shows later that the very file stood at that time, and says nothing of
it until then. Another institution, as an ethics committee, says which version it approved.

What the documents say is nothing to the chain. Everybody compares them by themselves, with the same function (`facts`).
"""

from __future__ import annotations

from hashlib import sha256
from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.api import (
    DAY_MS,
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Refusal,
    application_slot,
    documents,
    fields,
    identity,
)
from consilium.ledger.api import Digest, OperationContext, Refused, StateReader, Tag, codec

NUMBER_CHARS_MAX: Final = 40
NUMBERS_MAX: Final = 16
"""Of one trial."""
NAMESAKES_MAX: Final = 96
"""Trials under one number."""
FURTHER_NAMESAKES_MAX: Final = 32
"""An institution that has one of these already has another only while there are fewer: so that not a few institutions
leave the others without room."""
NAMESAKES_OF_ONE_MAX: Final = 16
"""So many of these of one institution. It may have several: a registry's number can stand for a protocol by which more
than one trial goes."""
VERSIONS_MAX: Final = 4_096
"""Of one trial: several times what any has at a registry. Whoever looks a number up reads all versions of all trials
under it, also of those that others entered."""
PLACE_MAX: Final = 2**32 - 1
"""What has room in a state key."""
APPROVALS_MAX: Final = 64
"""Of one version, those that were taken back too."""
APPROVALS_OF_ONE_MAX: Final = 4
"""So many of these by one committee, so that none leaves the others without room."""
AHEAD_DAYS_MAX: Final = 366
"""An approval holds from a day of the past, or from one that is not further ahead."""
PAGE_TRIALS: Final = 128

FILE: Final = fields.Why(
    "the plain SHA-256 of a published file: whoever has a copy compares it with any program"
)
COMMITMENT: Final = fields.Why(
    "a salted hash: shows later that the file stood at this time, and tells nothing before"
)
SALT: Final = fields.Why(
    "random-looking: with it everybody checks the commitment, once the file is published"
)
HOLDS_FROM: Final = fields.Why(
    "from which day a committee's approval holds: anybody must be able to check it"
)

_COMMITMENT: Final = Tag("consilium/register-commitment/1")
_OWNER: Final = Tag("consilium/register-owner/1")
_OWN_BYTES: Final = ID_BYTES // 2
"""Of a trial's id, which its owner chooses."""

Number = Annotated[
    str,
    msgspec.Meta(min_length=4, max_length=NUMBER_CHARS_MAX, pattern=r"^[A-Z0-9][A-Z0-9./-]*\Z"),
    fields.PUBLISHED,
]
Numbers = Annotated[list[Number], msgspec.Meta(max_length=NUMBERS_MAX), fields.PUBLISHED]
Place = Annotated[int, msgspec.Meta(ge=1, le=PLACE_MAX), fields.COUNT]
Paper = Literal["form", "plan", "protocol", "registration"]
Kind = Annotated[Paper, fields.CLOSED]
Document = Annotated[codec.Bytes32, fields.DOCUMENT]
Day = Annotated[codec.Uint, HOLDS_FROM]


# --- bodies -----------------------------------------------------------------------------------------------------------


class Enter(codec.Wire, frozen=True):
    """`register.enter`: by an institution, a trial, which is its own from then on, under a `trial_id`; said again, with
    further `numbers` of registries under which people find it."""

    trial: fields.Id
    numbers: Numbers


class Amend(codec.Wire, frozen=True):
    """`register.amend`: by the trial's owner, the next version: a `document` that it published. A registration is kept
    from then on: nobody withdraws it."""

    trial: fields.Id
    version: Place
    paper: Kind
    document: Document


class Commit(codec.Wire, frozen=True):
    """`register.commit`: by the trial's owner, the next version, closed: `commitment` is made by
    `commitment_of`."""

    trial: fields.Id
    version: Place
    paper: Kind
    commitment: Annotated[codec.Bytes32, COMMITMENT]


class Open(codec.Wire, frozen=True):
    """`register.open`: by the trial's owner, a closed version: the `document` that it published is the very file."""

    trial: fields.Id
    version: Place
    document: Document
    salt: Annotated[codec.Bytes32, SALT]


class Approve(codec.Wire, frozen=True):
    """`register.approve`: by another institution than the trial's owner, as an ethics committee: it approved this
    version, from a day on (days since 1970)."""

    trial: fields.Id
    version: Place
    from_day: Day


class Revoke(codec.Wire, frozen=True):
    """`register.revoke`: by who approved the version: it does so no more. That it did stays to be seen."""

    trial: fields.Id
    version: Place


# --- state and events -------------------------------------------------------------------------------------------------


class Trial(codec.Wire, frozen=True):
    """A trial: whose it is, its numbers at registries, and how many versions it has."""

    owner: fields.Who
    numbers: Numbers
    versions: Annotated[int, msgspec.Meta(ge=0, le=PLACE_MAX), fields.COUNT]
    entered_ms: fields.Time


class TrialVersion(codec.Wire, frozen=True):
    """What was said of a trial at a time. A closed one has no `document` until it is opened."""

    paper: Kind
    said_ms: fields.Time
    commitment: Annotated[codec.Bytes32, COMMITMENT] | None
    document: Document | None
    file: Annotated[codec.Bytes32, FILE] | None
    opened_ms: fields.Time | None


class Approval(codec.Wire, frozen=True):
    """That a committee approved a version, from which day on, when it said so, and when it took that back."""

    committee: fields.Who
    from_day: Day
    said_ms: fields.Time
    revoked_ms: fields.Time | None


class TrialApprovals(codec.Wire, frozen=True):
    """All approvals of a version, in the order of time."""

    approvals: Annotated[list[Approval], msgspec.Meta(max_length=APPROVALS_MAX), fields.PARTS]


class Namesake(codec.Wire, frozen=True):
    """A trial under a number, and whose it is."""

    trial: fields.Id
    owner: fields.Who


class Namesakes(codec.Wire, frozen=True):
    """The trials under a number, beside each other: two institutions may enter the same one."""

    trials: Annotated[list[Namesake], msgspec.Meta(max_length=NAMESAKES_MAX), fields.LIST]


class TrialPage(codec.Wire, frozen=True):
    """Trials in the order in which they were entered: who looks for one without its number goes through all."""

    trials: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=PAGE_TRIALS), fields.LIST]


class LastTrialPage(codec.Wire, frozen=True):
    """Which page is the last, from 0."""

    page: Annotated[int, msgspec.Meta(ge=0, le=PLACE_MAX), fields.COUNT]


class Said(codec.Wire, frozen=True):
    """The data of the events: which trial, and which version of it; None where it was entered."""

    trial: fields.Id
    version: Place | None


# --- refusals ---------------------------------------------------------------------------------------------------------

APPROVED_ALREADY: Final = Refusal(
    "register.approved_already",
    "This institution has approved the version, and its approval stands.",
    "Nothing to do. To correct the day, take the approval back first (`consilium register revoke`).",
)
BAD_DAY: Final = Refusal(
    "register.bad_day",
    "An approval holds from a day of the past, or one within a year.",
    "Give the day that stands in the committee's letter.",
)
NOT_APPROVED: Final = Refusal(
    "register.not_approved",
    "This institution has not approved the version, or took that back already.",
    "`consilium register show` lists who approved what.",
)
NOT_NEXT: Final = Refusal(
    "register.not_next",
    "Versions are numbered one after the other, and this is not the next one: something was said meanwhile.",
    "Look at the trial again (`consilium register show`): this very version may be there.",
)
OPEN_ALREADY: Final = Refusal(
    "register.open_already",
    "The version is open already, or always was.",
    "Nothing to do: everybody can read it.",
)
OTHER_FILE: Final = Refusal(
    "register.other_file",
    "This is not the file to which its owner committed.",
    "Take the file as it was on that day, to the last byte: a program that opens and saves it may change it.",
)
NOT_YOURS: Final = Refusal(
    "register.not_yours",
    "The trial is another institution's, or the document is.",
    "Only its owner adds to a trial. Enter it as your own: the two then stand beside each other.",
)
OWN_TRIAL: Final = Refusal(
    "register.own_trial",
    "An institution does not approve its own trial.",
    "Ask the ethics committee, which is an institution of the network by itself.",
)
TOO_MANY: Final = Refusal(
    "register.too_many",
    "There is no more room: for versions or numbers of the trial, trials under the number, or approvals of a version.",
    "The message says which limit it is.",
)
UNKNOWN: Final = Refusal(
    "register.unknown",
    "There is no such trial, or it has no such version.",
    "Compare the number; `consilium register find` looks for words too.",
)

TRIALS: Final = application_slot("register", "trials", (ID_BYTES,), Trial, 768)
VERSIONS: Final = application_slot("register", "versions", (ID_BYTES, 4), TrialVersion, 192)
APPROVALS: Final = application_slot("register", "approvals", (ID_BYTES, 4), TrialApprovals, 4_096)
NUMBERS: Final = application_slot("register", "numbers", (NUMBER_CHARS_MAX,), Namesakes, 4_096)
PAGES: Final = application_slot("register", "pages", (4,), TrialPage, 4_096)
LAST: Final = application_slot("register", "last", (), LastTrialPage, 16)

ENTERED: Final = EventKind("register.entered", Said)
AMENDED: Final = EventKind("register.amended", Said)
COMMITTED: Final = EventKind("register.committed", Said)
OPENED: Final = EventKind("register.opened", Said)
APPROVED: Final = EventKind("register.approved", Said)
REVOKED: Final = EventKind("register.revoked", Said)


# --- questions others ask ---------------------------------------------------------------------------------------------


def trial_id(owner: bytes, name: bytes) -> bytes:
    """The id of an institution's trial (16 bytes), of a random-looking name. Its second half is the owner's, so nobody
    takes an id that another institution is about to use."""
    return name[:_OWN_BYTES] + _OWNER.digest(owner)[:_OWN_BYTES]


def commitment_of(trial: bytes, salt: bytes, file: bytes) -> Digest:
    """What stands for a file until it is published: a tagged hash over its trial, 32 random bytes and its SHA-256 (32
    bytes). Who copies it into a trial of their own cannot open it there."""
    return _COMMITMENT.digest(trial, salt, file)


def place_of(version: int) -> bytes:
    """A version, or a page, as a part of a state key."""
    return version.to_bytes(4, "big")


def number_key(number: str) -> bytes:
    """A number as a part of a state key: filled up with spaces."""
    return number.encode("ascii").ljust(NUMBER_CHARS_MAX)


def trial_of(state: StateReader, trial: bytes) -> Trial:
    """Raises Refused `register.unknown`."""
    known = TRIALS.get(state, trial)
    if known is None:
        raise UNKNOWN(trial.hex())
    return known


def version_of(state: StateReader, trial: bytes, version: int) -> TrialVersion:
    """Raises Refused `register.unknown`."""
    known = VERSIONS.get(state, trial, place_of(version))
    if known is None:
        raise UNKNOWN(f"{trial.hex()} has no version {version}")
    return known


def approvals_of(state: StateReader, trial: bytes, version: int) -> list[Approval]:
    """Those that were taken back too."""
    known = APPROVALS.get(state, trial, place_of(version))
    return [] if known is None else known.approvals


def under(state: StateReader, number: str) -> list[Namesake]:
    """The trials under a number, in the order in which they were entered."""
    known = NUMBERS.get(state, number_key(number))
    return [] if known is None else known.trials


# --- handlers ---------------------------------------------------------------------------------------------------------


def _enter(body: Enter, context: OperationContext) -> None:
    state, owner = context.state, context.sender
    _require_institution(context)
    known = TRIALS.get(state, body.trial)
    if known is None:
        if body.trial != trial_id(owner, body.trial):
            raise NOT_YOURS(f"{body.trial.hex()} is no id for a trial of {owner.hex()}")
        known = Trial(owner, [], 0, context.time_ms)
        _list(body.trial, context)
        ENTERED.emit(context, [body.trial, owner], Said(body.trial, None))
    elif known.owner != owner:
        raise NOT_YOURS(known.owner.hex())
    numbers = [*known.numbers, *(one for one in dict.fromkeys(body.numbers) if one not in known.numbers)]
    if len(numbers) > NUMBERS_MAX:
        raise TOO_MANY(f"a trial has at most {NUMBERS_MAX} numbers")
    for number in numbers[len(known.numbers) :]:
        others = under(state, number)
        mine = sum(one.owner == owner for one in others)
        most = FURTHER_NAMESAKES_MAX if mine else NAMESAKES_MAX
        if len(others) >= most or mine >= NAMESAKES_OF_ONE_MAX:
            raise TOO_MANY(f"{len(others)} trials stand under {number}, {mine} of them this institution's")
        NUMBERS.put(state, Namesakes([*others, Namesake(body.trial, owner)]), number_key(number))
    TRIALS.put(state, msgspec.structs.replace(known, numbers=numbers), body.trial)


def _amend(body: Amend, context: OperationContext) -> None:
    _own(body.trial, context)
    file = _file(body.document, body.paper, context)
    said = TrialVersion(body.paper, context.time_ms, None, body.document, file, None)
    _say(body, said, AMENDED, context)


def _commit(body: Commit, context: OperationContext) -> None:
    said = TrialVersion(body.paper, context.time_ms, body.commitment, None, None, None)
    _say(body, said, COMMITTED, context)


def _say(body: Amend | Commit, said: TrialVersion, told: EventKind, context: OperationContext) -> None:
    """The next version of a trial of the sender's."""
    known = _own(body.trial, context)
    if body.version != known.versions + 1:
        raise NOT_NEXT(f"it has {known.versions} versions")
    if known.versions >= VERSIONS_MAX:
        raise TOO_MANY(f"a trial has at most {VERSIONS_MAX} versions")
    VERSIONS.put(context.state, said, body.trial, place_of(body.version))
    TRIALS.put(context.state, msgspec.structs.replace(known, versions=body.version), body.trial)
    told.emit(context, [body.trial, context.sender], Said(body.trial, body.version))


def _open(body: Open, context: OperationContext) -> None:
    _own(body.trial, context)
    known = version_of(context.state, body.trial, body.version)
    if known.commitment is None or known.document is not None:
        raise OPEN_ALREADY(f"version {body.version}")
    file = _file(body.document, known.paper, context)
    if commitment_of(body.trial, body.salt, file) != known.commitment:
        raise OTHER_FILE(f"version {body.version}")
    opened = msgspec.structs.replace(known, document=body.document, file=file, opened_ms=context.time_ms)
    VERSIONS.put(context.state, opened, body.trial, place_of(body.version))
    OPENED.emit(context, [body.trial, context.sender], Said(body.trial, body.version))


def _approve(body: Approve, context: OperationContext) -> None:
    _require_institution(context)
    if trial_of(context.state, body.trial).owner == context.sender:
        raise OWN_TRIAL()
    version_of(context.state, body.trial, body.version)
    if body.from_day > context.time_ms // DAY_MS + AHEAD_DAYS_MAX:
        raise BAD_DAY(f"day {body.from_day} since 1970")
    known = approvals_of(context.state, body.trial, body.version)
    own = [one for one in known if one.committee == context.sender]
    if any(one.revoked_ms is None for one in own):
        raise APPROVED_ALREADY(f"version {body.version}")
    if len(known) >= APPROVALS_MAX or len(own) >= APPROVALS_OF_ONE_MAX:
        raise TOO_MANY(f"{len(known)} approvals, {len(own)} of them by this institution")
    approved = Approval(context.sender, body.from_day, context.time_ms, None)
    _put_approvals(body, [*known, approved], APPROVED, context)


def _revoke(body: Revoke, context: OperationContext) -> None:
    known = approvals_of(context.state, body.trial, body.version)
    standing = [one for one in known if one.committee == context.sender and one.revoked_ms is None]
    if not standing:
        raise NOT_APPROVED(f"version {body.version}")
    ended = msgspec.structs.replace(standing[0], revoked_ms=context.time_ms)
    _put_approvals(body, [ended if one is standing[0] else one for one in known], REVOKED, context)


# --- inside -----------------------------------------------------------------------------------------------------------


def _put_approvals(
    body: Approve | Revoke, approvals: list[Approval], told: EventKind, context: OperationContext
) -> None:
    APPROVALS.put(context.state, TrialApprovals(approvals), body.trial, place_of(body.version))
    owner = trial_of(context.state, body.trial).owner
    told.emit(context, [body.trial, owner, context.sender], Said(body.trial, body.version))


def _own(trial: bytes, context: OperationContext) -> Trial:
    known = trial_of(context.state, trial)
    if known.owner != context.sender:
        raise NOT_YOURS(known.owner.hex())
    return known


def _file(document: bytes, paper: Paper, context: OperationContext) -> bytes:
    """The SHA-256 of a document of the sender's. A registration is kept: what it said is what a register is for."""
    publisher = documents.served(context.state, document).publisher
    if publisher != context.sender:
        raise NOT_YOURS(f"{publisher.hex()} published the document")
    if paper == "registration":
        documents.keep(context, document)
    return sha256(documents.content_of(context, document)).digest()


def _require_institution(context: OperationContext) -> None:
    if identity.require(context.state, context.sender).kind != identity.INSTITUTION:
        raise Refused("identity.not_an_institution", context.sender.hex())


def _list(trial: bytes, context: OperationContext) -> None:
    """At the end of the last page, or on a new one."""
    state = context.state
    last = (LAST.get(state) or LastTrialPage(0)).page
    page = PAGES.get(state, place_of(last)) or TrialPage([])
    if len(page.trials) >= PAGE_TRIALS:
        last, page = last + 1, TrialPage([])
    PAGES.put(state, TrialPage([*page.trials, trial]), place_of(last))
    LAST.put(state, LastTrialPage(last))


CONTRACT: Final = Contract(
    name="register",
    operations=(
        OperationSpec("register.enter", Enter, _enter),
        OperationSpec("register.amend", Amend, _amend),
        OperationSpec("register.commit", Commit, _commit),
        OperationSpec("register.open", Open, _open),
        OperationSpec("register.approve", Approve, _approve),
        OperationSpec("register.revoke", Revoke, _revoke, quota=Quota.NEVER_REFUSED),
    ),
    slots=(TRIALS, VERSIONS, APPROVALS, NUMBERS, PAGES, LAST),
    events=(ENTERED, AMENDED, COMMITTED, OPENED, APPROVED, REVOKED),
    refusals=(
        APPROVED_ALREADY,
        BAD_DAY,
        NOT_APPROVED,
        NOT_NEXT,
        OPEN_ALREADY,
        OTHER_FILE,
        NOT_YOURS,
        OWN_TRIAL,
        TOO_MANY,
        UNKNOWN,
    ),
)
