"""Import the log files of an earlier release, which have one JSON object on each line."""

from __future__ import annotations

import fcntl
from collections.abc import Iterable
from pathlib import Path
from typing import Final

import msgspec

from consilium.appkit import Config, paths_in
from consilium.applications.trials.database.tables import LogTables, log_key
from consilium.applications.trials.database.values import FOLDER, SUFFIX, Batch, Person, SavedInvitation
from consilium.applications.trials.model.private_data import Entry
from consilium.database import DatabaseTransaction
from consilium.ledger.api import Refused, codec

FILE_BYTES_MAX: Final = 256 * 1024 * 1024


class _Line(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    person: Person | None = None
    entry: bytes | None = None
    batch: Batch | None = None
    asked: SavedInvitation | None = None


def paths(config: Config) -> Iterable[Path]:
    """Return the log files in a node's folder."""
    return paths_in(config.folder / FOLDER, f"*{SUFFIX}")


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import one log. A last line that a crash truncated was never acknowledged, and is dropped."""
    with path.open("rb") as file:
        fcntl.flock(file, fcntl.LOCK_EX | fcntl.LOCK_NB)  # An earlier release holds this lock while it runs.
        content = file.read(FILE_BYTES_MAX + 1)
    if len(content) > FILE_BYTES_MAX:
        raise ValueError(f"the file has more than {FILE_BYTES_MAX} bytes")
    *lines, partial_line = content.split(b"\n")
    line_prefixes = [f'{{"{field}":'.encode() for field in _Line.__struct_fields__]
    if not lines and not any(
        partial_line.startswith(prefix) or prefix.startswith(partial_line) for prefix in line_prefixes
    ):
        raise ValueError("the file is not a site's log")
    tables = LogTables(transaction, log_key(transaction.database, path))
    if lines and not tables.is_empty():
        raise ValueError("the database already has a log with this name, so move the file away")
    for line_number, raw_line in enumerate(lines, start=1):
        try:
            line = msgspec.json.decode(raw_line, type=_Line)
            entry = None if line.entry is None else codec.decode(line.entry, Entry, FILE_BYTES_MAX)
        except msgspec.DecodeError, Refused, ValueError:
            raise ValueError(f"line {line_number} is damaged") from None
        if line.person is not None:
            tables.add_person(line.person)
        if entry is not None:
            tables.add_entry(entry)
        if line.batch is not None:
            tables.put_batch(line.batch)
        if line.asked is not None:
            tables.add_invitation(line.asked)
