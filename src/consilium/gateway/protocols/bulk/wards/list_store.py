"""The store of a hospital's patient lists."""

from __future__ import annotations

from collections.abc import Collection, Iterable, Mapping, Sequence
from typing import Any, Final

from consilium.database import Database, DatabaseTransaction
from consilium.gateway.protocols.bulk.wards.members import (
    MEMBER_FIELDS,
    KnownPatients,
    NoKnownPatients,
    members as current_members,
    subject_of,
)
from consilium.gateway.protocols.bulk.wards.schema import LISTS, MEMBERS, SCHEMA
from consilium.gateway.protocols.rest.responses import decode, encode
from consilium.gateway.shared.state import rows
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ledger.errors import Refused

LISTS_MAX: Final = 1_000
LIST_BYTES_MAX: Final = 1024 * 1024


class PatientListStore:
    """The Groups and Lists of an institution. The constructor and all methods block.

    `known_patients` and `systems` resolve the members that are identified by a record number.
    """

    def __init__(
        self, database: Database, known_patients: KnownPatients | None = None, systems: Sequence[str] = ()
    ) -> None:
        database.prepare(SCHEMA)
        self.database: Final = database
        self._known_patients = known_patients or NoKnownPatients()
        self._systems = systems

    def read(self, list_type: str, list_id: str) -> Mapping[str, Any]:
        """Return a stored list. Raises Refused `gateway.not_found`."""
        key = _key(self.database, list_type, list_id)
        with self.database.read() as transaction:
            if (row := rows.first(transaction, LISTS, LISTS.c.id == key)) is None:
                raise Refused(
                    "gateway.not_found", f"{list_type}/{list_id} is not a patient list of this hospital"
                )
            resource: dict[str, Any] = decode(transaction.unpack(row.value, tuple[str, str, bytes])[2])
            for page in transaction.pages(MEMBERS, MEMBERS.c.list == key):
                transaction.load_keys(
                    [member_row.patient for member_row in page if member_row.patient is not None]
                )
                for member_row in page:
                    field, member = transaction.unpack(member_row.value, tuple[str, bytes])
                    resource[field].append(decode(member))
        return {name: value for name, value in resource.items() if value or name not in MEMBER_FIELDS}

    def exists(self, list_type: str, list_id: str) -> bool:
        """Return whether a list is stored."""
        with self.database.read() as transaction:
            return (
                rows.first(transaction, LISTS, LISTS.c.id == _key(self.database, list_type, list_id))
                is not None
            )

    def lists_with(
        self, lists: Iterable[tuple[str, str]], accounts: Collection[bytes], now_ms: int
    ) -> set[tuple[str, str]]:
        """Return those of the `(type, id)` lists that have one of a patient's accounts as a current member.

        The queries do not name the list, so that they use the indexes of the patient and the record number, and their
        cost does not depend on a list's length.
        """
        database, journal = self.database, IntakeJournal(self.database, is_prepared=True)
        lists_by_key = {_key(database, *name): name for name in lists}
        people = filter(None, map(journal.find_person, accounts))
        numbers = [database.lookup("lists.record_number", key) for person in people for key in person.keys]
        conditions = (
            MEMBERS.c.patient.in_([database.patient_ref(account) for account in accounts]),
            MEMBERS.c.record_number.in_(numbers),
        )
        with database.read() as transaction:
            candidates = [
                (lists_by_key[row.list], *transaction.unpack(row.value, tuple[str, bytes]))
                for condition in conditions
                for row in transaction.execute(MEMBERS.select().where(condition)).all()
                if row.list in lists_by_key
            ]
        return {
            name
            for name, field, member in candidates
            for account in current_members(
                {field: [decode(member)]}, self._known_patients, self._systems, now_ms
            )
            if account in accounts
        }

    def all(self) -> list[dict[str, Any]]:
        """Return every list without its members, ordered by resource type and id."""
        with self.database.read() as transaction:
            stored_lists = [
                transaction.unpack(row.value, tuple[str, str, bytes])
                for page in transaction.pages(LISTS)
                for row in page
            ]
        return [
            {name: value for name, value in decode(raw).items() if name not in MEMBER_FIELDS}
            for _, _, raw in sorted(stored_lists)
        ]

    def save(
        self, list_type: str, list_id: str, resource: Mapping[str, Any]
    ) -> tuple[bool, Mapping[str, Any]]:
        """Create or replace a list, without its erased patients. Return whether it is new, and the list as stored.

        Raises Refused `gateway.bad_request`.
        """
        if (size := len(encode(resource))) > LIST_BYTES_MAX:
            raise Refused("gateway.bad_request", f"{size} bytes; a list has at most {LIST_BYTES_MAX}")
        members = member_rows(self.database, resource, self._known_patients, self._systems)
        with self.database.write() as transaction:
            is_new = (
                rows.first(transaction, LISTS, LISTS.c.id == _key(self.database, list_type, list_id)) is None
            )
            if is_new and rows.count(transaction, LISTS) >= LISTS_MAX:
                raise Refused("gateway.bad_request", f"there are {LISTS_MAX} lists already: delete one")
            # A member without an account has only its record number, which an erasure also lists.
            owners = [row["patient"] or row["record_number"] for row in members]
            erased_owners = transaction.refused_among(MEMBERS, set(filter(None, owners)))
            kept_members = [
                row for row, owner in zip(members, owners, strict=True) if owner not in erased_owners
            ]
            save_list(transaction, list_type, list_id, resource, kept_members)
            return is_new, self.read(list_type, list_id) if erased_owners else resource

    def remove(self, list_type: str, list_id: str) -> None:
        """Delete a list if it exists."""
        key = _key(self.database, list_type, list_id)
        with self.database.write() as transaction:
            transaction.execute(LISTS.delete().where(LISTS.c.id == key))
            transaction.execute(MEMBERS.delete().where(MEMBERS.c.list == key))


