"""A trial's protocols and consent forms, which need approval before use, and its registrations.

A consent form is published, so that participants can find what they sign. A protocol is identified by its digest
and can stay confidential. The ethics committee can revoke an approval, which stops enrolment under that version.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.applications.trials.contract.trial import (
    COURSES,
    FORMS_MAX,
    LOCKED,
    NOT_YOURS,
    UNKNOWN,
    Course,
    Document,
    InForce,
    Number,
    Outcomes,
    Paper,
    Told,
    number_key,
    own_trial,
    progress_of,
    require_sender,
    trial_of,
)
from consilium.contracts.api import ID_BYTES, EventKind, Refusal, application_slot, documents, fields
from consilium.ledger.api import Digest, OperationContext, StateReader, Tag, codec

_OUTCOMES: Final = Tag("consilium/trials/outcomes/1")
_KINDS: Final = {"form": b"f", "protocol": b"p"}

Kind = Annotated[Literal["form", "protocol"], fields.CLOSED]


class Submit(codec.Wire, frozen=True):
    """`trials.submit`: the sponsor submits the next protocol or consent form for approval.

    A form must be published.
    """

    trial: fields.Id
    paper: Kind
    version: Number
    document: Paper


class Approve(codec.Wire, frozen=True):
    """`trials.approve`: the ethics committee approves a protocol or consent form.

    The first form takes effect immediately.
    """

    trial: fields.Id
    paper: Kind
    version: Number


class Revoke(codec.Wire, frozen=True):
    """`trials.revoke`: the ethics committee revokes an approval, which stops enrolment under that version."""

    trial: fields.Id
    paper: Kind
    version: Number


class Enforce(codec.Wire, frozen=True):
    """`trials.enforce`: the sponsor makes an approved consent form current from `from_ms`, or from now if later.

    If `again_by_ms` is given, participants who signed an older form must sign this one by then.
    """

    trial: fields.Id
    version: Number
    from_ms: fields.Instant
    again_by_ms: fields.Instant | None


class Register(codec.Wire, frozen=True):
    """`trials.register`: the sponsor records the trial's published registration and its primary `outcomes`.

    A late first registration is accepted, but a registration cannot be changed after the data lock.
    """

    trial: fields.Id
    document: Document
    outcomes: Outcomes


class TrialPaper(codec.Wire, frozen=True):
    """A version of a protocol or consent form, with its approval status."""

    document: Paper
    submitted_ms: fields.Time
    approved_ms: fields.Time | None = None
    revoked_ms: fields.Time | None = None


class TrialRegistration(codec.Wire, frozen=True):
    """A registration, when it was recorded, and how many participants were enrolled at that time."""

    document: Document
    outcomes: Outcomes
    said_ms: fields.Time
    enrolled: fields.Count


APPROVED_ALREADY: Final = Refusal(
    "trials.approved_already",
    "This version was already approved, or its approval was revoked.",
    "No action is needed. To replace a revoked version, submit a new one.",
)
FORM_OVER: Final = Refusal(
    "trials.form_over",
    "This version of the consent form has been replaced by a newer one.",
    "Sign the version that the message names. A sponsor can put only a newer version into force.",
)
NOT_APPROVED: Final = Refusal(
    "trials.not_approved",
    "The ethics committee has not approved this version, or no longer does.",
    "Wait for the approval, or use the version that is approved.",
)
NOT_NEXT: Final = Refusal(
    "trials.not_next",
    "This is not the next version or batch number of the trial.",
    "Check with `consilium trials show`: it may already be recorded.",
)
TOO_SOON: Final = Refusal(
    "trials.too_soon",
    "The re-consent deadline is not after the date on which the new consent form takes effect.",
    "Give a later deadline, so that participants have time to sign.",
)

PAPERS: Final = application_slot("trials", "papers", (ID_BYTES, 1, 4), TrialPaper, 96)
REGISTRATIONS: Final = application_slot("trials", "registrations", (ID_BYTES, 4), TrialRegistration, 96)

SUBMITTED: Final = EventKind("trials.submitted", Told)
APPROVED: Final = EventKind("trials.approved", Told)
REVOKED: Final = EventKind("trials.revoked", Told)
ENFORCED: Final = EventKind("trials.enforced", Told)
REGISTERED: Final = EventKind("trials.registered", Told)


# --- queries ----------------------------------------------------------------------------------------------------------


def outcomes_of(texts: list[str]) -> Digest:
    """Return a 32-byte digest of primary outcome texts that does not depend on their order."""
    return _OUTCOMES.digest(codec.encode(sorted(texts)))


def paper_key(trial_id: bytes, document_kind: str, version: int) -> tuple[bytes, bytes, bytes]:
    """Return the parts of a document version's state key."""
    return trial_id, _KINDS[document_kind], number_key(version)


