"""The SQL queries that read and write a site's log."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterator
from pathlib import Path
from typing import TypeVar

import sqlalchemy as sa

from consilium.appkit import StoreLocation
from consilium.applications.trials.database.schema import (
    BATCHES,
    ENTRIES,
    INVITATIONS,
    PEOPLE,
    RECIPIENTS,
    SCHEMA,
)
from consilium.applications.trials.database.values import FOLDER, Asked, Batch, Person
from consilium.applications.trials.errors import BAD_BOOK
from consilium.applications.trials.model.private_data import Entry
from consilium.database import Database, DatabaseTransaction, PatientRef

_T = TypeVar("_T")


def log_key(database: Database, path: Path) -> bytes:
    """Return the database key of the log at a path. A separate database holds only one log, so it ignores the path."""
    if database.config is None:
        return database.lookup("trials.log")
    folder = "" if StoreLocation(path).is_in_node_folder else FOLDER
    return database.lookup("trials.log", folder, path.name)


def account_key(database: Database, patient: bytes) -> bytes:
    """Return the value of the column `account` for a patient's id on the ledger."""
    return database.lookup("trials.account", patient)


def fill_entry_participants(transaction: DatabaseTransaction) -> None:
    """Fill the column `participant` of the entries that an earlier release has stored."""
    for page in transaction.pages(ENTRIES):
        participant_ids = (transaction.unpack(row.value, Entry).participant for row in page)
        rows = [
            {**row._asdict(), "participant": _participant_key(transaction.database, participant_id)}
            for row, participant_id in zip(page, participant_ids, strict=True)
        ]
        transaction.upsert(ENTRIES, rows)


def _participant_key(database: Database, participant_id: bytes) -> bytes:
    return database.lookup("trials.participant", participant_id)


class LogTables:
    """Reads and writes the rows of one site log within one transaction."""

    def __init__(self, transaction: DatabaseTransaction, log_id: bytes) -> None:
        self._transaction = transaction
        self._database = transaction.database
        self._log_id = log_id

    def is_empty(self) -> bool:
        """Return whether the log has no rows."""
        queries = (
            sa.select(table.c.number).where(table.c.log == self._log_id).limit(1) for table in SCHEMA.tables
        )
        return all(self._transaction.execute(query).first() is None for query in queries)

    def add_person(self, person: Person) -> None:
        """Append a participant's name. Raises Refused `database.erased` if it is linked to an erased account."""
        if person.patient:  # The row's owner is the participant, who is not the account.
            self._transaction.require_admitted(PEOPLE, [self._database.patient_ref(person.patient)])
        number = self._transaction.next_number("trials")
        patient_ref = self._database.patient_ref(person.participant)
        # An earlier row may link the participant to another account.
        unlink_statement = PEOPLE.update().where(
            PEOPLE.c.patient == patient_ref, PEOPLE.c.account.is_not(None)
        )
        self._transaction.execute(unlink_statement.values(account=None))
        account = person.patient and account_key(self._database, person.patient)
        self._transaction.insert(PEOPLE, {**self._row(number, person, patient_ref), "account": account})

    def add_entry(self, entry: Entry) -> None:
        """Append an entry. Raises Refused `trials.bad_book` if its number is taken."""
        row = {
            **self._row(entry.number, entry),
            "participant": _participant_key(self._database, entry.participant),
        }
        if not self._transaction.insert_new(ENTRIES, row):
            raise BAD_BOOK(f"another process has written entry {entry.number}: repeat the command")

    def put_batch(self, batch: Batch) -> None:
        """Store a batch."""
        self._transaction.upsert(BATCHES, self._row(batch.number, batch))

    def add_invitation(self, invitation: Asked) -> None:
        """Append an invitation, and store each recipient under their own key."""
        number = self._transaction.next_number("trials")
        self._transaction.insert(
            INVITATIONS, self._row(number, (invitation.invitation, invitation.call, invitation.sealed))
        )
        recipients = set(self._transaction.without_erased(RECIPIENTS, invitation.people))
        recipients_by_ref = {
            self._database.patient_ref(patient): (index, patient)
            for index, patient in enumerate(invitation.people)
            if patient in recipients
        }
        self._database.keys.create(recipients_by_ref)
        self._transaction.insert(
            RECIPIENTS,
            [
                self._row(number, recipient, patient_ref)
                for patient_ref, recipient in recipients_by_ref.items()
            ],
        )

    def people(self) -> list[Person]:
        """Return the participants' names in the order in which they were added."""
        return [person for _, person in self._values(PEOPLE, Person)]

    def entries(self) -> list[Entry]:
        """Return the entries in order."""
        return [entry for _, entry in self._values(ENTRIES, Entry)]

    def person(self, participant_id: bytes) -> Person | None:
        """Return a participant's latest name, or None if this log has none."""
        # With the log in the condition, SQLite would read the whole log instead of the participant's index.
        query = PEOPLE.select().where(PEOPLE.c.patient == self._database.patient_ref(participant_id))
        rows = [row for row in self._transaction.execute(query).all() if row.log == self._log_id]
        latest_row = max(rows, key=lambda row: row.number, default=None)
        return None if latest_row is None else self._transaction.unpack(latest_row.value, Person)

    def entries_of(self, participant_id: bytes) -> list[Entry]:
        """Return one participant's entries in order."""
        participant_key = _participant_key(self._database, participant_id)
        query = sa.select(ENTRIES.c.value).where(
            ENTRIES.c.log == self._log_id, ENTRIES.c.participant == participant_key
        )
        rows = self._transaction.execute(query.order_by(ENTRIES.c.number)).all()
        return [self._transaction.unpack(row.value, Entry) for row in rows]

    def last_invitation(self) -> Asked | None:
        """Return the latest invitation without its recipients."""
        query = sa.select(INVITATIONS.c.value).where(INVITATIONS.c.log == self._log_id)
        value = self._transaction.execute(query.order_by(INVITATIONS.c.number.desc()).limit(1)).scalar()
        return (
            None if value is None else Asked(*self._transaction.unpack(value, tuple[bytes, bytes, bytes]), [])
        )

    def entry_count(self) -> int:
        """Return the number of entries without reading them. They are numbered from 1, without gaps."""
        query = sa.select(sa.func.max(ENTRIES.c.number)).where(ENTRIES.c.log == self._log_id)
        return self._transaction.execute(query).scalar() or 0

    def batches(self) -> list[Batch]:
        """Return the batches in order."""
        return [batch for _, batch in self._values(BATCHES, Batch)]

    def invitations(self) -> list[Asked]:
        """Return the invitations in order, without the recipients who have been erased."""
        recipients = defaultdict(list)
        for number, recipient in self._values(RECIPIENTS, tuple[int, bytes]):
            recipients[number].append(recipient)
        return [
            Asked(*fields, [patient for _, patient in sorted(recipients[number])])
            for number, fields in self._values(INVITATIONS, tuple[bytes, bytes, bytes])
        ]

    def _row(self, number: int, value: object, patient: PatientRef | None = None) -> dict[str, object]:
        row = {"log": self._log_id, "number": number, "value": self._transaction.pack(patient, value)}
        return row if patient is None else {**row, "patient": patient}

    def _values(self, table: sa.Table, value_type: type[_T]) -> Iterator[tuple[int, _T]]:
        for page in self._transaction.pages(table, table.c.log == self._log_id):
            if "patient" in table.c:
                self._transaction.load_keys([row.patient for row in page])
            yield from ((row.number, self._transaction.unpack(row.value, value_type)) for row in page)
