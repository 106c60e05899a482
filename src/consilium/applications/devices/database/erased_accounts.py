"""Track patients who are erased on the ledger but whose rows are still in this database.

A legal hold keeps a patient's old readings, and an erasure does not reach a separate database. The gateway must not
store new readings in either case, even if it later loses its connection to the network.
"""

from __future__ import annotations

from collections.abc import Collection
from functools import cache
from typing import TYPE_CHECKING

from consilium.applications.devices.database.assignments import ERASED, bindings_by_device, person_of
from consilium.applications.devices.database.device_names import senders_of
from consilium.applications.devices.database.sql import sa, tables
from consilium.applications.devices.model.readings import Names

if TYPE_CHECKING:
    from consilium.database import DatabaseTransaction, PatientRef


def unmarked_patients(transaction: DatabaseTransaction, senders: Collection[Names]) -> list[bytes]:
    """Return the present and former patients of these devices who are not known to be erased."""
    bindings = bindings_by_device(transaction, set(senders_of(transaction, senders).values()))
    patients = {binding.person for device_bindings in bindings.values() for binding in device_bindings} - {
        ERASED
    }
    return sorted(patients - erased_among(transaction, patients))


def erased_among(transaction: DatabaseTransaction, patients: Collection[bytes]) -> set[bytes]:
    """Return those of the patients who are marked as erased."""
    patient_ids_by_ref = {person_of(transaction, patient_id): patient_id for patient_id in patients}
    erased_rows = transaction.execute(_select_erased(), {"people": list(patient_ids_by_ref)})
    return {patient_ids_by_ref[reference] for reference in erased_rows.scalars()}


@cache
def _select_erased() -> sa.Executable:
    columns = tables.PATIENTS.c
    return sa.select(columns.patient).where(
        columns.patient.in_(sa.bindparam("people", expanding=True)), columns.is_erased
    )


def identities_of(transaction: DatabaseTransaction, patient_refs: Collection[PatientRef]) -> list[bytes]:
    """Return the ledger ids of registered patients."""
    columns = tables.PATIENTS.c
    rows = transaction.execute(sa.select(columns.identity).where(columns.patient.in_(patient_refs)))
    return [transaction.decrypt(encrypted_id) for encrypted_id in rows.scalars()]


def mark_erased(transaction: DatabaseTransaction, patients: Collection[bytes]) -> None:
    """Mark patients as erased."""
    references = [person_of(transaction, patient_id) for patient_id in patients]
    update = tables.PATIENTS.update().where(tables.PATIENTS.c.patient.in_(references))
    transaction.execute(update.values(is_erased=True))
