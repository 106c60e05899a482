"""Import `receiving.sqlite`, the ingestion queue of release ef180154."""

from __future__ import annotations

import sqlite3
from collections.abc import Iterator
from pathlib import Path
from typing import Final

from consilium.client.crypto import boxes
from consilium.config.loader import Config
from consilium.database import DatabaseTransaction, read_sqlite
from consilium.ingest.queue import inbox
from consilium.ingest.queue.contents import QueueHasher
from consilium.ingest.queue.tables import (
    BLOCKED,
    ERASED_ACCOUNTS,
    LEASES,
    NAMES,
    PARTS,
    RECORDS,
    RUNS,
    SCHEDULED_ERASURES,
)
from consilium.ledger.errors import Refused

INBOX_FILE: Final = "receiving.sqlite"
RECORD_BYTES: Final = 16


def paths(config: Config) -> list[Path]:
    """Return the queue's path."""
    return [config.folder / INBOX_FILE]


def load(transaction: DatabaseTransaction, path: Path) -> None:
    """Import the queue's patients, references, batches and pending records."""
    database = transaction.database
    with read_sqlite(path) as old:
        if old.execute("SELECT 1 FROM sqlite_master WHERE name = 'room'").fetchone() is None:
            return  # The earlier release stopped while it created the file.
        for page in _pages(old, "SELECT identity, sealed FROM person"):
            database.keys.create(database.patient_ref(identity) for identity, _ in page)
            people = [
                inbox.QueuedPatient(one, sealed and _decrypt(transaction, sealed)) for one, sealed in page
            ]
            inbox.upsert_people(transaction, people)
            erased = [inbox.account_key(database, one.identity) for one in people if not one.resource]
            transaction.insert_new(ERASED_ACCOUNTS, [{"account": one} for one in erased])
        for page in _pages(old, "SELECT mark FROM unlinked"):
            transaction.insert_new(BLOCKED, [{"mark": mark} for (mark,) in page])
        for erasure, due_ms in old.execute("SELECT erasure, due_ms FROM ordered"):
            transaction.upsert(SCHEDULED_ERASURES, inbox.erasure_row(transaction, erasure, due_ms))
        _load_references(transaction, old)
        _load_batches(transaction, old)
        _load_pending(transaction, old)


def _load_references(transaction: DatabaseTransaction, old: sqlite3.Connection) -> None:
    database = transaction.database
    query = (
        "SELECT record, person, stands, before, coalesce(key, x'') FROM record "
        "LEFT JOIN delivery ON delivery = delivery.number"
    )
    for page in _pages(old, query):
        rows = [
            {
                "record": inbox.record_key(database, record),
                "patient": database.patient_ref(person),
                "batch": inbox.batch_key(database, key),
                "ledger_id": transaction.encrypt(database.patient_ref(person), ledger_id),
                "earlier": earlier and inbox.record_key(database, earlier),
            }
            for record, person, ledger_id, earlier, key in page
        ]
        transaction.upsert(RECORDS, rows)
    for page in _pages(old, "SELECT mark, person, record FROM name"):
        names = [
            {
                "mark": mark,
                "patient": database.patient_ref(person),
                "record": inbox.record_key(database, record),
            }
            for mark, person, record in page
        ]
        transaction.upsert(NAMES, names)


def _load_batches(transaction: DatabaseTransaction, old: sqlite3.Connection) -> None:
    pending: dict[int, set[bytes]] = {}
    for number, person in old.execute("SELECT delivery, person FROM share"):
        pending.setdefault(number, set()).add(person)
    for page in _pages(old, "SELECT number, key, records, waiting, height, code, at_ms FROM delivery"):
        batches = []
        for number, key, joined, waiting, height, code, at_ms in page:
            records = tuple(one if any(one) else None for one in _ids_in(joined))
            owners = (old.execute("SELECT person FROM record WHERE record = ?", (one,)) for one in records)
            patients = pending.get(number, set()) | {person for rows in owners for (person,) in rows}
            batches.append((inbox.State(key, records, waiting, height, code), at_ms, patients))
        inbox.insert_batches(transaction, batches)


def _load_pending(transaction: DatabaseTransaction, old: sqlite3.Connection) -> None:
    query = (
        "SELECT person, batch, sealed, key FROM share JOIN delivery ON delivery = delivery.number "
        "ORDER BY share.number"
    )
    for person, group, sealed, key in old.execute(query):
        contents = _decrypt(transaction, sealed)
        _, number = inbox.add_to_totals(transaction, len(contents), 1)
        row = inbox.part_row(
            transaction, person, number, inbox.batch_key(transaction.database, key), contents
        )
        transaction.insert(PARTS, row | {"group_id": group})
        transaction.insert_new(
            LEASES, {"patient": row["patient"], "due_ms": 0, "number": number, "until_ms": 0}
        )
    for digest, person, same, is_done in old.execute("SELECT digest, person, same, is_done FROM run"):
        ids = _ids_in(same)
        run = inbox.Run(dict(zip(ids[::2], ids[1::2], strict=True)), bool(is_done))
        transaction.upsert(RUNS, inbox.run_row(transaction, person, digest, run))


def _decrypt(transaction: DatabaseTransaction, sealed: bytes) -> bytes:
    try:
        return boxes.unlock(QueueHasher.of(transaction.database).key, sealed)
    except Refused:
        raise Refused(
            "receiving.unusable", "the institution's wallet does not decrypt a queued record"
        ) from None


def _pages(old: sqlite3.Connection, query: str) -> Iterator[list[sqlite3.Row]]:
    rows = old.execute(query)
    while page := rows.fetchmany(inbox.ROWS_PER_STATEMENT):
        yield page


def _ids_in(joined: bytes) -> list[bytes]:
    return [joined[start : start + RECORD_BYTES] for start in range(0, len(joined), RECORD_BYTES)]
