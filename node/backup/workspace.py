"""Manage the folder `data/backup`, which holds the backup index and locks. If it is lost, the next backup is a full
one.
"""

from __future__ import annotations

import os
from collections.abc import Iterator
from contextlib import AbstractContextManager, contextmanager
from pathlib import Path
from typing import Final

from consilium.config.loader import Config
from consilium.ledger.errors import Refused
from consilium.node.stores.disk import require_stores
from consilium.runtime.files import exclusive_folder_lock, exists
from consilium.runtime.locks import lock_folder

FOLDER: Final = "backup"


def workspace(config: Config) -> Path:
    """Return the folder, and create it if necessary. Raises Refused `store.missing` if the node has no data."""
    folder = config.data_dir / FOLDER
    if not exists(folder):
        require_stores(config)
        folder.mkdir(0o700, exist_ok=True)
    return folder


@contextmanager
def backup_lock(config: Config) -> Iterator[None]:
    """Hold the lock that excludes other backups, verifications and deletions. Raises Refused `backup.busy`."""
    try:
        descriptor = lock_folder(workspace(config))
    except Refused as refusal:
        raise (Refused("backup.busy") if refusal.code == "store.locked" else refusal) from None
    try:
        yield
    finally:
        os.close(descriptor)


def journal_lock(config: Config) -> AbstractContextManager[None]:
    """Wait for the journal lock and hold it, so that no other thread or process uploads the journal."""
    folder = workspace(config) / "journal"
    folder.mkdir(0o700, exist_ok=True)
    return exclusive_folder_lock(folder)
