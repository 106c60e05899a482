"""What `consilium apply` remembers in a node's folder: the member's file, and the logins that it has seen."""

from __future__ import annotations

from pathlib import Path
from typing import Final

import msgspec

from consilium.ledger.errors import Refused
from consilium.runtime import disk_errors, files

RECORD_FOLDER: Final = "applied"
"""A subfolder of the node's folder. A run locks it, because other writers lock the node's folder itself."""
RECORD_FILE: Final = "record.json"
RECORD_BYTES_MAX: Final = 64 * 1024 * 1024


class Record(msgspec.Struct, frozen=True):
    """The contents of `applied/record.json`.

    Attributes:
        file: The absolute path of the member's file.
        recovery_key: The absolute path at which the recovery key was written, and from which it should be removed.
        logins: The practitioner id of each login that a run has found or added. If one of them is gone, somebody has
            removed it on purpose.
        is_protecting: Whether the protection of the managed accounts has begun and has not finished.
    """

    file: str = ""
    preset: str = ""
    recovery_key: str = ""
    logins: dict[str, str] = {}
    is_protecting: bool = False


def read_record(folder: Path) -> Record | None:
    """Return a folder's record, or None if no file was ever applied to it. Raises Refused `config.*`."""
    path = folder / RECORD_FOLDER / RECORD_FILE
    if not files.exists(path):
        return None
    try:
        return msgspec.json.decode(files.read_bounded(path, RECORD_BYTES_MAX), type=Record)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("config.malformed", f"{path}: {error}") from None


def write_record(folder: Path, record: Record) -> None:
    """Replace a folder's record atomically."""
    with disk_errors.translate_disk_errors(folder):
        files.write_atomically(
            folder / RECORD_FOLDER / RECORD_FILE, msgspec.json.encode(record), files.SECRET_MODE
        )
