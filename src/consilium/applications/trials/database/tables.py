"""The SQL queries that read and write a site's log."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Iterable, Iterator, Sequence
from pathlib import Path
from typing import Final

import sqlalchemy as sa

from consilium.appkit import StoreLocation
from consilium.applications.trials.database.schema import (
    BATCHES,
    ENTRIES,
    INVITATIONS,
    PEOPLE,
    RANKS,
    RECIPIENTS,
    SCHEMA,
)
from consilium.applications.trials.database.values import FOLDER, Batch, Person, SavedInvitation
from consilium.applications.trials.errors import BAD_BOOK
from consilium.applications.trials.model.private_data import Entry
from consilium.database import Database, DatabaseTransaction, PatientRef

PEOPLE_PER_QUERY: Final = 500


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


def delete_ranks(
    transaction: DatabaseTransaction, participant_ref: PatientRef, log_id: bytes | None = None
) -> None:
    """Delete a participant's rank in one log, or else in all logs."""
    query = sa.select(PEOPLE.c.log, PEOPLE.c.number).where(PEOPLE.c.patient == participant_ref)
    for row in transaction.execute(query).all():
        if log_id in (None, row.log):
            transaction.execute(RANKS.delete().where(RANKS.c.log == row.log, RANKS.c.number == row.number))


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
        delete_ranks(self._transaction, patient_ref, self._log_id)
        self._transaction.insert(PEOPLE, {**self._row(number, person, patient_ref), "account": account})
        self._transaction.upsert(RANKS, {"log": self._log_id, "number": number, "rank": 0, "ranked_ms": 0})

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

    def add_invitation(self, invitation: SavedInvitation) -> None:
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

    def people_with_entries(self, numbers: Sequence[int]) -> tuple[dict[int, Person], list[Entry]]:
        """Return the participants whose rows have these numbers, by number, and their entries."""
        people, entries = dict[int, Person](), list[Entry]()
        for start in range(0, len(numbers), PEOPLE_PER_QUERY):
            is_chosen = PEOPLE.c.number.in_(numbers[start : start + PEOPLE_PER_QUERY])
            rows = self._transaction.execute(
                PEOPLE.select().where(PEOPLE.c.log == self._log_id, is_chosen)
            ).all()
            self._transaction.load_keys([row.patient for row in rows])
            page = {row.number: self._transaction.unpack(row.value, Person) for row in rows}
            people |= page
            entries += self.entries_of(*(person.participant for person in page.values()))
        return people, entries

    def entries_of(self, *participant_ids: bytes) -> list[Entry]:
        """Return some participants' entries in order."""
        participant_keys = [
            _participant_key(self._database, participant_id) for participant_id in participant_ids
        ]
        query = sa.select(ENTRIES.c.number, ENTRIES.c.value).where(
            ENTRIES.c.log == self._log_id, ENTRIES.c.participant.in_(participant_keys)
        )
        # In this order, SQLite reads the participants' index instead of the whole log.
        rows = self._transaction.execute(query.order_by(ENTRIES.c.participant, ENTRIES.c.number)).all()
        return [self._transaction.unpack(row.value, Entry) for row in sorted(rows)]

    def last_invitation(self) -> SavedInvitation | None:
        """Return the latest invitation without its recipients."""
        query = sa.select(INVITATIONS.c.value).where(INVITATIONS.c.log == self._log_id)
        value = self._transaction.execute(query.order_by(INVITATIONS.c.number.desc()).limit(1)).scalar()
        return (
            None
            if value is None
            else SavedInvitation(*self._transaction.unpack(value, tuple[bytes, bytes, bytes]), [])
        )

    def entry_count(self) -> int:
        """Return the number of entries without reading them. They are numbered from 1, without gaps."""
        query = sa.select(sa.func.max(ENTRIES.c.number)).where(ENTRIES.c.log == self._log_id)
        return self._transaction.execute(query).scalar() or 0

    def batches(self) -> list[Batch]:
        """Return the batches in order."""
        return [batch for _, batch in self._values(BATCHES, Batch)]

    def invitations(self) -> list[SavedInvitation]:
        """Return the invitations in order, without the recipients who have been erased."""
        return self._invitations(self._values(RECIPIENTS, tuple[int, bytes]))

    def latest_invitations(self, recipients_max: int) -> tuple[list[SavedInvitation], bool]:
        """Return the invitations of the latest recipients in order, and whether there are more recipients."""
        query = (
            RECIPIENTS.select().where(RECIPIENTS.c.log == self._log_id).order_by(RECIPIENTS.c.number.desc())
        )
        rows = self._transaction.execute(query.limit(recipients_max + 1)).all()
        if not rows:
            return list(filter(None, [self.last_invitation()])), False
        latest_rows, recipients = rows[:recipients_max], []
        for start in range(0, len(latest_rows), PEOPLE_PER_QUERY):
            page = latest_rows[start : start + PEOPLE_PER_QUERY]
            self._transaction.load_keys([row.patient for row in page])
            recipients += [
                (row.number, self._transaction.unpack(row.value, tuple[int, bytes])) for row in page
            ]
        invitations = self._invitations(recipients, INVITATIONS.c.number >= latest_rows[-1].number)
        return invitations, len(rows) > recipients_max

    def _invitations(
        self,
        numbered_recipients: Iterable[tuple[int, tuple[int, bytes]]],
        *conditions: sa.ColumnElement[bool],
    ) -> list[SavedInvitation]:
        recipients = defaultdict(list)
        for number, recipient in numbered_recipients:
            recipients[number].append(recipient)
        return [
            SavedInvitation(*fields, [patient for _, patient in sorted(recipients[number])])
            for number, fields in self._values(INVITATIONS, tuple[bytes, bytes, bytes], *conditions)
        ]

    def _row(self, number: int, value: object, patient: PatientRef | None = None) -> dict[str, object]:
        row = {"log": self._log_id, "number": number, "value": self._transaction.pack(patient, value)}
        return row if patient is None else {**row, "patient": patient}

    def _values[T](
        self, table: sa.Table, value_type: type[T], *conditions: sa.ColumnElement[bool]
    ) -> Iterator[tuple[int, T]]:
        for page in self._transaction.pages(table, table.c.log == self._log_id, *conditions):
            if "patient" in table.c:
                self._transaction.load_keys([row.patient for row in page])
            yield from ((row.number, self._transaction.unpack(row.value, value_type)) for row in page)
