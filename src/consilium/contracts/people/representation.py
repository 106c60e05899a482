"""Representation: the managing organisation, delegates and guardians that may act on a patient's behalf.

Each signs with its own key, never as the patient. The *manager* is the hospital that enrolled the patient, and a
*delegate* is appointed by the patient. Both can consent within narrow bounds, or beyond them with another
institution's countersignature. A *guardian* is a legal representative. A guardian's term (lease) ends on a quarter
day, because ending on the eighteenth birthday would reveal the birth date. It is renewed by reappointment, and the
exact end is enforced off the chain.

From protocol version 3, a manager can consent only if the patient's key has appointed it as a delegate. A hospital
that holds a patient's wallet can therefore consent, but one that enrolled a patient with their own wallet cannot.

From protocol version 7, the patient's block suspends a guardian or delegate. `powers_of` decides this for every
feature, on and off the chain.

When the patient claims the account (takeover), all representation ends. `generation` counts these claims, and
grants by others in earlier generations are void. `changes` counts appointments and dismissals, so that a
countersigned appointment cannot be replayed.
"""

from __future__ import annotations

from dataclasses import replace
from typing import Annotated, Final, Literal, NamedTuple

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.calendar import is_quarter_day
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Rank,
    Slot,
)
from consilium.contracts.kernel.switches import has_strict_powers
from consilium.contracts.people import blocks, identity, vital_status
from consilium.contracts.people.attestation import (
    Attestation,
    require_other_institution,
)
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

REPRESENTATIVES_MAX: Final = 8
LEASE_MS_MAX: Final = 5 * 366 * 24 * 60 * 60 * 1000

Capacity = Literal["delegate", "guardian"]
DELEGATE: Final = "delegate"
GUARDIAN: Final = "guardian"
PATIENT: Final = "patient"
MANAGER: Final = "manager"


class Representative(codec.Wire, frozen=True):
    """An appointed delegate or guardian, with the exclusive end of the term in block time."""

    identity: fields.Proxy
    capacity: Annotated[Capacity, fields.CLOSED]
    not_after: Annotated[codec.Uint, fields.QUARTER_DAY]


class Account(codec.Wire, frozen=True):
    """The parties that may act for a patient. `manager` is None after the patient has claimed the account."""

    manager: fields.Proxy | None
    representatives: Annotated[
        list[Representative], msgspec.Meta(max_length=REPRESENTATIVES_MAX), fields.PROXY
    ]
    generation: fields.Count
    changes: fields.Count


class Appoint(codec.Wire, frozen=True):
    """`representation.appoint`: the patient appoints a delegate or guardian, or the managing organisation appoints a
    guardian with another institution's countersignature. `not_after` is at most five years ahead, and for a guardian
    must be midnight UTC on 1 January, April, July or October. `changes` must equal the account's current counter.
    """

    patient: fields.Patient
    representative: fields.Proxy
    capacity: Annotated[Capacity, fields.CLOSED]
    not_after: Annotated[codec.Uint, fields.QUARTER_DAY]
    changes: fields.Count
    countersignature: Annotated[Attestation | None, fields.SECOND]


class Dismiss(codec.Wire, frozen=True):
    """`representation.dismiss`: the patient dismisses a representative, or the representative resigns."""

    patient: fields.Patient
    representative: fields.Proxy


class RepresentationChanged(codec.Wire, frozen=True):
    """The data of `representation.appointed` and `representation.dismissed`."""

    representative: fields.Proxy
    capacity: Annotated[Capacity, fields.CLOSED]
    not_after: Annotated[codec.Uint, fields.QUARTER_DAY]


class Powers(NamedTuple):
    """What one party may do for a patient.

    Attributes:
        capacity: `patient`, `guardian`, `manager` or `delegate`, or None if the party may do nothing.
        is_blocked: Whether the party is an appointed representative whom the patient's block suspends.
        is_read_only: Whether the party is a deceased patient, whose key can only read and veto.
    """

    capacity: str | None
    is_blocked: bool = False
    is_read_only: bool = False


ACCOUNTS: Final = Slot(keys.ACCOUNT, (ID_BYTES,), Account, 1_024)
APPOINTED: Final = EventKind("representation.appointed", RepresentationChanged)
DISMISSED: Final = EventKind("representation.dismissed", RepresentationChanged)


# --- queries ----------------------------------------------------------------------------------------------------------


def account_of(state: StateReader, patient: bytes) -> Account:
    """Return a patient's account. By default, the sponsor is the manager and there are no representatives."""
    stored_account = ACCOUNTS.get(state, patient)
    if stored_account is not None:
        return stored_account
    patient_identity = identity.IDENTITIES.get(state, patient)
    manager = (
        patient_identity.sponsor
        if patient_identity is not None and patient_identity.kind == identity.PATIENT
        else None
    )
    return Account(manager, [], 0, 0)


