"""A file sealed for sending, beside the original: an envelope's digest is known only when all of it is sealed, and
vaults ask for it first. What is here is ciphertext and ids, so it may lie anywhere.

Whoever sends the same file again after a crash finds it, and with it the record's id, under which the ledger may have
it already. A file that was changed meanwhile is sealed anew.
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
from consilium.client.custody.partial_files import open_alone, require_room
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.runtime import files

READ_BYTES: Final = 1024 * 1024
NOTE_VERSION: Final = 1
NOTE_BYTES_MAX: Final = 1_024

Sealer = Callable[[Iterator[bytes], int], tuple[Iterator[bytes], Callable[[], Seals]]]
"""Makes an envelope of pieces that have so many bytes, as `record_streams.seal_pieces` does."""


class Note(codec.Wire, frozen=True):
    """What was sealed, and as which record. `source` stands for the file and all that it was sealed to."""

    version: codec.Uint
    source: codec.Bytes32
    record: codec.Bytes16
    bundle: codec.Bytes16
    digest: codec.Bytes32
    anchor: codec.Bytes32
    transaction: codec.Bytes32 | None = None


def envelope_bytes(payload_bytes: int) -> int:
    """How long the envelope of so many bytes is at most."""
    return HEAD_LENGTH_BYTES + HEAD_BYTES_MAX + stream.sealed_size(payload_bytes)


def fingerprint(source: Path, sealed_to: bytes) -> bytes:
    """Stands for a file as it is now, and for what it is sealed to (32 bytes)."""
    known = source.stat()
    parts = (str(source.absolute()), str(known.st_size), str(known.st_mtime_ns), sealed_to.hex())
    return hashlib.sha256("\0".join(parts).encode()).digest()


class SealedFile:
    """See the module. A context manager; methods block for the disk."""

    def __init__(self, source: Path, scratch: Path) -> None:
        """Raises Refused `cli.unwritable`, also where another process is sending the same file."""
        self._source = source
        self.path = scratch / f".{source.name}.sealed"
        self._note = scratch / f".{source.name}.sending"
        self._file = open_alone(self.path)

    def __enter__(self) -> SealedFile:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._file.close()

    @property
    def size(self) -> int:
        """Of the envelope, in bytes."""
        return os.fstat(self._file.fileno()).st_size

    def found(self, source: bytes) -> Note | None:
        """What an earlier attempt sealed of the same; None where it did not come to its end."""
        try:
            note = codec.decode(files.read_bounded(self._note, NOTE_BYTES_MAX), Note, NOTE_BYTES_MAX)
        except Refused:
            return None
        return note if (note.version, note.source) == (NOTE_VERSION, source) else None

    def seal(self, source: bytes, record: bytes, bundle: bytes, sealer: Sealer) -> Note:
        """Seal the file. Raises Refused `cli.no_room` at the beginning, `cli.unreadable`, `cli.unwritable`."""
        self._note.unlink(missing_ok=True)
        self._file.seek(0)
        self._file.truncate()
        with self._open() as original:
            length = os.fstat(original.fileno()).st_size
            require_room(self.path.parent, envelope_bytes(length))
            pieces, seals = sealer(_pieces(original), length)
            try:
                self._file.writelines(pieces)
                self._file.flush()
                os.fsync(self._file.fileno())
            except ValueError:
                raise Refused("cli.unreadable", f"{self._source}: it was changed while it was read") from None
            except OSError as error:
                raise Refused("cli.unwritable", f"{self.path}: {error.strerror}") from None
        note = Note(NOTE_VERSION, source, record, bundle, *seals())
        self.keep(note)
        return note

    def keep(self, note: Note) -> None:
        """Note it for the next attempt, durably."""
        files.write_atomically(self._note, codec.encode(note), files.SECRET_MODE)

    def committing(self, note: Note, transaction: bytes) -> None:
        """Note which transaction is about to anchor it."""
        self.keep(msgspec.structs.replace(note, transaction=transaction))

    async def rest(self, start: int) -> AsyncIterator[bytes]:
        """The envelope from a byte on."""
        await asyncio.to_thread(self._file.seek, start)
        while piece := await asyncio.to_thread(self._file.read, READ_BYTES):
            yield piece

    def forget(self) -> None:
        """It was recorded: nothing is left to go on with."""
        self._note.unlink(missing_ok=True)
        self.path.unlink(missing_ok=True)

    def _open(self) -> BinaryIO:
        try:
            return self._source.open("rb")
        except OSError as error:
            raise Refused("cli.unreadable", f"{self._source}: {error.strerror}") from None


def _pieces(file: BinaryIO) -> Iterator[bytes]:
    while piece := file.read(READ_BYTES):
        yield piece
