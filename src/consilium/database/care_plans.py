"""The store of the patients whose care plans and preventive care the institution follows.

The plans themselves are records in the chart. The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from typing import Any, Final

import msgspec
import sqlalchemy as sa

from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column

SCHEMA: Final = StoreSchema("care_plans")
PATIENTS: Final = SCHEMA.table(
    "patients",
    patient_column(primary_key=True),
    sa.Column("has_plan", sa.Boolean, nullable=False),
    sa.Column("check_ms", sa.BigInteger, nullable=False, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
    sa.Index("ix_care_plans_patients_has_plan", "has_plan", "patient"),
)
"""One row for each followed patient. `check_ms` is the time at which the gateway next looks for reminders to send."""


class FollowUp(msgspec.Struct, frozen=True):
    """What the institution follows for one patient.

    Attributes:
        has_screening: Whether the patient gets reminders of screening and vaccinations.
        awaited_record: The record of the plan that was written last. The next check waits until the ledger has it.
        changed_ms: When staff last changed a plan or the reminders.
        reminded_through: The last day whose reminders have been sent.
        announced_proposals: The ids of the proposals of which the patient was notified, and which the chart lacked at
            the last check. An erased proposal stays here, so that it is not announced again.
    """

    patient: bytes
    has_plan: bool = False
    has_screening: bool = False
    awaited_record: bytes = b""
    changed_ms: int = 0
    reminded_through: date = date.min
    announced_proposals: tuple[str, ...] = ()


@SCHEMA.migration
def _index_patients_with_plans(operations: object, transaction: DatabaseTransaction) -> None:
    transaction.rebuild_indexes(PATIENTS, "has_plan")


@SCHEMA.after_restore
def _warn_of_newer_plans(_: DatabaseTransaction, has_journal: bool) -> list[str]:
    warning = (
        "A care plan that began after the backup has no reminders and is not on the worklist until staff open "
        "Care plan in that patient's chart. They must also repeat any change to reminders of screening."
    )
    return [] if has_journal else [warning]


def find(database: Database, patient: bytes) -> FollowUp:
    """Return a patient's follow-up, which is empty if the institution follows nothing."""
    with database.read() as transaction:
        rows = list(transaction.rows_of(PATIENTS, patient))
        return transaction.unpack(rows[0].value, FollowUp) if rows else FollowUp(patient)


def change(database: Database, patient: bytes, now_ms: int, **changes: Any) -> None:
    """Change a follow-up on behalf of staff, and make its check due."""
    with database.write() as transaction:
        if not transaction.admits(PATIENTS, database.patient_ref(patient)):
            return
        follow_up = msgspec.structs.replace(find(database, patient), changed_ms=now_ms, **changes)
        _save(transaction, follow_up, now_ms)


def reschedule(database: Database, checked: FollowUp, result: FollowUp | None, check_ms: int) -> None:
    """Store the result of a check, or delete the follow-up if it is None.

    If staff or an erasure have changed the follow-up since it was checked, nothing is stored.
    """
    with database.write() as transaction:
        if find(database, checked.patient) != checked:
            return
        if result is None:
            transaction.execute(
                PATIENTS.delete().where(PATIENTS.c.patient == database.patient_ref(checked.patient))
            )
        else:
            _save(transaction, result, check_ms)


def check_at(transaction: DatabaseTransaction, patient: bytes, check_ms: int) -> None:
    """Set the time of a patient's next check, if the institution follows the patient."""
    is_patient = PATIENTS.c.patient == transaction.database.patient_ref(patient)
    transaction.execute(PATIENTS.update().where(is_patient).values(check_ms=check_ms))


def with_plans(database: Database, offset: int, limit: int) -> list[FollowUp]:
    """Return a page of the patients who have a plan, in a stable order."""
    query = PATIENTS.select().where(PATIENTS.c.has_plan).order_by(PATIENTS.c.patient)
    return _follow_ups(database, query.offset(offset).limit(limit))


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield a patient's follow-up for their export."""
    for row in transaction.rows_of(PATIENTS, patient):
        follow_up = transaction.unpack(row.value, FollowUp)
        yield "reminders", {"care_plans": follow_up.has_plan, "screening": follow_up.has_screening}


def _follow_ups(database: Database, query: sa.Executable) -> list[FollowUp]:
    with database.read() as transaction:
        return [transaction.unpack(row.value, FollowUp) for row in transaction.execute(query).all()]


def _save(transaction: DatabaseTransaction, follow_up: FollowUp, check_ms: int) -> None:
    owner = transaction.database.patient_ref(follow_up.patient)
    row = {"patient": owner, "has_plan": follow_up.has_plan, "check_ms": check_ms}
    transaction.upsert(PATIENTS, {**row, "value": transaction.pack(owner, follow_up)})
