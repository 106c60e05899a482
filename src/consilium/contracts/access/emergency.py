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

    `uncounted` is the number that did not fit in the list, and `reported` is the number reported as overdue.
    """

    open: Annotated[list[OpenReview], msgspec.Meta(max_length=OPEN_REVIEWS_MAX), fields.LIST]
    uncounted: fields.Count
    reported: fields.Count


class Owing(codec.Wire, frozen=True):
    """The institutions with outstanding emergency reviews. Nodes scan this list to raise alarms.

    Institutions that do not fit in the list can be found through events.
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
    emergency_index = OPENED.get(state, patient, clinician)
    if emergency_index is None:
        return []
    emergencies = [
        (emergency_id, GLASSES.get(state, emergency_id)) for emergency_id in emergency_index.glasses
    ]
    return [(emergency_id, emergency) for emergency_id, emergency in emergencies if emergency is not None]


def is_valid(state: StateReader, emergency: Glass, time_ms: int) -> bool:
    """Return whether an emergency is active at `time_ms` and the clinician's licence is still valid."""
    if not emergency.declared_ms <= time_ms < emergency.not_after:
        return False
    problem = credentials.problem_of(
        state, emergency.credential, emergency.clinician, credentials.LICENCE, time_ms
    )
    return problem is None


def institutions_owing(state: StateReader) -> list[bytes]:
    """Return the institutions with emergencies that await review, in the order they were added."""
    stored_list = OWING.get(state)
    return list(stored_list.institutions) if stored_list is not None else []


def reviews_of(state: StateReader, institution: bytes) -> Reviews:
    """Return an institution's outstanding emergency reviews."""
    return REVIEWS.get(state, institution) or Reviews([], 0, 0)


def overdue_reviews(reviews: Reviews, time_ms: int) -> tuple[OpenReview, ...]:
    """Return the listed reviews that are overdue at `time_ms`."""
    return tuple(review for review in reviews.open if time_ms >= review.due_ms)


# --- handlers -------------------------------------------------------------------------------------------------------


def declare(body: Declare, context: OperationContext) -> None:
    """Execute `emergency.declare`: check both signers, store the emergency and queue its review."""
    state = context.state
    clinician = identity.require(state, context.sender)
    if clinician.kind != identity.PRACTITIONER or clinician.sponsor is None:
        raise Refused("emergency.not_a_clinician", context.sender.hex())
    representation.require_patient(state, body.patient)
    network_settings = settings.current(state)
    if GLASSES.get(state, body.glass) is not None:
        raise Refused("emergency.id_taken", body.glass.hex())
    if not context.time_ms < body.not_after <= context.time_ms + network_settings.glass_ms_max:
        raise Refused(
            "emergency.bad_period",
            f"an emergency must end in the future, at most {network_settings.glass_ms_max} ms from now",
        )
    _require_signers(body, clinician.sponsor, network_settings, context)
    emergency = Glass(
        patient=body.patient,
        clinician=context.sender,
        institution=clinician.sponsor,
        reason=body.reason,
        credential=body.credential,
        second=body.second.identity if body.second is not None else None,
        declared_ms=context.time_ms,
        not_after=body.not_after,
        review_due_ms=context.time_ms + network_settings.review_ms,
        reviewer=None,
        outcome=None,
        reviewed_ms=None,
        is_reported=False,
    )
    GLASSES.put(state, emergency, body.glass)
    _index_emergency(body.glass, emergency, context)
    queue_review(body.glass, emergency, context)
    event_data = Declared(body.glass, body.reason, body.not_after, emergency.review_due_ms)
    subjects = [body.patient, context.sender, clinician.sponsor]
    DECLARED.emit(
        context, subjects if emergency.second is None else [*subjects, emergency.second], event_data
    )
    _check_rate(emergency, network_settings, context)


def _require_signers(
    body: Declare, employer: bytes, network_settings: settings.Settings, context: OperationContext
) -> None:
    """Check that both signers used the keys of valid licences. Raises Refused `attestation.*` or `credential.*`."""
    state = context.state
    if body.second is None:
        if network_settings.second_person:
            raise Refused("attestation.missing", "emergency.declare")
        employers: tuple[bytes | None, ...] = (employer,)
    else:
        co_signer = require_attested(
            body.second, "emergency.declare", msgspec.structs.replace(body, second=None), context
        )
        if co_signer.kind != identity.PRACTITIONER or body.second.identity == context.sender:
            raise Refused("attestation.not_independent", body.second.identity.hex())
        employers = (employer, co_signer.sponsor)
        credentials.require_held(
            state,
            body.second_credential or bytes(ID_BYTES),
            body.second.identity,
            body.second.key,
            employers,
            context.time_ms,
        )
    credentials.require_held(state, body.credential, context.sender, context.key, employers, context.time_ms)


def _index_emergency(emergency_id: bytes, emergency: Glass, context: OperationContext) -> None:
    active_ids = [
        indexed_id
        for indexed_id, indexed_emergency in glasses_between(
            context.state, emergency.patient, emergency.clinician
        )
        if context.time_ms < indexed_emergency.not_after
    ]
    if len(active_ids) >= GLASSES_PER_PAIR_MAX:
        raise Refused(
            "emergency.too_many",
            f"the limit is {GLASSES_PER_PAIR_MAX} active emergencies per clinician and patient",
        )
    OPENED.put(context.state, Opened([*active_ids, emergency_id]), emergency.patient, emergency.clinician)


