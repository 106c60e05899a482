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
from consilium.ingest.queue.assigned_ids import record_key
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
    with read_sqlite(path) as legacy_db:
        if legacy_db.execute("SELECT 1 FROM sqlite_master WHERE name = 'room'").fetchone() is None:
            return  # The earlier release stopped while it created the file.
        for page in _pages(legacy_db, "SELECT identity, sealed FROM person"):
            database.keys.create(database.patient_ref(identity) for identity, _ in page)
            patients = [
                inbox.QueuedPatient(identity, ciphertext and _decrypt(transaction, ciphertext))
                for identity, ciphertext in page
            ]
            inbox.upsert_people(transaction, patients)
            erased_keys = [
                inbox.account_key(database, patient.identity) for patient in patients if not patient.resource
            ]
            transaction.insert_new(ERASED_ACCOUNTS, [{"account": account_key} for account_key in erased_keys])
        for page in _pages(legacy_db, "SELECT mark FROM unlinked"):
            transaction.insert_new(BLOCKED, [{"mark": blocked_hash} for (blocked_hash,) in page])
        for erasure_id, due_ms in legacy_db.execute("SELECT erasure, due_ms FROM ordered"):
            transaction.upsert(SCHEDULED_ERASURES, inbox.erasure_row(transaction, erasure_id, due_ms))
        _load_references(transaction, legacy_db)
        _load_batches(transaction, legacy_db)
        _load_pending(transaction, legacy_db)


def _load_references(transaction: DatabaseTransaction, legacy_db: sqlite3.Connection) -> None:
    database = transaction.database
    query = (
        "SELECT record, person, stands, before, coalesce(key, x'') FROM record "
        "LEFT JOIN delivery ON delivery = delivery.number"
    )
    for page in _pages(legacy_db, query):
        rows = [
            {
                "record": record_key(database, record_id),
                "patient": database.patient_ref(identity),
                "batch": inbox.batch_key(database, idempotency_key),
                "ledger_id": transaction.encrypt(database.patient_ref(identity), ledger_id),
                "earlier": earlier_record_id and record_key(database, earlier_record_id),
            }
            for record_id, identity, ledger_id, earlier_record_id, idempotency_key in page
        ]
        transaction.upsert(RECORDS, rows)
    for page in _pages(legacy_db, "SELECT mark, person, record FROM name"):
        name_rows = [
            {
                "mark": reference_hash,
                "patient": database.patient_ref(identity),
                "record": record_key(database, record_id),
            }
            for reference_hash, identity, record_id in page
        ]
        transaction.upsert(NAMES, name_rows)


def _load_batches(transaction: DatabaseTransaction, legacy_db: sqlite3.Connection) -> None:
    patients_by_batch: dict[int, set[bytes]] = {}
    for batch_number, identity in legacy_db.execute("SELECT delivery, person FROM share"):
        patients_by_batch.setdefault(batch_number, set()).add(identity)
    for page in _pages(legacy_db, "SELECT number, key, records, waiting, height, code, at_ms FROM delivery"):
        batches = []
        for batch_number, key, concatenated_ids, pending_parts, height, code, at_ms in page:
            record_ids = tuple(
                record_id if any(record_id) else None for record_id in _split_ids(concatenated_ids)
            )
            owner_cursors = (
                legacy_db.execute("SELECT person FROM record WHERE record = ?", (record_id,))
                for record_id in record_ids
            )
            patients = patients_by_batch.get(batch_number, set()) | {
                identity for rows in owner_cursors for (identity,) in rows
            }
            batches.append((inbox.State(key, record_ids, pending_parts, height, code), at_ms, patients))
        inbox.insert_batches(transaction, batches)


def _load_pending(transaction: DatabaseTransaction, legacy_db: sqlite3.Connection) -> None:
    query = (
        "SELECT person, batch, sealed, key FROM share JOIN delivery ON delivery = delivery.number "
        "ORDER BY share.number"
    )
    for identity, group_id, ciphertext, key in legacy_db.execute(query):
        contents = _decrypt(transaction, ciphertext)
        _, number = inbox.add_to_totals(transaction, len(contents), 1)
        row = inbox.part_row(
            transaction, identity, number, inbox.batch_key(transaction.database, key), contents
        )
        transaction.insert(PARTS, row | {"group_id": group_id})
        transaction.insert_new(
            LEASES, {"patient": row["patient"], "due_ms": 0, "number": number, "until_ms": 0}
        )
    for digest, identity, id_pairs, is_done in legacy_db.execute(
        "SELECT digest, person, same, is_done FROM run"
    ):
        ids = _split_ids(id_pairs)
        run = inbox.Run(dict(zip(ids[::2], ids[1::2], strict=True)), bool(is_done))
        transaction.upsert(RUNS, inbox.run_row(transaction, identity, digest, run))


def _decrypt(transaction: DatabaseTransaction, ciphertext: bytes) -> bytes:
    try:
        return boxes.unlock(QueueHasher.of(transaction.database).key, ciphertext)
    except Refused:
        raise Refused(
            "receiving.unusable", "the institution's wallet does not decrypt a queued record"
        ) from None


def _pages(legacy_db: sqlite3.Connection, query: str) -> Iterator[list[sqlite3.Row]]:
    rows = legacy_db.execute(query)
    while page := rows.fetchmany(inbox.ROWS_PER_STATEMENT):
        yield page


def _split_ids(concatenated_ids: bytes) -> list[bytes]:
    return [
        concatenated_ids[start : start + RECORD_BYTES]
        for start in range(0, len(concatenated_ids), RECORD_BYTES)
    ]
