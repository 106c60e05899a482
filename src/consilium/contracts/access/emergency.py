"""Break-glass: a clinician and a second signer obtain short-term emergency access without consent.

A declaration needs a licence from an issuer other than the employer, a coded reason and, unless the network waives
it, a second licensed practitioner's signature. Both sign with the keys bound to their licences, because an employer
can create session keys for all its staff and could otherwise act as both. The declaration itself releases nothing:
it allows later requests for emergency purposes (`ETREAT` and below), unless the patient denies emergency access.

The patient is notified. Another institution must review within the network's `review_ms`; after that, any identity
may report the review as overdue. State counts each institution's open and overdue reviews, and one entry lists the
institutions that have any, so that nodes can show and report them. More than `glass_alarm_count` emergencies by one
clinician within `glass_alarm_ms` raise an alarm.

docs/adr/0030-two-person-break-glass-with-key-bound-licences.md describes what this does not prevent.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import (
    fields,
    keys,
    settings,
)
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.people import (
    credentials,
    identity,
    representation,
)
from consilium.contracts.people.attestation import (
    Attestation,
    institution_of,
    require_attested,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

GLASSES_PER_PAIR_MAX: Final = 4
OPEN_REVIEWS_MAX: Final = 256
OWING_MAX: Final = 1_024
EMERGENCY_PURPOSE: Final = "ETREAT"
"""The purpose code, with its descendants, that an emergency allows and that a patient's emergency denial blocks."""

Reason = Literal["cannot-be-asked", "danger-to-life", "danger-to-others"]
Outcome = Literal["justified", "unclear", "unjustified"]


class Declare(codec.Wire, frozen=True):
    """`emergency.declare`: a practitioner declares an emergency for one patient, signing with the key bound to the
    licence `credential`. `second` is a co-signature over the rest of the body, by the key bound to
    `second_credential`. `not_after` is at most the network's `glass_ms_max` ahead.
    """

    glass: fields.Id
    patient: fields.Patient
    reason: Annotated[Reason, fields.REASON]
    credential: fields.Id
    not_after: fields.Instant
    second_credential: fields.Id | None
    second: Annotated[Attestation | None, fields.SECOND]


class Close(codec.Wire, frozen=True):
    """`emergency.close`: the clinician or their employer ends an emergency early."""

    glass: fields.Id


class ReviewEmergency(codec.Wire, frozen=True):
    """`emergency.review`: an institution that employs neither signer records its review.

    The event says whether it was late.
    """

    glass: fields.Id
    outcome: Annotated[Outcome, fields.REVIEW]


class ReportOverdue(codec.Wire, frozen=True):
    """`emergency.report_overdue`: any identity reports an overdue review, once per emergency.

    It counts against the institution.
    """

    glass: fields.Id


class Glass(codec.Wire, frozen=True):
    """The permanent state entry of a break-glass emergency.

    `reviewer`, `outcome` and `reviewed_ms` are None until it is reviewed.
    """

    patient: fields.Patient
    clinician: fields.Who
    institution: fields.Who
    reason: Annotated[Reason, fields.REASON]
    credential: fields.Id
    second: Annotated[codec.Bytes16 | None, fields.SECOND]
    declared_ms: fields.Time
    not_after: fields.Instant
    review_due_ms: fields.Instant
    reviewer: fields.Who | None
    outcome: Annotated[Outcome | None, fields.REVIEW]
    reviewed_ms: fields.Time | None
    is_reported: Annotated[bool, fields.COUNT]


class Opened(codec.Wire, frozen=True):
    """The ids of one clinician's possibly active emergencies for one patient."""

    glasses: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=GLASSES_PER_PAIR_MAX), fields.LIST]


class Recent(codec.Wire, frozen=True):
    """The times of a clinician's recent emergency declarations, oldest first."""

    declared_ms: Annotated[
        list[codec.Uint], msgspec.Meta(max_length=settings.ALARM_COUNT_MAX + 1), fields.TIME
    ]


