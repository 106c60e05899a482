"""Amended operations: three version 1 operations that, from protocol version 3, also track the bases for writing.

The new handlers wrap the version 1 handlers, which stay unchanged so that old blocks replay identically.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.access import emergency, treatment
from consilium.contracts.kernel import weights
from consilium.contracts.kernel.operation import amended as amended
from consilium.contracts.people import identity
from consilium.contracts.records import records
from consilium.contracts.writing import reasons, writing
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader


def _anchor(body: records.AnchorRecord, context: OperationContext) -> None:
    """Anchor a record, on behalf of the employer if a practitioner sends it. Once the bundle is complete, store why the
    author may write to this chart.
    """
    destination = context.state.recall(destination_of, context.sender, body.compartment, body.epoch)
    if records.anchor(body, destination, context):
        context.charge(weights.REASON)
        writing.record_reason(body.bundle, destination.patient, destination.author, context)


def destination_of(
    state: StateReader, sender: bytes, compartment_id: bytes, epoch_number: int
) -> records.Destination:
    """Return where a sender anchors a record. A practitioner anchors it on behalf of the employer."""
    sender_identity = identity.require(state, sender)
    author = (
        sender_identity.sponsor
        if sender_identity.kind == identity.PRACTITIONER and sender_identity.sponsor is not None
        else sender
    )
    return records.destination_of(state, author, compartment_id, epoch_number)


def _end_treatment(
    body: treatment.EndTreatment, context: OperationContext, holder: bytes | None = None
) -> None:
    """End a treatment relationship, and store its id separately, because it leaves the active index but still entitles
    the institution to write to the chart.
    """
    treatment.end_treatment(body, context, holder)
    ended_relationship = treatment.RELATIONSHIPS.get(context.state, body.relationship)
    if ended_relationship is None:
        return
    last_treatment = reasons.last_treatment(
        context.state, ended_relationship.patient, ended_relationship.institution
    )
    if last_treatment is None or last_treatment[0] <= reasons.end_of(ended_relationship):
        reasons.tie(
            context.state,
            ended_relationship.patient,
            ended_relationship.institution,
            treatment=body.relationship,
        )


def _declare(body: emergency.Declare, context: OperationContext) -> None:
    """Declare an emergency and index it by institution, because emergencies are otherwise indexed only by clinician."""
    emergency.declare(body, context)
    emergency_access = emergency.GLASSES.get(context.state, body.glass)
    if emergency_access is not None:
        reasons.tie(context.state, body.patient, emergency_access.institution, emergency=body.glass)


end_treatment: Final = _end_treatment
"""The public name of a handler whose own name `tests/released/frozen.json` records."""

RECORDS: Final = amended(records.CONTRACT, {"records.anchor": _anchor})
TREATMENT: Final = amended(treatment.CONTRACT, {"treatment.end": _end_treatment})
EMERGENCY: Final = amended(emergency.CONTRACT, {"emergency.declare": _declare})
