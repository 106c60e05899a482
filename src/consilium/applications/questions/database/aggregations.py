"""The queries of an institution's secure tables and of its part in aggregations."""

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

    def has_table(self, table: bytes) -> bool:
        """Return whether the institution has opened this table with this store."""
        return self._transaction.execute(TABLES.select().where(TABLES.c.id == table)).first() is not None

    def put_rows(self, source: bytes, rows: Mapping[bytes, UsedRow]) -> None:
        """Replace the rows of a table or aggregation, which are keyed by patient id."""
        transaction, patients = self._transaction, list(rows)
        transaction.execute(SECURE_ROWS.delete().where(SECURE_ROWS.c.source == source))
        for start in range(0, len(patients), PATIENTS_PER_QUERY):
            refs = {
                transaction.database.patient_ref(one): one
                for one in patients[start : start + PATIENTS_PER_QUERY]
            }
            transaction.load_keys(list(refs))
            packed = {ref: transaction.pack(ref, (one, rows[one])) for ref, one in refs.items()}
            transaction.insert_new(
                SECURE_ROWS,
                [{"source": source, "patient": ref, "content": one} for ref, one in packed.items()],
            )

    def rows(self, source: bytes) -> dict[bytes, UsedRow]:
        """Return the rows of a table or aggregation by patient id. Those of erased patients are gone."""
        found: dict[bytes, UsedRow] = {}
        for page in self._transaction.pages(SECURE_ROWS, SECURE_ROWS.c.source == source):
            self._transaction.load_keys([row.patient for row in page])
            found.update(self._transaction.unpack(row.content, tuple[bytes, UsedRow]) for row in page)
        return found

    def add_participation(self, aggregation: bytes, secret: bytes) -> bytes | None:
        """Store the secret key for an aggregation unless it has had one, and return the stored key."""
        row = {"aggregation": aggregation, "secret": self._transaction.encrypt(None, secret), "cohort": None}
        self._transaction.insert_new(PARTICIPATIONS, [row])
        return self.participation(aggregation).secret

    def participation(self, aggregation: bytes) -> Participation:
        """Return the institution's part in an aggregation. Both fields are None if it has not joined."""
        transaction = self._transaction
        row = transaction.execute(
            PARTICIPATIONS.select().where(PARTICIPATIONS.c.aggregation == aggregation)
        ).first()
        return Participation(
            transaction.decrypt(row.secret) if row and row.secret else None,
            transaction.unpack(row.cohort, Cohort) if row and row.cohort else None,
        )

    def unfinished(self) -> list[bytes]:
        """Return the aggregations that the institution has joined and not finished."""
        pages = self._transaction.pages(PARTICIPATIONS, PARTICIPATIONS.c.secret.is_not(None))
        return [row.aggregation for page in pages for row in page]

    def overlapping(self, table: bytes) -> list[Cohort]:
        """Return the cohorts of the aggregations that have used any patient of a table."""
        members = SECURE_ROWS.alias("members")
        patients = sa.select(members.c.patient).where(members.c.source == table)
        query = sa.select(SECURE_ROWS.c.source).where(SECURE_ROWS.c.patient.in_(patients)).distinct()
        cohorts = [self.participation(row.source).cohort for row in self._transaction.execute(query).all()]
        return [one for one in cohorts if one is not None]

    def start(self, aggregation: bytes, cohort: Cohort, rows: Mapping[bytes, UsedRow]) -> None:
        """Fix the rows of an aggregation, unless another process has done so."""
        is_new = sa.and_(PARTICIPATIONS.c.aggregation == aggregation, PARTICIPATIONS.c.cohort.is_(None))
        update = PARTICIPATIONS.update().where(is_new).values(cohort=self._transaction.pack(None, cohort))
        if self._transaction.execute(update).rowcount:
            self.put_rows(aggregation, rows)

    def rounds(self, aggregation: bytes) -> list[SavedRound]:
        """Return the rounds for which the institution has computed its vector, in order."""
        pages = self._transaction.pages(ROUNDS, ROUNDS.c.aggregation == aggregation)
        return [self._transaction.unpack(row.content, SavedRound) for page in pages for row in page]

    def add_round(self, aggregation: bytes, number: int, saved: SavedRound) -> list[SavedRound]:
        """Store a round unless another process has stored it or finished the aggregation, and return all rounds."""
        if self.participation(aggregation).secret is not None:
            row = {
                "aggregation": aggregation,
                "number": number,
                "content": self._transaction.pack(None, saved),
            }
            self._transaction.insert_new(ROUNDS, [row])
        return self.rounds(aggregation)

    def finish(self, aggregation: bytes) -> None:
        """Delete an aggregation's secret key and totals. Its rows stay, because later ones are compared with them."""
        self._transaction.execute(ROUNDS.delete().where(ROUNDS.c.aggregation == aggregation))
        self._transaction.execute(
            PARTICIPATIONS.update().where(PARTICIPATIONS.c.aggregation == aggregation).values(secret=None)
        )
