"""The log of local reads of the institution's own records. Each entry is durable before the record is decrypted.

It also holds the anonymous leaves of the disclosure log. It lives in the share store, so every backup includes it,
and has an index of the reads by patient. A corrupt log is never
repaired: local reads stop, and the first invalid entry is reported. A log that was lost or restored from an older
backup continues from the chain's last commitment.
"""

from __future__ import annotations

import threading
from bisect import bisect_left
from collections.abc import Callable, Iterator, Sequence
from typing import Final, TypeAlias

import msgspec

from consilium.client.rpc.disclosure_log import LEAF_VERSION, DisclosureLeaf, LoggedDisclosure
from consilium.client.rpc.local_access_log import (
    LINE_BYTES_MAX,
    READING_VERSION,
    LoggedReading,
    OwnReading,
)
from consilium.client.rpc.readings import ReadsPage
from consilium.contracts.access.readings import FIRST, LINES_PER_BATCH_MAX, ReadingBatch, ReadingLog
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.ledger.merkle import InclusionProof, inclusion_proof, merkle_root
from consilium.node.stores import signed_chain
from consilium.storage import schema
from consilium.storage.kv import KeyValue

LOGGED_BYTES_MAX: Final = LINE_BYTES_MAX + 128
PAGE_ENTRIES: Final = 1_000
DISORDER_MS_MAX: Final = 10 * 60 * 1000
"""Entries carry their readers' clocks, so one can be this much older than an entry before it."""

Logged: TypeAlias = LoggedReading | LoggedDisclosure


