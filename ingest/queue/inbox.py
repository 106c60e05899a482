"""The ingestion queue's storage: pending batches, and the mapping from source references to records.

Every commit is synced, so a sender may discard what was acknowledged. A patient's batches are recorded in arrival
order, in groups. Each group and its record ids are stored before sending, so a crash retries exactly the same
group.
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
"""How long a finished batch's status is kept."""
BATCH_SHARES_MAX: Final = 100
RECORD_BYTES: Final = 16
_NONE: Final = bytes(RECORD_BYTES)


class QueuedPatient(NamedTuple):
    """A known patient: their account and encrypted Patient resource, which is empty after erasure."""

    identity: bytes
    sealed: bytes


class ReferenceMapping(NamedTuple):
    """Maps a hashed source reference (None if there is none) to a patient and an assigned record id."""

    mark: bytes | None
    person: bytes
    record: bytes


class Row(NamedTuple):
    """A batch to store: its key, assigned record ids, encrypted per-patient parts, patients and references."""

    key: bytes
    records: Sequence[bytes | None]
    shares: Sequence[tuple[bytes, bytes]]
    people: Sequence[QueuedPatient]
    names: Sequence[ReferenceMapping]


class State(NamedTuple):
    """A stored batch's status. `waiting` is the number of its per-patient parts that are not recorded yet."""

    key: bytes
    records: tuple[bytes | None, ...]
    waiting: int
    height: int
    code: str


class Run(NamedTuple):
    """The progress of one import within a group.

    `same` maps assigned ids to actual ledger ids. `is_done` means that all records were duplicates, so none was
    sent.
    """

    same: Mapping[bytes, bytes]
    is_done: bool


