"""The log of offline emergency accesses. Entries are kept even after they are reported to the chain.

    data/emergency/log/<sequence>.opening    canonical [entry, the institution's key, its signature]

Each entry is one file, chained to the previous entry and synced before the summary is released. A corrupt log is never
repaired: releases stop and an alarm is raised. A log that was lost with its disk continues from the chain's position.
"""

from __future__ import annotations

import threading
from pathlib import Path
from typing import Final

from consilium.contracts.access import summaries
from consilium.contracts.access.summaries import (
    FIRST,
    Openings,
    SummaryOpening,
)
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused
from consilium.node.stores import signed_chain
from consilium.runtime import files

LOGGED_BYTES_MAX: Final = 2_048
OPENINGS_MAX: Final = 100_000
UNREPORTED_MAX: Final = 1_024
"""The limit of unreported entries, beyond which the node opens no more summaries."""
SUFFIX: Final = ".opening"


class Logged(codec.Wire, frozen=True):
    """A stored log entry. `signature` covers the entry's hash."""

    entry: SummaryOpening
    institution_key: codec.Bytes32
    signature: codec.Bytes64


class SummaryLog:
    """The hash-chained log of offline emergency accesses. Methods block on disk I/O."""

    def __init__(self, folder: Path, institution: bytes) -> None:
        self._folder = folder
        self._institution = institution
        self._lock = threading.Lock()
        self._offset = 0
        """The number of entries before the first locally stored one."""
        self._hashes: list[bytes] = []
        self.damage: str = ""
        """The reason why the log is unusable, or an empty string."""
        folder.mkdir(mode=0o700, parents=True, exist_ok=True)
        try:
            self._load()
        except Refused as refusal:
            self.damage = refusal.detail or refusal.code

    @property
    def count(self) -> int:
        """The number of the newest entry."""
        return self._offset + len(self._hashes)

    def write(self, entry: SummaryOpening, key: SigningKey, reported_position: Openings) -> Logged:
        """Number, sign and durably append an entry. `reported_position` is the log's position on the chain.

        Raises Refused `summary.bad_log`, `summary.too_many`.
        """
        with self._lock:
            if self.damage:
                raise Refused("summary.bad_log", self.damage)
            if self.count - reported_position.count >= UNREPORTED_MAX or len(self._hashes) >= OPENINGS_MAX:
                raise Refused(
                    "summary.too_many", f"{self.count - reported_position.count} entries are unreported"
                )
            if self.count < reported_position.count:
                self._offset, self._hashes = reported_position.count, []
            previous_hash = self._hashes[-1] if self._hashes else reported_position.last
            numbered_entry = signed_chain.with_log_position(
                entry, self._institution, self.count + 1, previous_hash
            )
            log_record = Logged(numbered_entry, *signed_chain.signed(numbered_entry, key))
            files.write_atomically(
                self._path(numbered_entry.sequence), codec.encode(log_record), files.SECRET_MODE
            )
            self._hashes.append(numbered_entry.hash)
            return log_record

    def entry(self, sequence: int) -> Logged:
        """Return the entry with this sequence number, which starts at 1. Raises Refused `summary.bad_log`."""
        raw = b""
        try:
            raw = files.read_bounded(self._path(sequence), LOGGED_BYTES_MAX)
            return codec.decode(raw, Logged, LOGGED_BYTES_MAX)
        except Refused as refusal:
            version_problem = signed_chain.newer_version_problem(raw, sequence, summaries.OPENING_VERSION)
            raise Refused("summary.bad_log", version_problem or f"entry {sequence}: {refusal.code}") from None

    def _load(self) -> None:
        sequences = sorted(int(path.stem) for path in files.paths_in(self._folder, f"[0-9]*{SUFFIX}"))
        first_sequence = sequences[0] if sequences else 1
        self._offset = first_sequence - 1
        previous_hash = FIRST if first_sequence == 1 else self.entry(first_sequence).entry.previous
        for sequence in range(first_sequence, first_sequence + len(sequences)):
            log_record = self.entry(sequence)
            problem = signed_chain.entry_problem(log_record, self._institution, sequence, previous_hash)
            if not problem and log_record.entry.version != summaries.OPENING_VERSION:
                problem = signed_chain.newer_version_problem(
                    codec.encode(log_record), sequence, summaries.OPENING_VERSION
                )
                problem = problem or f"entry {sequence} has an unsupported version"
            if problem:
                raise Refused("summary.bad_log", problem)
            previous_hash = log_record.entry.hash
            self._hashes.append(previous_hash)

    def _path(self, sequence: int) -> Path:
        return self._folder / f"{sequence:08d}{SUFFIX}"
