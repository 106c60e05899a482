"""A local index of the encrypted records (envelopes) whose digests are recorded on the chain, built from the chain's
events.

It is stored with the envelopes and written atomically with its cursor, so indexing resumes after a crash.
"""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from itertools import takewhile
from typing import NamedTuple

from consilium.storage import schema
from consilium.storage.events import Place
from consilium.storage.height import decode_position
from consilium.storage.kv import KeyValue, Write

BEFORE_ALL = Place(-1, -1)
_ERASURES_OF = schema.ANCHORED_IN + b"\xff" * 16
"""The erasures are listed like the records of a compartment that does not exist."""


class AnchoredInState(NamedTuple):
    """A record from the ledger state: its envelope digest, id, compartment, time and place in its bundle."""

    digest: bytes
    record: bytes
    compartment: bytes
    anchored_ms: int
    bundle: bytes = b""
    position: int = 0


class AnchorIndex:
    """Maps envelope digests to the records that anchor them. It supports one writer."""

    def __init__(self, store: KeyValue) -> None:
        self._store = store

    def followed(self) -> Place:
        """Return the position of the last indexed event, or `Place(-1, -1)` if there is none."""
        raw = self._store.get(schema.ANCHORS_SEEN)
        return BEFORE_ALL if raw is None else decode_position(raw)

    def follow(self, anchors: Sequence[tuple[bytes, bytes]], cursor: Place, *, sync: bool = False) -> None:
        """Index (envelope digest, record id) pairs, and move the cursor to `cursor`."""
        writes: list[Write] = [(schema.ANCHORED + digest, record_id) for digest, record_id in anchors]
        raw_cursor = cursor.height.to_bytes(8, "big") + cursor.index.to_bytes(4, "big")
        self._store.write([*writes, (schema.ANCHORS_SEEN, raw_cursor)], sync=sync)

    def rewind(self, position: Place) -> None:
        """Durably move the event cursor back to `position`. Do nothing if the cursor is not beyond that position."""
        if self.followed() > position:
            self.follow([], position, sync=True)

    def follow_state(self, anchors: Sequence[AnchoredInState]) -> None:
        """Index records from the state of a base snapshot, whose events are not available."""
        writes: list[Write] = []
        for anchor in anchors:
            # This order keeps a segment's records together, so that one page of a release has all of them.
            prefix = anchor.compartment + anchor.anchored_ms.to_bytes(8, "big")
            key = prefix + anchor.bundle + anchor.position.to_bytes(2, "big") + anchor.record
            # Version 0.4.0 may have begun this index, with shorter keys.
            writes.append((schema.ANCHORED_IN + prefix + anchor.record, None))
            writes += [(schema.ANCHORED + anchor.digest, anchor.record), (schema.ANCHORED_IN + key, b"")]
        self._store.write(writes, sync=False)

    def in_compartment(self, compartment: bytes) -> Iterator[bytes]:
        """Yield the ids of a compartment's records that `follow_state` indexed, oldest first."""
        for key, _ in self._store.iterate(schema.ANCHORED_IN + compartment):
            yield key[-16:]

    def follow_erasures(self, erasures: Sequence[tuple[bytes, bytes]]) -> None:
        """Index (patient, erasure id) pairs from the state of a base snapshot."""
        self._store.write(
            [(_ERASURES_OF + patient + erasure_id, b"") for patient, erasure_id in erasures], sync=False
        )

    def erasures_of(self, patient: bytes) -> list[bytes]:
        """Return the ids of a patient's erasures that `follow_erasures` indexed."""
        return [key[-16:] for key, _ in self._store.iterate(_ERASURES_OF + patient)]

    def record_of(self, digest: bytes) -> bytes | None:
        """Return the id of the record that anchors an envelope, or None."""
        return self._store.get(schema.ANCHORED + digest)

    def between(self, first_digest: bytes, last_digest: bytes, limit: int) -> set[bytes]:
        """Return the first `limit` anchored digests from `first_digest` to `last_digest`. One scan costs less than many
        lookups.
        """
        rows = self._store.iterate(schema.ANCHORED, start=schema.ANCHORED + first_digest, limit=limit)
        return set(takewhile(last_digest.__ge__, (key[1:] for key, _ in rows)))

    def anchored(self, after_digest: bytes, limit: int) -> list[tuple[bytes, bytes]]:
        """Return up to `limit` (envelope digest, record id) pairs in digest order, starting after `after_digest`."""
        start = schema.ANCHORED + after_digest + (b"\x00" if after_digest else b"")
        return [
            (key[1:], record_id)
            for key, record_id in self._store.iterate(schema.ANCHORED, start=start, limit=limit)
        ]
