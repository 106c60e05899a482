"""Import the pending transactions that an earlier release stored as files in a node's `rewards` folder."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from consilium.appkit import Config, idempotency_table
from consilium.applications.rewards.database.schema import SCHEMA
from consilium.database import DatabaseTransaction


def paths(config: Config) -> Iterable[Path]:
    """Return the files of pending transactions in a node's folder."""
    return files_in(config.folder / "rewards")


def files_in(folder: Path) -> Iterable[Path]:
    """Return the files of pending transactions in a folder."""
    return idempotency_table.files_in(folder)


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import one pending transaction."""
    idempotency_table.load_file(transaction, SCHEMA, path)