class Inbox:
    """The queue's tables. Methods are thread-safe, block, and raise Refused `receiving.full`, `receiving.unusable`."""

    def __init__(self, path: Path, bytes_max: int) -> None:
        self._file = InboxFile(path)
        self._bytes_max = bytes_max

    def close(self) -> None:
        """Close the database."""
        self._file.close()

    # --- enqueuing ----------------------------------------------------------------------------------------------------

    def keep(self, rows: Iterable[Row]) -> list[State]:
        """Store batches in one durable transaction, skipping those whose key is already known."""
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

    # --- lookups ------------------------------------------------------------------------------------------------------

    def state(self, key: bytes) -> State | None:
        """Return a batch's status, or None."""
        with self._file.reading() as table:
            return _state(table, key)

    def called(self, marks: Collection[bytes]) -> dict[bytes, tuple[QueuedPatient, bytes]]:
        """Map each known hashed reference to its patient and current record id."""
        asked = (
            "SELECT identity, sealed, coalesce(stands, name.record) FROM name JOIN person ON name.person = identity "
            "LEFT JOIN record USING (record) WHERE mark = ?"
        )
        with self._file.reading() as table:
            rows = {one: table.execute(asked, (one,)).fetchone() for one in marks}
        return {mark: (QueuedPatient(*row[:2]), row[2]) for mark, row in rows.items() if row is not None}

    def is_erased(self, identity: bytes, numbers: Iterable[bytes]) -> bool:
        """Return whether an account was erased or, without an account, whether a hashed record number is blocked."""
        with self._file.reading() as table:
            asked = "SELECT 1 FROM person WHERE identity = ? AND length(sealed) = 0"
            if table.execute(asked, (identity,)).fetchone() is not None:
                return True
            asked = "SELECT 1 FROM unlinked WHERE mark = ?"
            return not identity and any(table.execute(asked, (one,)).fetchone() for one in numbers)

    def knows(self, identity: bytes) -> bool:
        """Return whether the queue has seen this account."""
        with self._file.reading() as table:
            return (
                table.execute("SELECT 1 FROM person WHERE identity = ?", (identity,)).fetchone() is not None
            )

    def stands(self, record: bytes) -> bytes:
        """Return the actual ledger id for an assigned record id."""
        with self._file.reading() as table:
            found = table.execute("SELECT stands FROM record WHERE record = ?", (record,)).fetchone()
        return record if found is None else bytes(found[0])

    def record(self, record: bytes) -> tuple[bytes, bytes, State | None, list[bytes]] | None:
        """Look up an assigned record id.

        Return its patient, ledger id, batch status and pending encrypted parts, or None.
        """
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
        """Return the patients with pending records who are due and not `busy`, longest waiting first."""
        now_ms = wall_ms()
        asked = "SELECT person FROM queue WHERE after_ms <= ? ORDER BY after_ms, rowid LIMIT ?"
        with self._file.reading() as table:
            rows = table.execute(asked, (now_ms, most + len(busy))).fetchall()
        return [person for (person,) in rows if person not in busy][:most]

    def shares(self, person: bytes) -> list[tuple[int, bytes | None, bytes]]:
        """Return a patient's next pending parts, each as its number, group id and encrypted contents."""
        asked = "SELECT number, batch, sealed FROM share WHERE person = ? ORDER BY number LIMIT ?"
        with self._file.reading() as table:
            return table.execute(asked, (person, BATCH_SHARES_MAX)).fetchall()

    def leave(self, batch: bytes, numbers: Sequence[int]) -> None:
        """Durably assign parts to a group before they are sent to the ledger."""
        with self._file.writing() as table:
            table.executemany(
                "UPDATE share SET batch = ? WHERE number = ?", [(batch, one) for one in numbers]
            )

    def note_run(self, person: bytes, digest: bytes, run: Run) -> None:
        """Durably store an import's progress until `arrived` is called.

        Does nothing if the patient was erased meanwhile.
        """
        same = b"".join(promised + stands for promised, stands in run.same.items())
        with self._file.writing() as table:
            table.execute(
                "INSERT OR REPLACE INTO run SELECT ?1, ?2, ?3, ?4 WHERE EXISTS (SELECT 1 FROM share WHERE person = ?2)",
                (digest, person, same, run.is_done),
            )

    def noted_run(self, digest: bytes) -> Run:
        """Return the stored progress of an import."""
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
        """Durably remove parts that the ledger recorded, or rejected with `code`.

        `same` maps assigned ids to ledger ids.
        """
        with self._file.writing() as table:
            for number in numbers:
                found = table.execute(
                    "SELECT delivery, length(sealed) FROM share WHERE number = ?", (number,)
                ).fetchone()
                if found is None:
                    continue  # The patient was erased meanwhile.
                delivery, size = found
                table.execute("DELETE FROM share WHERE number = ?", (number,))
                table.execute("UPDATE room SET bytes = bytes - ?", (size,))
                table.execute(
                    "UPDATE delivery SET waiting = waiting - 1, height = max(height, ?), "
                    "code = CASE code WHEN '' THEN ? ELSE code END WHERE number = ?",
                    (height, code, delivery),
                )
                if code:  # After a rejection, the reference points to the previous version again.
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
        """Postpone a patient's pending records until `until_ms`."""
        with self._file.writing() as table:
            table.execute("UPDATE queue SET after_ms = ? WHERE person = ?", (until_ms, person))

    def order(self, erasure: bytes, due_ms: int) -> None:
        """Durably schedule an erasure."""
        with self._file.writing() as table:
            table.execute("INSERT OR REPLACE INTO ordered VALUES (?, ?)", (erasure, due_ms))

    def due(self, now_ms: int) -> list[bytes]:
        """Return the scheduled erasures that are due."""
        with self._file.reading() as table:
            rows = table.execute("SELECT erasure FROM ordered WHERE due_ms <= ? LIMIT 100", (now_ms,))
            return [erasure for (erasure,) in rows]

    def settled(self, erasure: bytes) -> None:
        """Remove an erasure from the schedule."""
        with self._file.writing() as table:
            table.execute("DELETE FROM ordered WHERE erasure = ?", (erasure,))

    def sweep(self) -> None:
        """Delete the status of finished batches older than KEPT_MS."""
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
    """Split a column of concatenated record ids."""
    return [joined[start : start + RECORD_BYTES] for start in range(0, len(joined), RECORD_BYTES)]
