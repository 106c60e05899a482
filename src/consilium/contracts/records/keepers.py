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
    """The authors, and the custodians of records that have this as an additional category, in order of first
    appearance.
    """

    institutions: Annotated[KeeperIds, fields.HOLDERS]


KEEPERS: Final = Slot(keys.KEEPERS, (ID_BYTES, EPOCH_BYTES), Keepers, 8_192)


WHOLE: Final = bytes(EPOCH_BYTES)
"""The epoch placeholder for entries that concern a patient as a whole."""


def keepers_of(state: StateReader, patient: bytes) -> list[bytes]:
    """Return the institutions that store patient-level data, such as an emergency summary."""
    known = KEEPERS.get(state, patient, WHOLE)
    return known.institutions if known is not None else []


def note_keepers(state: Overlay, keeping: Sequence[bytes], compartment: bytes, epoch: bytes) -> None:
    """Record that these institutions store envelopes of a compartment's epoch.

    Raises Refused `records.too_many_keepers`.
    """
    known = KEEPERS.get(state, compartment, epoch)
    listed = known.institutions if known is not None else []
    if len(keeping) == 1 and keeping[0] in listed:
        return  # the common case
    new = [one for one in dict.fromkeys(keeping) if one not in listed]
    if len(listed) + len(new) > KEEPERS_MAX:
        raise Refused("records.too_many_keepers", f"the limit is {KEEPERS_MAX} replica holders per epoch")
    if new:
        KEEPERS.put(state, Keepers([*listed, *new]), compartment, epoch)


def note_patient_keeper(state: Overlay, keeper: bytes, patient: bytes) -> None:
    """Record that an institution stores patient-level data other than records.

    Raises Refused `erasure.erased` or `records.too_many_keepers`.
    """
    if patient_erased(state, patient):
        raise Refused("erasure.erased", patient.hex())
    note_keepers(state, [keeper], patient, WHOLE)
