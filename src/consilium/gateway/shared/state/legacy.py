"""Locate the files that an earlier release kept in the endpoint's folder."""

from __future__ import annotations

from pathlib import Path
from typing import Final

from consilium.client.wallet import Wallet
from consilium.config.loader import Config
from consilium.database import DatabaseTransaction
from consilium.gateway.shared.core.settings import FOLDER
from consilium.runtime.locks import folder_lock

LOCK_FOLDER: Final = "endpoint"
"""The subfolder that an earlier release's endpoint locks while it runs."""


def endpoint_paths(config: Config, *names: str) -> list[Path]:
    """Return the paths of files or subfolders in the endpoint's folder."""
    return [config.data_dir / FOLDER / name for name in names]


def require_stopped(path: Path) -> None:
    """Raise Refused `store.locked` if an earlier release's endpoint still uses a path in its folder."""
    with folder_lock(path.parent / LOCK_FOLDER):
        pass


def wallet_of(transaction: DatabaseTransaction) -> Wallet:
    """Return the institution's wallet, to which earlier releases encrypted some of the files."""
    if (wallet := transaction.database.wallet) is None:
        raise ValueError("the file is encrypted to the institution's wallet, which is not open")
    return wallet


def modified_ms(file: Path) -> int:
    """Return a file's modification time, from which earlier releases computed its expiry."""
    return file.stat().st_mtime_ns // 1_000_000
