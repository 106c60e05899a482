"""Tombstones: the state that marks data as erased, checked whenever records are listed, released, anchored or stored.

An erased *record* has its commitments blanked. An erased *compartment* or *patient* has permanent tombstones. Each
covers the data that existed until then, except records whose authors have a retention hold. The `erasure` contract
creates them.
"""

from __future__ import annotations

from typing import Annotated, Final, Protocol

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.compartments import EPOCH_MAX as EPOCH_MAX
from consilium.contracts.kernel.operation import (
    ID_BYTES,
    Slot,
)
from consilium.ledger import codec
from consilium.ledger.state import StateReader

TOMBSTONES_MAX: Final = 16
SPARED_MAX: Final = 64
BLANK: Final = bytes(32)
"""The value that replaces an erased record's commitments."""
LATER_RECORDS: Final = bytes(ID_BYTES)
"""An entry of `spared` that is nobody's id. It spares the records that were anchored after `until_ms`, and their key.

Only a restored erasure has it, because its epoch may have accepted records while the ledger lacked the erasure.
"""

SparedAuthors = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=SPARED_MAX)]


class Tombstone(codec.Wire, frozen=True):
    """Marks records as erased, except those of the `spared` authors.

    It covers the epochs up to `epoch`. It also covers records that list this compartment as an additional category, if
    they were anchored at or before `until_ms`.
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


def nobody_spared(tombstones: Tombstones | None) -> bool:
    """Return whether at least one of these tombstones erases the records of all authors, without exemptions."""
    return tombstones is not None and any(not tombstone.spared for tombstone in tombstones.stones)


def epoch_erased(state: StateReader, compartment_id: bytes, epoch: int) -> bool:
    """Return whether an epoch was erased, so that it accepts no new records even if some are retained."""
    tombstones = ERASED_COMPARTMENTS.get(state, compartment_id)
    return tombstones is not None and any(epoch <= tombstone.epoch for tombstone in tombstones.stones)


def shares_erased(state: StateReader, patient: bytes, compartment_id: bytes, epoch: int) -> bool:
    """Return whether an epoch was erased with no author spared, so that its custodians must destroy their key
    shares."""
    if nobody_spared(ERASED_PATIENTS.get(state, patient)):
        return True
    tombstones = ERASED_COMPARTMENTS.get(state, compartment_id)
    return tombstones is not None and any(
        epoch <= tombstone.epoch and not tombstone.spared for tombstone in tombstones.stones
    )


def first_unerased(state: StateReader, compartment_id: bytes) -> int:
    """Return a compartment's first epoch that has not been erased for all authors."""
    tombstones = ERASED_COMPARTMENTS.get(state, compartment_id)
    erased_epochs = [
        tombstone.epoch
        for tombstone in (tombstones.stones if tombstones is not None else [])
        if not tombstone.spared
    ]
    return max(erased_epochs) + 1 if erased_epochs else 0


class RecordLike(Protocol):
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


def covered(state: StateReader, patient: bytes, record: RecordLike) -> bool:
    """Return whether a tombstone of the patient, or of any of the record's compartments, covers the record."""
    author = record.author
    patient_tombstones = ERASED_PATIENTS.get(state, patient)
    if patient_tombstones is not None and any(
        author not in tombstone.spared for tombstone in patient_tombstones.stones
    ):
        return True
    main_tombstones = ERASED_COMPARTMENTS.get(state, record.compartment)
    if main_tombstones is not None and any(
        record.epoch <= tombstone.epoch
        and author not in tombstone.spared
        and (record.anchored_ms <= tombstone.until_ms or LATER_RECORDS not in tombstone.spared)
        for tombstone in main_tombstones.stones
    ):
        return True
    for other_compartment_id in record.also:
        other_tombstones = ERASED_COMPARTMENTS.get(state, other_compartment_id)
        tombstones = other_tombstones.stones if other_tombstones is not None else []
        if any(
            record.anchored_ms <= tombstone.until_ms and author not in tombstone.spared
            for tombstone in tombstones
        ):
            return True
    return False
