"""Lost keys: replacing them suspends what they granted, until the patient confirms each grant.

Someone who finds an unlocked phone can make a share link and appoint themselves as guardian. The ledger cannot tell
those grants from the patient's own. From protocol version 7, a recovery and the removal of a lost device therefore
suspend all of these:

- the permits of the patient's consents, including share links, and of the consents that the patient granted as
  someone's representative. Denials stay in force.
- the representatives and the executor. They leave the account, so no feature sees them as appointed.

Consents cannot be listed from state, so their time decides: a consent is suspended if it is not newer than the
replacement, and a confirmation renews its time.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.access import consent, death
from consilium.contracts.kernel import fields
from consilium.contracts.kernel.operation import Contract, EventKind, OperationSpec, Quota, Rank
from consilium.contracts.kernel.switches import has_strict_powers
from consilium.contracts.people import identity, representation, suspensions, vital_status
from consilium.contracts.people.suspensions import SUSPENSIONS, SuspendedExecutor, Suspension
from consilium.contracts.records import takeover
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import EVENT_SUBJECTS_MAX, OperationContext
from consilium.ledger.state import StateReader
from consilium.ledger.weight import Weight

GrantKind = Literal["consent", "executor", "representative"]


class ReplaceLostKeys(takeover.TakeOver, frozen=True):
    """`lost_keys.replace`: the patient removes a lost device, by replacing all keys from a device that they still have.

    The fields are those of `takeover.complete`. Permits, representatives and the executor are suspended.
    """


class ReviewGrant(codec.Wire, frozen=True):
    """`lost_keys.review`: the patient confirms a suspended grant, or ends it if `is_confirmed` is false.

    `grant` is the id of a consent, a representative or the executor. Ending a consent leaves its denials in force.
    """

    kind: Annotated[GrantKind, fields.CLOSED]
    grant: fields.Id
    is_confirmed: Annotated[bool, fields.FLAG]


class GrantsSuspended(codec.Wire, frozen=True):
    """The data of `lost_keys.suspended`: the patient's new signing key."""

    key: fields.SigningKey


SUSPENDED: Final = EventKind("lost_keys.suspended", GrantsSuspended)
REVIEWED: Final = EventKind("lost_keys.reviewed", ReviewGrant)


# --- queries ----------------------------------------------------------------------------------------------------------


def suspension_of(state: StateReader, patient: bytes, time_ms: int) -> Suspension | None:
    """Return a patient's suspension without the appointments that have expired, ended or been replaced since."""
    suspension = SUSPENSIONS.get(state, patient)
    if suspension is None:
        return None
    account = representation.account_of(state, patient)
    if suspension.generation != account.generation:
        return Suspension(suspension.replaced_ms, account.generation, [], None)
    appointed_ids = [representative.identity for representative in account.representatives]
    representatives = [
        representative
        for representative in suspension.representatives
        if time_ms < representative.not_after and representative.identity not in appointed_ids
    ]
    executor = suspension.executor if death.executor_of(state, patient) is None else None
    return Suspension(suspension.replaced_ms, account.generation, representatives, executor)


def awaits_review(state: StateReader, stored_consent: consent.Consent, reviewer: bytes, time_ms: int) -> bool:
    """Return whether a consent has a suspended permit that `reviewer` may confirm or end.

    A representative reviews only what their own lost keys have suspended, and only while they represent the patient.
    A delegated consent follows its parent, so nobody reviews it.
    """
    patient = stored_consent.patient
    may_review = reviewer == patient or (
        reviewer == stored_consent.granted_by
        and not suspensions.predates_loss(state, patient, stored_consent.granted_ms)
        and representation.capacity_of(state, reviewer, patient, time_ms) is not None
    )
    return (
        may_review
        and stored_consent.parent is None
        and stored_consent.revoked_ms is None
        and consent.is_suspended(state, stored_consent)
        and not consent.is_ended_by_refusal(state, stored_consent)
        and any(
            provision.effect == consent.PERMIT and time_ms < provision.not_after
            for provision in stored_consent.provisions
        )
    )


# --- handlers -------------------------------------------------------------------------------------------------------


def replace_keys(
    patient: bytes, key: bytes, encryption_key: bytes, proof: bytes, context: OperationContext
) -> identity.Identity:
    """Revoke all of a patient's keys and authorise the new one. From protocol version 7, also suspend what the old
    keys granted.

    Raises Refused `identity.bad_proof` or `.key_taken`.
    """
    former_identity = takeover.replace_keys(patient, key, encryption_key, proof, context)
    if has_strict_powers(context.state, context.time_ms):
        _suspend(patient, key, context)
    return former_identity


def _replace(body: ReplaceLostKeys, context: OperationContext) -> None:
    takeover.replace_wallet(body, context)
    _suspend(body.patient, body.key, context)


