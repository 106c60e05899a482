"""Leases that let exactly one process record each patient's pending batches.

A process renews the leases of the patients that it is recording. If it dies, they expire and another process
continues. Every write that leads to a ledger transaction checks the lease in the same database transaction, so a
process that was only frozen cannot record anything twice, whatever the clocks say.

A lease's number is its fencing token. It changes whenever parts are finished, so a frozen process cannot continue its
old work if it gets the lease back for a later batch.
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from typing import Final

import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction, PatientRef, queued_patients
from consilium.database.leases import LeaseTable, new_holder
from consilium.ingest.queue.tables import IMPORT_LEASES, LEASES
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

LEASE_MS: Final = 10_000
RECORDERS: Final = LeaseTable(LEASES, LEASE_MS, keeps_rows=True)
IMPORTS: Final = LeaseTable(IMPORT_LEASES, LEASE_MS)

_IS_AVAILABLE: Final = (
    (LEASES.c.due_ms <= sa.bindparam("now_ms", type_=sa.BigInteger))
    & RECORDERS.is_available
    & LEASES.c.patient.not_in(sa.select(IMPORT_LEASES.c.patient).where(IMPORTS.is_live))
)
_AVAILABLE: Final = (
    sa.select(LEASES.c.patient)
    .where(_IS_AVAILABLE)
    .order_by(LEASES.c.due_ms, LEASES.c.number)
    .limit(sa.bindparam("most", type_=sa.Integer))
)
_URGENT: Final = (
    sa.select(LEASES.c.patient)
    .join(queued_patients.PATIENTS, queued_patients.PATIENTS.c.patient == LEASES.c.patient)
    .where(_IS_AVAILABLE, queued_patients.PATIENTS.c.priority <= queued_patients.CRITICAL)
    .order_by(queued_patients.PATIENTS.c.priority, LEASES.c.number)
    .limit(sa.bindparam("most", type_=sa.Integer))
)
UNSORTED_MAX: Final = 8
"""So few patients start at almost the same time, so that their order does not matter."""
_LEASE: Final = LEASES.select().where(LEASES.c.patient == sa.bindparam("of"))
_UPDATE: Final = LEASES.update().where(LEASES.c.patient == sa.bindparam("of"))
_CLAIM: Final = _UPDATE.where(_IS_AVAILABLE)
_DELETE: Final = LEASES.delete().where(LEASES.c.patient == sa.bindparam("of"))
_UPDATE_OWN: Final = _UPDATE.where(LEASES.c.holder == sa.bindparam("me"))


class Leases:
    """One process's leases. Methods are thread-safe, block, and raise Refused `database.*`.

    Attributes:
        holder: The random id of this process. A gateway shares it with its recorder process.
        is_recording: Whether this process records batches. If so, it gets the first lease on those that it accepts.
    """

    def __init__(self, database: Database) -> None:
        self._database = database
        self.holder = new_holder().encode()
        self.is_recording = False
        self._claimed_numbers: dict[PatientRef, int] = {}
        """The numbers of the leases under which this process is recording."""

    def first_lease(self, patient: PatientRef, part_number: int) -> dict[str, object]:
        """Return the initial lease row for a patient who has only one queued batch part, with sequence number
        `part_number`.
        """
        lease = (
            RECORDERS.columns(self.holder) if self.is_recording else {"holder": self.holder, "until_ms": 0}
        )
        return {"patient": patient, "due_ms": 0, "number": part_number, **lease}

    def available(self, busy_patients: Collection[PatientRef], limit: int) -> list[PatientRef]:
        """Return the due patients who are neither `busy_patients` nor leased to another process.

        If more than a few wait, those with a restriction come first, then those with a critical result, and then
        those who have waited longest.
        """
        values = {**RECORDERS.parameters(self.holder), "most": limit + len(busy_patients) + 1}
        with self._database.read() as transaction:
            patients = transaction.execute(_AVAILABLE, values).scalars().all()
            if sum(patient not in busy_patients for patient in patients) > min(limit, UNSORTED_MAX):
                patients = [*transaction.execute(_URGENT, values).scalars(), *patients]
        return [patient for patient in dict.fromkeys(patients) if patient not in busy_patients][:limit]

    def count_routine(self, patients: Sequence[PatientRef]) -> int:
        """Return how many of these patients have only routine results in the queue."""
        with self._database.read() as transaction:
            return queued_patients.count_routine(transaction, patients)

    def has_urgent(self, busy_patients: Collection[PatientRef]) -> bool:
        """Return whether a restriction or a critical result waits to be started."""
        values = {**RECORDERS.parameters(self.holder), "most": len(busy_patients) + 1}
        with self._database.read() as transaction:
            return bool(set(transaction.execute(_URGENT, values).scalars()).difference(busy_patients))

    def claim(self, patient: PatientRef) -> bool:
        """Take a patient's lease. Return False if another process was faster or nothing is pending."""
        with self._database.read() as transaction:
            lease = transaction.execute(_LEASE, {"of": patient}).first()
        if lease is not None and lease.holder == self.holder and lease.until_ms > wall_ms() + LEASE_MS // 2:
            self._claimed_numbers[patient] = lease.number
            return True
        with self._database.write() as transaction:
            values = RECORDERS.parameters(self.holder) | RECORDERS.columns(self.holder)
            if not transaction.execute(_CLAIM, {"of": patient, **values}).rowcount:
                return False
            self._claimed_numbers[patient] = transaction.execute(_LEASE, {"of": patient}).one().number
        return True

    def require(self, transaction: DatabaseTransaction, patient: PatientRef) -> None:
        """Raise Refused `receiving.taken_over` unless this process still has the lease that it claimed."""
        lease = transaction.execute(_LEASE, {"of": patient}).first()
        if lease is None or (lease.holder, lease.number) != (self.holder, self._claimed_numbers.get(patient)):
            raise Refused("receiving.taken_over")

    def require_no_import(self, transaction: DatabaseTransaction, patient: PatientRef) -> None:
        """Raise Refused `receiving.taken_over` if a file import has leased the patient's chart."""
        if IMPORTS.holder_of(transaction, patient) is not None:
            raise Refused("receiving.taken_over", "a file import is changing the patient's chart")

    def finish(self, transaction: DatabaseTransaction, patient: PatientRef, next_number: int | None) -> None:
        """Finish recording under a patient's lease. `next_number` is the sequence number of the patient's next queued
        batch part, or None to delete the lease.
        """
        if next_number is None:
            transaction.execute(_DELETE, {"of": patient})
        else:
            transaction.execute(_UPDATE, {"of": patient, "number": next_number})
        self._claimed_numbers.pop(patient, None)

    def renew(self, patients: Collection[PatientRef]) -> None:
        """Extend those of the patients' leases that this process holds."""
        RECORDERS.renew(self._database, patients, self.holder)

    def transfer(self, transaction: DatabaseTransaction, patient: PatientRef, holder_id: bytes) -> None:
        """Give a patient's lease to another process."""
        transaction.execute(_UPDATE, {"of": patient, **RECORDERS.columns(holder_id)})

    def postpone(self, patient: PatientRef, until_ms: int) -> None:
        """Postpone a patient's pending records until `until_ms`. Any process may then take the lease."""
        self._claimed_numbers.pop(patient, None)
        with self._database.write() as transaction:
            values = {"of": patient, "me": self.holder, "due_ms": until_ms, "until_ms": until_ms}
            transaction.execute(_UPDATE_OWN, values)

    def release_all(self) -> None:
        """Give up this process's leases, so that others need not wait for them to expire."""
        RECORDERS.release_all(self._database, self.holder)
