"""Patient-supplied records, from protocol version 6: a patient or a representative adds a record to the chart.

The ledger stores the patient as the record's author, whoever sent the operation. No other operation can do that,
because `records.anchor` needs an institution's role. Readers therefore derive the mark from the ledger alone.
"""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.contracts.custody import members_attest
from consilium.contracts.erasure.erasure_types import ERASURES, ErasureVerdict, RequestErasure
from consilium.contracts.kernel import weights
from consilium.contracts.kernel.operation import Contract, OperationSpec
from consilium.contracts.people import representation
from consilium.contracts.records import records, tombstones
from consilium.contracts.writing import writing
from consilium.contracts.writing.amended import amended
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.weight import Weight

CAPACITIES: Final = (representation.PATIENT, representation.GUARDIAN, representation.DELEGATE)
"""The capacities in which a sender may add a patient-supplied record."""

_REQUEST_IN_FIFTH: Final = next(
    one.handler for one in members_attest.ERASURE.operations if one.name == "erasure.request"
)


class Contribute(records.AnchorRecord, frozen=True):
    """`contributions.add`: the patient, a guardian or a delegate anchors a patient-supplied record. The fields are
    those of `records.anchor`. The record's author is always the patient.
    """


def is_patient_supplied(written: writing.Written | None) -> bool:
    """Return whether `contributions.add` wrote a bundle. An institution's basis `patient` always names an order."""
    return written is not None and written.reason == "patient" and written.ground is None


def _contribute(body: Contribute, context: OperationContext) -> None:
    state, sender = context.state, context.sender
    known = records.COMPARTMENTS.get(state, body.compartment)
    if known is None:
        raise Refused("records.unknown_compartment", body.compartment.hex())
    patient = known.patient
    representation.require_patient(state, patient)
    if representation.speaks_as(context, patient) not in CAPACITIES:
        raise Refused("records.cannot_contribute", patient.hex())
    if body.epoch != known.epoch:
        raise Refused("records.epoch_ended", f"the current epoch is {known.epoch}, not {body.epoch}")
    is_erased = tombstones.patient_erased(state, patient) or tombstones.epoch_erased(
        state, body.compartment, body.epoch
    )
    # Readers take the author from an event's second subject.
    subjects = [patient, patient]
    single_bundle = codec.encode(records.Bundle(patient, 1, 1, b""))
    if records.anchor(
        body, records.Destination(patient, patient, is_erased, subjects, single_bundle), context
    ):
        context.charge(weights.REASON)
        representative = None if sender == patient else sender
        written = writing.Written("patient", None, representative, context.time_ms)
        writing.WRITTEN.put(state, written, patient, body.bundle)
        writing.RECORDED.emit(
            context, subjects, writing.Recorded(body.bundle, "patient", None, representative)
        )


def _request_erasure(body: RequestErasure, context: OperationContext) -> ErasureVerdict:
    """Request an erasure as in version 5. The patient is no holder, although other authors store their records."""
    verdict: ErasureVerdict = _REQUEST_IN_FIFTH(body, context)
    known = ERASURES.get(context.state, body.erasure)
    if known is None or body.patient not in known.holders:
        return verdict
    holders = [one for one in known.holders if one != body.patient]
    ERASURES.put(context.state, msgspec.structs.replace(known, holders=holders), body.erasure)
    return msgspec.structs.replace(verdict, holders=holders)


CONTRACT: Final = Contract(
    name="contributions",
    operations=(
        OperationSpec("contributions.add", Contribute, _contribute, weight=Weight(fixed=100, each=1)),
    ),
)
ERASURE: Final = amended(members_attest.ERASURE, {"erasure.request": _request_erasure})
