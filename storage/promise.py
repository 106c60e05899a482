"""The vote log on disk: the votes cast and the proposals that they reference, synced before any vote is sent.

It has its own folder, so a vote never queues behind block writes. The vote file is preallocated and overwritten in
place, so a sync writes a few pages and no file system metadata.

`votes` is a ring of `RING_SLOTS` slots, duplicated in the two halves of the file. Save number s writes both copies
of slot s modulo `RING_SLOTS`, then syncs once. A crash can damage only the slot being written, whose vote was never
sent. If any other slot has no good copy, the disk lost synced data and the folder is rejected. The second copy
distinguishes a flipped bit in the last save (one copy is good) from a torn save (neither is).

`proposal-0` to `proposal-3` each hold one proposal with its batches, written once and synced *before* any save that
references it. Only proposals referenced by the last save must be intact. Votes and proposals are opaque bytes here.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import struct
import threading
from collections.abc import Container, Sequence
from dataclasses import dataclass
from pathlib import Path
from typing import Final, Protocol

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.runtime import disk_errors
from consilium.runtime.files import names_in, unmounted

RING_SLOTS: Final = 8
SLOT_BYTES: Final = 16 * 1024
REFERENCED_MAX: Final = 2
"""The maximum number of proposals that one height's votes reference: the last voted for and the last prepared."""
PROPOSAL_SLOTS: Final = REFERENCED_MAX + 2
PROPOSAL_BYTES_MAX: Final = 80 * 1024 * 1024

_VOTES_MAGIC: Final = b"cnslvot1"
_VOTES_VERSION: Final = 1
_PROPOSAL_MAGIC: Final = b"cnslprp1"
_CHECKSUM_BYTES: Final = 32
_VOTES_HEAD: Final = struct.Struct(">8s32sQIB")  # magic, owner, sequence, length of the votes, how many names
_PROPOSAL_HEAD: Final = struct.Struct(">8s32sQI32s")  # magic, owner, sequence, length of the proposal, name
VOTES_BYTES_MAX: Final = SLOT_BYTES - _VOTES_HEAD.size - REFERENCED_MAX * 32 - _CHECKSUM_BYTES


@dataclass(frozen=True, slots=True)
class SavedVotes:
    """The last saved votes (None if there are none), and the proposals that they reference by 32-byte hash."""

    votes: bytes | None
    proposals: dict[bytes, bytes]


class Promises(Protocol):
    """A validator's vote log storage. Every write is durable on return."""

    def load(self) -> SavedVotes:
        """Return the last saved entry. Raises Refused `promise.corrupt`."""
        ...

    def holds(self, proposal_hash: bytes) -> bool:
        """Return whether the proposal with this hash is already stored, so that it need not be written again."""
        ...

    def keep(self, proposal_hash: bytes, proposal: bytes) -> None:
        """Durably store a proposal under its 32-byte hash. Call this before saving votes that reference it."""
        ...

    def save(self, votes: bytes, named: Sequence[bytes] = ()) -> None:
        """Durably replace the saved votes. Every proposal in `named` must already be stored."""
        ...


class MemoryVoteLog:
    """An in-memory vote log for the simulator, in which every completed write survives a crash."""

    __slots__ = ("proposals", "votes")

    def __init__(self) -> None:
        self.votes: bytes | None = None
        self.proposals: dict[bytes, bytes] = {}

    def load(self) -> SavedVotes:
        return SavedVotes(self.votes, dict(self.proposals))

    def holds(self, proposal_hash: bytes) -> bool:
        return proposal_hash in self.proposals

    def keep(self, proposal_hash: bytes, proposal: bytes) -> None:
        self.proposals[proposal_hash] = proposal

    def save(self, votes: bytes, named: Sequence[bytes] = ()) -> None:
        _check_references(named, self.proposals)
        self.votes = votes
        self.proposals = {proposal_hash: self.proposals[proposal_hash] for proposal_hash in named}


@dataclass(frozen=True, slots=True)
class _VoteRecord:
    sequence: int
    votes: bytes
    proposal_names: tuple[bytes, ...]