class OpenReview(codec.Wire, frozen=True):
    """An emergency that waits for its review."""

    glass: fields.Id
    due_ms: fields.Instant


class Reviews(codec.Wire, frozen=True):
    """An institution's emergencies that await review.

    `uncounted` counts those beyond the list, and `reported` those reported overdue.
    """

    open: Annotated[list[OpenReview], msgspec.Meta(max_length=OPEN_REVIEWS_MAX), fields.LIST]
    uncounted: fields.Count
    reported: fields.Count


class Owing(codec.Wire, frozen=True):
    """The institutions with outstanding emergency reviews, which alarms scan.

    Any beyond the limit are found through events.
    """

    institutions: Annotated[list[codec.Bytes16], msgspec.Meta(max_length=OWING_MAX), fields.WHO]


class Declared(codec.Wire, frozen=True):
    """The data of `emergency.declared`, which notifies the patient."""

    glass: fields.Id
    reason: Annotated[Reason, fields.REASON]
    not_after: fields.Instant
    review_due_ms: fields.Instant


class Reviewed(codec.Wire, frozen=True):
    """The data of `emergency.reviewed`."""

    glass: fields.Id
    outcome: Annotated[Outcome, fields.REVIEW]
    is_late: Annotated[bool, fields.REVIEW]


class RateAlarm(codec.Wire, frozen=True):
    """The data of `emergency.rate_alarm`: the clinician's number of emergencies within the alarm window."""

    count: fields.Count


GLASSES: Final = Slot(keys.GLASS, (ID_BYTES,), Glass, 512)
OPENED: Final = Slot(keys.GLASSES_OF, (ID_BYTES, ID_BYTES), Opened, 128)
RECENT: Final = Slot(keys.GLASS_TIMES, (ID_BYTES,), Recent, 1_024)
REVIEWS: Final = Slot(keys.REVIEWS, (ID_BYTES,), Reviews, 16 * 1024)
OWING: Final = Slot(keys.OWING, (), Owing, 24 * 1024)

DECLARED: Final = EventKind("emergency.declared", Declared)
CLOSED: Final = EventKind("emergency.closed", Close)
REVIEWED: Final = EventKind("emergency.reviewed", Reviewed)
OVERDUE: Final = EventKind("emergency.review_overdue", ReportOverdue)
RATE_ALARM: Final = EventKind("emergency.rate_alarm", RateAlarm)


# --- queries ----------------------------------------------------------------------------------------------------------


def glasses_between(state: StateReader, patient: bytes, clinician: bytes) -> list[tuple[bytes, Glass]]:
    """Return a clinician's possibly active emergencies for a patient with their ids, oldest first."""
    opened = OPENED.get(state, patient, clinician)
    if opened is None:
        return []
    found = [(one, GLASSES.get(state, one)) for one in opened.glasses]
    return [(one, value) for one, value in found if value is not None]


def is_valid(state: StateReader, glass: Glass, time_ms: int) -> bool:
    """Return whether an emergency is active at `time_ms` and the clinician's licence is still valid."""
    if not glass.declared_ms <= time_ms < glass.not_after:
        return False
    problem = credentials.problem_of(state, glass.credential, glass.clinician, credentials.LICENCE, time_ms)
    return problem is None


def institutions_owing(state: StateReader) -> list[bytes]:
    """Return the institutions with emergencies that await review, in the order they were added."""
    known = OWING.get(state)
    return list(known.institutions) if known is not None else []


def reviews_of(state: StateReader, institution: bytes) -> Reviews:
    """Return an institution's outstanding emergency reviews."""
    return REVIEWS.get(state, institution) or Reviews([], 0, 0)


def overdue_reviews(owed: Reviews, time_ms: int) -> tuple[OpenReview, ...]:
    """Return the listed reviews that are overdue at `time_ms`."""
    return tuple(one for one in owed.open if time_ms >= one.due_ms)


# --- handlers -------------------------------------------------------------------------------------------------------


