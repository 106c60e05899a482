"""The store of the FHIR resources that applications have filed, and that wait for the gateway to record them.

Applications use `appkit.filing`, and the gateway's part is `gateway.protocols.writes.filed_entries`.
The functions here block, and raise Refused `database.*`.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Collection, Iterator
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.database import patient_secrets
from consilium.database.connection import Database, DatabaseTransaction
from consilium.database.schema import StoreSchema, patient_column
from consilium.runtime.clock import wall_ms

TOPICS: Final = {
    "Appointment": "visits",
    "DetectedIssue": "medications",
    "Encounter": "visits",
    "MedicationDispense": "medications",
    "MedicationRequest": "medications",
}
"""The resource types that wait for a batch, each with the topic under which a patient can decline it."""

SCHEMA: Final = StoreSchema("chart_entries")
RESOURCES: Final = SCHEMA.table(
    "resources",
    sa.Column("name", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("value", sa.LargeBinary, nullable=False),
)
"""The newest version of each resource that was ever filed, without its content."""
WAITING: Final = SCHEMA.table(
    "waiting",
    sa.Column("version", sa.LargeBinary, primary_key=True),
    sa.Column("resource", sa.LargeBinary, nullable=False, index=True),
    patient_column(),
    sa.Column("is_batched", sa.Boolean, nullable=False),
    sa.Column("filed_ms", sa.BigInteger, nullable=False),
    sa.Column("value", sa.LargeBinary, nullable=False),
)
"""The versions that the ingestion queue has not accepted yet. `is_batched` is cleared when their batch starts."""
CHOICES: Final = SCHEMA.table(
    "choices", patient_column(primary_key=True), sa.Column("value", sa.LargeBinary, nullable=False)
)
"""The topics that each patient has declined."""


class Name(msgspec.Struct, frozen=True):
    """An application's name for a resource in a patient's chart."""

    application: str
    patient: bytes
    resource_type: str
    id: str


class FiledResource(msgspec.Struct, frozen=True):
    """A resource's newest version.

    Attributes:
        first_record: The ledger id of the first version, which is the resource's id in the chart.
        record: The ledger id of the newest version.
        is_erased: Whether the patient has erased the resource. Its later states are then not filed.
        is_retracted: Whether staff have deleted it or marked it as entered in error. This has the same effect, until
            staff write another version.
    """

    first_record: bytes
    record: bytes
    number: int
    digest: bytes
    is_erased: bool = False
    is_retracted: bool = False


class WaitingEntry(msgspec.Struct, frozen=True):
    """One version of a resource. `previous_record` is empty for the first, and `problem` says why it is invalid."""

    name: Name
    first_record: bytes
    previous_record: bytes
    record: bytes
    number: int
    content: bytes
    filed_ms: int
    problem: str = ""


class Choice(msgspec.Struct, frozen=True):
    """The topics that a patient has declined herself and through staff, and the number of changes so far."""

    own: tuple[str, ...] = ()
    recorded_by_staff: tuple[str, ...] = ()
    revision: int = 0

    @property
    def topics(self) -> list[str]:
        """All declined topics."""
        return sorted({*self.own, *self.recorded_by_staff})


def resource_key(database: Database, resource_type: str, chart_id: str) -> bytes:
    """Return the keyed hash of a resource's type and its id in the chart."""
    return database.lookup("writes.resource", resource_type, chart_id)


def find(transaction: DatabaseTransaction, name: Name) -> FiledResource | None:
    """Return the newest version that was filed under a name, or None."""
    query = sa.select(RESOURCES.c.value).where(RESOURCES.c.name == _name_key(transaction.database, name))
    value = transaction.execute(query).scalar()
    return None if value is None else transaction.unpack(value, FiledResource)


def add(transaction: DatabaseTransaction, name: Name, content: bytes, problem: str = "") -> bytes | None:
    """Add a version unless it repeats the newest, and return the resource's id in the chart.

    Return None if the patient has declined or erased it, or staff have retracted it. A resource that is in the chart
    already gets its later states even after the patient has declined, because a stopped order must not appear active.
    """
    database, digest, newest = transaction.database, hashlib.sha256(content).digest(), find(transaction, name)
    if newest is None and TOPICS.get(name.resource_type) in choice_of(transaction, name.patient).topics:
        _leave_out(transaction, name)
        return None
    if newest is not None and (newest.is_erased or newest.is_retracted):
        return None
    if newest is not None and newest.digest == digest:
        return newest.first_record
    name_key, owner = _name_key(database, name), database.patient_ref(name.patient)
    previous_record = b"" if newest is None else newest.record
    # The id is derived, so a version that is filed again after a restore finds its record on the ledger.
    secret = patient_secrets.derive(transaction, patient_secrets.RECORD_IDS, name.patient)
    record_id = database.lookup("chart_entries.record", secret, name_key, previous_record, digest)
    first_record, number = (record_id, 1) if newest is None else (newest.first_record, newest.number + 1)
    entry = WaitingEntry(name, first_record, previous_record, record_id, number, content, wall_ms(), problem)
    _save(transaction, name_key, name.patient, FiledResource(first_record, record_id, number, digest))
    row = {
        "version": _version_key(database, entry),
        "resource": resource_key(database, name.resource_type, first_record.hex()),
        "patient": owner,
        "is_batched": name.resource_type in TOPICS,
        "filed_ms": entry.filed_ms,
        "value": transaction.pack(owner, entry),
    }
    transaction.upsert(WAITING, row)
    return first_record


