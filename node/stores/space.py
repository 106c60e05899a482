"""How much room the disks below a node's data still have: said while there is time to make some.

A full disk ends the node (`store.full`). Data may lie on several disks, one for each folder, so each is looked at.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

FREE_BYTES_LOW: Final = 2 * 1024 * 1024 * 1024
"""A busy network writes some gigabytes a day: this leaves hours, beside what a merge takes."""
MERGED_TABLES_MAX: Final = 12
"""LevelDB merges level 0 from four tables on, and lets it grow to twelve. Each is as large as the write buffer, and
all are written anew before one is deleted."""
FREE_FILES_LOW: Final = 1_000
MIB: Final = 1024 * 1024


class Space(NamedTuple):
    """The least that any of the disks has free, and which of them have little, in words; "" while none has."""

    free_bytes: int
    warning: str


class Merging(NamedTuple):
    """The chain's store, whose disk needs room for a merge: its folder, and `[storage] write_buffer_bytes`."""

    folder: Path
    write_buffer_bytes: int

    def room_bytes(self, device: int) -> int:
        """What a merge takes of a disk."""
        try:
            is_its = self.folder.stat().st_dev == device
        except OSError:
            is_its = True  # it is not made yet, and may come to lie there
        return MERGED_TABLES_MAX * self.write_buffer_bytes if is_its else 0


def look(folders: Iterable[Path], chain: Merging | None = None) -> Space:
    """Of the disks that these folders lie on. One that cannot be looked at is one to warn of."""
    seen: set[int] = set()
    free: list[int] = []
    warnings: list[str] = []
    for folder in folders:
        try:
            device, system = folder.stat().st_dev, os.statvfs(folder)
        except OSError as error:
            warnings.append(f"{folder}: {error.strerror}")
            continue
        if device in seen:
            continue
        seen.add(device)
        free.append(system.f_bavail * system.f_frsize)
        if system.f_flag & os.ST_RDONLY:
            warnings.append(f"the disk of {folder} can only be read")
        elif free[-1] < FREE_BYTES_LOW + (0 if chain is None else chain.room_bytes(device)):
            warnings.append(f"the disk of {folder} is nearly full: {free[-1] // MIB} MiB are free")
        elif system.f_files and system.f_favail < FREE_FILES_LOW:
            warnings.append(f"the disk of {folder} has room for {system.f_favail} more files only")
    return Space(min(free, default=0), "; ".join(warnings))
