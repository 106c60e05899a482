"""Track replica holders (keepers): the institutions other than custodians that store a patient's encrypted data.

They are recorded per compartment epoch when records are anchored, and per patient for data such as emergency
summaries. Contracts cannot search, so the institutions that must attest an erasure have to be retrievable by key.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Slot,
)
from consilium.contracts.records.tombstones import patient_erased
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.state import Overlay, StateReader

KEEPERS_MAX: Final = 256
EPOCH_BYTES: Final = 2

KeeperIds = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=KEEPERS_MAX)]


class Keepers(codec.Wire, frozen=True):
    """The institutions other than custodians that store a compartment epoch's envelopes, in order of first appearance.

    They are the records' authors, and the custodians of records that list this compartment as an additional category.
    """

    institutions: Annotated[KeeperIds, fields.HOLDERS]


KEEPERS: Final = Slot(keys.KEEPERS, (ID_BYTES, EPOCH_BYTES), Keepers, 8_192)


PATIENT_LEVEL_EPOCH: Final = bytes(EPOCH_BYTES)
"""The epoch placeholder for entries that concern a patient as a whole."""


def keepers_of(state: StateReader, patient: bytes) -> list[bytes]:
    """Return the institutions that store patient-level data, such as an emergency summary."""
    stored_keepers = KEEPERS.get(state, patient, PATIENT_LEVEL_EPOCH)
    return stored_keepers.institutions if stored_keepers is not None else []


def note_keepers(
    state: Overlay, institutions: Sequence[bytes], compartment_id: bytes, epoch_key: bytes
) -> None:
    """Record that these institutions store envelopes of a compartment's epoch.

    Raises Refused `records.too_many_keepers`.
    """
    stored_keepers = KEEPERS.get(state, compartment_id, epoch_key)
    existing_keepers = stored_keepers.institutions if stored_keepers is not None else []
    if len(institutions) == 1 and institutions[0] in existing_keepers:
        return  # the common case
    new_keepers = [
        institution for institution in dict.fromkeys(institutions) if institution not in existing_keepers
    ]
    if len(existing_keepers) + len(new_keepers) > KEEPERS_MAX:
        raise Refused("records.too_many_keepers", f"the limit is {KEEPERS_MAX} replica holders per epoch")
    if new_keepers:
        KEEPERS.put(state, Keepers([*existing_keepers, *new_keepers]), compartment_id, epoch_key)


def note_patient_keeper(state: Overlay, holder_id: bytes, patient: bytes) -> None:
    """Record that an institution stores patient-level data other than records.

    Raises Refused `erasure.erased` or `records.too_many_keepers`.
    """
    if patient_erased(state, patient):
        raise Refused("erasure.erased", patient.hex())
    note_keepers(state, [holder_id], patient, PATIENT_LEVEL_EPOCH)