def waiting(transaction: DatabaseTransaction, *conditions: sa.ColumnElement[bool]) -> list[WaitingEntry]:
    """Return the waiting entries that meet the conditions, with each resource's versions in order."""
    rows = (row for page in transaction.pages(WAITING, *conditions) for row in page)
    entries = [transaction.unpack(row.value, WaitingEntry) for row in rows]
    return sorted(entries, key=lambda entry: (entry.number, entry.filed_ms))


def waiting_for(transaction: DatabaseTransaction, patient: bytes) -> list[WaitingEntry]:
    """Return a patient's waiting entries."""
    return waiting(transaction, WAITING.c.patient == transaction.database.patient_ref(patient))


def remove(transaction: DatabaseTransaction, entry: WaitingEntry) -> bool:
    """Delete a waiting entry, and return whether it still existed."""
    statement = WAITING.delete().where(WAITING.c.version == _version_key(transaction.database, entry))
    return bool(transaction.execute(statement).rowcount)


def choice_of(transaction: DatabaseTransaction, patient: bytes) -> Choice:
    """Return what a patient has declined."""
    query = sa.select(CHOICES.c.value).where(CHOICES.c.patient == transaction.database.patient_ref(patient))
    value = transaction.execute(query).scalar()
    return Choice() if value is None else transaction.unpack(value, Choice)


def decline(
    transaction: DatabaseTransaction, patient: bytes, topics: Collection[str], *, is_by_staff: bool = False
) -> None:
    """Replace a patient's declined topics, and delete those topics' resources whose first batch has not started.

    A gateway may be recording any other resource, which must then stay current. Staff replace only what staff have
    recorded.
    """
    database, previous = transaction.database, choice_of(transaction, patient)
    own, recorded = (previous.own, tuple(topics)) if is_by_staff else (tuple(topics), ())
    owner, choice = database.patient_ref(patient), Choice(own, recorded, previous.revision + 1)
    transaction.upsert(CHOICES, {"patient": owner, "value": transaction.pack(owner, choice)})
    entries = [
        entry
        for entry in waiting(transaction, WAITING.c.patient == owner, WAITING.c.is_batched)
        if TOPICS.get(entry.name.resource_type) in topics
    ]
    unreleased_names = {entry.name for entry in entries if entry.number == 1}
    for entry in entries:
        if entry.name in unreleased_names:
            remove(transaction, entry)
            _leave_out(transaction, entry.name)


def note_correction(
    transaction: DatabaseTransaction, patient: bytes, chart_id: str, *, is_retracted: bool
) -> None:
    """Record whether the newest version that staff wrote retracts a resource, if an application filed that resource."""
    for name_key, resource in list(_resources_of(transaction, patient)):
        if resource.first_record.hex() == chart_id and resource.is_retracted != is_retracted:
            _save(
                transaction, name_key, patient, msgspec.structs.replace(resource, is_retracted=is_retracted)
            )


def erase_copies(
    transaction: DatabaseTransaction, patient: bytes, is_erased: Callable[[bytes], bool]
) -> None:
    """Delete the waiting versions of a patient's erased records, and file no later ones."""
    erased_ids = set()
    for name_key, resource in list(_resources_of(transaction, patient)):
        if not resource.is_erased and (is_erased(resource.first_record) or is_erased(resource.record)):
            erased_ids.add(resource.first_record)
            _save(
                transaction, name_key, patient, msgspec.structs.replace(resource, digest=b"", is_erased=True)
            )
    for entry in waiting_for(transaction, patient):
        if entry.first_record in erased_ids:
            remove(transaction, entry)


def export(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[str, object]]:
    """Yield a patient's choice and waiting entries for their export."""
    if topics := choice_of(transaction, patient).topics:
        yield "declined", {"topics": topics}
    for entry in waiting_for(transaction, patient):
        yield "waiting", {"filed_ms": entry.filed_ms, "resource": entry.content.decode()}


def _resources_of(transaction: DatabaseTransaction, patient: bytes) -> Iterator[tuple[bytes, FiledResource]]:
    for row in transaction.rows_of(RESOURCES, patient):
        yield row.name, transaction.unpack(row.value, FiledResource)


def _leave_out(transaction: DatabaseTransaction, name: Name) -> None:
    """Treat a declined resource as erased, so that it stays out of the chart if the patient allows its topic again."""
    resource = FiledResource(b"", b"", 0, b"", is_erased=True)
    _save(transaction, _name_key(transaction.database, name), name.patient, resource)


def _save(transaction: DatabaseTransaction, name_key: bytes, patient: bytes, resource: FiledResource) -> None:
    owner = transaction.database.patient_ref(patient)
    transaction.upsert(
        RESOURCES, {"name": name_key, "patient": owner, "value": transaction.pack(owner, resource)}
    )


def _name_key(database: Database, name: Name) -> bytes:
    return database.lookup("chart_entries.name", name.application, name.patient, name.resource_type, name.id)


def _version_key(database: Database, entry: WaitingEntry) -> bytes:
    return database.lookup("chart_entries.version", entry.record, entry.filed_ms)