class PromiseStore:
    """The vote log in a folder. Calls block on a sync, so use a thread.

    `owner` is a 32-byte id, such as a digest of the chain id and validator key. A folder with another owner is
    rejected.
    """

    def __init__(self, folder: Path, owner: bytes, *, create: bool = False) -> None:
        """Open the vote log, or create it if `create` is set.

        Raises Refused `promise.missing`, `promise.corrupt`, `promise.wrong_key`, `store.exists` (when creating),
        `store.locked`, and the codes of `runtime.disk_errors`.
        """
        if len(owner) != 32:
            raise ValueError("the vote log's owner ID must have 32 bytes")
        self.folder = folder
        self._owner = owner
        self._lock = threading.Lock()
        self._failure: InvariantBroken | None = None
        if create:
            with disk_errors.translate_disk_errors(folder):
                _create(folder)
        self._descriptors = _open_files(folder)
        try:
            self._sync_all()
            self._proposals = [self._read_proposal(slot) for slot in range(PROPOSAL_SLOTS)]
            self._last_record = self._read_votes()
        except BaseException:
            self.close()
            raise
        self._proposal_sequence = max(
            (stored_proposal[0] for stored_proposal in self._proposals if stored_proposal is not None),
            default=0,
        )

    def load(self) -> SavedVotes:
        if self._last_record is None:
            return SavedVotes(None, {})
        proposals = {}
        for proposal_hash in self._last_record.proposal_names:
            slot = self._slot_of(proposal_hash)
            stored_proposal = None if slot is None else self._read_proposal(slot, with_bytes=True)
            if stored_proposal is None:
                raise self._corrupt(
                    f"the vote log references the damaged proposal {proposal_hash.hex()[:16]}"
                )
            proposals[proposal_hash] = stored_proposal[2]
        return SavedVotes(self._last_record.votes, proposals)

    def holds(self, proposal_hash: bytes) -> bool:
        return self._slot_of(proposal_hash) is not None

    def keep(self, proposal_hash: bytes, proposal: bytes) -> None:
        """Durably store a proposal. Raises Refused `promise.oversized`, or InvariantBroken if the disk fails."""
        if len(proposal) > PROPOSAL_BYTES_MAX or len(proposal_hash) != 32:
            raise Refused(
                "promise.oversized",
                f"the proposal of {len(proposal)} bytes is too large, or its hash is not 32 bytes",
            )
        with self._lock:
            if self.holds(proposal_hash):
                return
            referenced_hashes = self._last_record.proposal_names if self._last_record is not None else ()
            free_slots = [
                slot
                for slot, stored_proposal in enumerate(self._proposals)
                if stored_proposal is None or stored_proposal[1] not in referenced_hashes
            ]
            slot = min(free_slots, key=lambda free_slot: (self._proposals[free_slot] or (0,))[0])
            self._proposal_sequence += 1
            self._proposals[slot] = None
            head = _PROPOSAL_HEAD.pack(
                _PROPOSAL_MAGIC, self._owner, self._proposal_sequence, len(proposal), proposal_hash
            )
            checksum = hashlib.sha256(head)
            checksum.update(proposal)
            self._write(slot + 1, [(head + checksum.digest() + proposal, 0)])
            self._proposals[slot] = (self._proposal_sequence, proposal_hash, b"")

    def save(self, votes: bytes, named: Sequence[bytes] = ()) -> None:
        """Durably save votes. Raises Refused `promise.oversized`, or InvariantBroken if the disk fails or a proposal
        is missing.
        """
        if len(votes) > VOTES_BYTES_MAX:
            raise Refused("promise.oversized", f"votes of {len(votes)} bytes; the limit is {VOTES_BYTES_MAX}")
        with self._lock:
            _check_references(
                named,
                [stored_proposal[1] for stored_proposal in self._proposals if stored_proposal is not None],
            )
            sequence = 1 if self._last_record is None else self._last_record.sequence + 1
            record = _VOTES_HEAD.pack(_VOTES_MAGIC, self._owner, sequence, len(votes), len(named))
            record += b"".join(named) + votes
            record += hashlib.sha256(record).digest()
            offset = sequence % RING_SLOTS * SLOT_BYTES
            self._write(0, [(record, offset), (record, offset + RING_SLOTS * SLOT_BYTES)])
            self._last_record = _VoteRecord(sequence, votes, tuple(named))

    def close(self) -> None:
        """Close the files. Closing twice is allowed."""
        for descriptor in self._descriptors:
            os.close(descriptor)
        self._descriptors = []

    def _write(self, file_index: int, pieces: Sequence[tuple[bytes, int]]) -> None:
        """Write (data, offset) pairs and sync.

        After a failure the file's contents are unknown, so all later writes fail.
        """
        if self._failure is not None:
            raise self._failure  # The node may halt on this error, so it must report the original cause.
        descriptor = self._descriptors[file_index]
        try:
            for piece, offset in pieces:
                view = memoryview(piece)
                while view:
                    written_bytes = os.pwrite(descriptor, view, offset)
                    view, offset = view[written_bytes:], offset + written_bytes
            os.fdatasync(descriptor)
        except OSError as error:
            self._failure = disk_errors.failed(self.folder, "writing a vote, so it was not sent", error)
            raise self._failure from error

    def _sync_all(self) -> None:
        """Sync whatever a killed process left unsynced, because those votes are about to be read and resent."""
        try:
            for descriptor in self._descriptors:
                os.fsync(descriptor)
        except OSError as error:
            refusal = disk_errors.refusal_of(error, self.folder)
            raise refusal or disk_errors.failed(self.folder, "syncing", error) from error

    def _slot_of(self, proposal_hash: bytes) -> int | None:
        for slot, stored_proposal in enumerate(self._proposals):
            if stored_proposal is not None and stored_proposal[1] == proposal_hash:
                return slot
        return None

    def _read_votes(self) -> _VoteRecord | None:
        raw = self._read(0, 2 * RING_SLOTS * SLOT_BYTES + 1, 0)
        if len(raw) != 2 * RING_SLOTS * SLOT_BYTES:
            raise self._corrupt(f"the vote file has an invalid size of {len(raw)} bytes")
        copies = [raw[offset : offset + SLOT_BYTES] for offset in range(0, len(raw), SLOT_BYTES)]
        self._require_known_format(copies)
        records_by_slot: list[_VoteRecord | None] = []
        for slot in range(RING_SLOTS):
            parsed_copies = [self._parse_votes(copies[slot + half * RING_SLOTS], slot) for half in (0, 1)]
            intact_records = [record for record in parsed_copies if record is not None]
            records_by_slot.append(max(intact_records, key=lambda record: record.sequence, default=None))
        last_record = max(
            (record for record in records_by_slot if record is not None),
            key=lambda record: record.sequence,
            default=None,
        )
        newest_sequence = last_record.sequence if last_record is not None else 0
        torn_slot = (newest_sequence + 1) % RING_SLOTS
        for slot, record in enumerate(records_by_slot):
            # The sequence that this slot held last, as of the newest save.
            expected_sequence = newest_sequence - (newest_sequence - slot) % RING_SLOTS
            if slot == torn_slot or (record is not None and record.sequence == expected_sequence):
                continue
            both_copies = copies[slot] + copies[slot + RING_SLOTS]
            if expected_sequence > 0 or any(both_copies):
                raise self._corrupt(f"slot {slot} of the vote log has no intact copy")
        return last_record

    def _require_known_format(self, copies: Sequence[bytes]) -> None:
        """Reject a vote log in a newer format explicitly, so that it is not set aside as damaged."""
        magic_prefix, version_slice = _VOTES_MAGIC[:-1], slice(len(_VOTES_MAGIC) - 1, len(_VOTES_MAGIC))
        versions = {
            int(slot_copy[version_slice])
            for slot_copy in copies
            if slot_copy.startswith(magic_prefix) and slot_copy[version_slice].isdigit()
        }
        newest_version = max(versions, default=0)
        if newest_version > _VOTES_VERSION and versions.isdisjoint(range(_VOTES_VERSION + 1)):
            raise Refused("store.newer_format", f"{self.folder}: its votes have format {newest_version}")

    def _parse_votes(self, raw: bytes, slot: int) -> _VoteRecord | None:
        magic, owner, sequence, length, name_count = _VOTES_HEAD.unpack_from(raw)
        end = _VOTES_HEAD.size + name_count * 32 + length
        if (
            magic != _VOTES_MAGIC
            or name_count > REFERENCED_MAX
            or length > VOTES_BYTES_MAX
            or sequence % RING_SLOTS != slot
        ):
            return None
        if hashlib.sha256(raw[:end]).digest() != raw[end : end + _CHECKSUM_BYTES]:
            return None
        if owner != self._owner:
            raise Refused(
                "promise.wrong_key", f"{self.folder} holds the vote log of another validator or chain"
            )
        offset = _VOTES_HEAD.size
        proposal_names = tuple(
            raw[offset + 32 * index : offset + 32 * index + 32] for index in range(name_count)
        )
        return _VoteRecord(sequence, raw[offset + 32 * name_count : end], proposal_names)

    def _read_proposal(self, slot: int, *, with_bytes: bool = False) -> tuple[int, bytes, bytes] | None:
        """Return a slot's sequence number, proposal hash and optionally its proposal, or None if it is incomplete."""
        head = self._read(slot + 1, _PROPOSAL_HEAD.size + _CHECKSUM_BYTES, 0)
        if len(head) < _PROPOSAL_HEAD.size + _CHECKSUM_BYTES:
            return None
        magic, owner, sequence, length, proposal_hash = _PROPOSAL_HEAD.unpack_from(head)
        if magic != _PROPOSAL_MAGIC or owner != self._owner or length > PROPOSAL_BYTES_MAX:
            return None
        raw = self._read(slot + 1, length, len(head))
        checksum = hashlib.sha256(head[: _PROPOSAL_HEAD.size])
        checksum.update(raw)
        if len(raw) != length or checksum.digest() != head[_PROPOSAL_HEAD.size :]:
            return None
        return sequence, proposal_hash, raw if with_bytes else b""

    def _read(self, file_index: int, length: int, offset: int) -> bytes:
        try:
            return os.pread(self._descriptors[file_index], length, offset)
        except OSError as error:
            refusal = disk_errors.refusal_of(error, self.folder)
            raise refusal or self._corrupt(f"the vote log cannot be read: {error}") from error

    def _corrupt(self, detail: str) -> Refused:
        return Refused("promise.corrupt", f"{self.folder}: {detail}")