def paper_of(state: StateReader, trial_id: bytes, document_kind: str, version: int) -> TrialPaper:
    """Return a protocol or form version. Raises `trials.unknown` if it does not exist."""
    stored_version = PAPERS.get(state, *paper_key(trial_id, document_kind, version))
    if stored_version is None:
        raise UNKNOWN(f"{document_kind} {version} of {trial_id.hex()}")
    return stored_version


def in_force(progress: Course, time_ms: int) -> InForce | None:
    """Return the consent form that is current at this block time, or None."""
    effective_forms = [form for form in progress.forms if form.from_ms <= time_ms]
    return effective_forms[-1] if effective_forms else None


def require_form(progress: Course, form_version: int, time_ms: int) -> None:
    """Raise `trials.not_approved` or `trials.form_over` unless this consent form is the current one."""
    current_form = in_force(progress, time_ms)
    if current_form is None or form_version > current_form.form:
        raise NOT_APPROVED(
            f"form {form_version}"
            + ("" if current_form is None else f"; form {current_form.form} is in force")
        )
    if form_version != current_form.form:
        raise FORM_OVER(f"form {current_form.form} replaced it at {current_form.from_ms} ms")


def lapsed(progress: Course, form_version: int, time_ms: int) -> InForce | None:
    """Return a newer form whose re-consent deadline has passed, which invalidates consent to `form_version`,
    or None.
    """
    newer_forms = [
        newer_form
        for newer_form in progress.forms
        if newer_form.form > form_version and newer_form.again_by_ms is not None
    ]
    return next((newer_form for newer_form in newer_forms if time_ms >= (newer_form.again_by_ms or 0)), None)


# --- handlers ---------------------------------------------------------------------------------------------------------


def submit(body: Submit, context: OperationContext) -> None:
    """Execute `trials.submit`: store a protocol or consent form version for approval. `Submit` describes the rules."""
    state = context.state
    trial = own_trial(context, body.trial)
    progress = progress_of(state, body.trial)
    version_count = progress.protocols if body.paper == "protocol" else progress.drafts
    if body.version != version_count + 1:
        raise NOT_NEXT(f"it has {version_count} versions")
    if body.paper == "form":
        if documents.served(state, body.document).publisher != trial.owner:
            raise NOT_YOURS("the form must be published by the sponsor")
        documents.keep(context, body.document)
    PAPERS.put(
        state,
        TrialPaper(body.document, context.time_ms),
        *paper_key(body.trial, body.paper, body.version),
    )
    updated_fields = {"protocols" if body.paper == "protocol" else "drafts": body.version}
    COURSES.put(state, msgspec.structs.replace(progress, **updated_fields), body.trial)
    SUBMITTED.emit(context, [body.trial, trial.owner, trial.committee], Told(body.trial, body.version))


def approve(body: Approve, context: OperationContext) -> None:
    """Execute `trials.approve`: approve a protocol or consent form version. `Approve` describes the rules."""
    document_version = _paper_for_committee(body, context)
    if document_version.approved_ms is not None:
        raise APPROVED_ALREADY(f"{body.paper} {body.version}")
    progress = progress_of(context.state, body.trial)
    if body.paper == "protocol":
        progress = msgspec.structs.replace(progress, protocol=max(body.version, progress.protocol or 0))
    elif not progress.forms:
        first_form = InForce(body.version, context.time_ms, None)
        progress = msgspec.structs.replace(progress, forms=[first_form])
    _store_review(
        body, msgspec.structs.replace(document_version, approved_ms=context.time_ms), progress, context
    )
    _emit_review_event(body, APPROVED, context)


