"""Exclusive locks on folders, so that only one process uses a store at a time."""

from __future__ import annotations

import fcntl
import os
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors
from consilium.runtime.files import exists


def lock_folder(folder: Path) -> int:
    """Lock a folder until the returned descriptor is closed. Raises `Refused` (`store.locked`) if it is already
    locked.

    LevelDB's own lock is not enough: a process loses it on closing *any* descriptor of the lock file, which LevelDB
    does if the same process tries to open a store twice.
    """
    with disk_errors.translate_disk_errors(folder):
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
    """Lock the store in `folder`, even if it is damaged.

    A missing folder needs no lock. Raises `Refused` (`store.locked`).
    """
    if not exists(folder):
        yield
        return
    descriptor = lock_folder(folder)
    try:
        yield
    finally:
        os.close(descriptor)