def _check_references(referenced_hashes: Sequence[bytes], stored_hashes: Container[bytes]) -> None:
    if len(referenced_hashes) > REFERENCED_MAX or any(
        proposal_hash not in stored_hashes for proposal_hash in referenced_hashes
    ):
        raise InvariantBroken("the votes reference too many proposals, or one that is not stored")


def _file_names() -> list[str]:
    return ["votes", *(f"proposal-{slot}" for slot in range(PROPOSAL_SLOTS))]


def _create(folder: Path) -> None:
    if names_in(folder):
        raise Refused("store.exists", f"{folder} is not empty")
    folder.mkdir(parents=True, exist_ok=True, mode=0o700)
    sizes = [2 * RING_SLOTS * SLOT_BYTES, *([0] * PROPOSAL_SLOTS)]
    for name, size in zip(_file_names(), sizes, strict=True):
        with (folder / name).open("xb") as file:
            file.write(bytes(size))
            file.flush()
            os.fsync(file.fileno())
    for path in (folder, folder.parent):
        descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
        try:
            os.fsync(descriptor)
        finally:
            os.close(descriptor)


def _open_files(folder: Path) -> list[int]:
    """Open the files and lock the folder. Return the descriptors, with the vote file first and the folder last."""
    descriptors: list[int] = []
    try:
        for name in _file_names():
            descriptors.append(os.open(folder / name, os.O_RDWR))
        descriptors.append(os.open(folder, os.O_RDONLY | os.O_DIRECTORY))
        fcntl.flock(descriptors[-1], fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError as error:
        for descriptor in descriptors:
            os.close(descriptor)
        if isinstance(error, BlockingIOError):
            raise Refused("store.locked", f"{folder} is in use") from None
        if isinstance(error, FileNotFoundError):
            code = "promise.corrupt" if descriptors else "promise.missing"
            raise Refused(code, f"{error.filename} does not exist{unmounted(folder)}") from None
        raise (
            disk_errors.refusal_of(error, folder) or Refused("promise.corrupt", f"{folder}: {error}")
        ) from None
    return descriptors