def revoke(body: Revoke, context: OperationContext) -> None:
    """Execute `trials.revoke`: revoke the approval of a version. `Revoke` describes the rules."""
    document_version = _paper_for_committee(body, context)
    if document_version.approved_ms is None or document_version.revoked_ms is not None:
        raise NOT_APPROVED(f"{body.paper} {body.version}")
    progress = progress_of(context.state, body.trial)
    if body.paper == "form":
        remaining_forms = [form for form in progress.forms if form.form != body.version]
        progress = msgspec.structs.replace(progress, forms=remaining_forms)
    elif progress.protocol == body.version:
        progress = msgspec.structs.replace(progress, protocol=None)
    _store_review(
        body, msgspec.structs.replace(document_version, revoked_ms=context.time_ms), progress, context
    )
    _emit_review_event(body, REVOKED, context)


def enforce(body: Enforce, context: OperationContext) -> None:
    """Execute `trials.enforce`: make an approved consent form the current one. `Enforce` describes the rules."""
    trial = own_trial(context, body.trial)
    document_version = paper_of(context.state, body.trial, "form", body.version)
    if document_version.approved_ms is None or document_version.revoked_ms is not None:
        raise NOT_APPROVED(f"form {body.version}")
    progress = progress_of(context.state, body.trial)
    latest_form = progress.forms[-1] if progress.forms else None
    if latest_form is not None and body.version <= latest_form.form:
        raise FORM_OVER(f"form {latest_form.form} is the newest")
    from_ms = max(body.from_ms, context.time_ms, latest_form.from_ms if latest_form else 0)
    if body.again_by_ms is not None and body.again_by_ms <= from_ms:
        raise TOO_SOON(f"it is in force from {from_ms} ms on")
    if len(progress.forms) >= FORMS_MAX:
        raise NOT_NEXT(f"at most {FORMS_MAX} forms")
    new_form = InForce(body.version, from_ms, body.again_by_ms)
    progress = msgspec.structs.replace(progress, forms=[*progress.forms, new_form])
    COURSES.put(context.state, progress, body.trial)
    ENFORCED.emit(context, [body.trial, trial.owner, trial.committee], Told(body.trial, body.version))


def register(body: Register, context: OperationContext) -> None:
    """Execute `trials.register`: store the trial's registration. `Register` describes the rules."""
    state, trial = context.state, own_trial(context, body.trial)
    progress = progress_of(state, body.trial)
    if documents.served(state, body.document).publisher != trial.owner:
        raise NOT_YOURS("the registration must be published by the sponsor")
    if progress.locked_ms is not None and progress.outcomes is not None:
        raise LOCKED("outcomes cannot be changed after the data lock")
    documents.keep(context, body.document)
    registration_number = progress.registrations + 1
    registration = TrialRegistration(body.document, body.outcomes, context.time_ms, progress.enrolled)
    REGISTRATIONS.put(state, registration, body.trial, number_key(registration_number))
    progress = msgspec.structs.replace(
        progress,
        registrations=registration_number,
        registered_ms=progress.registered_ms or context.time_ms,
        outcomes=body.outcomes,
    )
    COURSES.put(state, progress, body.trial)
    REGISTERED.emit(context, [body.trial, trial.owner], Told(body.trial, registration_number))


def _paper_for_committee(body: Approve | Revoke, context: OperationContext) -> TrialPaper:
    require_sender(context, trial_of(context.state, body.trial).committee, "ethics committee")
    return paper_of(context.state, body.trial, body.paper, body.version)


def _store_review(
    body: Approve | Revoke, document_version: TrialPaper, progress: Course, context: OperationContext
) -> None:
    PAPERS.put(context.state, document_version, *paper_key(body.trial, body.paper, body.version))
    COURSES.put(context.state, progress, body.trial)


def _emit_review_event(body: Approve | Revoke, event_kind: EventKind, context: OperationContext) -> None:
    sponsor_id = trial_of(context.state, body.trial).owner
    event_kind.emit(context, [body.trial, sponsor_id, context.sender], Told(body.trial, body.version))
