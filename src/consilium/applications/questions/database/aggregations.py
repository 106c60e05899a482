"""Database queries for an institution's secure tables and for its state in each aggregation."""

from __future__ import annotations

from collections.abc import Mapping

import sqlalchemy as sa

from consilium.applications.questions.database.schema import PARTICIPATIONS, ROUNDS, SECURE_ROWS, TABLES
from consilium.applications.questions.database.tables import PATIENTS_PER_QUERY
from consilium.applications.questions.database.values import Cohort, Participation, SavedRound, UsedRow
from consilium.database import DatabaseTransaction


class AggregationTables:
    """The tables of secure aggregation within one transaction."""

    def __init__(self, transaction: DatabaseTransaction) -> None:
        self._transaction = transaction

    def has_table(self, table_id: bytes) -> bool:
        """Return whether the institution has opened this table with this store."""
        return self._transaction.execute(TABLES.select().where(TABLES.c.id == table_id)).first() is not None

    def put_rows(self, source_id: bytes, rows: Mapping[bytes, UsedRow]) -> None:
        """Replace the rows of a table or aggregation, which are keyed by patient id."""
        transaction, patients = self._transaction, self._transaction.without_erased(SECURE_ROWS, rows)
        transaction.execute(SECURE_ROWS.delete().where(SECURE_ROWS.c.source == source_id))
        for start in range(0, len(patients), PATIENTS_PER_QUERY):
            patients_by_ref = {
                transaction.database.patient_ref(patient): patient
                for patient in patients[start : start + PATIENTS_PER_QUERY]
            }
            transaction.load_keys(list(patients_by_ref))
            packed_rows = {
                ref: transaction.pack(ref, (patient, rows[patient]))
                for ref, patient in patients_by_ref.items()
            }
            transaction.insert_new(
                SECURE_ROWS,
                [
                    {"source": source_id, "patient": ref, "content": packed_row}
                    for ref, packed_row in packed_rows.items()
                ],
            )

    def rows(self, source_id: bytes) -> dict[bytes, UsedRow]:
        """Return the rows of a table or aggregation by patient id. Those of erased patients are gone."""
        rows_by_patient: dict[bytes, UsedRow] = {}
        for page in self._transaction.pages(SECURE_ROWS, SECURE_ROWS.c.source == source_id):
            self._transaction.load_keys([row.patient for row in page])
            rows_by_patient.update(
                self._transaction.unpack(row.content, tuple[bytes, UsedRow]) for row in page
            )
        return rows_by_patient

    def add_participation(self, aggregation_id: bytes, secret: bytes) -> bytes | None:
        """Store an aggregation's secret key unless the institution has joined before, and return the stored key."""
        row = {
            "aggregation": aggregation_id,
            "secret": self._transaction.encrypt(None, secret),
            "cohort": None,
        }
        self._transaction.insert_new(PARTICIPATIONS, [row])
        return self.participation(aggregation_id).secret

    def participation(self, aggregation_id: bytes) -> Participation:
        """Return the institution's secret key and cohort for an aggregation. Both are None if it has not joined."""
        transaction = self._transaction
        row = transaction.execute(
            PARTICIPATIONS.select().where(PARTICIPATIONS.c.aggregation == aggregation_id)
        ).first()
        return Participation(
            transaction.decrypt(row.secret) if row and row.secret else None,
            transaction.unpack(row.cohort, Cohort) if row and row.cohort else None,
        )

    def unfinished(self) -> list[bytes]:
        """Return the aggregations that the institution has joined and not finished."""
        pages = self._transaction.pages(PARTICIPATIONS, PARTICIPATIONS.c.secret.is_not(None))
        return [row.aggregation for page in pages for row in page]

    def overlapping(self, table_id: bytes) -> list[Cohort]:
        """Return the cohorts of the aggregations that have used any patient of a table."""
        members = SECURE_ROWS.alias("members")
        patients = sa.select(members.c.patient).where(members.c.source == table_id)
        query = sa.select(SECURE_ROWS.c.source).where(SECURE_ROWS.c.patient.in_(patients)).distinct()
        cohorts = [self.participation(row.source).cohort for row in self._transaction.execute(query).all()]
        return [cohort for cohort in cohorts if cohort is not None]

    def start(self, aggregation_id: bytes, cohort: Cohort, rows: Mapping[bytes, UsedRow]) -> None:
        """Store an aggregation's cohort and rows, unless another process has already stored them."""
        is_new = sa.and_(PARTICIPATIONS.c.aggregation == aggregation_id, PARTICIPATIONS.c.cohort.is_(None))
        update = PARTICIPATIONS.update().where(is_new).values(cohort=self._transaction.pack(None, cohort))
        if self._transaction.execute(update).rowcount:
            self.put_rows(aggregation_id, rows)

    def rounds(self, aggregation_id: bytes) -> list[SavedRound]:
        """Return the rounds for which the institution has computed its vector, in order."""
        pages = self._transaction.pages(ROUNDS, ROUNDS.c.aggregation == aggregation_id)
        return [self._transaction.unpack(row.content, SavedRound) for page in pages for row in page]

    def add_round(
        self, aggregation_id: bytes, round_number: int, saved_round: SavedRound
    ) -> list[SavedRound]:
        """Store a round unless another process has stored it or finished the aggregation, and return all rounds."""
        if self.participation(aggregation_id).secret is not None:
            row = {
                "aggregation": aggregation_id,
                "number": round_number,
                "content": self._transaction.pack(None, saved_round),
            }
            self._transaction.insert_new(ROUNDS, [row])
        return self.rounds(aggregation_id)

    def finish(self, aggregation_id: bytes) -> None:
        """Delete an aggregation's secret key and totals. Its rows stay, because later ones are compared with them."""
        self._transaction.execute(ROUNDS.delete().where(ROUNDS.c.aggregation == aggregation_id))
        self._transaction.execute(
            PARTICIPATIONS.update().where(PARTICIPATIONS.c.aggregation == aggregation_id).values(secret=None)
        )
