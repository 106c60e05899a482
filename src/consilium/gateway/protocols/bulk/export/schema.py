"""The tables of bulk exports. Exports last an hour, so no backup contains their jobs or files."""

from __future__ import annotations

from typing import Final

import sqlalchemy as sa

from consilium.database import DatabaseTransaction, StoreSchema, Unowned, patient_column

SCHEMA: Final = StoreSchema("exports", legacy="consilium.gateway.protocols.bulk.export.legacy")
JOBS: Final = SCHEMA.table(
    "jobs",
    sa.Column("id", sa.Text, primary_key=True),
    sa.Column("run", sa.Text, nullable=False),
    sa.Column("order", sa.LargeBinary, nullable=False),
    sa.Column("state", sa.LargeBinary, nullable=False),
    short_lived="An export lasts an hour, and a client can repeat it.",
    unowned=Unowned(
        "An export concerns several patients.", until="the export expires or one of them is erased"
    ),
)
"""The table of export jobs, of which there are at most `store.EXPORTS_MAX`. A *run* is one gateway's attempt at a job.
"""
PATIENTS: Final = SCHEMA.table(
    "patients",
    sa.Column("job", sa.Text, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("has_others", sa.Boolean, nullable=False),
    short_lived="An export lasts an hour, and a client can repeat it.",
)
CHUNKS: Final = SCHEMA.table(
    "chunks",
    sa.Column("run", sa.Text, primary_key=True),
    sa.Column("file", sa.LargeBinary, primary_key=True),
    sa.Column("start", sa.BigInteger, primary_key=True),
    patient_column(nullable=True),
    sa.Column("others", sa.Boolean, nullable=False),
    sa.Column("data", sa.LargeBinary, nullable=False),
    short_lived="An export lasts an hour, and a client can repeat it.",
    unowned=Unowned(
        "An export also contains resources that belong to no single patient.", until="the export expires"
    ),
)
"""The files' contents. An NDJSON chunk belongs to one patient. A Parquet chunk mixes patients, and belongs to none."""
DISCARDED: Final = SCHEMA.table(
    "discarded",
    sa.Column("run", sa.Text, primary_key=True),
    sa.Column("only_others", sa.Boolean, nullable=False),
    short_lived="An export lasts an hour, and a client can repeat it.",
    unowned=Unowned("A row holds only a random id.", until="the run's chunks are deleted"),
)
"""The export attempts (runs) whose file chunks are no longer served. The chunks are deleted a few at a time, to keep
transactions short.
"""
EXPORTED: Final = SCHEMA.table(
    "exported",
    sa.Column("requester", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
)
"""The resources of each patient that each requester has exported, so that a later export can report their removal."""
TRANSACTION_TIMES: Final = SCHEMA.table(
    "transaction_times",
    sa.Column("series", sa.LargeBinary, primary_key=True),
    sa.Column("time_ms", sa.BigInteger, primary_key=True),
    unowned=Unowned("A row holds only a time.", until="the series has 10,000 newer exports"),
)
"""The `transactionTime` of each export. A *series* is a keyed hash of a requester and a patient list."""
VERSIONS: Final = SCHEMA.table(
    "versions",
    sa.Column("series", sa.LargeBinary, primary_key=True),
    patient_column(primary_key=True),
    sa.Column("value", sa.LargeBinary, nullable=False),
)
"""The resource versions that each export series has seen for each patient. They make `_since` exact."""


def delete_job(transaction: DatabaseTransaction, job_id: str, run_id: str) -> None:
    """Delete a job, and discard its files."""
    transaction.execute(JOBS.delete().where(JOBS.c.id == job_id))
    transaction.execute(PATIENTS.delete().where(PATIENTS.c.job == job_id))
    transaction.upsert(DISCARDED, {"run": run_id, "only_others": False})


@SCHEMA.before_erasure
def delete_jobs_of(transaction: DatabaseTransaction, patient: bytes) -> None:
    """Delete the exports that include a patient, and all discarded chunks that no patient's key protects."""
    patient_jobs = sa.select(PATIENTS.c.job).where(
        PATIENTS.c.patient == transaction.database.patient_ref(patient)
    )
    for row in transaction.execute(sa.select(JOBS.c.id, JOBS.c.run).where(JOBS.c.id.in_(patient_jobs))).all():
        delete_job(transaction, row.id, row.run)
    discarded_runs = sa.select(DISCARDED.c.run).where(~DISCARDED.c.only_others)
    transaction.execute(CHUNKS.delete().where(CHUNKS.c.run.in_(discarded_runs), CHUNKS.c.patient.is_(None)))