def _suspend(patient: bytes, key: bytes, context: OperationContext) -> None:
    state, time_ms = context.state, context.time_ms
    account = representation.account_of(state, patient)
    earlier = suspension_of(state, patient, time_ms) or Suspension(time_ms, account.generation, [], None)
    appointed = [
        representative for representative in account.representatives if time_ms < representative.not_after
    ]
    representatives = [*earlier.representatives, *appointed][-suspensions.SUSPENDED_REPRESENTATIVES_MAX :]
    executor = earlier.executor
    if (choice := death.executor_of(state, patient)) is not None:
        executor = SuspendedExecutor(choice.executor, choice.compartments, choice.days)
        state.delete(death.EXECUTORS.key(patient))
    SUSPENSIONS.put(state, Suspension(time_ms, account.generation, representatives, executor), patient)
    _store_representatives(patient, [], context)
    subjects = [patient, *(representative.identity for representative in appointed)]
    SUSPENDED.emit(context, subjects[:EVENT_SUBJECTS_MAX], GrantsSuspended(key))


def _store_representatives(
    patient: bytes, representatives: list[representation.Representative], context: OperationContext
) -> None:
    account = representation.account_of(context.state, patient)
    changed_account = msgspec.structs.replace(
        account, representatives=representatives, changes=account.changes + 1
    )
    representation.ACCOUNTS.put(context.state, changed_account, patient)


def _review(body: ReviewGrant, context: OperationContext) -> None:
    representation.require_patient(context.state, context.sender)
    patient = context.sender
    if body.kind == "consent":
        patient = _review_consent(body, context)
    elif body.kind == "representative":
        _review_representative(body, context)
    else:
        _review_executor(body, context)
    vital_status.require_living(context, patient)
    REVIEWED.emit(context, list(dict.fromkeys((patient, context.sender))), body)


def _review_consent(body: ReviewGrant, context: OperationContext) -> bytes:
    """Confirm or end a consent's permits, and return the consent's patient."""
    state = context.state
    stored_consent = consent.CONSENTS.get(state, body.grant)
    if stored_consent is None or not awaits_review(state, stored_consent, context.sender, context.time_ms):
        raise Refused("consent.unknown", f"no consent {body.grant.hex()} waits for your confirmation")
    if body.is_confirmed:
        # A confirmation must be newer than the replacement, even if both have the same block time.
        parties = (stored_consent.patient, stored_consent.granted_by)
        is_same_time = any(suspensions.predates_loss(state, party, context.time_ms) for party in parties)
        confirmed_consent = msgspec.structs.replace(stored_consent, granted_ms=context.time_ms + is_same_time)
        consent.CONSENTS.put(state, confirmed_consent, body.grant)
    elif any(provision.effect == consent.DENY for provision in stored_consent.provisions):
        consent.CONSENTS.put(state, consent.without_permits(stored_consent), body.grant)
    else:
        consent.revoke(consent.RevokeConsent(body.grant), context)
    return stored_consent.patient


def _review_representative(body: ReviewGrant, context: OperationContext) -> None:
    state, patient = context.state, context.sender
    suspension = suspension_of(state, patient, context.time_ms)
    suspended_by_id = {
        representative.identity: representative
        for representative in ([] if suspension is None else suspension.representatives)
    }
    appointee = suspended_by_id.pop(body.grant, None)
    if suspension is None or appointee is None:
        raise Refused(
            "representation.not_appointed", f"{body.grant.hex()} does not wait for your confirmation"
        )
    remaining = list(suspended_by_id.values())
    SUSPENSIONS.put(state, msgspec.structs.replace(suspension, representatives=remaining), patient)
    if not body.is_confirmed:
        return
    appointed = [
        representative
        for representative in representation.account_of(state, patient).representatives
        if context.time_ms < representative.not_after
    ]
    if len(appointed) >= representation.REPRESENTATIVES_MAX:
        raise Refused(
            "representation.too_many",
            f"the limit is {representation.REPRESENTATIVES_MAX} representatives per patient",
        )
    _store_representatives(patient, [*appointed, appointee], context)
    event = representation.RepresentationChanged(appointee.identity, appointee.capacity, appointee.not_after)
    representation.APPOINTED.emit(context, [patient, appointee.identity], event)


def _review_executor(body: ReviewGrant, context: OperationContext) -> None:
    state, patient = context.state, context.sender
    suspension = suspension_of(state, patient, context.time_ms)
    if suspension is None or suspension.executor is None or suspension.executor.executor != body.grant:
        raise Refused("death.no_executor", f"{body.grant.hex()} does not wait for your confirmation")
    SUSPENSIONS.put(state, msgspec.structs.replace(suspension, executor=None), patient)
    if body.is_confirmed:
        terms = suspension.executor
        death.name_executor(death.NameExecutor(terms.executor, terms.compartments, terms.days), context)


CONTRACT: Final = Contract(
    name="lost_keys",
    operations=(
        OperationSpec(
            "lost_keys.replace",
            ReplaceLostKeys,
            _replace,
            rank=Rank.TAKES_RIGHTS,
            weight=Weight(fixed=600, each=30),
            quota=Quota.CARE,
        ),
        OperationSpec("lost_keys.review", ReviewGrant, _review, quota=Quota.CARE),
    ),
    slots=(SUSPENSIONS,),
    events=(SUSPENDED, REVIEWED),
)