class OwnReadingLog:
    """The thread-safe, hash-chained local read log.

    `committed` is its position on the chain. Methods block on disk I/O.
    """

    def __init__(self, store: KeyValue, institution: bytes, committed: ReadingLog) -> None:
        self._store = store
        self._institution = institution
        self._lock = threading.Lock()
        self.damage: str = ""
        """The reason why the log is unusable, or an empty string."""
        self.missing = 0
        """The number of committed entries that were missing locally at the last `check`."""
        self.count = 0
        """The sequence number of the newest entry."""
        self._last = FIRST
        try:
            self._read(committed)
        except Refused as refusal:
            self.damage = refusal.detail

    def write(self, entry: OwnReading, key: SigningKey, committed: ReadingLog) -> LoggedReading:
        """Number, sign and durably append an entry. Raises Refused `readings.bad_log`."""
        with self._lock:
            self._prepare_append(committed)
            numbered = msgspec.structs.replace(entry, number=self._count_of(entry.patient) + 1)
            line = signed_chain.with_log_position(numbered, self._institution, self.count + 1, self._last)
            logged = LoggedReading(line, *signed_chain.signed(line, key))
            rows = [
                (schema.reading_key(line.sequence), codec.encode(logged)),
                (schema.reading_of_key(line.patient, line.number), line.sequence.to_bytes(8, "big")),
            ]
            self._store.write(rows, sync=True)
            self.count, self._last = line.sequence, line.hash
            return logged

    def write_disclosures(
        self, digests: Sequence[bytes], time_ms: int, key: SigningKey, committed: ReadingLog
    ) -> range:
        """Durably append a leaf for each digest, and return their sequence numbers. Raises like `write`."""
        with self._lock:
            self._prepare_append(committed)
            sequences, last, rows = range(self.count + 1, self.count + 1 + len(digests)), self._last, []
            for sequence, digest in zip(sequences, digests, strict=True):
                leaf = DisclosureLeaf(LEAF_VERSION, self._institution, sequence, last, time_ms, digest)
                logged = LoggedDisclosure(leaf, *signed_chain.signed(leaf, key))
                rows.append((schema.reading_key(sequence), codec.encode(logged)))
                last = leaf.hash
            self._store.write(rows, sync=True)
            self.count, self._last = sequences.stop - 1, last
            return sequences

    def _prepare_append(self, committed: ReadingLog) -> None:
        self._require_sound()
        if self.count < committed.lines:
            self.count, self._last = committed.lines, committed.last

    def line(self, sequence: int) -> Logged:
        """Return an entry by its sequence number, starting at 1. Raises Refused `readings.bad_log`."""
        raw = self._store.get(schema.reading_key(sequence))
        if raw is None:
            raise Refused("readings.bad_log", f"entry {sequence} is missing")
        try:
            if signed_chain.version_of(raw) == LEAF_VERSION:
                return codec.decode(raw, LoggedDisclosure, LOGGED_BYTES_MAX)
            return codec.decode(raw, LoggedReading, LOGGED_BYTES_MAX)
        except Refused as refusal:
            newer = signed_chain.newer(raw, sequence, LEAF_VERSION)
            raise Refused("readings.bad_log", newer or f"entry {sequence}: {refusal.code}") from None

    def batch(self, committed: ReadingLog) -> list[Logged]:
        """Return the entries for the next commitment, oldest first. Raises Refused `readings.bad_log`."""
        self._require_sound()
        last = min(self.count, committed.lines + LINES_PER_BATCH_MAX)
        return list(self._follows(committed.lines + 1, last, committed.last))

    def about(self, patient: bytes, after: int, limit: int) -> list[LoggedReading]:
        """Return the entries about a patient, starting at number `after` + 1."""
        start = schema.reading_of_key(patient, after + 1)
        found = self._store.iterate(schema.OWN_READING_OF + patient, start=start, limit=limit)
        lines = (self.line(int.from_bytes(raw, "big")) for _, raw in found)
        return [one for one in lines if isinstance(one, LoggedReading)]

    def page(self, since_ms: int, after: int) -> ReadsPage:
        """Return the reads since a time among the next entries after sequence number `after`.

        Raises Refused `readings.bad_log`.
        """
        self._require_sound()
        start = after + 1 if after else self._first_since(since_ms - DISORDER_MS_MAX)
        found = self._entries_from(start, PAGE_ENTRIES)
        reads = [one for one in found if isinstance(one, OwnReading) and one.read_ms >= since_ms]
        following = found[-1].sequence if len(found) == PAGE_ENTRIES else None
        return ReadsPage([codec.encode(one) for one in reads], following, self.missing)

    def _entries_from(self, sequence: int, limit: int) -> list[OwnReading | DisclosureLeaf]:
        rows = self._store.iterate(schema.OWN_READING, start=schema.reading_key(sequence), limit=limit)
        return [self.line(int.from_bytes(key[1:], "big")).entry for key, _ in rows]

    def _first_since(self, time_ms: int) -> int:
        def is_recent(sequence: int) -> bool:
            return all(one.read_ms >= time_ms for one in self._entries_from(sequence, 1))

        return bisect_left(range(self.count + 1), True, lo=1, key=is_recent)

    def proof(self, sequence: int, batch: ReadingBatch) -> InclusionProof:
        """Return an entry's inclusion proof in a commitment. Raises Refused `readings.bad_log` on a mismatch."""
        hashes = [self.line(one).entry.hash for one in range(batch.first, batch.first + batch.count)]
        if merkle_root(hashes) != batch.root:
            named = f"an entry from {batch.first} to {batch.first + batch.count - 1}"
            raise Refused("readings.bad_log", f"{named} does not match the ledger's commitment")
        return inclusion_proof(hashes, sequence - batch.first)

    def check(self, is_batch_end: Callable[[int], bool]) -> None:
        """Verify every stored entry, record the first invalid one, and count the missing ones.

        A gap may end only at a batch boundary, where the chain confirms the next entry's predecessor.
        """
        previous, expected, missing = FIRST, 1, 0
        try:
            for key, _ in self._store.iterate(schema.OWN_READING):
                sequence = int.from_bytes(key[1:], "big")
                logged = self.line(sequence)
                if expected != sequence:
                    if not is_batch_end(sequence - 1):
                        raise Refused("readings.bad_log", f"entry {expected} is missing")
                    missing += sequence - expected
                    previous = logged.entry.previous
                self._require(logged, sequence, previous)
                previous, expected = logged.entry.hash, sequence + 1
        except Refused as refusal:
            self.damage = self.damage or refusal.detail
        self.missing = missing + max(0, self.count + 1 - expected)

    def _read(self, committed: ReadingLog) -> None:
        newest = next(iter(self._store.iterate(schema.OWN_READING, reverse=True, limit=1)), None)
        held = 0 if newest is None else int.from_bytes(newest[0][1:], "big")
        if held < committed.lines:
            self.count, self._last = committed.lines, committed.last
            return
        known = self._store.get(schema.reading_key(committed.lines))
        if known is not None and self.line(committed.lines).entry.hash != committed.last:
            named = f"entry {committed.lines}"
            raise Refused("readings.bad_log", f"{named} does not match the ledger's commitment")
        self._last = committed.last
        for logged in self._follows(committed.lines + 1, held, committed.last):
            self._last = logged.entry.hash
        self.count = held

    def _follows(self, first: int, last: int, previous: bytes) -> Iterator[Logged]:
        for sequence in range(first, last + 1):
            logged = self.line(sequence)
            self._require(logged, sequence, previous)
            previous = logged.entry.hash
            yield logged

    def _require(self, logged: Logged, sequence: int, previous: bytes) -> None:
        flaw = signed_chain.entry_problem(logged, self._institution, sequence, previous)
        if not flaw and logged.entry.version not in (READING_VERSION, LEAF_VERSION):
            flaw = signed_chain.newer(codec.encode(logged), sequence, LEAF_VERSION)
            flaw = flaw or f"entry {sequence} is of another version"
        if flaw:
            raise Refused("readings.bad_log", flaw)

    def _require_sound(self) -> None:
        if self.damage:
            raise Refused("readings.bad_log", self.damage)

    def _count_of(self, patient: bytes) -> int:
        newest = self._store.iterate(schema.OWN_READING_OF + patient, reverse=True, limit=1)
        return next((int.from_bytes(key[-8:], "big") for key, _ in newest), 0)