def member_rows(
    database: Database, resource: Mapping[str, Any], known_patients: KnownPatients, systems: Sequence[str]
) -> list[dict[str, Any]]:
    """Return the rows of a list's members, not yet encrypted. The lookups in `known_patients` need no write lock."""
    new_rows: list[dict[str, Any]] = []
    for field in MEMBER_FIELDS:
        for member in resource.get(field) or ():
            patient, number = subject_of(member, known_patients, systems)
            row = {
                "position": len(new_rows),
                "patient": None if patient is None else database.patient_ref(patient),
                "record_number": None if number is None else database.lookup("lists.record_number", number),
                "value": (field, encode(member)),
            }
            new_rows.append(row)
    return new_rows


def save_list(
    transaction: DatabaseTransaction,
    list_type: str,
    list_id: str,
    resource: Mapping[str, Any],
    members: Sequence[dict[str, Any]],
) -> None:
    """Write a list's rows. `members` is the result of `member_rows`."""
    key = _key(transaction.database, list_type, list_id)
    list_without_members: dict[str, Any] = {
        name: [] if name in MEMBER_FIELDS else value for name, value in resource.items()
    }
    transaction.upsert(
        LISTS,
        {"id": key, "value": transaction.pack(None, (list_type, list_id, encode(list_without_members)))},
    )
    transaction.execute(MEMBERS.delete().where(MEMBERS.c.list == key))
    for batch in rows.batches(members):
        patient_refs = [row["patient"] for row in batch if row["patient"] is not None]
        transaction.database.keys.create(patient_refs)
        transaction.load_keys(patient_refs)
        transaction.insert(
            MEMBERS,
            [{**row, "list": key, "value": transaction.pack(row["patient"], row["value"])} for row in batch],
        )


def _key(database: Database, list_type: str, list_id: str) -> bytes:
    return database.lookup("lists.id", list_type, list_id)
