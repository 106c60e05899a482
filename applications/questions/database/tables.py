"""The queries of an institution's answer store."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator
from typing import Final

import sqlalchemy as sa

from consilium.applications.questions.database.schema import ANSWERS, MEMBERS, TABLES
from consilium.applications.questions.database.values import Answer, StoredTable
from consilium.database import DatabaseTransaction, PatientRef

PATIENTS_PER_QUERY: Final = 500


class AnswerTables:
    """The answer store within one transaction."""

    def __init__(self, transaction: DatabaseTransaction) -> None:
        self._transaction = transaction

    def overlapping(self, table: bytes, patients: Iterable[bytes]) -> list[StoredTable]:
        """Return this table if it is stored, and the tables that have any of these patients, sorted by id."""
        shared = Counter({table: 0})
        for part in self._in_parts(patients):
            query = sa.select(MEMBERS.c.table_id, sa.func.count().label("members")).where(
                MEMBERS.c.patient.in_(part)
            )
            for row in self._transaction.execute(query.group_by(MEMBERS.c.table_id)):
                shared[row.table_id] += row.members
        rows = self._transaction.execute(TABLES.select().where(TABLES.c.id.in_(list(shared))))
        return sorted(StoredTable(row.id, row.way, row.document, shared[row.id]) for row in rows)

    def place(self, table: bytes, way: str, document: bytes, patients: Iterable[bytes]) -> None:
        """Store a table, and add these patients to its members."""
        self._transaction.upsert(TABLES, {"id": table, "way": way, "document": document})
        for part in self._in_parts(patients):
            self._transaction.database.keys.create(
                part
            )  # A backup encrypts each row under its patient's key.
            self._transaction.insert_new(MEMBERS, [{"patient": one, "table_id": table} for one in part])

    def keep(self, inquiry: bytes, answer: Answer) -> None:
        """Store an answer."""
        row = {"table_id": bytes.fromhex(answer.table), "inquiry": inquiry}
        self._transaction.upsert(ANSWERS, {**row, "answer": self._transaction.pack(None, answer)})

    def answers(self, table: bytes, inquiry: bytes | None = None) -> list[Answer]:
        """Return a table's answers to all inquiries, sorted by their ids, or its answer to one."""
        conditions = [] if inquiry is None else [ANSWERS.c.inquiry == inquiry]
        pages = self._transaction.pages(ANSWERS, ANSWERS.c.table_id == table, *conditions)
        return [self._transaction.unpack(row.answer, Answer) for page in pages for row in page]

    def _in_parts(self, patients: Iterable[bytes]) -> Iterator[list[PatientRef]]:
        refs = sorted(set(map(self._transaction.database.patient_ref, patients)))
        for start in range(0, len(refs), PATIENTS_PER_QUERY):
            yield refs[start : start + PATIENTS_PER_QUERY]
