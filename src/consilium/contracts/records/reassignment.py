"""Let an account recovery contract read a patient's compartments and replace their category commitments."""

from __future__ import annotations

from collections.abc import Sequence

from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.ledger.execution import OperationContext
from consilium.ledger.state import StateReader


def compartments_of(state: StateReader, patient: bytes) -> list[bytes]:
    """Return the ids of a patient's compartments, in ascending order."""
    patient_entry = records.PATIENTS.get(state, patient)
    return [] if patient_entry is None else patient_entry.compartments


def custody_of(state: StateReader, patient: bytes) -> tuple[list[bytes], int]:
    """Return the custodians of a patient's current epochs, and the highest threshold among those epochs."""
    custodians: dict[bytes, None] = {}
    threshold = 0
    for compartment_id in compartments_of(state, patient):
        stored_compartment = records.COMPARTMENTS.get(state, compartment_id)
        if stored_compartment is None:
            continue
        epoch = records.EPOCHS.get(state, compartment_id, records.epoch_bytes(stored_compartment.epoch))
        if epoch is not None:
            custodians.update(dict.fromkeys(epoch.custodians))
            threshold = max(threshold, epoch.threshold)
    return list(custodians), threshold


def replace_class_commitments(commitments: Sequence[bytes], context: OperationContext) -> None:
    """Replace the category commitments of the sender's compartments, which are in the order of their ids.

    Raises Refused `takeover.classes_incomplete`.
    """
    compartment_ids = compartments_of(context.state, context.sender)
    if not 0 < len(commitments) == len({*commitments}) == len(compartment_ids):
        raise Refused(
            "takeover.classes_incomplete",
            f"expected a distinct commitment for each of the {len(compartment_ids)} compartments",
        )
    for compartment_id, commitment in zip(compartment_ids, commitments, strict=True):
        records.hide_class(compartment_id, commitment, context)
