"""Erase a patient from the ingestion queue.

An erased patient is never imported again automatically. A keyed hash of their account blocks that, and so do keyed
hashes of their record numbers and source references, which are not linked to the account.
"""

from __future__ import annotations

from typing import Final, NamedTuple

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue import inbox
from consilium.ingest.queue.assigned_ids import record_key
from consilium.ingest.queue.contents import QueueHasher
from consilium.ingest.queue.tables import (
    BATCHES,
    BLOCKED,
    ERASED_ACCOUNTS,
    LEASES,
    MEMBERS,
    NAMES,
    PARTS,
    PEOPLE,
    RECORDS,
    RUNS,
    SCHEMA,
)

ERASED: Final = "erasure.erased"


class ErasureReport(NamedTuple):
    """What an erasure removed: whether the import journal knew the patient, the number of imports, and whether there
    was a managed wallet.

    If the wallet is a file outside the database, `file_mark` identifies its name (`wallet_file_mark`).
    """

    person: bool = False
    imports: int = 0
    wallet: bool = False
    file_mark: bytes = b""


def wallet_file_mark(database: Database, identity: bytes, patient_key: str) -> bytes:
    """Return the keyed hash that identifies an erased account's wallet file, which is named after `patient_key`."""
    return database.lookup("queue.wallet file", identity, patient_key)


def stop_ingestion(database: Database, identity: bytes) -> None:
    """Delete an erased patient's pending records and Patient resource, and reject further ones. It is idempotent.

    This keeps the link between the account and the person, which an institution needs while its legal hold applies.
    """
    database.prepare(SCHEMA)
    patient = database.patient_ref(identity)
    with database.write() as transaction:
        _drop_pending(transaction, identity)
        if transaction.execute(PEOPLE.select().where(PEOPLE.c.patient == patient)).first() is not None:
            inbox.upsert_people(transaction, [inbox.QueuedPatient(identity, b"")])


@SCHEMA.before_erasure
def prepare_erasure(transaction: DatabaseTransaction, identity: bytes) -> None:
    """Block a patient whose rows are about to be deleted, and remove them from shared batches. It is idempotent."""
    database = transaction.database
    patient = database.patient_ref(identity)
    _drop_pending(transaction, identity)
    _leave_shared_batches(transaction, patient)
    if (
        database.keys.of_patient(patient) is not None
    ):  # Without the key, only unreadable copies of rows remain.
        journal = IntakeJournal(database, is_prepared=True)
        known_patient, import_count = journal.find_person(identity), journal.count_imports(identity)
        has_wallet = ManagedWallets(database, is_prepared=True).of_account(identity) is not None
        if known_patient is not None or import_count or has_wallet:
            file_hash = (
                b""
                if known_patient is None or has_wallet
                else wallet_file_mark(database, identity, known_patient.person)
            )
            _set_report(
                transaction,
                identity,
                ErasureReport(known_patient is not None, import_count, has_wallet, file_hash),
            )
    transaction.insert_new(
        BLOCKED, [{"mark": blocked_hash} for blocked_hash in identifier_hashes(transaction, identity)]
    )


def identifier_hashes(transaction: DatabaseTransaction, identity: bytes) -> list[bytes]:
    """Return the sorted keyed hashes of a patient's source references and record numbers."""
    database = transaction.database
    patient = database.patient_ref(identity)
    hashes = set(transaction.execute(sa.select(NAMES.c.mark).where(NAMES.c.patient == patient)).scalars())
    if database.keys.of_patient(patient) is not None:
        known_patient = IntakeJournal(database, is_prepared=True).find_person(identity)
        hashes.update(
            map(QueueHasher.of(database).hash_patient_key, known_patient.keys if known_patient else ())
        )
    return sorted(hashes)


def report_of(database: Database, identity: bytes) -> ErasureReport:
    """Return the report of what an account's erasure removed. The report is empty after `forget_report` was called."""
    query = sa.select(ERASED_ACCOUNTS.c.report).where(
        ERASED_ACCOUNTS.c.account == inbox.account_key(database, identity)
    )
    with database.read() as transaction:
        packed_report = transaction.execute(query).scalar()
        return ErasureReport() if packed_report is None else transaction.unpack(packed_report, ErasureReport)


def forget_report(database: Database, identity: bytes) -> None:
    """Delete the report of an account's erasure."""
    with database.write() as transaction:
        _set_report(transaction, identity, None)


def _set_report(transaction: DatabaseTransaction, identity: bytes, report: ErasureReport | None) -> None:
    account = inbox.account_key(transaction.database, identity)
    packed_report = None if report is None else transaction.pack(None, report)
    transaction.upsert(ERASED_ACCOUNTS, {"account": account, "report": packed_report})


def _drop_pending(transaction: DatabaseTransaction, identity: bytes) -> None:
    """List the account as erased, delete its pending parts, and mark their batches as rejected."""
    database = transaction.database
    patient = database.patient_ref(identity)
    transaction.insert_new(ERASED_ACCOUNTS, {"account": inbox.account_key(database, identity)})
    pending_query = (
        sa.select(PARTS.c.number).where(PARTS.c.patient == patient).limit(inbox.ROWS_PER_STATEMENT)
    )
    while part_numbers := transaction.execute(pending_query).scalars().all():
        inbox.remove_parts(transaction, patient, part_numbers, 0, ERASED)
    for table in (LEASES, RUNS):
        transaction.execute(table.delete().where(table.c.patient == patient))


def _leave_shared_batches(transaction: DatabaseTransaction, patient: PatientRef) -> None:
    """Delete the finished batches that the patient shares with others, and remove their ids from pending ones."""
    database = transaction.database
    shared_batches_query = (
        BATCHES.select().join(MEMBERS, MEMBERS.c.batch == BATCHES.c.key).where(MEMBERS.c.patient == patient)
    )
    batches = transaction.execute(shared_batches_query).all()
    records_query = sa.select(RECORDS.c.record).where(RECORDS.c.patient == patient)
    patient_record_keys = (
        set(transaction.execute(records_query).scalars())
        if any(batch.waiting for batch in batches)
        else set()
    )
    for batch in batches:
        if not batch.waiting:
            inbox.delete_batches(transaction, [batch.key])
            continue
        idempotency_key, record_ids = transaction.unpack(batch.ids, inbox.BatchIds)
        remaining_ids = [
            None if record_id is None or record_key(database, record_id) in patient_record_keys else record_id
            for record_id in record_ids
        ]
        update = BATCHES.update().where(BATCHES.c.key == batch.key)
        transaction.execute(update, {"ids": transaction.pack(None, (idempotency_key, remaining_ids))})