def declare(body: Declare, context: OperationContext) -> None:
    """Execute `emergency.declare`: check both signers, store the emergency and queue its review."""
    state = context.state
    clinician = identity.require(state, context.sender)
    if clinician.kind != identity.PRACTITIONER or clinician.sponsor is None:
        raise Refused("emergency.not_a_clinician", context.sender.hex())
    representation.require_patient(state, body.patient)
    settled = settings.current(state)
    if GLASSES.get(state, body.glass) is not None:
        raise Refused("emergency.id_taken", body.glass.hex())
    if not context.time_ms < body.not_after <= context.time_ms + settled.glass_ms_max:
        raise Refused(
            "emergency.bad_period",
            f"an emergency must end in the future, at most {settled.glass_ms_max} ms from now",
        )
    _require_persons(body, clinician.sponsor, settled, context)
    glass = Glass(
        patient=body.patient,
        clinician=context.sender,
        institution=clinician.sponsor,
        reason=body.reason,
        credential=body.credential,
        second=body.second.identity if body.second is not None else None,
        declared_ms=context.time_ms,
        not_after=body.not_after,
        review_due_ms=context.time_ms + settled.review_ms,
        reviewer=None,
        outcome=None,
        reviewed_ms=None,
        is_reported=False,
    )
    GLASSES.put(state, glass, body.glass)
    _index_emergency(body.glass, glass, context)
    queue_review(body.glass, glass, context)
    told = Declared(body.glass, body.reason, body.not_after, glass.review_due_ms)
    subjects = [body.patient, context.sender, clinician.sponsor]
    DECLARED.emit(context, subjects if glass.second is None else [*subjects, glass.second], told)
    _count(glass, settled, context)


def _require_persons(
    body: Declare, employer: bytes, settled: settings.Settings, context: OperationContext
) -> None:
    """Check that both signers used the keys of valid licences. Raises Refused `attestation.*` or `credential.*`."""
    state = context.state
    if body.second is None:
        if settled.second_person:
            raise Refused("attestation.missing", "emergency.declare")
        employers: tuple[bytes | None, ...] = (employer,)
    else:
        second = require_attested(
            body.second, "emergency.declare", msgspec.structs.replace(body, second=None), context
        )
        if second.kind != identity.PRACTITIONER or body.second.identity == context.sender:
            raise Refused("attestation.not_independent", body.second.identity.hex())
        employers = (employer, second.sponsor)
        credentials.require_held(
            state,
            body.second_credential or bytes(ID_BYTES),
            body.second.identity,
            body.second.key,
            employers,
            context.time_ms,
        )
    credentials.require_held(state, body.credential, context.sender, context.key, employers, context.time_ms)


def _index_emergency(identifier: bytes, glass: Glass, context: OperationContext) -> None:
    current = [
        one
        for one, value in glasses_between(context.state, glass.patient, glass.clinician)
        if context.time_ms < value.not_after
    ]
    if len(current) >= GLASSES_PER_PAIR_MAX:
        raise Refused(
            "emergency.too_many",
            f"the limit is {GLASSES_PER_PAIR_MAX} active emergencies per clinician and patient",
        )
    OPENED.put(context.state, Opened([*current, identifier]), glass.patient, glass.clinician)


def queue_review(identifier: bytes, glass: Glass, context: OperationContext) -> None:
    """Queue an emergency for review.

    If the list is full, drop the oldest entry, so that a backlog never blocks emergency care.
    """
    owed = reviews_of(context.state, glass.institution)
    kept = owed.open if len(owed.open) < OPEN_REVIEWS_MAX else owed.open[1:]
    changed = Reviews(
        [*kept, OpenReview(identifier, glass.review_due_ms)],
        owed.uncounted + len(owed.open) - len(kept),
        owed.reported,
    )
    REVIEWS.put(context.state, changed, glass.institution)
    owing = institutions_owing(context.state)
    if glass.institution not in owing and len(owing) < OWING_MAX:
        OWING.put(context.state, Owing([*owing, glass.institution]))


