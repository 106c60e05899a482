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
"""The most tables that a level 0 compaction merges. LevelDB starts at four tables and allows up to twelve.

Each table has the size of the write buffer, and all are rewritten before any is deleted.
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
            is_on_device = self.folder.stat().st_dev == device
        except OSError:
            is_on_device = True  # The folder does not exist yet, and may be created on this device.
        return MERGED_TABLES_MAX * self.write_buffer_bytes if is_on_device else 0


def check_disk_space(folders: Iterable[Path], compaction: CompactionSettings | None = None) -> Space:
    """Check the disks that hold these folders. An inaccessible disk causes a warning."""
    seen_devices: set[int] = set()
    free_bytes: list[int] = []
    warnings: list[str] = []
    for folder in folders:
        try:
            device, filesystem = folder.stat().st_dev, os.statvfs(folder)
        except OSError as error:
            warnings.append(f"{folder}: {error.strerror}")
            continue
        if device in seen_devices:
            continue
        seen_devices.add(device)
        free_bytes.append(filesystem.f_bavail * filesystem.f_frsize)
        if filesystem.f_flag & os.ST_RDONLY:
            warnings.append(f"the disk of {folder} is read-only")
        elif free_bytes[-1] < FREE_BYTES_LOW + (0 if compaction is None else compaction.room_bytes(device)):
            warnings.append(f"the disk of {folder} is nearly full: {free_bytes[-1] // MIB} MiB are free")
        elif filesystem.f_files and filesystem.f_favail < FREE_FILES_LOW:
            warnings.append(f"the disk of {folder} has room for {filesystem.f_favail} more files only")
    return Space(min(free_bytes, default=0), "; ".join(warnings))
