"""What was accepted and is not on the ledger yet, in one SQLite file; and what it was called, for what comes later.

Each commit is synced: a sender who was told *accepted* need not keep anything. A patient's shares of deliveries leave
in the order in which they came, several together. Which ones go together is written down before they leave: after a
crash the same go again, and are known as those that may have arrived. So are the ids that their records get.
"""

from __future__ import annotations

import sqlite3
from collections.abc import Collection, Iterable, Mapping, Sequence
from pathlib import Path
from typing import Final, NamedTuple

from consilium.ingest.queue.database import InboxFile
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

KEPT_MS: Final = 90 * 24 * 60 * 60 * 1000
"""So long it is known what became of a delivery."""
BATCH_SHARES_MAX: Final = 100
RECORD_BYTES: Final = 16
_NONE: Final = bytes(RECORD_BYTES)


class Known(NamedTuple):
    """A person here: the account, and the sealed Patient; empty once the ledger erased them."""

    identity: bytes
    sealed: bytes


class Named(NamedTuple):
    """What a name of a source means: somebody's record, by the id that was promised for it. Not every record has a
    name."""

    mark: bytes | None
    person: bytes
    record: bytes


class Row(NamedTuple):
    """A delivery to be kept: its key, the ids promised for it, the sealed shares by person, who they are, and what
    things are called from now on."""

    key: bytes
    records: Sequence[bytes | None]
    shares: Sequence[tuple[bytes, bytes]]
    people: Sequence[Known]
    names: Sequence[Named]


class State(NamedTuple):
    """A delivery that was kept. `waiting` shares are not recorded yet."""

    key: bytes
    records: tuple[bytes | None, ...]
    waiting: int
    height: int
    code: str


class Run(NamedTuple):
    """Changes of a batch that go in one import: under which ids those stand, once it arrives, that were promised under
    others. `is_done`: all were known, so that nothing had to leave."""

    same: Mapping[bytes, bytes]
    is_done: bool