def _count(glass: Glass, settled: settings.Settings, context: OperationContext) -> None:
    known = RECENT.get(context.state, glass.clinician)
    since = context.time_ms - settled.glass_alarm_ms
    times = [one for one in (known.declared_ms if known is not None else []) if one > since]
    times = [*times, context.time_ms][-(settings.ALARM_COUNT_MAX + 1) :]
    RECENT.put(context.state, Recent(times), glass.clinician)
    if len(times) > settled.glass_alarm_count:
        RATE_ALARM.emit(context, [glass.clinician, glass.institution], RateAlarm(len(times)))


def _close(body: Close, context: OperationContext) -> None:
    glass = _known(body.glass, context.state)
    if context.sender not in (glass.clinician, glass.institution):
        raise Refused("emergency.not_yours", body.glass.hex())
    if context.time_ms >= glass.not_after:
        raise Refused("emergency.over", body.glass.hex())
    GLASSES.put(context.state, msgspec.structs.replace(glass, not_after=context.time_ms), body.glass)
    CLOSED.emit(context, [glass.patient, glass.clinician, glass.institution], body)


def _review(body: ReviewEmergency, context: OperationContext) -> None:
    state = context.state
    glass = _known(body.glass, state)
    reviewer = identity.require(state, context.sender)
    second = institution_of(state, glass.second) if glass.second is not None else None
    if reviewer.kind != identity.INSTITUTION or context.sender in (glass.institution, second):
        raise Refused("emergency.not_independent", context.sender.hex())
    if glass.reviewed_ms is not None:
        raise Refused("emergency.reviewed_already", body.glass.hex())
    changed = msgspec.structs.replace(
        glass, reviewer=context.sender, outcome=body.outcome, reviewed_ms=context.time_ms
    )
    GLASSES.put(state, changed, body.glass)
    owed = reviews_of(state, glass.institution)
    left = [one for one in owed.open if one.glass != body.glass]
    beyond = owed.uncounted if len(left) < len(owed.open) else max(0, owed.uncounted - 1)
    REVIEWS.put(state, msgspec.structs.replace(owed, open=left, uncounted=beyond), glass.institution)
    if not left and not beyond:
        owing = [one for one in institutions_owing(state) if one != glass.institution]
        OWING.put(state, Owing(owing))
    told = Reviewed(body.glass, body.outcome, context.time_ms >= glass.review_due_ms)
    subjects = [glass.patient, glass.clinician, glass.institution, context.sender]
    REVIEWED.emit(context, list(dict.fromkeys(subjects)), told)


def _report_overdue(body: ReportOverdue, context: OperationContext) -> None:
    state = context.state
    glass = _known(body.glass, state)
    if glass.reviewed_ms is not None or context.time_ms < glass.review_due_ms:
        raise Refused("emergency.not_overdue", body.glass.hex())
    if glass.is_reported:
        raise Refused("emergency.reported_already", body.glass.hex())
    GLASSES.put(state, msgspec.structs.replace(glass, is_reported=True), body.glass)
    owed = reviews_of(state, glass.institution)
    REVIEWS.put(state, msgspec.structs.replace(owed, reported=owed.reported + 1), glass.institution)
    OVERDUE.emit(context, list(dict.fromkeys((glass.patient, glass.clinician, glass.institution))), body)


def _known(identifier: bytes, state: StateReader) -> Glass:
    glass = GLASSES.get(state, identifier)
    if glass is None:
        raise Refused("emergency.unknown", identifier.hex())
    return glass


CONTRACT: Final = Contract(
    name="emergency",
    operations=(
        OperationSpec("emergency.declare", Declare, declare, quota=Quota.NEVER_REFUSED),
        OperationSpec("emergency.close", Close, _close, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED),
        OperationSpec("emergency.review", ReviewEmergency, _review, quota=Quota.NEVER_REFUSED),
        OperationSpec("emergency.report_overdue", ReportOverdue, _report_overdue, quota=Quota.CARE),
    ),
    slots=(GLASSES, OPENED, RECENT, REVIEWS, OWING),
    events=(DECLARED, CLOSED, REVIEWED, OVERDUE, RATE_ALARM),
)
