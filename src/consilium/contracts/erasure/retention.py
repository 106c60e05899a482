"""Retention holds: legal holds that prevent the erasure of records for a stated basis and period.

An author can hold its own records of a patient, in one compartment or all. An institution with the role `authority`
can hold all authors' records while it has that role. The bases are those of GDPR Art. 17(3). A hold grants no
access and expires automatically, and the patient is notified of it. Erasure checks the active holds.
"""

from __future__ import annotations

from typing import Annotated, Final, Literal

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Contract,
    EventKind,
    OperationSpec,
    Quota,
    Slot,
)
from consilium.contracts.people import (
    identity,
    representation,
)
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader

HOLDS_PER_PATIENT_MAX: Final = 64
HOLDS_PER_HOLDER_MAX: Final = 4
HOLD_MS_MAX: Final = 30 * 366 * DAY_MS

HoldBasis = Literal["archiving", "court-order", "legal-claims", "legal-obligation", "public-health"]
"""The grounds for a legal hold: GDPR Art. 17(3) (b) to (e)."""
HoldIds = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=HOLDS_PER_PATIENT_MAX)]


class PlaceHold(codec.Wire, frozen=True):
    """`retention.hold`: an institution with the role `author` holds its own records of a patient, in one `compartment`
    or all. With `everything`, an institution with the role `authority` holds all authors' records. `not_after` is at
    most 30 years ahead.
    """

    hold: fields.Id
    patient: fields.Patient
    compartment: fields.Compartment | None
    everything: Annotated[bool, fields.CLOSED]
    basis: Annotated[HoldBasis, fields.BASIS]
    not_after: fields.Instant


class LiftHold(codec.Wire, frozen=True):
    """`retention.lift`: the holder lifts its legal hold."""

    hold: fields.Id


class Hold(codec.Wire, frozen=True):
    """The permanent state entry of a legal hold. `lifted_ms` is None unless the holder lifted it."""

    patient: fields.Patient
    holder: fields.Who
    compartment: fields.Compartment | None
    everything: Annotated[bool, fields.CLOSED]
    basis: Annotated[HoldBasis, fields.BASIS]
    placed_ms: fields.Time
    not_after: fields.Instant
    lifted_ms: fields.Time | None


class HoldsOf(codec.Wire, frozen=True):
    """The ids of the possibly active holds on a patient's records, oldest first."""

    holds: Annotated[HoldIds, fields.ID]


HOLDS: Final = Slot(keys.HOLD, (ID_BYTES,), Hold, 256)
HOLDS_OF: Final = Slot(keys.HOLDS_OF, (ID_BYTES,), HoldsOf, 2_048)
HELD: Final = EventKind("retention.held", PlaceHold)
LIFTED: Final = EventKind("retention.lifted", LiftHold)


def holds_on(state: StateReader, patient: bytes, time_ms: int) -> list[tuple[bytes, Hold]]:
    """Return the holds on a patient's records that are active at `time_ms`, with their ids, oldest first.

    A hold on others' records ends if its holder loses the authority role. Suspension alone does not end it, because
    erasure is irreversible.
    """
    hold_index = HOLDS_OF.get(state, patient)
    holds = [
        (hold_id, HOLDS.get(state, hold_id))
        for hold_id in (hold_index.holds if hold_index is not None else [])
    ]
    return [
        (hold_id, hold)
        for hold_id, hold in holds
        if hold
        and hold.lifted_ms is None
        and time_ms < hold.not_after
        and (not hold.everything or _is_authority(state, hold.holder))
    ]


def _is_authority(state: StateReader, holder: bytes) -> bool:
    holder_identity = identity.IDENTITIES.get(state, holder)
    return holder_identity is not None and identity.AUTHORITY in holder_identity.roles


def covers(hold: Hold, record: records.Record) -> bool:
    """Return whether an active hold covers one of its patient's records."""
    return (hold.everything or hold.holder == record.author) and (
        hold.compartment is None or hold.compartment in (record.compartment, *record.also)
    )


def _hold(body: PlaceHold, context: OperationContext) -> None:
    state, holder = context.state, context.sender
    identity.require_role(state, holder, identity.AUTHORITY if body.everything else identity.AUTHOR)
    representation.require_patient(state, body.patient)
    if HOLDS.get(state, body.hold) is not None:
        raise Refused("retention.id_taken", body.hold.hex())
    if body.compartment is not None:
        compartment = records.COMPARTMENTS.get(state, body.compartment)
        if compartment is None or compartment.patient != body.patient:
            raise Refused("records.unknown_compartment", body.compartment.hex())
    if not context.time_ms < body.not_after <= context.time_ms + HOLD_MS_MAX:
        raise Refused(
            "retention.bad_period",
            f"the hold's end at {body.not_after} ms is past or more than 30 years ahead",
        )
    active_holds = holds_on(state, body.patient, context.time_ms)
    sender_hold_ids = [hold_id for hold_id, hold in active_holds if hold.holder == holder]
    if len(active_holds) >= HOLDS_PER_PATIENT_MAX or len(sender_hold_ids) >= HOLDS_PER_HOLDER_MAX:
        raise Refused(
            "retention.too_many_holds",
            f"the patient has {len(active_holds)} active holds, of which the sender placed {len(sender_hold_ids)}",
        )
    new_hold = Hold(
        patient=body.patient,
        holder=holder,
        compartment=body.compartment,
        everything=body.everything,
        basis=body.basis,
        placed_ms=context.time_ms,
        not_after=body.not_after,
        lifted_ms=None,
    )
    HOLDS.put(state, new_hold, body.hold)
    HOLDS_OF.put(state, HoldsOf([*(hold_id for hold_id, _ in active_holds), body.hold]), body.patient)
    HELD.emit(context, [body.patient, holder], body)


def _lift(body: LiftHold, context: OperationContext) -> None:
    hold = HOLDS.get(context.state, body.hold)
    if hold is None:
        raise Refused("retention.unknown_hold", body.hold.hex())
    if hold.holder != context.sender:
        raise Refused("retention.not_yours", body.hold.hex())
    if hold.lifted_ms is not None:
        raise Refused("retention.lifted_already", body.hold.hex())
    HOLDS.put(context.state, msgspec.structs.replace(hold, lifted_ms=context.time_ms), body.hold)
    LIFTED.emit(context, [hold.patient, hold.holder], body)


CONTRACT: Final = Contract(
    name="retention",
    operations=(
        OperationSpec("retention.hold", PlaceHold, _hold),
        OperationSpec("retention.lift", LiftHold, _lift, quota=Quota.NEVER_REFUSED),
    ),
    slots=(HOLDS, HOLDS_OF),
    events=(HELD, LIFTED),
)
