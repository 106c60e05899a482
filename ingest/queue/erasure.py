"""Erase a patient's data from the ingestion queue: content after a ledger erasure, and later the identity mapping.

An erased patient is never imported again automatically. Their account blocks this while it is known. After that,
hashes of their record numbers do, which are not linked to any account.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Callable, Iterable, Iterator, Set
from contextlib import closing, contextmanager
from pathlib import Path
from typing import Final

from consilium.ingest.queue.database import INBOX_FILE, InboxFile
from consilium.ingest.queue.inbox import RECORD_BYTES, ids_in

ERASED: Final = "erasure.erased"


def clear_erased(folder: Path, is_erased: Callable[[bytes], bool]) -> None:
    """Delete erased patients' queued records and Patient resources. Blocks on disk I/O.

    Raises:
        Refused: `receiving.unusable` or `receiving.full`.
    """
    with _opened(folder) as file:
        if file is None:
            return
        with file.reading() as table:
            people = table.execute("SELECT identity FROM person WHERE length(sealed) > 0").fetchall()
        for identity in [one for (one,) in people if is_erased(one)]:
            with file.writing() as table:
                _drop_waiting(table, identity)
                table.execute("UPDATE person SET sealed = x'' WHERE identity = ?", (identity,))
        file.scrub()


def names_of(folder: Path, identity: bytes) -> frozenset[bytes]:
    """Return the hashed source references of a patient and their records. Raises the same errors as `clear_erased`."""
    with _opened(folder) as file:
        if file is None:
            return frozenset()
        with file.reading() as table:
            rows = table.execute("SELECT mark FROM name WHERE person = ?", (identity,))
            return frozenset(mark for (mark,) in rows)


def keep_out(folder: Path, numbers: Iterable[bytes]) -> None:
    """Block automatic imports for these hashed record numbers. Raises the same errors as `clear_erased`."""
    with closing(InboxFile(folder / INBOX_FILE)) as file, file.writing() as table:
        table.executemany("INSERT OR IGNORE INTO unlinked VALUES (?)", [(one,) for one in numbers])


def forget(folder: Path, identity: bytes) -> None:
    """Delete everything that links an account to a person or to source references.

    Raises the same errors as `clear_erased`.
    """
    with _opened(folder) as file:
        if file is None:
            return
        with file.reading() as table:
            rows = table.execute("SELECT record FROM record WHERE person = ?", (identity,))
            own = {record for (record,) in rows}
            promised = table.execute("SELECT number, records FROM delivery") if own else ()
            without = [(less, number) for number, said in promised if (less := _without(said, own)) != said]
        with file.writing() as table:
            _drop_waiting(table, identity)
            # A resent batch is processed again. A batch with other patients' pending records is kept.
            table.executemany(
                "DELETE FROM delivery WHERE number = ? AND waiting = 0", [row[1:] for row in without]
            )
            table.executemany("UPDATE delivery SET records = ? WHERE number = ?", without)
            for name in ("name", "record"):
                table.execute(f"DELETE FROM {name} WHERE person = ?", (identity,))
            table.execute("DELETE FROM person WHERE identity = ?", (identity,))
        file.scrub()


@contextmanager
def _opened(folder: Path) -> Iterator[InboxFile | None]:
    """Yield the queue's database, or None if it was never created."""
    path = folder / INBOX_FILE
    if not path.exists():
        yield None
        return
    with closing(InboxFile(path)) as file:
        yield file


def _drop_waiting(table: sqlite3.Connection, identity: bytes) -> None:
    """Delete a patient's pending records, and mark their batches as rejected with `erasure.erased`."""
    theirs = "FROM share WHERE person = ?1"
    table.execute(
        f"UPDATE room SET bytes = bytes - (SELECT coalesce(sum(length(sealed)), 0) {theirs})", (identity,)
    )
    table.execute(
        f"UPDATE delivery SET waiting = waiting - (SELECT count(*) {theirs} AND delivery = delivery.number), "
        f"code = CASE code WHEN '' THEN ?2 ELSE code END WHERE number IN (SELECT delivery {theirs})",
        (identity, ERASED),
    )
    for name in ("share", "queue", "run"):
        table.execute(f"DELETE FROM {name} WHERE person = ?", (identity,))


def _without(records: bytes, own: Set[bytes]) -> bytes:
    """Zero these ids in a batch's list of record ids."""
    return b"".join(bytes(RECORD_BYTES) if one in own else one for one in ids_in(records))
