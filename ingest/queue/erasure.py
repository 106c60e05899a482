"""What the inbox has of a patient, destroyed: what they are and what waits, once the ledger erased them; and whose the
account was, once the institution need not know it any more.

Who was erased does not come in by themselves again. As long as the account is known, it says so; after that, marks of
their record numbers do, which lead to no account.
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
    """Destroy what the inbox in a node's folder has of the content of erased patients' records. Blocks for the disk.
    Raises Refused `receiving.unusable`, `receiving.full`."""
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
    """The marks of what sources call a patient and their records. Raises as `clear_erased`."""
    with _opened(folder) as file:
        if file is None:
            return frozenset()
        with file.reading() as table:
            rows = table.execute("SELECT mark FROM name WHERE person = ?", (identity,))
            return frozenset(mark for (mark,) in rows)


def keep_out(folder: Path, numbers: Iterable[bytes]) -> None:
    """Let nobody in by themselves who has one of these record numbers, by their marks. Raises as `clear_erased`."""
    with closing(InboxFile(folder / INBOX_FILE)) as file, file.writing() as table:
        table.executemany("INSERT OR IGNORE INTO unlinked VALUES (?)", [(one,) for one in numbers])


def forget(folder: Path, identity: bytes) -> None:
    """Destroy all that says whose an account is, and what their records are called. Raises as `clear_erased`."""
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
            # who sends one of these again is told anew; where others' records wait in it, it stays for them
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
    """The inbox's file; None where nothing ever came in by itself."""
    path = folder / INBOX_FILE
    if not path.exists():
        yield None
        return
    with closing(InboxFile(path)) as file:
        yield file


def _drop_waiting(table: sqlite3.Connection, identity: bytes) -> None:
    """Nobody records it any more, and who asks for its delivery learns why."""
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
    """The ids that were promised for a delivery, without these."""
    return b"".join(bytes(RECORD_BYTES) if one in own else one for one in ids_in(records))
