"""An institution's store of the patients of each table, and of the answers that it committed to.

An answer cannot be revealed without its salt, and failing to reveal is recorded against the institution, so both
are saved before the commitment is sent. Earlier answers are used to audit later ones.

The option `--shelf DIR` keeps a separate store. Its answers do not count towards the limit on what the institution
reveals about a patient, and neither backups nor erasures cover it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from dataclasses import replace
from pathlib import Path
from typing import TYPE_CHECKING, Final

from consilium.appkit import LazyStore, StoreLocation
from consilium.applications.questions.contract import BOTH_WAYS, EXACT
from consilium.applications.questions.database.values import FOLDER as FOLDER, Answer as Answer
from consilium.applications.questions.model.rows import Value
from consilium.client import private_folder

if TYPE_CHECKING:
    from consilium.applications.questions.database.aggregations import AggregationTables
    from consilium.applications.questions.database.tables import AnswerTables
    from consilium.database import Database

SCHEMA_MODULE: Final = "consilium.applications.questions.database.schema"


class AnswerStore:
    """An institution's tables and committed answers. All methods block, and raise Refused `database.*`.

    Args:
        folder: `questions` in a node's folder selects the institution's database. Any other folder gets a separate
            database inside it. An earlier release's files in the folder are imported.
        database: The institution's open database, which a gateway uses instead of opening one.
    """

    def __init__(self, folder: Path | StoreLocation, database: Database | None = None) -> None:
        location = StoreLocation(folder) if isinstance(folder, Path) else folder
        self.folder: Final = location.path
        self._is_separate = database is None and not (
            location.is_in_node_folder and self.folder.name == FOLDER
        )
        if self._is_separate:
            location = replace(location, path=self.folder / FOLDER)
        self._store = LazyStore(database or location, SCHEMA_MODULE, self.folder)

    def check_overlap(self, table_id: bytes, mode: str, patients: Iterable[bytes]) -> list[bytes]:
        """Return the document digests of other exact tables that share patients with this one.

        Raises:
            Refused: `questions.both_ways` if a table in the other mode shares patients.
        """
        overlapping_tables = self._transact(lambda tables: tables.overlapping(table_id, patients))
        other_tables = [stored_table for stored_table in overlapping_tables if stored_table.id != table_id]
        for other_table in other_tables:
            if other_table.way != mode:
                raise BOTH_WAYS(
                    f"{other_table.shared} persons are in table {other_table.id.hex()} too, which is {other_table.way}"
                )
        return list(dict.fromkeys(other_table.document for other_table in other_tables if mode == EXACT))

    def save_table(
        self, table_id: bytes, mode: str, document_digest: bytes, patients: Iterable[bytes]
    ) -> None:
        """Store a table and add these patients to its members. Earlier members are never removed."""
        self._transact(
            lambda tables: tables.save_table(table_id, mode, document_digest, patients), write=True
        )

    def save_answer(self, inquiry_id: bytes, answer: Answer) -> None:
        """Save an answer. Call this before sending its commitment."""
        self._transact(lambda tables: tables.save_answer(inquiry_id, answer), write=True)

    def save_answer_once(self, inquiry_id: bytes, answer: Answer) -> Answer:
        """Save an answer and return it. If a concurrent caller has saved one first, return that one instead."""
        return self._transact(lambda tables: tables.save_answer_once(inquiry_id, answer), write=True)

    def answer(self, inquiry_id: bytes, table_id: bytes) -> Answer | None:
        """Return the saved answer for an inquiry and table, or None."""
        return next(iter(self._transact(lambda tables: tables.answers(table_id, inquiry_id))), None)

    def earlier_counts(
        self, document_digest: bytes, table_id: bytes, patients: Iterable[bytes]
    ) -> list[list[int | None]]:
        """Return all earlier answers to a question list, from this table and tables that share patients with it."""
        return self._transact(
            lambda tables: [
                answer.counts
                for other_table in tables.overlapping(table_id, patients)
                if other_table.document == document_digest
                for answer in tables.answers(other_table.id)
            ]
        )

    def memberships(self, patients: Iterable[bytes]) -> dict[bytes, set[bytes]]:
        """Return the ids of the tables that each of these patients has ever been in."""
        return self._transact(lambda tables: tables.memberships(patients))

    def save_used_values(self, table_id: bytes, values: Mapping[bytes, Mapping[str, Value]]) -> None:
        """Save the values, by patient and column name, from which an exact mean is about to be released."""
        self._transact(lambda tables: tables.save_used_values(table_id, values), write=True)

    def used_values(self, patients: Iterable[bytes]) -> list[dict[bytes, dict[str, Value]]]:
        """Return these patients' values in each dataset from which a mean has been released."""
        return self._transact(lambda tables: tables.used_values(patients))

    def modes(self, patients: Iterable[bytes]) -> dict[bytes, str]:
        """Return, for each of these patients, the answer mode (such as `exact` or `noisy`) of the query tables that
        include them. Patients who are in no table are left out.
        """
        return self._transact(lambda tables: tables.modes(patients))

    async def aggregations[T](self, work: Callable[[AggregationTables], T], *, write: bool = False) -> T:
        """Run a function on the tables of secure aggregation, in one transaction. This method does not block."""

        def run(tables: AnswerTables) -> T:
            from consilium.applications.questions.database.aggregations import AggregationTables

            return work(AggregationTables(tables.transaction))

        return await asyncio.to_thread(self._transact, run, write=write)

    def _transact[T](self, work: Callable[[AnswerTables], T], *, write: bool = False) -> T:
        from consilium.applications.questions.database.tables import AnswerTables

        if self._is_separate:
            private_folder(self.folder)
        return self._store.transact(lambda transaction: work(AnswerTables(transaction)), write=write)
