"""Patient-supplied records, from protocol version 6: a patient or a representative adds a record to the chart.

The ledger stores the patient as the record's author, whoever sent the operation. No other operation can do that,
because `records.anchor` needs an institution's role. Readers therefore derive the mark from the ledger alone.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.kernel import weights
from consilium.contracts.kernel.operation import Contract, OperationSpec
from consilium.contracts.people import representation
from consilium.contracts.records import records, tombstones
from consilium.contracts.writing import writing
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.weight import Weight

CAPACITIES: Final = (representation.PATIENT, representation.GUARDIAN, representation.DELEGATE)
"""The capacities in which a sender may add a patient-supplied record."""


class Contribute(records.AnchorRecord, frozen=True):
    """`contributions.add`: the patient, a guardian or a delegate anchors a patient-supplied record. The fields are
    those of `records.anchor`. The record's author is always the patient.
    """


def is_patient_supplied(write_basis: writing.Written | None) -> bool:
    """Return whether the patient or a representative added a bundle of records with `contributions.add`.

    Such a bundle has the basis `patient` and no order. If an institution writes on that basis, it always names an
    order.
    """
    return write_basis is not None and write_basis.reason == "patient" and write_basis.ground is None


def _contribute(body: Contribute, context: OperationContext) -> None:
    state, sender = context.state, context.sender
    compartment = records.COMPARTMENTS.get(state, body.compartment)
    if compartment is None:
        raise Refused("records.unknown_compartment", body.compartment.hex())
    patient = compartment.patient
    representation.require_patient(state, patient)
    if representation.speaks_as(context, patient) not in CAPACITIES:
        raise Refused("records.cannot_contribute", patient.hex())
    if body.epoch != compartment.epoch:
        raise Refused("records.epoch_ended", f"the current epoch is {compartment.epoch}, not {body.epoch}")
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
        representative_id = None if sender == patient else sender
        write_basis = writing.Written("patient", None, representative_id, context.time_ms)
        writing.WRITTEN.put(state, write_basis, patient, body.bundle)
        writing.RECORDED.emit(
            context, subjects, writing.Recorded(body.bundle, "patient", None, representative_id)
        )


CONTRACT: Final = Contract(
    name="contributions",
    operations=(
        OperationSpec("contributions.add", Contribute, _contribute, weight=Weight(fixed=100, each=1)),
    ),
)
