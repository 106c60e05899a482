"""Download a large file to NAME.part, which can be resumed after a crash, and rename it once it is verified.

Free disk space is checked at the start. If the disk fills up later, the write fails and the partial file is
retained.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
from pathlib import Path
from types import TracebackType
from typing import BinaryIO, Final

from consilium.client.crypto.record_streams import ResumableDecryptor
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE, is_file, sync_folder

PART_SUFFIX: Final = ".part"
RESERVE_BYTES: Final = 16 * 1024 * 1024
"""The free space that must remain on the disk after a large file is written."""


def require_disk_space(folder: Path, size: int) -> None:
    """Check that a folder's disk has space for `size` more bytes. Raises Refused `cli.no_room`."""
    free_bytes = shutil.disk_usage(folder).free
    if size + RESERVE_BYTES > free_bytes:
        raise Refused(
            "cli.no_room",
            f"{folder}: {size + RESERVE_BYTES} bytes of disk space are needed, but only {free_bytes} are free",
        )


def open_exclusive(path: Path, buffering: int = -1) -> BinaryIO:
    """Open or create an owner-only file and lock it exclusively. Raises Refused `cli.unwritable`."""
    try:
        descriptor = os.open(path, os.O_RDWR | os.O_CREAT | os.O_CLOEXEC, SECRET_MODE)
        file: BinaryIO = os.fdopen(descriptor, "r+b", buffering=buffering)
    except OSError as error:
        raise Refused("cli.unwritable", f"{path}: {error.strerror}") from None
    try:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)
    except OSError:
        file.close()
        raise Refused("cli.unwritable", f"{path}: another process is writing it") from None
    return file


def part_bytes(target: Path) -> int:
    """Return the size of the partial download for `target`, or 0 if there is none."""
    part_path = target.with_name(target.name + PART_SUFFIX)
    return part_path.stat().st_size if is_file(part_path) else 0


class PartFile:
    """A resumable partial download (NAME.part). This is a context manager whose methods block on disk I/O."""

    def __init__(self, target: Path) -> None:
        """Open and lock the partial file. Raises Refused `cli.unwritable`, also if another process is writing it."""
        self._target = target
        self._path = target.with_name(target.name + PART_SUFFIX)
        self._sha256 = hashlib.sha256()
        self.size = 0
        """The number of payload bytes written and believed correct so far."""
        self._file = open_exclusive(self._path, buffering=0)

    def __enter__(self) -> PartFile:
        return self

    def __exit__(
        self, error_type: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._file.close()

    @property
    def sha256(self) -> str:
        """The hexadecimal SHA-256 of the bytes written so far."""
        return self._sha256.hexdigest()

    def resume(self, decryptor: ResumableDecryptor) -> None:
        """Replay an earlier partial download into the decryptor and check disk space. Raises Refused `cli.no_room`."""
        self._rewind()
        while piece_bytes := decryptor.replay_bytes:
            piece = self._file.read(piece_bytes)
            if len(piece) < piece_bytes or not decryptor.replay(piece):
                break
            self._sha256.update(piece)
            self.size += piece_bytes
        self._truncate()
        require_disk_space(self._path.parent, decryptor.header.payload_bytes - self.size)

    def clear(self) -> None:
        """Discard the partial content, because that content belongs to another file."""
        self._rewind()
        self._truncate()

    def add(self, payload: bytes) -> None:
        """Append payload bytes. Raises Refused `cli.unwritable` if the write fails."""
        view = memoryview(payload)
        try:
            while view:
                view = view[self._file.write(view) or 0 :]
        except OSError as error:
            raise Refused("cli.unwritable", f"{self._path}: {error.strerror}") from None
        self._sha256.update(payload)
        self.size += len(payload)

    def finish(self) -> None:
        """Durably rename the verified file to its final name."""
        os.fsync(self._file.fileno())
        self._path.replace(self._target)
        sync_folder(self._target.absolute().parent)

    def _rewind(self) -> None:
        self._file.seek(0)
        self._sha256 = hashlib.sha256()
        self.size = 0

    def _truncate(self) -> None:
        self._file.truncate(self.size)
        self._file.seek(self.size)
