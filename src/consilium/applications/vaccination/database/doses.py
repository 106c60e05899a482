"""Read and write the stored doses and VXU acknowledgments. Each function runs inside the caller's transaction."""

from __future__ import annotations

import sqlalchemy as sa

from consilium.applications.vaccination.database.schema import DOSES, MESSAGES
from consilium.applications.vaccination.model.dose import Dose, State
from consilium.applications.vaccination.model.entry import Vaccination
from consilium.contracts.api import about_key
from consilium.database import Database, DatabaseTransaction


def id_of(database: Database, account: bytes, vaccination: Vaccination) -> bytes:
    """Return a dose's 16-byte id. A patient has one dose for each day and set of target diseases."""
    illness_keys = vaccination.illnesses or (str(vaccination.codes[0]),)
    return database.lookup("vaccination.dose", account, vaccination.day.isoformat(), *illness_keys)


def certificate_lookup_key(database: Database, subject: bytes) -> bytes:
    """Return the keyed hash that indexes a certificate's rows. `subject` is the subject of its ledger events."""
    return database.lookup("vaccination.certificate", subject)


def get(transaction: DatabaseTransaction, dose_id: bytes) -> Dose | None:
    """Return a dose, or None if it is unknown."""
    return next(iter(_select(transaction, DOSES.select().where(DOSES.c.id == dose_id))), None)


def put(transaction: DatabaseTransaction, dose: Dose) -> None:
    """Insert or replace a dose."""
    database, certificate = transaction.database, dose.certificate
    patient = database.patient_ref(dose.account)
    row = {
        "id": id_of(database, dose.account, dose.vaccination),
        "patient": patient,
        "state": "outdated" if dose.is_outdated and dose.state == "certified" else dose.state,
        "changed_ms": dose.changed_ms,
        "certificate": certificate and certificate_lookup_key(database, about_key(certificate.key)),
        "dose": transaction.pack(patient, dose),
    }
    transaction.upsert(DOSES, row)


def delete(transaction: DatabaseTransaction, dose: Dose) -> None:
    """Delete a dose."""
    dose_id = id_of(transaction.database, dose.account, dose.vaccination)
    transaction.execute(DOSES.delete().where(DOSES.c.id == dose_id))


def of_patient(transaction: DatabaseTransaction, account: bytes) -> list[Dose]:
    """Return a patient's doses by date."""
    patient_doses = [transaction.unpack(row.dose, Dose) for row in transaction.rows_of(DOSES, account)]
    return sorted(patient_doses, key=lambda dose: (dose.vaccination.day, dose.vaccination.label))


def of_certificate(transaction: DatabaseTransaction, certificate_hash: bytes) -> list[Dose]:
    """Return the doses of the certificate with this keyed hash."""
    return _select(transaction, DOSES.select().where(DOSES.c.certificate == certificate_hash))


def recent(transaction: DatabaseTransaction, state: State | str, limit: int) -> list[Dose]:
    """Return the most recently changed doses in a state. A certified dose with a changed record is `outdated`."""
    query = DOSES.select().where(DOSES.c.state == state).order_by(DOSES.c.changed_ms.desc()).limit(limit)
    return _select(transaction, query)


def acknowledgment(transaction: DatabaseTransaction, message: str) -> str | None:
    """Return the acknowledgment that an identical message has received, or None."""
    query = sa.select(MESSAGES.c.acknowledgment).where(MESSAGES.c.digest == _digest(transaction, message))
    stored_acknowledgment = transaction.execute(query).scalar()
    return None if stored_acknowledgment is None else transaction.unpack(stored_acknowledgment, str)


def put_acknowledgment(
    transaction: DatabaseTransaction, account: bytes, message: str, acknowledgment_text: str
) -> None:
    """Store the acknowledgment of a processed message."""
    patient = transaction.database.patient_ref(account)
    row = {"digest": _digest(transaction, message), "patient": patient}
    transaction.insert_new(MESSAGES, row | {"acknowledgment": transaction.pack(patient, acknowledgment_text)})


def _digest(transaction: DatabaseTransaction, message: str) -> bytes:
    return transaction.database.lookup("vaccination.message", message)


def _select(transaction: DatabaseTransaction, query: sa.Executable) -> list[Dose]:
    return [transaction.unpack(row.dose, Dose) for row in transaction.execute(query).all()]
