"""Stage an encrypted copy of a file for upload, because vaults need the envelope's digest before its content.

The staged files hold only ciphertext and ids, so they need no protected location. After a crash, sending the same
file reuses the copy and its record id, which the ledger may already have. If the file has changed, it is encrypted
again.
"""

from __future__ import annotations

import asyncio
import hashlib
import os
from collections.abc import AsyncIterator, Callable, Iterator
from pathlib import Path
from types import TracebackType
from typing import BinaryIO, Final

import msgspec

from consilium.client.crypto import stream
from consilium.client.crypto.envelope import HEAD_BYTES_MAX, HEAD_LENGTH_BYTES, Seals
from consilium.client.custody.partial_files import open_exclusive, require_disk_space
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.runtime import files

READ_BYTES: Final = 1024 * 1024
NOTE_VERSION: Final = 1
NOTE_BYTES_MAX: Final = 1_024

Sealer = Callable[[Iterator[bytes], int], tuple[Iterator[bytes], Callable[[], Seals]]]
"""A function that encrypts pieces of a given total size into an envelope, like `record_streams.seal_pieces`."""


class Note(codec.Wire, frozen=True):
    """The resume state of an upload. `source` is the fingerprint of the file and its encryption targets."""

    version: codec.Uint
    source: codec.Bytes32
    record: codec.Bytes16
    bundle: codec.Bytes16
    digest: codec.Bytes32
    anchor: codec.Bytes32
    transaction: codec.Bytes32 | None = None


def envelope_bytes(payload_bytes: int) -> int:
    """Return the maximum envelope size for a payload size."""
    return HEAD_LENGTH_BYTES + HEAD_BYTES_MAX + stream.sealed_size(payload_bytes)


def fingerprint(source: Path, encryption_targets: bytes) -> bytes:
    """Return a 32-byte fingerprint of a file's path, size, modification time and encryption targets."""
    file_stat = source.stat()
    parts = (
        str(source.absolute()),
        str(file_stat.st_size),
        str(file_stat.st_mtime_ns),
        encryption_targets.hex(),
    )
    return hashlib.sha256("\0".join(parts).encode()).digest()


class StagedFile:
    """The staged, encrypted copy of a file to upload. This is a context manager whose methods block on disk I/O."""

    def __init__(self, source: Path, scratch_folder: Path) -> None:
        """Open and lock the staged copy.

        Raises Refused `cli.unwritable`, also if another process is sending the file.
        """
        self._source = source
        self.path = scratch_folder / f".{source.name}.sealed"
        self._note_path = scratch_folder / f".{source.name}.sending"
        self._file = open_exclusive(self.path)

    def __enter__(self) -> StagedFile:
        return self

    def __exit__(
        self, error_type: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._file.close()

    @property
    def size(self) -> int:
        """The envelope's size in bytes."""
        return os.fstat(self._file.fileno()).st_size

    def load_note(self, source_fingerprint: bytes) -> Note | None:
        """Return the resume state of an earlier attempt with this fingerprint, or None if its encryption did not
        finish.
        """
        try:
            resume_state = codec.decode(
                files.read_bounded(self._note_path, NOTE_BYTES_MAX), Note, NOTE_BYTES_MAX
            )
        except Refused:
            return None
        return (
            resume_state
            if (resume_state.version, resume_state.source) == (NOTE_VERSION, source_fingerprint)
            else None
        )

    def seal(self, source_fingerprint: bytes, record_id: bytes, bundle_id: bytes, sealer: Sealer) -> Note:
        """Encrypt the file. Raises Refused `cli.no_room` before starting, `cli.unreadable` or `cli.unwritable`."""
        self._note_path.unlink(missing_ok=True)
        self._file.seek(0)
        self._file.truncate()
        with self._open() as source_file:
            length = os.fstat(source_file.fileno()).st_size
            require_disk_space(self.path.parent, envelope_bytes(length))
            pieces, get_digests = sealer(_pieces(source_file), length)
            try:
                self._file.writelines(pieces)
                self._file.flush()
                os.fsync(self._file.fileno())
            except ValueError:
                raise Refused(
                    "cli.unreadable",
                    f"{self._source}: the file changed while it was being read; send it again",
                ) from None
            except OSError as error:
                raise Refused("cli.unwritable", f"{self.path}: {error.strerror}") from None
        resume_state = Note(NOTE_VERSION, source_fingerprint, record_id, bundle_id, *get_digests())
        self.save_note(resume_state)
        return resume_state

    def save_note(self, resume_state: Note) -> None:
        """Durably save the resume state for the next attempt."""
        files.write_atomically(self._note_path, codec.encode(resume_state), files.SECRET_MODE)

    def save_transaction(self, resume_state: Note, transaction_id: bytes) -> None:
        """Save the id of the transaction that is about to anchor the record."""
        self.save_note(msgspec.structs.replace(resume_state, transaction=transaction_id))

    async def read_from(self, start: int) -> AsyncIterator[bytes]:
        """Yield the envelope's bytes from offset `start`."""
        await asyncio.to_thread(self._file.seek, start)
        while piece := await asyncio.to_thread(self._file.read, READ_BYTES):
            yield piece

    def delete(self) -> None:
        """Delete the staged copy and resume state after the record is anchored."""
        self._note_path.unlink(missing_ok=True)
        self.path.unlink(missing_ok=True)

    def _open(self) -> BinaryIO:
        try:
            return self._source.open("rb")
        except OSError as error:
            raise Refused("cli.unreadable", f"{self._source}: {error.strerror}") from None


def _pieces(file: BinaryIO) -> Iterator[bytes]:
    while piece := file.read(READ_BYTES):
        yield piece
