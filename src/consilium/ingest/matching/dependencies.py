"""Remember which names a chart's records inherit categories from, and which charts must be classified again.

For example, a result names an order that has not arrived. The import stores a keyed hash of that name. When a sensitive
order with the name arrives, its import finds the hash and queues the chart for `ingest.reclassification`.
"""

from __future__ import annotations

import secrets
from collections.abc import Collection
from typing import Final

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction
from consilium.ingest.matching.tables import DEPENDENCIES, RECLASSIFICATIONS

NAMES_PER_STATEMENT: Final = 500

_ANY_DEPENDENCY: Final = sa.select(DEPENDENCIES.c.name).where(
    DEPENDENCIES.c.patient == sa.bindparam("of", type_=sa.LargeBinary),
    DEPENDENCIES.c.name.in_(sa.bindparam("some", expanding=True, type_=sa.LargeBinary)),
)


def note(transaction: DatabaseTransaction, account: bytes, names: Collection[str]) -> None:
    """Store that some of an account's records inherit the categories of these names."""
    patient_ref = transaction.database.patient_ref(account)
    name_hashes = _hashes(transaction, account, names)
    transaction.insert_new(DEPENDENCIES, [{"patient": patient_ref, "name": name} for name in name_hashes])


def may_have_dependents(transaction: DatabaseTransaction, account: bytes, names: Collection[str]) -> bool:
    """Return whether a record inherits from one of these names. That is unknown while its chart is queued."""
    if list(transaction.rows_of(RECLASSIFICATIONS, account)):
        return True
    name_hashes = _hashes(transaction, account, names)
    patient_ref = transaction.database.patient_ref(account)
    return any(
        transaction.execute(
            _ANY_DEPENDENCY, {"of": patient_ref, "some": name_hashes[start : start + NAMES_PER_STATEMENT]}
        ).first()
        for start in range(0, len(name_hashes), NAMES_PER_STATEMENT)
    )


def queue(transaction: DatabaseTransaction, account: bytes) -> None:
    """Make the gateway classify a chart's records again, even if it is doing so right now."""
    patient_ref = transaction.database.patient_ref(account)
    if transaction.admits(RECLASSIFICATIONS, patient_ref):
        row = {"patient": patient_ref, "due_ms": 0, "request": secrets.token_bytes(8)}
        transaction.upsert(RECLASSIFICATIONS, row | {"account": transaction.encrypt(patient_ref, account)})


def is_queued(database: Database, account: bytes, now_ms: int) -> bool:
    """Return whether a chart is queued, which it remains while a process has claimed it.

    A chart that only an upgrade has queued, which it does without the account, counts only while it is due.
    """
    with database.read() as transaction:
        rows = list(transaction.rows_of(RECLASSIFICATIONS, account))
    return any(row.account is not None or row.due_ms <= now_ms for row in rows)


def queued_among(database: Database, accounts: Collection[bytes]) -> list[bytes]:
    """Return those of some accounts whose charts are queued."""
    with database.read() as transaction:
        queued_refs = set(transaction.execute(sa.select(RECLASSIFICATIONS.c.patient)).scalars())
    return [account for account in accounts if database.patient_ref(account) in queued_refs]


def claim(database: Database, account: bytes, now_ms: int, duration_ms: int) -> bytes | None:
    """Claim a chart that is queued and that no other process has claimed, and return its request."""
    is_free = (RECLASSIFICATIONS.c.patient == database.patient_ref(account)) & (
        RECLASSIFICATIONS.c.due_ms <= now_ms
    )
    with database.write() as transaction:
        request = transaction.execute(sa.select(RECLASSIFICATIONS.c.request).where(is_free)).scalar()
        update = RECLASSIFICATIONS.update().where(is_free).values(due_ms=now_ms + duration_ms)
        return request if request is not None and transaction.execute(update).rowcount else None


def finish(database: Database, account: bytes, request: bytes) -> None:
    """Take a chart off the queue, unless it has been queued again since this request."""
    is_chart = RECLASSIFICATIONS.c.patient == database.patient_ref(account)
    with database.write() as transaction:
        transaction.execute(
            RECLASSIFICATIONS.delete().where(is_chart, RECLASSIFICATIONS.c.request == request)
        )


def _hashes(transaction: DatabaseTransaction, account: bytes, names: Collection[str]) -> list[bytes]:
    return [transaction.database.lookup("intake.dependency", account, name) for name in names]
