"""Mark the epochs that have received no record since a request to erase them, from protocol version 10.

A request that must wait sets the mark, and the next record in the epoch removes it. The ledger cannot search, so it
needs the mark to know whether the erasure would destroy a record that is newer than the request.
"""

from __future__ import annotations

from typing import Final

from consilium.contracts.kernel import fields, keys
from consilium.contracts.kernel.operation import ID_BYTES, Slot
from consilium.contracts.records.keepers import EPOCH_BYTES
from consilium.ledger import codec
from consilium.ledger.state import Overlay, StateReader


class QuietEpoch(codec.Wire, frozen=True):
    """The time of the oldest request for erasure after which the epoch has received no record."""

    since_ms: fields.Time


QUIET_EPOCHS: Final = Slot(keys.QUIET_EPOCH, (ID_BYTES, EPOCH_BYTES), QuietEpoch, 32)


def note_request(state: Overlay, compartment_id: bytes, epoch: int, time_ms: int) -> None:
    """Mark an epoch, unless it still has the mark of an earlier request."""
    if _mark_of(state, compartment_id, epoch) is None:
        QUIET_EPOCHS.put(state, QuietEpoch(time_ms), compartment_id, epoch.to_bytes(EPOCH_BYTES))


def note_record(state: Overlay, compartment_id: bytes, epoch: int) -> None:
    """Remove an epoch's mark. Without a mark this writes nothing, so earlier versions' blocks replay unchanged."""
    if state.recall(_mark_of, compartment_id, epoch) is not None:
        state.delete(QUIET_EPOCHS.key(compartment_id, epoch.to_bytes(EPOCH_BYTES)))


def is_quiet_since(state: StateReader, compartment_id: bytes, epoch: int, requested_ms: int) -> bool:
    """Return whether an epoch has certainly received no record since a request."""
    mark = _mark_of(state, compartment_id, epoch)
    return mark is not None and mark.since_ms <= requested_ms


def _mark_of(state: StateReader, compartment_id: bytes, epoch: int) -> QuietEpoch | None:
    return QUIET_EPOCHS.get(state, compartment_id, epoch.to_bytes(EPOCH_BYTES))
