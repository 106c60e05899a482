"""Tombstones: the state that marks data as erased, checked whenever records are listed, released, anchored or stored.

An erased *record* has its commitments blanked. An erased *compartment* or *patient* has permanent tombstones. Each
covers the data that existed until then, except records whose authors have a retention hold. The `erasure` contract
creates them.
"""

from __future__ import annotations

from typing import Annotated, Final, Protocol

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Slot,
)
from consilium.ledger import codec
from consilium.ledger.state import StateReader

EPOCH_MAX: Final = 65_535
TOMBSTONES_MAX: Final = 16
SPARED_MAX: Final = 64
BLANK: Final = bytes(32)
"""The value that replaces an erased record's commitments."""

SparedAuthors = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=SPARED_MAX)]


class Tombstone(codec.Wire, frozen=True):
    """Marks records as erased, except those of the `spared` authors.

    It covers epochs up to `epoch`, and records with this as an additional category that were anchored at or before
    `until_ms`.
    """

    erasure: fields.Id
    epoch: Annotated[int, msgspec.Meta(ge=0, le=EPOCH_MAX), fields.LAST_EPOCH]
    until_ms: fields.Time
    spared: Annotated[SparedAuthors, fields.KEPT]


class Tombstones(codec.Wire, frozen=True):
    """The tombstones of one compartment, or of one patient, oldest first."""

    stones: Annotated[
        list[Tombstone],
        msgspec.Meta(min_length=1, max_length=TOMBSTONES_MAX),
        fields.Why("the erased data that every node must refuse to restore"),
    ]


ERASED_COMPARTMENTS: Final = Slot(keys.ERASED_COMPARTMENT, (ID_BYTES,), Tombstones, 24 * 1024)
ERASED_PATIENTS: Final = Slot(keys.ERASED_PATIENT, (ID_BYTES,), Tombstones, 24 * 1024)


def patient_erased(state: StateReader, patient: bytes) -> bool:
    """Return whether the whole patient was erased, after which nothing is released or written."""
    return ERASED_PATIENTS.get(state, patient) is not None


def nobody_spared(found: Tombstones | None) -> bool:
    """Return whether any of these tombstones spares no author."""
    return found is not None and any(not stone.spared for stone in found.stones)


def epoch_erased(state: StateReader, compartment: bytes, epoch: int) -> bool:
    """Return whether an epoch was erased, so that it accepts no new records even if some are retained."""
    found = ERASED_COMPARTMENTS.get(state, compartment)
    return found is not None and any(epoch <= stone.epoch for stone in found.stones)


def shares_erased(state: StateReader, patient: bytes, compartment: bytes, epoch: int) -> bool:
    """Return whether an epoch was erased with no author spared, so that its custodians must destroy their key
    shares."""
    if nobody_spared(ERASED_PATIENTS.get(state, patient)):
        return True
    found = ERASED_COMPARTMENTS.get(state, compartment)
    return found is not None and any(epoch <= stone.epoch and not stone.spared for stone in found.stones)


def first_unerased(state: StateReader, compartment: bytes) -> int:
    """Return a compartment's first epoch that has not been erased for all authors."""
    found = ERASED_COMPARTMENTS.get(state, compartment)
    whole = [one.epoch for one in (found.stones if found is not None else []) if not one.spared]
    return max(whole) + 1 if whole else 0


class Recorded(Protocol):
    """The fields of `records.Record` that tombstone checks need."""

    @property
    def compartment(self) -> bytes: ...
    @property
    def also(self) -> list[bytes]: ...
    @property
    def epoch(self) -> int: ...
    @property
    def author(self) -> bytes: ...
    @property
    def anchored_ms(self) -> int: ...


def covered(state: StateReader, patient: bytes, record: Recorded) -> bool:
    """Return whether a tombstone of the patient, or of any of the record's compartments, covers the record."""
    author = record.author
    whole = ERASED_PATIENTS.get(state, patient)
    if whole is not None and any(author not in stone.spared for stone in whole.stones):
        return True
    own = ERASED_COMPARTMENTS.get(state, record.compartment)
    if own is not None and any(record.epoch <= one.epoch and author not in one.spared for one in own.stones):
        return True
    for further in record.also:
        found = ERASED_COMPARTMENTS.get(state, further)
        stones = found.stones if found is not None else []
        if any(record.anchored_ms <= stone.until_ms and author not in stone.spared for stone in stones):
            return True
    return False