def queue_review(emergency_id: bytes, emergency: Glass, context: OperationContext) -> None:
    """Queue an emergency for review.

    If the list is full, drop the oldest entry, so that a backlog never blocks emergency care.
    """
    reviews = reviews_of(context.state, emergency.institution)
    retained_reviews = reviews.open if len(reviews.open) < OPEN_REVIEWS_MAX else reviews.open[1:]
    new_reviews = Reviews(
        [*retained_reviews, OpenReview(emergency_id, emergency.review_due_ms)],
        reviews.uncounted + len(reviews.open) - len(retained_reviews),
        reviews.reported,
    )
    REVIEWS.put(context.state, new_reviews, emergency.institution)
    owing_institutions = institutions_owing(context.state)
    if emergency.institution not in owing_institutions and len(owing_institutions) < OWING_MAX:
        OWING.put(context.state, Owing([*owing_institutions, emergency.institution]))


def _check_rate(emergency: Glass, network_settings: settings.Settings, context: OperationContext) -> None:
    recent_declarations = RECENT.get(context.state, emergency.clinician)
    window_start_ms = context.time_ms - network_settings.glass_alarm_ms
    declaration_times_ms = [
        declared_ms
        for declared_ms in (recent_declarations.declared_ms if recent_declarations is not None else [])
        if declared_ms > window_start_ms
    ]
    declaration_times_ms = [*declaration_times_ms, context.time_ms][-(settings.ALARM_COUNT_MAX + 1) :]
    RECENT.put(context.state, Recent(declaration_times_ms), emergency.clinician)
    if len(declaration_times_ms) > network_settings.glass_alarm_count:
        RATE_ALARM.emit(
            context, [emergency.clinician, emergency.institution], RateAlarm(len(declaration_times_ms))
        )


def _close(body: Close, context: OperationContext) -> None:
    emergency = _require_emergency(body.glass, context.state)
    if context.sender not in (emergency.clinician, emergency.institution):
        raise Refused("emergency.not_yours", body.glass.hex())
    if context.time_ms >= emergency.not_after:
        raise Refused("emergency.over", body.glass.hex())
    GLASSES.put(context.state, msgspec.structs.replace(emergency, not_after=context.time_ms), body.glass)
    CLOSED.emit(context, [emergency.patient, emergency.clinician, emergency.institution], body)


def _review(body: ReviewEmergency, context: OperationContext) -> None:
    state = context.state
    emergency = _require_emergency(body.glass, state)
    reviewer = identity.require(state, context.sender)
    co_signer_employer = institution_of(state, emergency.second) if emergency.second is not None else None
    if reviewer.kind != identity.INSTITUTION or context.sender in (emergency.institution, co_signer_employer):
        raise Refused("emergency.not_independent", context.sender.hex())
    if emergency.reviewed_ms is not None:
        raise Refused("emergency.reviewed_already", body.glass.hex())
    reviewed_emergency = msgspec.structs.replace(
        emergency, reviewer=context.sender, outcome=body.outcome, reviewed_ms=context.time_ms
    )
    GLASSES.put(state, reviewed_emergency, body.glass)
    reviews = reviews_of(state, emergency.institution)
    open_reviews = [review for review in reviews.open if review.glass != body.glass]
    uncounted_reviews = (
        reviews.uncounted if len(open_reviews) < len(reviews.open) else max(0, reviews.uncounted - 1)
    )
    REVIEWS.put(
        state,
        msgspec.structs.replace(reviews, open=open_reviews, uncounted=uncounted_reviews),
        emergency.institution,
    )
    if not open_reviews and not uncounted_reviews:
        owing_institutions = [
            institution for institution in institutions_owing(state) if institution != emergency.institution
        ]
        OWING.put(state, Owing(owing_institutions))
    event_data = Reviewed(body.glass, body.outcome, context.time_ms >= emergency.review_due_ms)
    subjects = [emergency.patient, emergency.clinician, emergency.institution, context.sender]
    REVIEWED.emit(context, list(dict.fromkeys(subjects)), event_data)


def _report_overdue(body: ReportOverdue, context: OperationContext) -> None:
    state = context.state
    emergency = _require_emergency(body.glass, state)
    if emergency.reviewed_ms is not None or context.time_ms < emergency.review_due_ms:
        raise Refused("emergency.not_overdue", body.glass.hex())
    if emergency.is_reported:
        raise Refused("emergency.reported_already", body.glass.hex())
    GLASSES.put(state, msgspec.structs.replace(emergency, is_reported=True), body.glass)
    reviews = reviews_of(state, emergency.institution)
    REVIEWS.put(state, msgspec.structs.replace(reviews, reported=reviews.reported + 1), emergency.institution)
    OVERDUE.emit(
        context, list(dict.fromkeys((emergency.patient, emergency.clinician, emergency.institution))), body
    )


def _require_emergency(emergency_id: bytes, state: StateReader) -> Glass:
    emergency = GLASSES.get(state, emergency_id)
    if emergency is None:
        raise Refused("emergency.unknown", emergency_id.hex())
    return emergency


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
