"""What the gateway must do for the patients whose records wait in the ingestion queue, and who has seen those records.

A patient's rows end with her last queued part. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable, Sequence
from typing import Any, Final, NamedTuple

import sqlalchemy as sa

from consilium.database import inbox
from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.keys import PatientRef
from consilium.database.schema import StoreSchema, patient_column

RESTRICTION, CRITICAL, LIVE, HISTORY, ROUTINE = range(5)
"""The priorities of a queued part. A patient has the lowest of her parts' values, and only `ROUTINE` ones may wait."""
GATHER_MS: Final = 3_000
"""How long routine results may wait, so that they share blocks."""
NOTICE_AFTER_MS: Final = 1_500
"""A part that the ledger records sooner than this needs no notices of its own."""
ROUTINE_NOTICE_AFTER_MS: Final = 15_000
"""The same time for routine results and large batches. Their previews would slow down a recorder that is only busy."""

SCHEMA: Final = StoreSchema("queued_patients")
PATIENTS: Final = SCHEMA.table(
    "patients",
    patient_column(primary_key=True),
    sa.Column("priority", sa.Integer, nullable=False, index=True),
    sa.Column("due_ms", sa.BigInteger, index=True),  # NULL while no part waits for its notices
    sa.Column(
        "critical_ms", sa.BigInteger, index=True
    ),  # since when a critical result has waited for its notices
    sa.Column("handled_part", sa.BigInteger, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
READERS: Final = SCHEMA.table(
    "readers",
    patient_column(primary_key=True),
    sa.Column("reader", sa.LargeBinary, primary_key=True),  # a keyed hash
    sa.Column("value", sa.LargeBinary, nullable=False),
    retainable=False,
)
_OWNER: Final = sa.bindparam("of", type_=sa.LargeBinary)
_ROWS: Final = PATIENTS.select().where(PATIENTS.c.patient.in_(sa.bindparam("some", expanding=True)))
_DELETIONS: Final = [table.delete().where(table.c.patient == _OWNER) for table in (PATIENTS, READERS)]
_ROWS_PER_QUERY: Final = 500


class Reader(NamedTuple):
    """A staff member who has seen a patient's queued parts up to the number `last_part`."""

    person: bytes
    last_part: int


def note_accepted(
    transaction: DatabaseTransaction,
    parts: Iterable[tuple[bytes, int]],
    now_ms: int,
    *,
    is_unhurried: bool = False,
) -> None:
    """Note new parts, each given by its account and its priority. A history gives no notices before it is recorded."""
    parts_by_owner: dict[PatientRef, tuple[bytes, set[int]]] = {}
    for account, priority in parts:
        parts_by_owner.setdefault(transaction.database.patient_ref(account), (account, set()))[1].add(
            priority
        )
    owners, stored_rows, rows = list(parts_by_owner), dict[PatientRef, dict[str, Any]](), []
    for start in range(0, len(owners), _ROWS_PER_QUERY):
        found_rows = transaction.execute(_ROWS, {"some": owners[start : start + _ROWS_PER_QUERY]}).all()
        stored_rows |= {row.patient: row._asdict() for row in found_rows}
    for owner, (account, priorities) in parts_by_owner.items():
        stored = stored_rows.get(owner)
        row = dict(stored) if stored else _new_row(transaction, owner, account)
        row["priority"] = min(*priorities, row["priority"])
        if priorities != {HISTORY}:
            may_wait = min(priorities) >= (LIVE if is_unhurried else HISTORY)
            due_ms = now_ms + (ROUTINE_NOTICE_AFTER_MS if may_wait else NOTICE_AFTER_MS)
            row["due_ms"] = min(due_ms, row["due_ms"] or due_ms)
        if CRITICAL in priorities:
            row["critical_ms"] = row["critical_ms"] or now_ms
        if row != stored:
            rows.append(row)
    transaction.upsert(PATIENTS, rows)


def _new_row(transaction: DatabaseTransaction, owner: PatientRef, account: bytes) -> dict[str, Any]:
    return {
        "patient": owner,
        "priority": ROUTINE,
        "due_ms": None,
        "critical_ms": None,
        "handled_part": 0,
        "value": transaction.encrypt(owner, account),
    }


def has_queued_parts(transaction: DatabaseTransaction, account: bytes) -> bool:
    """Return whether any of a patient's records wait in the queue."""
    owner = transaction.database.patient_ref(account)
    return transaction.execute(_ROWS, {"some": [owner]}).first() is not None


def awaits_first_notices(database: Database, account: bytes) -> bool:
    """Return whether a patient's queued parts are not urgent, and none has given its notices from the queue."""
    with database.read() as transaction:
        row = transaction.execute(_ROWS, {"some": [database.patient_ref(account)]}).first()
    return row is not None and row.priority > CRITICAL and not row.handled_part


def count_routine(transaction: DatabaseTransaction, owners: Sequence[PatientRef]) -> int:
    """Return how many of these patients have only routine parts in the queue."""
    return sum(row.priority == ROUTINE for row in transaction.execute(_ROWS, {"some": owners}))


def note_handled(transaction: DatabaseTransaction, account: bytes, part: int, due_ms: int | None) -> None:
    """Store that the parts up to a number have given their notices. `due_ms` is set if later parts wait."""
    values = {"handled_part": part, "due_ms": due_ms, **({"critical_ms": None} if due_ms is None else {})}
    is_patient = PATIENTS.c.patient == transaction.database.patient_ref(account)
    transaction.execute(PATIENTS.update().where(is_patient).values(values))


def warn_of_critical_result(transaction: DatabaseTransaction, account: bytes, now_ms: int) -> None:
    """Open an item for all clinicians if a critical result waits in a queue that is too large to preview."""
    is_patient = PATIENTS.c.patient == transaction.database.patient_ref(account)
    if critical_ms := transaction.execute(sa.select(PATIENTS.c.critical_ms).where(is_patient)).scalar():
        title = "The chart cannot show the newest results, and one may be critical. Telephone the laboratory"
        parts = (inbox.Part(title, time_ms=critical_ms, is_critical=True),)
        item = inbox.Item(account, f"unseen critical {critical_ms}", "result", parts, is_responsible=True)
        inbox.add(transaction, item, now_ms)
        transaction.execute(PATIENTS.update().where(is_patient).values(critical_ms=None))


def note_reader(transaction: DatabaseTransaction, account: bytes, reader: Reader) -> None:
    """Remember who has seen queued records, unless the queue has recorded them in the meantime."""
    owner = transaction.database.patient_ref(account)
    if transaction.execute(_ROWS, {"some": [owner]}).first() is not None:
        key = transaction.database.lookup("queued.reader", reader.person)
        transaction.upsert(
            READERS, {"patient": owner, "reader": key, "value": transaction.pack(owner, reader)}
        )


def tell_readers(
    transaction: DatabaseTransaction, account: bytes, part: int, record_ids: Collection[bytes], now_ms: int
) -> None:
    """Tell those who have seen a part, in a chart or in their inbox, that the ledger has refused it."""
    readers = (transaction.unpack(row.value, Reader) for row in transaction.rows_of(READERS, account))
    audiences = {(reader.person, "") for reader in readers if reader.last_part >= part}
    audiences |= {
        (item.clinician, item.team)
        for item in inbox.of_patient(transaction, account)
        if item.state != "waiting"
        and any(notice.record in record_ids for notice in item.parts if notice.record)
    }
    # The notice names no content, because it cannot know what each reader was allowed to see.
    parts = (inbox.Part("A new record has left the chart, and waits in the review queue", time_ms=now_ms),)
    for clinician, team in sorted(audiences):
        name = f"not recorded {part} {clinician.hex() or team}"
        inbox.add(transaction, inbox.Item(account, name, "not-recorded", parts, b"", clinician, team), now_ms)


def forget(transaction: DatabaseTransaction, owner: PatientRef) -> None:
    """Delete the rows of a patient whose queue is empty."""
    for deletion in _DELETIONS:
        transaction.execute(deletion, {"of": owner})
