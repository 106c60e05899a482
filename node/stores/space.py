"""Check the free space of the node's data disks, and warn before they fill up.

A full disk stops the node (`store.full`). Each store folder may be on a different disk, so each is checked.
"""

from __future__ import annotations

import os
from collections.abc import Iterable
from pathlib import Path
from typing import Final, NamedTuple

FREE_BYTES_LOW: Final = 2 * 1024 * 1024 * 1024
"""The warning threshold, on top of the space for a compaction.

A busy network writes a few gigabytes a day, so this leaves hours.
"""
MERGED_TABLES_MAX: Final = 12
"""LevelDB compacts level 0 from four tables and lets it grow to twelve.

Each is the size of the write buffer, and all are rewritten before any is deleted.
"""
FREE_FILES_LOW: Final = 1_000
MIB: Final = 1024 * 1024


class Space(NamedTuple):
    """The lowest free space of the disks, and a warning message that is empty if all have enough."""

    free_bytes: int
    warning: str


class CompactionSettings(NamedTuple):
    """The chain store's folder and `[storage] write_buffer_bytes`, which determine the space needed for compaction."""

    folder: Path
    write_buffer_bytes: int

    def room_bytes(self, device: int) -> int:
        """Return the space that a compaction needs on a device."""
        try:
            is_its = self.folder.stat().st_dev == device
        except OSError:
            is_its = True  # The folder does not exist yet, and may be created on this device.
        return MERGED_TABLES_MAX * self.write_buffer_bytes if is_its else 0


def check_disk_space(folders: Iterable[Path], chain: CompactionSettings | None = None) -> Space:
    """Check the disks that hold these folders. An inaccessible disk causes a warning."""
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
