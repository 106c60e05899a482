"""Database queries for an institution's answer store."""

from __future__ import annotations

from collections import Counter
from collections.abc import Iterable, Iterator, Mapping
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.applications.questions.database.schema import ANSWERS, MEMBERS, TABLES, USED_VALUES
from consilium.applications.questions.database.values import Answer, StoredTable
from consilium.applications.questions.model.rows import Value
from consilium.database import DatabaseTransaction, PatientRef

PATIENTS_PER_QUERY: Final = 500


class AnswerTables:
    """Reads and writes the answer store's tables within one database transaction."""

    def __init__(self, transaction: DatabaseTransaction) -> None:
        self.transaction = transaction

    def overlapping(self, table_id: bytes, patients: Iterable[bytes]) -> list[StoredTable]:
        """Return this table if it is stored, and the tables that have any of these patients, sorted by id."""
        shared_counts = Counter({table_id: 0})
        for batch in self._patient_ref_batches(patients):
            query = sa.select(MEMBERS.c.table_id, sa.func.count().label("members")).where(
                MEMBERS.c.patient.in_(batch)
            )
            for row in self.transaction.execute(query.group_by(MEMBERS.c.table_id)):
                shared_counts[row.table_id] += row.members
        rows = self.transaction.execute(TABLES.select().where(TABLES.c.id.in_(list(shared_counts))))
        return sorted(StoredTable(row.id, row.way, row.document, shared_counts[row.id]) for row in rows)

    def save_table(
        self, table_id: bytes, mode: str, document_digest: bytes, patients: Iterable[bytes]
    ) -> None:
        """Store a table, and add these patients to its members."""
        self.transaction.upsert(TABLES, {"id": table_id, "way": mode, "document": document_digest})
        for batch in self._patient_ref_batches(self.transaction.without_erased(MEMBERS, patients)):
            self.transaction.database.keys.create(
                batch
            )  # A backup encrypts each row under its patient's key.
            self.transaction.insert_new(
                MEMBERS, [{"patient": patient_ref, "table_id": table_id} for patient_ref in batch]
            )

    def save_answer(self, inquiry_id: bytes, answer: Answer) -> None:
        """Store an answer."""
        row = {"table_id": bytes.fromhex(answer.table), "inquiry": inquiry_id}
        self.transaction.upsert(ANSWERS, {**row, "answer": self.transaction.pack(None, answer)})

    def save_answer_once(self, inquiry_id: bytes, answer: Answer) -> Answer:
        """Store an answer unless the table already has one for the inquiry, and return the stored one."""
        table_id = bytes.fromhex(answer.table)
        row = {"table_id": table_id, "inquiry": inquiry_id, "answer": self.transaction.pack(None, answer)}
        self.transaction.insert_new(ANSWERS, [row])
        return self.answers(table_id, inquiry_id)[0]

    def answers(self, table_id: bytes, inquiry_id: bytes | None = None) -> list[Answer]:
        """Return a table's answers to all inquiries, sorted by their ids, or its answer to one."""
        conditions = [] if inquiry_id is None else [ANSWERS.c.inquiry == inquiry_id]
        pages = self.transaction.pages(ANSWERS, ANSWERS.c.table_id == table_id, *conditions)
        return [self.transaction.unpack(row.answer, Answer) for page in pages for row in page]

    def memberships(self, patients: Iterable[bytes]) -> dict[bytes, set[bytes]]:
        """Return the ids of the tables that each of these patients has ever been in."""
        patients_by_ref = {self.transaction.database.patient_ref(patient): patient for patient in patients}
        tables_by_patient: dict[bytes, set[bytes]] = {patient: set() for patient in patients_by_ref.values()}
        for batch in self._patient_ref_batches(patients_by_ref.values()):
            for row in self.transaction.execute(MEMBERS.select().where(MEMBERS.c.patient.in_(batch))):
                tables_by_patient[patients_by_ref[row.patient]].add(row.table_id)
        return tables_by_patient

    def modes(self, patients: Iterable[bytes]) -> dict[bytes, str]:
        """Return, for each of these patients, the answer mode (such as `exact` or `noisy`) of the query tables that
        include them.
        """
        modes_by_table = {row.id: row.way for page in self.transaction.pages(TABLES) for row in page}
        return {
            patient: modes_by_table[min(tables)]
            for patient, tables in self.memberships(patients).items()
            if tables
        }

    def save_used_values(self, table_id: bytes, values: Mapping[bytes, Mapping[str, Value]]) -> None:
        """Store the patients' values that an answer has used."""
        transaction, database = self.transaction, self.transaction.database
        dataset_hash = database.lookup("questions.dataset", msgspec.msgpack.encode(sorted(values.items())))
        values_by_ref = {
            database.patient_ref(patient): patient_values for patient, patient_values in values.items()
        }
        for batch in self._patient_ref_batches(transaction.without_erased(USED_VALUES, values)):
            transaction.load_keys(batch)
            common_columns = {"table_id": table_id, "dataset": dataset_hash}
            rows = [
                {
                    **common_columns,
                    "patient": patient_ref,
                    "used": transaction.pack(patient_ref, values_by_ref[patient_ref]),
                }
                for patient_ref in batch
            ]
            transaction.insert_new(USED_VALUES, rows)

    def used_values(self, patients: Iterable[bytes]) -> list[dict[bytes, dict[str, Value]]]:
        """Return these patients' values in each dataset from which any table has released a mean."""
        patients_by_ref = {self.transaction.database.patient_ref(patient): patient for patient in patients}
        datasets: dict[tuple[bytes, bytes], dict[bytes, dict[str, Value]]] = {}
        for batch in self._patient_ref_batches(patients_by_ref.values()):
            self.transaction.load_keys(batch)
            for row in self.transaction.execute(
                USED_VALUES.select().where(USED_VALUES.c.patient.in_(batch))
            ).all():
                patient_values = self.transaction.unpack(row.used, dict[str, Value])
                datasets.setdefault((row.table_id, row.dataset), {})[patients_by_ref[row.patient]] = (
                    patient_values
                )
        return list(datasets.values())

    def _patient_ref_batches(self, patients: Iterable[bytes]) -> Iterator[list[PatientRef]]:
        refs = sorted(set(map(self.transaction.database.patient_ref, patients)))
        for start in range(0, len(refs), PATIENTS_PER_QUERY):
            yield refs[start : start + PATIENTS_PER_QUERY]
