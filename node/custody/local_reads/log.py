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
from consilium.ledger.merkle import merkle_root
from consilium.node.stores import signed_chain
from consilium.storage import schema
from consilium.storage.kv import KeyValue

LOGGED_BYTES_MAX: Final = LINE_BYTES_MAX + 128
PAGE_ENTRIES: Final = 1_000
DISORDER_MS_MAX: Final = 10 * 60 * 1000
"""How much older an entry's timestamp can be than an earlier entry's, because each reader uses their own clock."""

Logged: TypeAlias = LoggedReading | LoggedDisclosure


class OwnReadingLog:
    """The thread-safe, hash-chained local read log.

    `committed_position` is its position on the chain. Methods block on disk I/O.
    """

    def __init__(self, store: KeyValue, institution: bytes, committed_position: ReadingLog) -> None:
        self._store = store
        self._institution = institution
        self._lock = threading.Lock()
        self.damage: str = ""
        """The reason why the log is unusable, or an empty string."""
        self.missing = 0
        """The number of committed entries that were missing locally at the last `check`."""
        self.count = 0
        """The sequence number of the newest entry."""
        self._last_hash = FIRST
        try:
            self._load(committed_position)
        except Refused as refusal:
            self.damage = refusal.detail

    def write(self, entry: OwnReading, key: SigningKey, committed_position: ReadingLog) -> LoggedReading:
        """Number, sign and durably append an entry. Raises Refused `readings.bad_log`."""
        with self._lock:
            self._prepare_append(committed_position)
            numbered_entry = msgspec.structs.replace(entry, number=self._count_of(entry.patient) + 1)
            chained_entry = signed_chain.with_log_position(
                numbered_entry, self._institution, self.count + 1, self._last_hash
            )
            log_record = LoggedReading(chained_entry, *signed_chain.signed(chained_entry, key))
            rows = [
                (schema.reading_key(chained_entry.sequence), codec.encode(log_record)),
                (
                    schema.reading_of_key(chained_entry.patient, chained_entry.number),
                    chained_entry.sequence.to_bytes(8, "big"),
                ),
            ]
            self._store.write(rows, sync=True)
            self.count, self._last_hash = chained_entry.sequence, chained_entry.hash
            return log_record

    def write_disclosures(
        self, digests: Sequence[bytes], time_ms: int, key: SigningKey, committed_position: ReadingLog
    ) -> range:
        """Durably append an anonymous log entry (a leaf) for each disclosure digest, and return their sequence numbers.

        Raises Refused `readings.bad_log`.
        """
        with self._lock:
            self._prepare_append(committed_position)
            sequences, last_hash, rows = (
                range(self.count + 1, self.count + 1 + len(digests)),
                self._last_hash,
                [],
            )
            for sequence, digest in zip(sequences, digests, strict=True):
                leaf = DisclosureLeaf(LEAF_VERSION, self._institution, sequence, last_hash, time_ms, digest)
                log_record = LoggedDisclosure(leaf, *signed_chain.signed(leaf, key))
                rows.append((schema.reading_key(sequence), codec.encode(log_record)))
                last_hash = leaf.hash
            self._store.write(rows, sync=True)
            self.count, self._last_hash = sequences.stop - 1, last_hash
            return sequences

    def _prepare_append(self, committed_position: ReadingLog) -> None:
        self._require_undamaged()
        if self.count < committed_position.lines:
            self.count, self._last_hash = committed_position.lines, committed_position.last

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
            version_problem = signed_chain.newer_version_problem(raw, sequence, LEAF_VERSION)
            raise Refused(
                "readings.bad_log", version_problem or f"entry {sequence}: {refusal.code}"
            ) from None

    def batch(self, committed_position: ReadingLog) -> list[Logged]:
        """Return the entries for the next commitment, oldest first. Raises Refused `readings.bad_log`."""
        self._require_undamaged()
        last_sequence = min(self.count, committed_position.lines + LINES_PER_BATCH_MAX)
        return list(
            self._verified_entries(committed_position.lines + 1, last_sequence, committed_position.last)
        )

    def entries_about(self, patient: bytes, after_number: int, limit: int) -> list[LoggedReading]:
        """Return the entries about a patient, starting at number `after_number` + 1."""
        start = schema.reading_of_key(patient, after_number + 1)
        rows = self._store.iterate(schema.OWN_READING_OF + patient, start=start, limit=limit)
        log_records = (self.line(int.from_bytes(raw, "big")) for _, raw in rows)
        return [log_record for log_record in log_records if isinstance(log_record, LoggedReading)]

    def page(self, since_ms: int, after: int) -> ReadsPage:
        """Return the reads since a time among the next entries after sequence number `after`.

        Raises Refused `readings.bad_log`.
        """
        self._require_undamaged()
        start = after + 1 if after else self._first_since(since_ms - DISORDER_MS_MAX)
        entries = self._entries_from(start, PAGE_ENTRIES)
        reads = [
            log_entry
            for log_entry in entries
            if isinstance(log_entry, OwnReading) and log_entry.read_ms >= since_ms
        ]
        next_cursor = entries[-1].sequence if len(entries) == PAGE_ENTRIES else None
        return ReadsPage([codec.encode(log_entry) for log_entry in reads], next_cursor, self.missing)

    def _entries_from(self, sequence: int, limit: int) -> list[OwnReading | DisclosureLeaf]:
        rows = self._store.iterate(schema.OWN_READING, start=schema.reading_key(sequence), limit=limit)
        return [self.line(int.from_bytes(key[1:], "big")).entry for key, _ in rows]

    def _first_since(self, time_ms: int) -> int:
        def is_recent(sequence: int) -> bool:
            return all(log_entry.read_ms >= time_ms for log_entry in self._entries_from(sequence, 1))

        return bisect_left(range(self.count + 1), True, lo=1, key=is_recent)

    def committed_hashes(self, batch: ReadingBatch) -> list[bytes]:
        """Return the hashes of a commitment's entries. Raises Refused `readings.bad_log` on a mismatch."""
        hashes: list[bytes] = [
            self.line(entry_sequence).entry.hash
            for entry_sequence in range(batch.first, batch.first + batch.count)
        ]
        if merkle_root(hashes) != batch.root:
            entry_label = f"an entry from {batch.first} to {batch.first + batch.count - 1}"
            raise Refused("readings.bad_log", f"{entry_label} does not match the ledger's commitment")
        return hashes

    def check(self, is_batch_end: Callable[[int], bool]) -> None:
        """Verify every stored entry, record the first invalid one, and count the missing ones.

        A gap may end only at a batch boundary, where the chain confirms the next entry's predecessor.
        """
        previous_hash, expected_sequence, missing_count = FIRST, 1, 0
        try:
            for key, _ in self._store.iterate(schema.OWN_READING):
                sequence = int.from_bytes(key[1:], "big")
                log_record = self.line(sequence)
                if expected_sequence != sequence:
                    if not is_batch_end(sequence - 1):
                        raise Refused("readings.bad_log", f"entry {expected_sequence} is missing")
                    missing_count += sequence - expected_sequence
                    previous_hash = log_record.entry.previous
                self._require_valid(log_record, sequence, previous_hash)
                previous_hash, expected_sequence = log_record.entry.hash, sequence + 1
        except Refused as refusal:
            self.damage = self.damage or refusal.detail
        self.missing = missing_count + max(0, self.count + 1 - expected_sequence)

    def _load(self, committed_position: ReadingLog) -> None:
        newest_row = next(iter(self._store.iterate(schema.OWN_READING, reverse=True, limit=1)), None)
        stored_count = 0 if newest_row is None else int.from_bytes(newest_row[0][1:], "big")
        if stored_count < committed_position.lines:
            self.count, self._last_hash = committed_position.lines, committed_position.last
            return
        committed_row = self._store.get(schema.reading_key(committed_position.lines))
        if (
            committed_row is not None
            and self.line(committed_position.lines).entry.hash != committed_position.last
        ):
            entry_label = f"entry {committed_position.lines}"
            raise Refused("readings.bad_log", f"{entry_label} does not match the ledger's commitment")
        self._last_hash = committed_position.last
        for log_record in self._verified_entries(
            committed_position.lines + 1, stored_count, committed_position.last
        ):
            self._last_hash = log_record.entry.hash
        self.count = stored_count

    def _verified_entries(
        self, first_sequence: int, last_sequence: int, previous_hash: bytes
    ) -> Iterator[Logged]:
        for sequence in range(first_sequence, last_sequence + 1):
            log_record = self.line(sequence)
            self._require_valid(log_record, sequence, previous_hash)
            previous_hash = log_record.entry.hash
            yield log_record

    def _require_valid(self, log_record: Logged, sequence: int, previous_hash: bytes) -> None:
        problem = signed_chain.entry_problem(log_record, self._institution, sequence, previous_hash)
        if not problem and log_record.entry.version not in (READING_VERSION, LEAF_VERSION):
            problem = signed_chain.newer_version_problem(codec.encode(log_record), sequence, LEAF_VERSION)
            problem = problem or f"entry {sequence} has an unsupported version"
        if problem:
            raise Refused("readings.bad_log", problem)

    def _require_undamaged(self) -> None:
        if self.damage:
            raise Refused("readings.bad_log", self.damage)

    def _count_of(self, patient: bytes) -> int:
        newest_rows = self._store.iterate(schema.OWN_READING_OF + patient, reverse=True, limit=1)
        return next((int.from_bytes(key[-8:], "big") for key, _ in newest_rows), 0)