def current(account: Account, capacity: str, time_ms: int) -> list[Representative]:
    """Return the account's representatives of this capacity whose term has not ended at `time_ms`."""
    return [
        representative
        for representative in account.representatives
        if representative.capacity == capacity and time_ms < representative.not_after
    ]


def powers_of(
    state: StateReader, actor: bytes, patient: bytes, time_ms: int, *, always_strict: bool = False
) -> Powers:
    """Decide what an actor may do for a patient. Every feature calls this function, directly or through `capacity_of`.

    The death of either party ends a representation. From protocol version 7, a block suspends a guardian or delegate,
    and a deceased patient can only read and veto. The managing organisation keeps the chart even if it is blocked.

    Args:
        always_strict: Whether to apply version 7's rules even before the vote. A contract must never set this.
    """
    if actor == patient:
        has_died = vital_status.has_died(state, patient, time_ms)
        return Powers(PATIENT, is_read_only=has_died and (always_strict or has_strict_powers(state, time_ms)))
    capacity = _appointed_as(state, actor, patient, time_ms)
    if capacity is None or any(
        vital_status.has_died(state, party_id, time_ms) for party_id in (patient, actor)
    ):
        return Powers(None)
    can_be_blocked = capacity != MANAGER and (always_strict or has_strict_powers(state, time_ms))
    if can_be_blocked and blocks.is_blocked(state, actor, patient, time_ms):
        return Powers(None, is_blocked=True)
    return Powers(capacity)


def capacity_of(state: StateReader, who: bytes, patient: bytes, time_ms: int) -> str | None:
    """Return the capacity in which `who` may act for the patient: `patient`, `guardian`, `manager`, `delegate` or
    None. A death ends a representation, and the patient's block suspends it (`powers_of`).
    """
    return PATIENT if who == patient else powers_of(state, who, patient, time_ms).capacity


def require_writable(state: StateReader, actor: bytes, patient: bytes, time_ms: int) -> None:
    """Raise Refused `death.in_effect` if the actor is a deceased patient, whose key can only read and veto."""
    if powers_of(state, actor, patient, time_ms).is_read_only:
        raise Refused("death.in_effect", "the key of a deceased patient can only read and veto")


def acting(state: StateReader, patient: bytes, time_ms: int) -> list[Representative]:
    """Return the patient's guardians and delegates who currently have their powers."""
    return [
        representative
        for representative in account_of(state, patient).representatives
        if time_ms < representative.not_after
        and capacity_of(state, representative.identity, patient, time_ms) is not None
    ]


def _appointed_as(state: StateReader, actor: bytes, patient: bytes, time_ms: int) -> str | None:
    account = account_of(state, patient)
    if actor == account.manager:  # a manager keeps its own rights if it is also appointed
        manager_identity = identity.IDENTITIES.get(state, actor)
        if manager_identity is not None and identity.MANAGER in manager_identity.roles:
            return MANAGER
    for capacity in (GUARDIAN, DELEGATE):
        if any(representative.identity == actor for representative in current(account, capacity, time_ms)):
            return capacity
    return None


def speaks_as(context: OperationContext, patient: bytes) -> str | None:
    """Return the capacity in which the transaction's sender may act for the patient, like `capacity_of`.

    A guardian or delegate must use a permanent key, because employers can create session keys for all their staff.
    Raises Refused `identity.session_key`.
    """
    capacity = capacity_of(context.state, context.sender, patient, context.time_ms)
    if capacity in (GUARDIAN, DELEGATE):
        identity.require_lasting_key(context)
    return capacity


def appointment_end_ms(state: StateReader, actor: bytes, patient: bytes, time_ms: int) -> int | None:
    """Return the end of a guardian's or delegate's current term, or None if `actor` is neither."""
    account = account_of(state, patient)
    for capacity in (GUARDIAN, DELEGATE):
        for representative in current(account, capacity, time_ms):
            if representative.identity == actor:
                return representative.not_after
    return None


def require_patient(state: StateReader, patient: bytes) -> identity.Identity:
    """Return an active patient. Raises Refused `identity.*` or `records.not_a_patient`."""
    patient_identity = identity.require(state, patient)
    if patient_identity.kind != identity.PATIENT:
        raise Refused("records.not_a_patient", patient.hex())
    return patient_identity


# --- handlers -------------------------------------------------------------------------------------------------------


