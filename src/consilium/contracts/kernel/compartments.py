"""The state entry of a compartment, which `records` maintains and the rules for representatives read."""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, Slot
from consilium.ledger import codec
from consilium.ledger.state import StateReader

EPOCH_MAX: Final = 65_535

EpochNumber = Annotated[int, msgspec.Meta(ge=0, le=EPOCH_MAX)]


class Compartment(codec.Wire, frozen=True):
    """A compartment in state: its patient, whether it is the general one, its category commitment and its current
    epoch.
    """

    patient: fields.Patient
    general: Annotated[bool, fields.GENERAL]
    class_commitment: Annotated[codec.Bytes32, fields.CLASS]
    epoch: Annotated[EpochNumber, fields.EPOCH]


COMPARTMENTS: Final = Slot(keys.COMPARTMENT, (ID_BYTES,), Compartment, 128)


def is_general(state: StateReader, compartment_id: bytes) -> bool:
    """Return whether a compartment exists and holds the general category."""
    compartment = COMPARTMENTS.get(state, compartment_id)
    return compartment is not None and compartment.general
