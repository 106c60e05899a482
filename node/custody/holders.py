"""Look up which institutions should hold a record's envelope: its author, and its compartment's current custodians."""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.contracts.kernel import keys
from consilium.contracts.network.replication import Placement
from consilium.contracts.records import records, tombstones
from consilium.ledger.state import Overlay, StateReader

# This skips the canonical encoding check, because this node wrote the data and checksums protect it.
_record_decoder: Final = msgspec.msgpack.Decoder(records.Record)


class Holders(msgspec.Struct, frozen=True, gc=False):
    """A record's id and state entry, and the placement of the key to which it is encrypted."""

    identifier: bytes
    record: records.Record
    placement: Placement

    @property
    def digest(self) -> bytes:
        """The digest of the record's envelope."""
        return self.record.envelope

    @property
    def institutions(self) -> tuple[bytes, ...]:
        """The institutions that should hold the envelope. The author may be listed twice."""
        return self.record.author, *self.placement.custodians

    def includes(self, institution: bytes | None) -> bool:
        """Return whether an institution should hold the envelope."""
        return institution == self.record.author or institution in self.placement.custodians


class HolderLookup:
    """Looks up holders for one page of records, with a cache per compartment. Its methods block on disk I/O."""

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self._cached_state = Overlay(state)
        self._placements: dict[tuple[bytes, int], Placement] = {}
        self._erased: dict[tuple[bytes, int, bytes], bool] = {}

    def of(self, record_id: bytes) -> Holders | None:
        """Return a record's holders, or None if the chain has no such record."""
        raw = self._state.get(keys.RECORD + record_id)
        if raw is None:
            return None
        record = _record_decoder.decode(raw)
        epoch_id = record.compartment, record.epoch
        placement = self._placements.get(epoch_id)
        if placement is None:
            epoch = records.EPOCHS.get(self._state, record.compartment, records.epoch_bytes(record.epoch))
            placement = self._placements[epoch_id] = (
                Placement((), 1) if epoch is None else Placement(tuple(epoch.custodians), epoch.threshold)
            )
        return Holders(record_id, record, placement)

    def is_erased(self, holders: Holders) -> bool:
        """Return whether the ledger has erased the record."""
        record = holders.record
        has_tombstone = tombstones.ERASED_COMPARTMENTS.get(self._cached_state, record.compartment) is not None
        if has_tombstone or record.also or record.envelope == tombstones.BLANK:
            return records.is_erased(self._cached_state, record)
        # Only the patient's erasure can cover the remaining records, so these three fields determine the result.
        cache_key = record.compartment, record.epoch, record.author
        is_erased = self._erased.get(cache_key)
        if is_erased is None:
            is_erased = self._erased[cache_key] = records.is_erased(self._cached_state, record)
        return is_erased
