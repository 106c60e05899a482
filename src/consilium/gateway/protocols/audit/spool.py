"""The folder in which audit entries wait while the database is unavailable.

Each file holds the entries of one request about at most one patient, encrypted under the institution's key. Its name
ends with the patient's reference, so that an erasure can delete it.
"""

from __future__ import annotations

import threading
from collections.abc import Iterator, Sequence
from contextlib import suppress
from pathlib import Path
from typing import Any, Final

import msgspec
import sqlalchemy as sa
import structlog

from consilium.client.rpc.disclosure_log import StaffRead
from consilium.database import Database, DatabaseTransaction, StoreSchema, Unowned
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import exists, names_in, paths_in, sync_folder, write_atomically

FOLDER: Final = "audit-spool"
SPOOL_BYTES_MAX: Final = 256 * 1024 * 1024
BLOCK_BYTES: Final = 4_096
"""The least space that a file takes on the disk."""
DAMAGED_SUFFIX: Final = ".damaged"

SCHEMA: Final = StoreSchema("audit_spool")
RECEIPTS: Final = SCHEMA.table(
    "receipts",
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("stored_ms", sa.BigInteger, nullable=False, index=True),
    short_lived="A lost receipt at most repeats an event, which the feed allows.",
    unowned=Unowned("A row holds only a random id.", until="an hour has passed"),
)
"""The parcels that recently entered the feed's outbox. A commit can succeed after its parcel went to the spool."""
PARTLY_ERASED: Final = SCHEMA.table(
    "partly_erased",
    sa.Column("mark", sa.LargeBinary, primary_key=True),
    unowned=Unowned(
        "A row holds only a keyed hash that an earlier release wrote.",
        until="the database is deleted",
    ),
)
"""Only release 0.4.0 uses this table. It stays, because a restore repeats no erasure across a store's versions."""

_log: Final = structlog.get_logger("gateway")


class Parcel(msgspec.Struct):
    """The entries of one request or activity that concern one patient, or none."""

    id: str
    patient: bytes | None
    feed_events: list[dict[str, Any]] = msgspec.field(default_factory=list)
    log_events: list[dict[str, Any]] = msgspec.field(default_factory=list)
    reads: list[StaffRead] = msgspec.field(default_factory=list)


class Spool:
    """The spool in the folder of the process that opened `database`. Its methods block, and raise OSError."""

    def __init__(self, database: Database) -> None:
        self._database = database
        self._folder = database.folder / FOLDER
        self._lock = threading.Lock()
        self._size_bytes = 0
        self.count = 0
        """The number of files that are known to wait."""
        with suppress(OSError):
            self.waiting_files()

    def add(self, parcels: Sequence[Parcel]) -> None:
        """Write parcels durably, unless they would make the spool exceed SPOOL_BYTES_MAX."""
        key = self._database.keys.institution_key
        files = {
            f"{wall_ms():015}-{parcel.id}-{_owner(self._database, parcel.patient)}": key.encrypt(
                msgspec.msgpack.encode(parcel)
            )
            for parcel in parcels
        }
        size_bytes = sum(max(len(content), BLOCK_BYTES) for content in files.values())
        with self._lock:
            if self._size_bytes + size_bytes > SPOOL_BYTES_MAX:
                raise OSError(f"{self._folder} has reached its limit of {SPOOL_BYTES_MAX} bytes")
            self._size_bytes += size_bytes
        if not exists(self._folder):
            self._folder.mkdir(mode=0o700, exist_ok=True)
            sync_folder(self._database.folder)
        for name, content in files.items():
            write_atomically(self._folder / name, content, 0o600)
            self.count += 1

    def waiting_files(self) -> list[Path]:
        """Return the files, oldest first, and measure the spool."""
        paths, size_bytes = [], 0
        for name in sorted(names_in(self._folder)):
            if "." not in name:  # The other files are damaged, or still being written.
                with suppress(FileNotFoundError):
                    size_bytes += max((self._folder / name).stat().st_size, BLOCK_BYTES)
                    paths.append(self._folder / name)
        with self._lock:
            self._size_bytes, self.count = size_bytes, len(paths)
        return paths

    def read(self, paths: Sequence[Path]) -> Iterator[Parcel]:
        """Yield the parcels in these files. Rename a damaged file, so that it does not hold up the others."""
        key = self._database.keys.institution_key
        for path in paths:
            try:
                yield msgspec.msgpack.decode(key.decrypt(path.read_bytes()), type=Parcel)
            except FileNotFoundError:
                continue  # Another process has stored it, or an erasure has deleted it.
            except (Refused, msgspec.DecodeError) as error:
                if isinstance(error, Refused) and error.code == "database.wallet_outdated":
                    raise
                _log.warning("gateway.audit_lost", activity=path.name, reason=str(error))
                path.rename(path.with_suffix(DAMAGED_SUFFIX))


def _owner(database: Database, patient: bytes | None) -> str:
    return "none" if patient is None else database.patient_ref(patient).hex()


@SCHEMA.before_erasure
def _delete_files(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete a patient's files in this process's folder. Other gateways discard theirs when they drain the spool."""
    database = transaction.database
    for path in paths_in(database.folder / FOLDER, f"*-{_owner(database, patient)}*"):
        path.unlink(missing_ok=True)
