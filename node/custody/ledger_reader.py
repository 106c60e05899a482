"""The implementation of `custodian.Ledger` on the local chain store."""

from __future__ import annotations

import threading
from collections.abc import Iterator, Mapping, Sequence
from typing import Final, NamedTuple

from consilium.contracts.erasure.erasure_types import REQUESTED
from consilium.contracts.records import records
from consilium.contracts.writing.corrections import CORRECTED, Corrected
from consilium.ledger import codec
from consilium.ledger.block import Header
from consilium.ledger.errors import Contradicted, Refused
from consilium.ledger.execution import EVENT_BYTES_MAX
from consilium.ledger.state import StateReader
from consilium.ledger.trie_proof import verify_state
from consilium.runtime.cache import BoundedCache
from consilium.storage.chain import ChainStore, Place
from consilium.storage.events import EVENT_INDEX_LAST
from consilium.storage.vault.anchors import AnchorIndex

EVENTS_PAGE: Final = 1_000
LISTINGS_CACHED_MAX: Final = 16


class _Listing(NamedTuple):
    """A patient's record ids by compartment, her erasures and her records with several versions, up to `cursor`."""

    cursor: Place
    records: Mapping[bytes, Sequence[bytes]]
    erasures: Sequence[bytes] = ()
    versions: frozenset[bytes] = frozenset()


class LedgerReader:
    """Reads certified state and record lists for the custodian. Methods block on disk I/O."""

    def __init__(self, store: ChainStore, index: AnchorIndex | None = None) -> None:
        self._store = store
        self._index = index
        self._listings: BoundedCache[tuple[bytes, Place], _Listing] = BoundedCache(LISTINGS_CACHED_MAX)
        """The latest listings, because each page of a release needs the listing again."""
        self._listings_lock = threading.Lock()

    def tip(self) -> Header:
        """Return the newest committed header."""
        return self._store.header(self._store.tip.height)

    def tip_state(self) -> StateReader:
        """Return the state after the newest block."""
        return self._store.state

    def certified_state(self) -> StateReader:
        """Return the state whose root the newest header certifies."""
        return self._store.certified_state

    def certified(self, key: bytes) -> bytes | None:
        """Return the value under a key, or None, verified against the newest header's state root.

        Raises Contradicted if the local state differs, so that a diverged node releases nothing.
        """
        tip_height = self._store.tip.height
        if tip_height == 0:
            return None
        value, proof = self._store.prove(key, tip_height - 1)
        if not verify_state(self._store.header(tip_height).state_root, key, value, proof):
            raise Contradicted("this node's state is not the one that the newest header certifies")
        return value

    def records_in(self, patient: bytes, compartment: bytes) -> Iterator[bytes]:
        """Yield the ids of the records anchored in a compartment, oldest first.

        Raises Refused `chain.before_snapshot` if the chain began with a snapshot whose records are not indexed yet.
        """
        start = self._start()
        if start.height > 0 and self._index:
            yield from self._index.in_compartment(compartment)
        yield from self._listing(patient, start).records.get(compartment, ())

    def erasures_of(self, patient: bytes) -> Sequence[bytes]:
        """Return the ids of the erasures that were requested in a chart. Raises as `records_in`."""
        start = self._start()
        earlier_ids = self._index.erasures_of(patient) if start.height > 0 and self._index else ()
        return [*earlier_ids, *self._listing(patient, start).erasures]

    def versions_in(self, patient: bytes) -> frozenset[bytes] | None:
        """Return a chart's records that correct another or were corrected, or None if a snapshot hides some."""
        return None if self._store.events_base else self._listing(patient, Place(-1, -1)).versions

    def _start(self) -> Place:
        """Return the place after which this node has events. The index must have everything before it."""
        if not self._store.events_base:
            return Place(-1, -1)
        start = Place(self._store.base, EVENT_INDEX_LAST)
        if self._index is None or self._index.followed() < start:
            raise Refused("chain.before_snapshot", "this node is still indexing the snapshot's records")
        return start

    def _listing(self, patient: bytes, start: Place) -> _Listing:
        """Return a patient's records after `start`, and read only the events that no recent call has read."""
        with self._listings_lock:
            cursor, known_ids, erasure_ids, version_ids = self._listings.get((patient, start)) or _Listing(
                start, {}
            )
        new_ids: dict[bytes, list[bytes]] = {}
        new_version_ids: list[bytes] = []
        while page := self._store.events_of(patient, cursor, EVENTS_PAGE):
            cursor = page[-1][0]
            for _, event in page:
                if event.kind == records.ANCHORED.name:
                    anchor_event = codec.decode(event.data, records.Anchored, EVENT_BYTES_MAX)
                    new_ids.setdefault(anchor_event.compartment, []).append(anchor_event.record)
                elif event.kind == REQUESTED.name:
                    erasure_ids = (*erasure_ids, event.subjects[1])
                elif event.kind == CORRECTED.name:
                    correction = codec.decode(event.data, Corrected, EVENT_BYTES_MAX)
                    new_version_ids += correction.record, correction.outdated
        grown = {compartment: [*known_ids.get(compartment, ()), *ids] for compartment, ids in new_ids.items()}
        if new_version_ids:
            version_ids = version_ids.union(new_version_ids)
        listing = _Listing(cursor, {**known_ids, **grown}, erasure_ids, version_ids)
        with self._listings_lock:
            self._listings[patient, start] = listing
        return listing