def _appoint_released(body: Appoint, context: OperationContext) -> None:
    """Appoint a patient's representative as in protocol version 1. In that version, the managing organisation can
    consent without an appointment and cannot be appointed.
    """
    _appoint_unless(body, context, account_of(context.state, body.patient).manager)


def appoint(body: Appoint, context: OperationContext) -> None:
    """Execute `representation.appoint` as in protocol version 3."""
    manager = account_of(context.state, body.patient).manager
    _appoint_unless(body, context, None if body.capacity == DELEGATE else manager)


def _appoint_unless(body: Appoint, context: OperationContext, barred_id: bytes | None) -> None:
    state = context.state
    require_patient(state, body.patient)
    vital_status.require_living(context, body.patient)
    account = account_of(state, body.patient)
    _require_may_appoint(body, account, context)
    appointee_identity = identity.require(state, body.representative)
    is_person = appointee_identity.kind not in (identity.APPLICATION, identity.GUEST)
    if not is_person or body.representative in (body.patient, barred_id):
        raise Refused("representation.bad_representative", body.representative.hex())
    if body.changes != account.changes:
        raise Refused(
            "representation.out_of_date",
            f"the account has changed; its change counter is now {account.changes}",
        )
    if not context.time_ms < body.not_after <= context.time_ms + LEASE_MS_MAX:
        raise Refused(
            "representation.bad_period",
            f"an appointment must end in the future, at most {LEASE_MS_MAX} ms from now",
        )
    if body.capacity == GUARDIAN and not is_quarter_day(body.not_after):
        raise Refused("representation.not_a_quarter_day", str(body.not_after))
    other_representatives = [
        representative
        for representative in account.representatives
        if representative.identity != body.representative and context.time_ms < representative.not_after
    ]
    if len(other_representatives) >= REPRESENTATIVES_MAX:
        raise Refused(
            "representation.too_many", f"the limit is {REPRESENTATIVES_MAX} representatives per patient"
        )
    appointee = Representative(body.representative, body.capacity, body.not_after)
    updated_account = msgspec.structs.replace(
        account, representatives=[*other_representatives, appointee], changes=account.changes + 1
    )
    ACCOUNTS.put(state, updated_account, body.patient)
    event = RepresentationChanged(body.representative, body.capacity, body.not_after)
    APPOINTED.emit(context, [body.patient, body.representative], event)


def _require_may_appoint(body: Appoint, account: Account, context: OperationContext) -> None:
    if context.sender == body.patient:
        return
    if context.sender != account.manager or body.capacity != GUARDIAN:
        raise Refused("representation.not_the_patient", body.patient.hex())
    identity.require_role(context.state, context.sender, identity.MANAGER)
    unsigned_body = msgspec.structs.replace(body, countersignature=None)
    involved_parties = (context.sender, body.representative)
    require_other_institution(
        body.countersignature, "representation.appoint", unsigned_body, involved_parties, context
    )


def _dismiss(body: Dismiss, context: OperationContext) -> None:
    if context.sender not in (body.patient, body.representative):
        raise Refused("representation.not_the_patient", body.patient.hex())
    remove(body, context)


def remove(body: Dismiss, context: OperationContext) -> None:
    """End an appointment. The caller must authorise this. Raises Refused `representation.not_appointed`."""
    state = context.state
    account = account_of(state, body.patient)
    appointments = [
        representative
        for representative in account.representatives
        if representative.identity == body.representative
    ]
    if not appointments:
        raise Refused("representation.not_appointed", body.representative.hex())
    remaining_representatives = [
        representative
        for representative in account.representatives
        if representative.identity != body.representative
    ]
    updated_account = msgspec.structs.replace(
        account, representatives=remaining_representatives, changes=account.changes + 1
    )
    ACCOUNTS.put(state, updated_account, body.patient)
    event = RepresentationChanged(body.representative, appointments[0].capacity, context.time_ms)
    DISMISSED.emit(context, [body.patient, body.representative], event)


RELEASED_CONTRACT: Final = Contract(
    name="representation",
    operations=(
        OperationSpec("representation.appoint", Appoint, _appoint_released),
        OperationSpec(
            "representation.dismiss", Dismiss, _dismiss, rank=Rank.TAKES_RIGHTS, quota=Quota.NEVER_REFUSED
        ),
    ),
    slots=(ACCOUNTS,),
    events=(APPOINTED, DISMISSED),
)
"""The contract as of protocol version 1."""

CONTRACT: Final = replace(
    RELEASED_CONTRACT,
    operations=(
        OperationSpec("representation.appoint", Appoint, appoint),
        *RELEASED_CONTRACT.operations[1:],
    ),
)
