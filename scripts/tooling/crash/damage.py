"""Damage a stopped node's files with truncated logs and flipped bits."""

from __future__ import annotations

import random
import shutil
from dataclasses import dataclass
from pathlib import Path
from typing import Final

from consilium.ledger.errors import Refused
from consilium.storage.leveldb import LevelKV

TAIL_BYTES_MAX: Final = 64 * 1024


def newest_log(store: Path) -> Path | None:
    """Return the newest log file of a LevelDB folder, if it has any content."""
    logs = sorted(path for path in store.glob("*.log") if path.stat().st_size)
    return logs[-1] if logs else None


def cut_tail(store: Path, rng: random.Random) -> str | None:
    """Truncate the newest log file, to simulate a power failure before the disk flushed its cache."""
    log = newest_log(store)
    if log is None:
        return None
    size = log.stat().st_size
    cut_bytes = rng.randint(1, min(size, TAIL_BYTES_MAX))
    with log.open("r+b") as file:
        file.truncate(size - cut_bytes)
    return f"{cut_bytes} of {size} bytes cut from {log.name}"


@dataclass(frozen=True, slots=True)
class Flip:
    """The location of a flipped bit in a file. Flipping it again restores the file, if the file still exists."""

    path: Path
    at: int
    mask: int

    def flip(self) -> None:
        """Invert the bit in the file."""
        with self.path.open("r+b") as file:
            file.seek(self.at)
            (byte,) = file.read(1)
            file.seek(self.at)
            file.write(bytes((byte ^ self.mask,)))

    def __str__(self) -> str:
        return f"byte {self.at} of {self.path.name}"


def flip_bit(path: Path, rng: random.Random) -> Flip:
    """Flip one bit of a file."""
    flip = Flip(path, rng.randrange(path.stat().st_size), 1 << rng.randrange(8))
    flip.flip()
    return flip


def table_files(store: Path) -> list[Path]:
    """Return the non-empty table files of a LevelDB folder."""
    return sorted(path for path in store.glob("*.ldb") if path.stat().st_size)


def is_damaged(store: Path) -> str | None:
    """Read a stopped store in full, and return the error, or None if every checksum is valid."""
    try:
        database = LevelKV(store)
        try:
            database.check()
        finally:
            database.close()
    except Refused as refusal:
        return refusal.code
    return None


def copy_folder(source: Path, target: Path) -> Path:
    """Back up a stopped store, so that `restore_folder` can restore it."""
    shutil.rmtree(target, ignore_errors=True)
    shutil.copytree(source, target)
    return target


def restore_folder(backup: Path, target: Path) -> None:
    """Restore a damaged store from its backup."""
    shutil.rmtree(target)
    backup.rename(target)
