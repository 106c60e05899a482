"""The import journal's tables. Values are encrypted under the patient's key, and lookup columns are keyed hashes."""

from __future__ import annotations

import itertools
from typing import TYPE_CHECKING, Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column
from consilium.database.suspensions import suspend
from consilium.runtime.clock import wall_ms

if TYPE_CHECKING:
    from alembic.operations import Operations

ENROLMENT: Final = "enrolment"
"""The suspension that keeps new patients from getting an account."""

SCHEMA: Final = StoreSchema("intake", legacy="consilium.ingest.matching.legacy_journal")
ACCOUNTS: Final = SCHEMA.table(
    "accounts",
    patient_column(primary_key=True),
    sa.Column("person", sa.LargeBinary, nullable=False),
)
NUMBERS: Final = SCHEMA.table(
    "numbers",
    sa.Column("number", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
)
CONFIRMATIONS: Final = SCHEMA.table(
    "confirmations",
    patient_column(primary_key=True),
    sa.Column("position", sa.BigInteger, primary_key=True),
    sa.Column("confirmation", sa.LargeBinary, nullable=False),
)
CATEGORIES: Final = SCHEMA.table(
    "categories",
    patient_column(primary_key=True),
    sa.Column("mark", sa.LargeBinary, primary_key=True),
)
_IMPORTS_BY_STATE: Final = sa.Index("ix_intake_imports_state", "patient", "is_done")
IMPORTS: Final = SCHEMA.table(
    "imports",
    sa.Column("bundle", sa.LargeBinary, primary_key=True),
    sa.Column("file", sa.LargeBinary, nullable=False, index=True),
    patient_column(),
    sa.Column("is_done", sa.Boolean, nullable=False),
    sa.Column("ids", sa.LargeBinary, nullable=False),
    sa.Column("closing", sa.LargeBinary),
    _IMPORTS_BY_STATE,
)
FINGERPRINTS: Final = SCHEMA.table(
    "fingerprints",
    patient_column(primary_key=True),
    sa.Column("position", sa.BigInteger, primary_key=True),
    sa.Column("bundle", sa.LargeBinary, nullable=False),
    sa.Column("fingerprints", sa.LargeBinary, nullable=False),
)
SUMMARIES: Final = SCHEMA.table(
    "summaries",
    patient_column(primary_key=True),
    sa.Column("summary", sa.LargeBinary, nullable=False),
    short_lived="A chart's next import rebuilds its summary from the fingerprints.",
)
"""Each chart's `ChartSummary`."""
MARKS: Final = SCHEMA.table(
    "marks",
    patient_column(primary_key=True),
    sa.Column("mark", sa.LargeBinary, primary_key=True),
    sa.Column("position", sa.BigInteger, primary_key=True),
    short_lived="A chart's next import rebuilds its marks from the fingerprints.",
)
"""The keyed hashes of the keys, contents and URNs in each row of FINGERPRINTS, with the position of that row."""
MARKS.dialect_options["sqlite"]["with_rowid"] = False
CORRECTIONS: Final = SCHEMA.table(
    "corrections",
    sa.Column("record", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("position", sa.BigInteger, nullable=False),
    sa.Column("bundle", sa.LargeBinary, nullable=False),
    sa.Column("ids", sa.LargeBinary, nullable=False),
)
PLACEMENTS: Final = SCHEMA.table(
    "placements",
    sa.Column("url", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("placement", sa.LargeBinary, nullable=False),
)
"""The charts in which each source resource has been filed, by which a change of its subject is detected."""
TERMS: Final = SCHEMA.table(
    "terms",
    sa.Column("term", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
)
"""The identifiers and demographics by which a search finds each patient (`search_terms`)."""
PATIENT_RECORDS: Final = SCHEMA.table(
    "patient_records",
    patient_column(primary_key=True),
    sa.Column("record", sa.LargeBinary, nullable=False),
)
"""The id of the Patient record of each account that was indexed from the ledger instead of by an import."""
DETAILS: Final = SCHEMA.table(
    "details",
    patient_column(primary_key=True),
    sa.Column("is_checked", sa.Boolean, nullable=False, index=True),
    sa.Column("details", sa.LargeBinary, nullable=False),
)
"""Each account's latest demographics, and whether they have been compared with other patients' (`duplicates`)."""
PAIRS: Final = SCHEMA.table(
    "pairs",
    patient_column(primary_key=True),
    sa.Column("pair", sa.LargeBinary, primary_key=True),
    sa.Column("number", sa.BigInteger, nullable=False, index=True),
    sa.Column("state", sa.Text, nullable=False),
    sa.Column("account", sa.LargeBinary, nullable=False),
    sa.Index("ix_intake_pairs_state", "state", "number"),
)
"""One row for each account of a pair that may be one person. `state` is the pair's grade, or `dismissed`."""
RESTORED: Final = SCHEMA.table("restored", patient_column(primary_key=True))
"""The charts whose care and deaths have not been compared with the ledger since a restore."""
DEPENDENCIES: Final = SCHEMA.table(
    "dependencies", patient_column(primary_key=True), sa.Column("name", sa.LargeBinary, primary_key=True)
)
"""The keyed hashes of the names from which each chart's records inherit categories (`dependencies`)."""
RECLASSIFICATIONS: Final = SCHEMA.table(
    "reclassifications",
    patient_column(primary_key=True),
    sa.Column("due_ms", sa.BigInteger, index=True),
    sa.Column("request", sa.LargeBinary, nullable=False),
    sa.Column("account", sa.LargeBinary),
)
"""The charts whose records must be classified again. Each new request gets a random id."""
UNREAD_FILES: Final = SCHEMA.table(
    "unread_files",
    sa.Column("id", sa.LargeBinary, primary_key=True),
    patient_column(),
    sa.Column("due_ms", sa.BigInteger, index=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
)
"""The files of restricted letters that a job will try to read (`unread_files`)."""
BOOKMARKS: Final = SCHEMA.table(
    "bookmarks",
    sa.Column("job", sa.Text, primary_key=True),
    sa.Column("bookmark", sa.Text, nullable=False),
    unowned=Unowned("A job's position in the ledger concerns no patient.", until="the database is deleted"),
)
BACKLOG_INTERVAL_MS: Final = 500
"""The time between two charts that are classified again after an upgrade."""


@SCHEMA.migration
def _add_terms(operations: Operations, transaction: DatabaseTransaction) -> None:
    TERMS.create(transaction.connection)


@SCHEMA.migration
def _add_patient_records(operations: Operations, transaction: DatabaseTransaction) -> None:
    PATIENT_RECORDS.create(transaction.connection)


@SCHEMA.migration
def _add_summaries(operations: Operations, transaction: DatabaseTransaction) -> None:
    for table_or_index in (SUMMARIES, MARKS, _IMPORTS_BY_STATE):
        table_or_index.create(transaction.connection, checkfirst=True)
    operations.drop_index("ix_intake_imports_patient", IMPORTS.name, if_exists=True)


@SCHEMA.migration
def _list_patient_records_in_summaries(operations: Operations, transaction: DatabaseTransaction) -> None:
    """Stop earlier releases from reading the longer summaries. Each chart's next import extends its summary."""


@SCHEMA.migration
def _add_duplicates(operations: Operations, transaction: DatabaseTransaction) -> None:
    for table in (DETAILS, PAIRS):
        table.create(transaction.connection, checkfirst=True)


@SCHEMA.migration
def _add_restored(operations: Operations, transaction: DatabaseTransaction) -> None:
    RESTORED.create(transaction.connection, checkfirst=True)


@SCHEMA.migration
def _add_dependencies(operations: Operations, transaction: DatabaseTransaction) -> None:
    """Queue every chart, because earlier releases left a record general if it arrived before its source."""
    for table in (DEPENDENCIES, RECLASSIFICATIONS, BOOKMARKS):
        table.create(transaction.connection, checkfirst=True)
    due_times = itertools.count(wall_ms(), BACKLOG_INTERVAL_MS)
    for page in transaction.pages(ACCOUNTS):
        rows = [{"patient": row.patient, "due_ms": next(due_times), "request": b""} for row in page]
        transaction.insert_new(RECLASSIFICATIONS, rows)


@SCHEMA.migration
def _add_unread_files(operations: Operations, transaction: DatabaseTransaction) -> None:
    UNREAD_FILES.create(transaction.connection, checkfirst=True)


@SCHEMA.migration
def _add_positions_to_marks(operations: Operations, transaction: DatabaseTransaction) -> None:
    """Empty the marks. Each chart's next import rebuilds them, because its summary lacks `has_marks`."""
    MARKS.drop(transaction.connection, checkfirst=True)
    MARKS.create(transaction.connection)


@SCHEMA.after_restore
def _list_restored_charts(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    """List every chart, because even the backup's journal can lack the last admission or death."""
    for page in transaction.pages(ACCOUNTS):
        transaction.insert_new(RESTORED, [{"patient": row.patient} for row in page])
    return []


@SCHEMA.before_erasure
def _forget_pairs(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete the other patients' rows of an erased patient's pairs."""
    for row in list(transaction.rows_of(PAIRS, patient)):
        transaction.execute(PAIRS.delete().where(PAIRS.c.number == row.number))


@SCHEMA.after_restore
def _suspend_enrolment(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    if has_journal:
        return []
    suspend(transaction, ENROLMENT)
    return [
        "The enrolment of new patients is suspended, because a patient who was enrolled after the backup would get "
        "a second account. Link such patients to their accounts with `consilium records import --patient ID`, and "
        "then run `consilium database confirm NODE enrolment`."
    ]


@SCHEMA.after_restore
def _abandon_saved_transactions(transaction: DatabaseTransaction, has_journal: bool) -> list[str]:
    """Forget the transactions of unfinished imports, because their envelopes may have been lost with the vault.

    Submitting such a transaction again would anchor a record that nobody can read. The import starts over instead.
    """
    transaction.execute(IMPORTS.update().where(IMPORTS.c.closing.is_not(None)).values(closing=None))
    return []
