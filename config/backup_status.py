"""The small file in the data folder that records the newest backup and the newest verified one."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from consilium.ledger.errors import Refused
from consilium.runtime.files import read_bounded, write_atomically

FILE: Final = "backup.json"
RESTORED_FILE: Final = "database.restored"
"""A marker in the data folder: the node has not yet applied the ledger's erasures to the restored database."""
BYTES_MAX: Final = 16 * 1024 * 1024


class BackupStatus(msgspec.Struct, frozen=True):
    """The state of an institution's backups. Times are Unix milliseconds, and 0 means never.

    Attributes:
        newest: The id of the newest backup.
        newest_ms: When that backup was taken.
        verified: The id of the newest backup that passed verification.
        verified_ms: When that backup was taken, so that verifying an old backup again does not make it look recent.
        damaged: The names of the objects that the last verification found damaged or missing.
    """

    newest: str = ""
    newest_ms: int = 0
    verified: str = ""
    verified_ms: int = 0
    damaged: tuple[str, ...] = ()


def read_status(data_dir: Path) -> BackupStatus:
    """Return the recorded status. A missing or unreadable file means that no backup is known."""
    try:
        return msgspec.json.decode(read_bounded(data_dir / FILE, BYTES_MAX), type=BackupStatus)
    except (Refused, msgspec.DecodeError):
        return BackupStatus()


def update_status(data_dir: Path, **changes: object) -> None:
    """Change fields of the recorded status. The caller must hold the backup lock."""
    status = msgspec.structs.replace(read_status(data_dir), **changes)
    write_atomically(data_dir / FILE, msgspec.json.encode(status) + b"\n")