class Inbox:
    """See the module. Methods block for the disk, and may be called from any thread. They raise Refused
    `receiving.full`, `receiving.unusable`."""

    def __init__(self, path: Path, bytes_max: int) -> None:
        self._file = InboxFile(path)
        self._bytes_max = bytes_max

    def close(self) -> None:
        """Give the file back."""
        self._file.close()

    # --- taking in ----------------------------------------------------------------------------------------------------

    def keep(self, rows: Iterable[Row]) -> list[State]:
        """Keep deliveries, each once however often it comes. Durable on return: all of them, or none."""
        found = []
        with self._file.writing() as table:
            for row in rows:
                known = _state(table, row.key)
                if known is None:
                    self._insert(table, row)
                    known = State(row.key, tuple(row.records), len(row.shares), 0, "")
                found.append(known)
            (held,) = table.execute("SELECT bytes FROM room").fetchone()
            if held > self._bytes_max:
                raise Refused(
                    "receiving.full", f"{held} bytes wait to be recorded; the limit is {self._bytes_max}"
                )
        return found

    def _insert(self, table: sqlite3.Connection, row: Row) -> None:
        now_ms = wall_ms()
        records = b"".join(one or _NONE for one in row.records)
        number = table.execute(
            "INSERT INTO delivery (key, records, waiting, height, code, at_ms) VALUES (?, ?, ?, 0, '', ?)",
            (row.key, records, len(row.shares), now_ms),
        ).lastrowid
        for person, sealed in row.shares:
            table.execute(
                "INSERT INTO share (delivery, person, sealed) VALUES (?, ?, ?)", (number, person, sealed)
            )
            table.execute("INSERT OR IGNORE INTO queue VALUES (?, 0)", (person,))
        table.execute("UPDATE room SET bytes = bytes + ?", (sum(len(sealed) for _, sealed in row.shares),))
        table.executemany("INSERT OR REPLACE INTO person VALUES (?, ?)", row.people)
        for name in row.names:
            before = None
            if name.mark is not None:
                asked = "SELECT record FROM name WHERE mark = ? AND person = ? AND record != ?"
                before = table.execute(asked, name).fetchone()
                table.execute("INSERT OR REPLACE INTO name VALUES (?, ?, ?)", name)
            table.execute(
                "INSERT INTO record VALUES (?, ?, ?, ?, ?) "
                "ON CONFLICT (record) DO UPDATE SET before = coalesce(before, excluded.before)",
                (name.record, name.person, number, name.record, before and before[0]),
            )

    # --- what is known ------------------------------------------------------------------------------------------------

    def state(self, key: bytes) -> State | None:
        """What became of a delivery."""
        with self._file.reading() as table:
            return _state(table, key)

    def called(self, marks: Collection[bytes]) -> dict[bytes, tuple[Known, bytes]]:
        """Whose things these names mean, and the record that each of them is; those that mean something."""
        asked = (
            "SELECT identity, sealed, coalesce(stands, name.record) FROM name JOIN person ON name.person = identity "
            "LEFT JOIN record USING (record) WHERE mark = ?"
        )
        with self._file.reading() as table:
            rows = {one: table.execute(asked, (one,)).fetchone() for one in marks}
        return {mark: (Known(*row[:2]), row[2]) for mark, row in rows.items() if row is not None}

    def is_erased(self, identity: bytes, numbers: Iterable[bytes]) -> bool:
        """Whether an account was erased, or one of these record numbers (marks) was that of somebody erased whose
        account nobody knows any more."""
        with self._file.reading() as table:
            asked = "SELECT 1 FROM person WHERE identity = ? AND length(sealed) = 0"
            if table.execute(asked, (identity,)).fetchone() is not None:
                return True
            asked = "SELECT 1 FROM unlinked WHERE mark = ?"
            return not identity and any(table.execute(asked, (one,)).fetchone() for one in numbers)

    def knows(self, identity: bytes) -> bool:
        """Whether records of this account came by here."""
        with self._file.reading() as table:
            return (
                table.execute("SELECT 1 FROM person WHERE identity = ?", (identity,)).fetchone() is not None
            )

    def stands(self, record: bytes) -> bytes:
        """The id under which the ledger knows what was promised under this one."""
        with self._file.reading() as table:
            found = table.execute("SELECT stands FROM record WHERE record = ?", (record,)).fetchone()
        return record if found is None else bytes(found[0])

    def record(self, record: bytes) -> tuple[bytes, bytes, State | None, list[bytes]] | None:
        """What was promised under an id: whose it is, what it is on the ledger, its delivery, and the sealed shares of
        that which wait."""
        asked = "SELECT person, stands, delivery FROM record WHERE record = ?"
        with self._file.reading() as table:
            found = table.execute(asked, (record,)).fetchone()
            if found is None:
                return None
            person, stands, number = found
            key = table.execute("SELECT key FROM delivery WHERE number = ?", (number,)).fetchone()
            rows = table.execute(
                "SELECT sealed FROM share WHERE person = ? AND delivery = ?", (person, number)
            )
            sealed = [one for (one,) in rows]
            return person, stands, None if key is None else _state(table, key[0]), sealed

    # --- recording ----------------------------------------------------------------------------------------------------

    def waiting(self, busy: Collection[bytes], most: int) -> list[bytes]:
        """People whose records wait, those first that wait longest; not the `busy` ones."""
        now_ms = wall_ms()
        asked = "SELECT person FROM queue WHERE after_ms <= ? ORDER BY after_ms, rowid LIMIT ?"
        with self._file.reading() as table:
            rows = table.execute(asked, (now_ms, most + len(busy))).fetchall()
        return [person for (person,) in rows if person not in busy][:most]

    def shares(self, person: bytes) -> list[tuple[int, bytes | None, bytes]]:
        """The next shares of a person: number, the batch that it went with, and contents."""
        asked = "SELECT number, batch, sealed FROM share WHERE person = ? ORDER BY number LIMIT ?"
        with self._file.reading() as table:
            return table.execute(asked, (person, BATCH_SHARES_MAX)).fetchall()

    def leave(self, batch: bytes, numbers: Sequence[int]) -> None:
        """These shares are about to go to the ledger together. Durable on return."""
        with self._file.writing() as table:
            table.executemany(
                "UPDATE share SET batch = ? WHERE number = ?", [(batch, one) for one in numbers]
            )

    def note_run(self, person: bytes, digest: bytes, run: Run) -> None:
        """Durable on return, and kept until the batch has `arrived`; not at all for who was erased meanwhile."""
        same = b"".join(promised + stands for promised, stands in run.same.items())
        with self._file.writing() as table:
            table.execute(
                "INSERT OR REPLACE INTO run SELECT ?1, ?2, ?3, ?4 WHERE EXISTS (SELECT 1 FROM share WHERE person = ?2)",
                (digest, person, same, run.is_done),
            )

    def noted_run(self, digest: bytes) -> Run:
        """What was noted last of a run."""
        with self._file.reading() as table:
            found = table.execute("SELECT same, is_done FROM run WHERE digest = ?", (digest,)).fetchone()
        same, is_done = found or (b"", False)
        ids = ids_in(same)
        return Run(dict(zip(ids[::2], ids[1::2], strict=True)), bool(is_done))

    def arrived(
        self,
        person: bytes,
        numbers: Sequence[int],
        *,
        height: int,
        code: str,
        same: Mapping[bytes, bytes],
    ) -> None:
        """The ledger has these shares, or refused them with a code. `same` are the ids under which it knew some of
        them before. Durable on return."""
        with self._file.writing() as table:
            for number in numbers:
                found = table.execute(
                    "SELECT delivery, length(sealed) FROM share WHERE number = ?", (number,)
                ).fetchone()
                if found is None:
                    continue  # the patient was erased meanwhile
                delivery, size = found
                table.execute("DELETE FROM share WHERE number = ?", (number,))
                table.execute("UPDATE room SET bytes = bytes - ?", (size,))
                table.execute(
                    "UPDATE delivery SET waiting = waiting - 1, height = max(height, ?), "
                    "code = CASE code WHEN '' THEN ? ELSE code END WHERE number = ?",
                    (height, code, delivery),
                )
                if code:  # what it was to replace is what stands under its name
                    table.execute(
                        "UPDATE record SET stands = coalesce((SELECT earlier.stands FROM record AS earlier "
                        "WHERE earlier.record = record.before), before) "
                        "WHERE delivery = ? AND person = ? AND before IS NOT NULL",
                        (delivery, person),
                    )
            table.executemany(
                "UPDATE record SET stands = ? WHERE record = ?", [(two, one) for one, two in same.items()]
            )
            table.execute("DELETE FROM run WHERE person = ?", (person,))
            if table.execute("SELECT 1 FROM share WHERE person = ?", (person,)).fetchone() is None:
                table.execute("DELETE FROM queue WHERE person = ?", (person,))

    def put_off(self, person: bytes, until_ms: int) -> None:
        """Nothing of this person is tried before then."""
        with self._file.writing() as table:
            table.execute("UPDATE queue SET after_ms = ? WHERE person = ?", (until_ms, person))

    def order(self, erasure: bytes, due_ms: int) -> None:
        """An erasure is to be carried out then. Durable on return."""
        with self._file.writing() as table:
            table.execute("INSERT OR REPLACE INTO ordered VALUES (?, ?)", (erasure, due_ms))

    def due(self, now_ms: int) -> list[bytes]:
        """Erasures whose time has come."""
        with self._file.reading() as table:
            rows = table.execute("SELECT erasure FROM ordered WHERE due_ms <= ? LIMIT 100", (now_ms,))
            return [erasure for (erasure,) in rows]

    def settled(self, erasure: bytes) -> None:
        """Nothing is left to do about it."""
        with self._file.writing() as table:
            table.execute("DELETE FROM ordered WHERE erasure = ?", (erasure,))

    def sweep(self) -> None:
        """Forget what became of deliveries that are long recorded."""
        with self._file.writing() as table:
            long_ago_ms = wall_ms() - KEPT_MS
            table.execute("DELETE FROM delivery WHERE waiting = 0 AND at_ms < ?", (long_ago_ms,))


def _state(table: sqlite3.Connection, key: bytes) -> State | None:
    asked = "SELECT key, records, waiting, height, code FROM delivery WHERE key = ?"
    found = table.execute(asked, (key,)).fetchone()
    if found is None:
        return None
    key, records, waiting, height, code = found
    return State(key, tuple(None if one == _NONE else one for one in ids_in(records)), waiting, height, code)


def ids_in(joined: bytes) -> list[bytes]:
    """Ids of records, as a column has them one behind the other."""
    return [joined[start : start + RECORD_BYTES] for start in range(0, len(joined), RECORD_BYTES)]
