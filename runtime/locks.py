"""Exclusive locks on folders, so that only one process uses a store at a time."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors


def lock_folder(folder: Path) -> int:
    """Lock the folder itself, until the returned descriptor is closed.

    LevelDB's own lock is not enough: it is of the kind that a process loses when it closes *any* descriptor of the
    file, which LevelDB does when the same process tries to open a store twice.
    """
    with disk_errors.told(folder):
        descriptor = os.open(folder, os.O_RDONLY | os.O_DIRECTORY)
        try:
            fcntl.flock(descriptor, fcntl.LOCK_EX | fcntl.LOCK_NB)
        except BlockingIOError:
            os.close(descriptor)
            raise Refused("store.locked", f"{folder} is in use") from None
        except OSError:
            os.close(descriptor)
            raise
    return descriptor


@contextmanager
def folder_lock(folder: Path) -> Iterator[None]:
    """Hold the store in `folder`, damaged or missing, against everybody who would open it. Raises `store.locked`."""
    if not folder.exists():
        yield
        return
    descriptor = lock_folder(folder)
    try:
        yield
    finally:
        os.close(descriptor)
