"""Import the `slips` folder that an earlier release kept in a node's folder."""

from __future__ import annotations

from collections.abc import Iterable
from pathlib import Path

from consilium.appkit import Config, paths_in
from consilium.applications.prescription.database.tables import SlipTables
from consilium.applications.prescription.formats.slip_files import FOLDER, SUFFIX, read_saved
from consilium.database import DatabaseTransaction


def paths(config: Config) -> Iterable[Path]:
    """Return the slips' files in a node's folder."""
    return files_in(config.folder / FOLDER)


def files_in(folder: Path) -> Iterable[Path]:
    """Return the slips' files in a folder."""
    return paths_in(folder, f"*{SUFFIX}")


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import one slip with its outbox entry."""
    SlipTables(transaction).merge(read_saved(path))
