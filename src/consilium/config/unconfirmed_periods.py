"""The files in which a restore tells the node the period for which it must compare the stores with the ledger."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from consilium.config.backup_status import RESTORED_FILE
from consilium.runtime.files import exists, paths_in, read_bounded, write_atomically

FILES: Final = "restore-*.json"
"""Each restore has its own file, because a backup may contain that of an earlier restore."""
BYTES_MAX: Final = 1_024


class UnconfirmedPeriod(msgspec.Struct, frozen=True):
    """The time between the end of the restored data and the restore, in Unix milliseconds."""

    from_ms: int
    until_ms: int


def save(data_dir: Path, period: UnconfirmedPeriod) -> None:
    """Ask the node to examine a period."""
    write_atomically(data_dir / FILES.replace("*", str(period.until_ms)), msgspec.json.encode(period))


def read_all(data_dir: Path) -> dict[Path, UnconfirmedPeriod]:
    """Return the periods that the node has not examined yet, by file."""
    return {
        path: msgspec.json.decode(read_bounded(path, BYTES_MAX), type=UnconfirmedPeriod)
        for path in paths_in(data_dir, FILES)
    }


def marker_names(data_dir: Path) -> set[str]:
    """Return the names of the files that restoring the database has left in the data folder for the node."""
    return {path.name for pattern in (RESTORED_FILE, FILES) for path in paths_in(data_dir, pattern)}


def is_comparison_due(data_dir: Path) -> bool:
    """Return whether the node has yet to make its first attempt to examine a restore."""
    return exists(data_dir / RESTORED_FILE) and bool(paths_in(data_dir, FILES))
