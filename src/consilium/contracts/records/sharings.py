"""The history of an epoch's key sharing: how often it was re-shared, and who held it before.

The current sharing is always the one in `records.EPOCHS`, which re-sharing rewrites in place, so readers of every
release find it. An epoch that was never re-shared has no entry here.
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, EventKind, Slot
from consilium.contracts.records import records
from consilium.contracts.records.keepers import Keepers
from consilium.ledger import codec
from consilium.ledger.state import StateReader

HISTORY_MAX: Final = 128
"""The maximum length of an epoch's list of former custodians, and of its list of added custodians."""

Institutions = Annotated[list[codec.Bytes16], msgspec.Meta(max_length=HISTORY_MAX)]


class Sharing(codec.Wire, frozen=True):
    """The history of a re-shared epoch. `generation` counts the re-sharings, and `sender` committed the last one.

    `former` lists the institutions that were custodians and are not now. `added` lists those that became custodians
    by re-sharing, for which earlier record headers are not encrypted. If `first_threshold` is 1, each original
    custodian once held the whole secret.
    """

    generation: fields.Count
    sender: fields.Who
    shared_ms: fields.Time
    first_threshold: Annotated[codec.Uint, fields.SHARING]
    former: Annotated[Institutions, fields.HOLDERS]
    added: Annotated[Institutions, fields.CUSTODIANS]


class Reshared(codec.Wire, frozen=True):
    """The data of `custody.reshared`. `added` lists the new custodians of this generation."""

    compartment: fields.Compartment
    epoch: Annotated[records.EpochNumber, fields.EPOCH]
    generation: fields.Count
    added: Annotated[Institutions, fields.CUSTODIANS]


SHARINGS: Final = Slot(keys.SHARING, (ID_BYTES, records.EPOCH_BYTES), Sharing, 5 * 1024)
ADDED_FOR: Final = Slot(keys.ADDED_CUSTODIANS, (ID_BYTES,), Keepers, 8_192)
"""The institutions that became custodians, through re-sharing, of any of a patient's compartment keys that had records.
"""
RESHARED: Final = EventKind("custody.reshared", Reshared)


def history(state: StateReader, compartment_id: bytes, epoch_number: int) -> Sharing | None:
    """Return an epoch's re-sharing history, or None if it has its original sharing."""
    return SHARINGS.get(state, compartment_id, records.epoch_bytes(epoch_number))


def generation(state: StateReader, compartment_id: bytes, epoch_number: int) -> int:
    """Return how often an epoch has been re-shared."""
    sharing = history(state, compartment_id, epoch_number)
    return 0 if sharing is None else sharing.generation


def former_custodians(state: StateReader, compartment_id: bytes, epoch_number: int) -> list[bytes]:
    """Return the institutions that were custodians of an epoch, and may still hold its envelopes or an old share."""
    sharing = history(state, compartment_id, epoch_number)
    return [] if sharing is None else sharing.former


def added_custodians(state: StateReader, patient: bytes) -> list[bytes]:
    """Return the institutions that received some of a patient's records through re-sharing.

    They may hold records that list any of the patient's compartments as an additional category.
    """
    added_keepers = ADDED_FOR.get(state, patient)
    return [] if added_keepers is None else added_keepers.institutions
