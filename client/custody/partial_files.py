"""A large file in the making: it has its final name only once all of it was checked, and what there is of it before
lies beside it, as NAME.part, for whoever goes on after a crash.

That the disk has room is asked at the beginning. Nobody promises that it stays so: what does not fit after all is
refused then, and the part is kept.
"""

from __future__ import annotations

import fcntl
import hashlib
import os
import shutil
from pathlib import Path
from types import TracebackType
from typing import BinaryIO, Final

from consilium.client.crypto.record_streams import ResumedOpening
from consilium.ledger.errors import Refused
from consilium.runtime.files import SECRET_MODE, sync_folder

PART_SUFFIX: Final = ".part"
ROOM_BYTES: Final = 16 * 1024 * 1024
"""What a disk shall have left when a large file is on it."""


def require_room(folder: Path, size: int) -> None:
    """Raises Refused `cli.no_room` where the disk of a folder has no room for so many bytes more."""
    free = shutil.disk_usage(folder).free
    if size + ROOM_BYTES > free:
        raise Refused("cli.no_room", f"{folder}: it takes {size + ROOM_BYTES} bytes, and {free} are free")


def open_alone(path: Path, buffering: int = -1) -> BinaryIO:
    """Open a file that its owner alone may read, or make it, and hold it against other processes. Raises Refused
    `cli.unwritable`."""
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
    """How much there is of a file in the making."""
    part = target.with_name(target.name + PART_SUFFIX)
    return part.stat().st_size if part.is_file() else 0


class PartFile:
    """See the module. A context manager; methods block for the disk."""

    def __init__(self, target: Path) -> None:
        """Raises Refused `cli.unwritable`, also where another process is writing the same file."""
        self._target = target
        self._path = target.with_name(target.name + PART_SUFFIX)
        self._sha256 = hashlib.sha256()
        self.size = 0
        """Bytes of the payload that are here and right, as far as is known."""
        self._file = open_alone(self._path, buffering=0)

    def __enter__(self) -> PartFile:
        return self

    def __exit__(
        self, kind: type[BaseException] | None, error: BaseException | None, trace: TracebackType | None
    ) -> None:
        self._file.close()

    @property
    def sha256(self) -> str:
        """Of what is here, in hex."""
        return self._sha256.hexdigest()

    def go_on(self, opening: ResumedOpening) -> None:
        """Tell the opening of what an earlier attempt left, and see that the disk has room for the rest. Raises Refused
        `cli.no_room`."""
        self._begin()
        while wanted := opening.again_bytes:
            piece = self._file.read(wanted)
            if len(piece) < wanted or not opening.again(piece):
                break
            self._sha256.update(piece)
            self.size += wanted
        self._cut()
        require_room(self._path.parent, opening.header.payload_bytes - self.size)

    def clear(self) -> None:
        """Begin again: what is here is of something else."""
        self._begin()
        self._cut()

    def add(self, payload: bytes) -> None:
        """The next bytes. Raises Refused `cli.unwritable` where they do not fit."""
        view = memoryview(payload)
        try:
            while view:
                view = view[self._file.write(view) or 0 :]
        except OSError as error:
            raise Refused("cli.unwritable", f"{self._path}: {error.strerror}") from None
        self._sha256.update(payload)
        self.size += len(payload)

    def finish(self) -> None:
        """Everything is here and was checked: give it its name, durably."""
        os.fsync(self._file.fileno())
        self._path.replace(self._target)
        sync_folder(self._target.absolute().parent)

    def _begin(self) -> None:
        self._file.seek(0)
        self._sha256 = hashlib.sha256()
        self.size = 0

    def _cut(self) -> None:
        self._file.truncate(self.size)
        self._file.seek(self.size)
