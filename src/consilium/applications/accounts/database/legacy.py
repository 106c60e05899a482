"""Import the `accounts` folder that an earlier release kept in a node's folder."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from consilium.appkit import Config, idempotency_table
from consilium.applications.accounts.database.note_files import FOLDER, NOTES_FILE, read_notes
from consilium.applications.accounts.database.schema import SCHEMA
from consilium.applications.accounts.database.tables import put_notes
from consilium.database import DatabaseTransaction


def paths(config: Config) -> Iterable[Path]:
    """Return the files of pending payments and notes in a node's folder."""
    return files_in(config.folder / FOLDER)


def files_in(folder: Path) -> Iterable[Path]:
    """Return the files of pending payments and notes in a folder."""
    return [*idempotency_table.files_in(folder), folder / NOTES_FILE]


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import one file of an earlier release: either the payment notes or a single pending payment."""
    if path.name == NOTES_FILE:
        put_notes(transaction, read_notes(path))
    else:
        idempotency_table.load_file(transaction, SCHEMA, path)
