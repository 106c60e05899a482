"""Look up which institutions should hold a record's envelope: its author, and its compartment's current custodians."""

from __future__ import annotations

from typing import Final

import msgspec

from consilium.contracts.kernel import keys
from consilium.contracts.network.replication import Placement
from consilium.contracts.records import records, tombstones
from consilium.ledger.state import Overlay, StateReader

# This skips the canonical encoding check, because this node wrote the data and checksums protect it.
_record_in: Final = msgspec.msgpack.Decoder(records.Record)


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
    """Answers for one page of records, which often share compartments. Its methods block on disk I/O."""

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self._cached = Overlay(state)
        self._placements: dict[tuple[bytes, int], Placement] = {}
        self._erased: dict[tuple[bytes, int, bytes], bool] = {}

    def of(self, identifier: bytes) -> Holders | None:
        """Return a record's holders, or None if the chain has no such record."""
        raw = self._state.get(keys.RECORD + identifier)
        if raw is None:
            return None
        record = _record_in.decode(raw)
        place = record.compartment, record.epoch
        placement = self._placements.get(place)
        if placement is None:
            epoch = records.EPOCHS.get(self._state, record.compartment, records.epoch_bytes(record.epoch))
            placement = self._placements[place] = (
                Placement((), 1) if epoch is None else Placement(tuple(epoch.custodians), epoch.threshold)
            )
        return Holders(identifier, record, placement)

    def is_erased(self, holders: Holders) -> bool:
        """Return whether the ledger has erased the record."""
        record = holders.record
        if record.also or record.envelope == tombstones.BLANK:
            return records.is_erased(self._cached, record)
        # Nothing else decides for a record that is in one compartment and was not erased individually.
        key = record.compartment, record.epoch, record.author
        erased = self._erased.get(key)
        if erased is None:
            erased = self._erased[key] = records.is_erased(self._cached, record)
        return erased
