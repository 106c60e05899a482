"""The store of export jobs and their files, which all of an institution's gateways share."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction
from consilium.database.leases import new_holder
from consilium.gateway.protocols.bulk.export.schema import (
    CHUNKS,
    DISCARDED,
    JOBS,
    PATIENTS,
    SCHEMA,
    delete_job,
    delete_jobs_of,
)
from consilium.gateway.protocols.bulk.export.writing import Chunk, File
from consilium.gateway.shared.state import rows
from consilium.gateway.shared.state.schema import LEASE_MS
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

RETENTION_MS: Final = 60 * 60 * 1000
"""How long finished files are kept."""
EXPORTS_MAX: Final = 32
"""The maximum number of waiting, running and finished exports."""
RUNS_MAX: Final = 5
"""The maximum number of attempts at an export. It fails once it has been interrupted this many times."""
CHUNKS_PER_TRANSACTION: Final = 32

_STATES: Final = sa.select(JOBS.c.state)
_ANY_JOB: Final = sa.select(JOBS.c.id).limit(1)
_ANY_DISCARDED: Final = DISCARDED.select().limit(1)


class ExportRequest(msgspec.Struct, frozen=True):
    """An export request. `request` is the kick-off URL, and `format` a media type. Empty `types` means all types.

    `group` is the list's id, and `base` the endpoint's URL. `warnings` describe what lenient handling has ignored.
    """

    request: str
    patients: list[bytes]
    format: str
    types: frozenset[str] = frozenset()
    since_ms: int = 0
    group: str = ""
    base: str = ""
    filters: list[str] = []
    elements: list[str] = []
    warnings: list[str] = []


class Export(msgspec.Struct):
    """The state of an export job.

    Attributes:
        requester: The practitioner, purpose and application that may fetch it.
        reach: A hash of what the requester's token may read. Only an equal token can restart the job.
        begun_ms: Its `transactionTime`.
        run: The current attempt, which holds a lease until `lease_until_ms`.
        done_ms: When it finished, or None.
        error: The code and detail of its failure, or None.
        others_until_ms: The earliest expiry of the decisions that allowed other institutions' records, if any.
        others_ended: Whether other institutions' records have been removed.
        is_incomplete: Whether an allowed record of one of the charts could not be retrieved.
        limits: The gate's fingerprint of the erasures and denials that applied when it began.
        linked_accounts: The accounts that are linked to exported charts, but were not exported.
    """

    id: str
    requester: tuple[bytes, str, bytes | None]
    reach: bytes
    request: str
    format: str
    patients: int
    begun_ms: int
    ends_ms: int
    run: str = msgspec.field(default_factory=new_holder)
    runs: int = 1
    lease_until_ms: int = 0
    processed: int = 0
    done_ms: int | None = None
    error: tuple[str, str] | None = None
    files: dict[str, File] = {}
    others_until_ms: int | None = None
    others_ended: bool = False
    is_incomplete: bool = False
    limits: bytes = b""
    warnings: list[str] = []
    linked_accounts: list[bytes] = []

    @property
    def has_others(self) -> bool:
        """Whether the export holds other institutions' records."""
        return self.others_until_ms is not None and not self.others_ended

    @property
    def first_expiry_ms(self) -> int:
        """The time at which the first file is deleted. Files with other institutions' records go before the rest."""
        return min(self.ends_ms, self.others_until_ms or 0) if self.has_others else self.ends_ms

    @property
    def is_abandoned(self) -> bool:
        """Whether the export is unfinished and its gateway has stopped working on it."""
        return self.done_ms is None and self.lease_until_ms <= wall_ms()


class ExportStore:
    """The export jobs and their files. The constructor and all methods block, and raise Refused `database.*`.

    Methods that take a job's `run_id` raise Refused `gateway.not_found` if the job has been deleted or restarted.
    """

    def __init__(self, database: Database, clock_ms: Callable[[], int]) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._clock_ms = clock_ms

    def all(self) -> list[Export]:
        """Return all jobs."""
        with self._database.read() as transaction:
            return _read_jobs(transaction)

    def find(self, job_id: str) -> Export | None:
        """Return a job, or None."""
        with self._database.read() as transaction:
            return next(iter(_read_jobs(transaction, JOBS.c.id == job_id)), None)

    def patients_of(self, job_id: str) -> list[bytes]:
        """Return a job's patients, or an empty list if it has been deleted."""
        with self._database.read() as transaction:
            packed_request = transaction.execute(sa.select(JOBS.c.order).where(JOBS.c.id == job_id)).scalar()
            return (
                [] if packed_request is None else transaction.unpack(packed_request, ExportRequest).patients
            )

    def add(self, export: Export, export_request: ExportRequest) -> None:
        """Store a new job. Raises Refused `gateway.too_often` if EXPORTS_MAX is reached."""
        patient_refs = {self._database.patient_ref(patient_id) for patient_id in export_request.patients}
        with self._database.write() as transaction:
            self.expire()
            if rows.count(transaction, JOBS) >= EXPORTS_MAX:
                message = f"the limit of {EXPORTS_MAX} exports is reached: delete one, or try again later"
                raise Refused("gateway.too_often", message)
            export.lease_until_ms = wall_ms() + LEASE_MS
            packed_columns = {
                "order": transaction.pack(None, export_request),
                "state": transaction.pack(None, export),
            }
            transaction.insert(JOBS, {"id": export.id, "run": export.run, **packed_columns})
            transaction.insert(
                PATIENTS,
                [
                    {"job": export.id, "patient": patient_ref, "has_others": False}
                    for patient_ref in patient_refs
                ],
            )

    def restart(self, job_id: str) -> tuple[Export, ExportRequest] | None:
        """Begin a new run of an abandoned job. Return None if another gateway was faster, or the job has failed."""
        with self._database.write() as transaction:
            if (export := self.find(job_id)) is None or not export.is_abandoned:
                return None
            if export.runs >= RUNS_MAX:
                self.fail(
                    export.run, Refused("gateway.unreachable", f"the export was interrupted {RUNS_MAX} times")
                )
                return None
            transaction.upsert(DISCARDED, {"run": export.run, "only_others": False})
            transaction.execute(PATIENTS.update().where(PATIENTS.c.job == job_id).values(has_others=False))
            export.run, export.runs, export.processed = new_holder(), export.runs + 1, 0
            export.others_until_ms, export.others_ended = None, False
            self._extend_lease(transaction, export)
            packed_request = transaction.execute(
                sa.select(JOBS.c.order).where(JOBS.c.id == job_id)
            ).scalar_one()
            return export, transaction.unpack(packed_request, ExportRequest)

    def remove(self, job_id: str) -> None:
        """Delete a job if it exists."""
        with self._database.write() as transaction:
            if (export := self.find(job_id)) is not None:
                delete_job(transaction, export.id, export.run)

    # --- running ------------------------------------------------------------------------------------------------------

    def renew(self, run_id: str, *, release: bool = False) -> None:
        """Extend a run's lease, or release it so that another gateway can restart the job at once."""
        with self._database.write() as transaction:
            export = _export_of_run(transaction, run_id)
            if release:
                export.lease_until_ms = 0
                _save(transaction, export)
            elif export.done_ms is None:
                self._extend_lease(transaction, export)

    def advance(
        self,
        run_id: str,
        processed_count: int,
        external_patients: Collection[bytes],
        others_until_ms: int | None,
    ) -> bool:
        """Record the progress of an export attempt, and the patients whose charts have other institutions' records.

        Return whether such records may still be added.
        """
        patient_refs = [self._database.patient_ref(patient_id) for patient_id in external_patients]
        with self._database.write() as transaction:
            export = _export_of_run(transaction, run_id)
            export.processed, export.others_until_ms = processed_count, others_until_ms
            update_statement = PATIENTS.update().where(
                PATIENTS.c.job == export.id, PATIENTS.c.patient.in_(patient_refs)
            )
            transaction.execute(update_statement.values(has_others=True))
            self._extend_lease(transaction, export)
        return not export.others_ended

    def append(self, run_id: str, chunks: Sequence[Chunk]) -> None:
        """Store parts of a run's files."""
        for batch in rows.batches(chunks, CHUNKS_PER_TRANSACTION):
            with self._database.write() as transaction:
                _export_of_run(transaction, run_id)
                for chunk in batch:
                    patient_ref = None if chunk.patient is None else self._database.patient_ref(chunk.patient)
                    row = {
                        "run": run_id,
                        "file": self._file_key(run_id, chunk.name),
                        "start": chunk.start,
                        "patient": patient_ref,
                        "others": chunk.is_external,
                        "data": transaction.encrypt(patient_ref, chunk.data),
                    }
                    transaction.insert(CHUNKS, row)

    def finish(
        self,
        run_id: str,
        files: dict[str, File],
        *,
        others_ended: bool,
        is_incomplete: bool = False,
        linked_accounts: Collection[bytes] = (),
    ) -> None:
        """Mark a job as finished, and publish its files."""
        with self._database.write() as transaction:
            export = _export_of_run(transaction, run_id)
            export.files, export.done_ms = files, self._clock_ms()
            export.ends_ms, export.is_incomplete = export.done_ms + RETENTION_MS, is_incomplete
            export.linked_accounts = list(linked_accounts)
            if others_ended or export.others_ended:
                _remove_external_records(transaction, export)
            elif not any(file.others for file in files.values()):
                export.others_until_ms = None
            _save(transaction, export)

    def fail(self, run_id: str, refusal: Refused) -> None:
        """Mark a job as failed, and discard its files."""
        with self._database.write() as transaction:
            export = _export_of_run(transaction, run_id)
            export.done_ms, export.error, export.others_until_ms = (
                self._clock_ms(),
                (refusal.code, refusal.detail),
                None,
            )
            transaction.upsert(DISCARDED, {"run": run_id, "only_others": False})
            _save(transaction, export)

    def read(self, run_id: str, file_name: str, offset: int) -> bytes:
        """Return a file's bytes from an offset to the end of its chunk, or nothing if the file has been discarded."""
        chunks_query = CHUNKS.select().where(
            CHUNKS.c.run == run_id,
            CHUNKS.c.file == self._file_key(run_id, file_name),
            CHUNKS.c.start <= offset,
        )
        with self._database.read() as transaction:
            row = transaction.execute(chunks_query.order_by(CHUNKS.c.start.desc()).limit(1)).first()
            discard_row = rows.first(transaction, DISCARDED, DISCARDED.c.run == run_id)
            if row is None or (discard_row is not None and (row.others or not discard_row.only_others)):
                return b""
            return transaction.decrypt(row.data)[offset - row.start :]

    # --- ending -------------------------------------------------------------------------------------------------------

    def revoke(self, evicted_ids: Collection[bytes] | None, erased_patients: Collection[bytes]) -> None:
        """Delete the exports that include `erased_patients`, and remove other institutions' records from affected
        exports.

        An export is affected if its reader or one of its patients is in `evicted_ids`. If that is None, all are.
        """
        with self._database.read() as transaction:
            if not self._affected_exports(transaction, evicted_ids) and not _jobs_including(
                transaction, erased_patients
            ):
                return
        with self._database.write() as transaction:
            for patient in erased_patients:
                delete_jobs_of(transaction, patient)
            for export in self._affected_exports(transaction, evicted_ids):
                _remove_external_records(transaction, export)

    def is_empty(self) -> bool:
        """Return whether there is no job, and no discarded chunk."""
        with self._database.read() as transaction:
            return all(transaction.execute(query).first() is None for query in (_ANY_JOB, _ANY_DISCARDED))

    def expire(self) -> None:
        """Delete expired jobs, and remove the records whose access decisions have expired."""
        now_ms = self._clock_ms()

        def has_expired_others(export: Export) -> bool:
            return (
                export.done_ms is not None and export.has_others and (export.others_until_ms or 0) <= now_ms
            )

        if not any(export.ends_ms <= now_ms or has_expired_others(export) for export in self.all()):
            return
        with self._database.write() as transaction:
            for export in _read_jobs(transaction):
                if export.ends_ms <= now_ms:
                    delete_job(transaction, export.id, export.run)
                elif has_expired_others(export):
                    _remove_external_records(transaction, export)

    def purge(self) -> bool:
        """Delete some discarded chunks. Return False if none was left."""
        with self._database.read() as transaction:
            if transaction.execute(_ANY_DISCARDED).first() is None:
                return False
        with self._database.write() as transaction:
            if (discard_row := rows.first(transaction, DISCARDED)) is None:
                return False
            run_condition = CHUNKS.c.run == discard_row.run
            chunks_query = sa.select(CHUNKS.c.file, CHUNKS.c.start).where(
                run_condition, CHUNKS.c.others if discard_row.only_others else sa.true()
            )
            chunk_rows = transaction.execute(chunks_query.limit(CHUNKS_PER_TRANSACTION)).all()
            for row in chunk_rows:
                transaction.execute(
                    CHUNKS.delete().where(
                        run_condition, CHUNKS.c.file == row.file, CHUNKS.c.start == row.start
                    )
                )
            if len(chunk_rows) < CHUNKS_PER_TRANSACTION:
                transaction.execute(DISCARDED.delete().where(DISCARDED.c.run == discard_row.run))
        return True

    def _affected_exports(
        self, transaction: DatabaseTransaction, evicted_ids: Collection[bytes] | None
    ) -> list[Export]:
        exports = [export for export in _read_jobs(transaction) if export.has_others]
        if evicted_ids is None or not exports:
            return exports
        job_ids = _jobs_including(transaction, evicted_ids, PATIENTS.c.has_others)
        return [export for export in exports if export.id in job_ids or export.requester[0] in evicted_ids]

    def _extend_lease(self, transaction: DatabaseTransaction, export: Export) -> None:
        export.lease_until_ms, export.ends_ms = wall_ms() + LEASE_MS, self._clock_ms() + RETENTION_MS
        _save(transaction, export)

    def _file_key(self, run_id: str, file_name: str) -> bytes:
        return self._database.lookup("exports.file", run_id, file_name)


def _read_jobs(transaction: DatabaseTransaction, *conditions: sa.ColumnElement[bool]) -> list[Export]:
    packed_states = transaction.execute(_STATES.where(*conditions) if conditions else _STATES).scalars().all()
    return [transaction.unpack(state, Export) for state in packed_states]


def _export_of_run(transaction: DatabaseTransaction, run_id: str) -> Export:
    if not (exports := _read_jobs(transaction, JOBS.c.run == run_id)):
        raise Refused("gateway.not_found", "the export has been deleted, or restarted by another gateway")
    return exports[0]


def _jobs_including(
    transaction: DatabaseTransaction, patients: Collection[bytes], *conditions: sa.ColumnElement[bool]
) -> set[str]:
    """Return the ids of the jobs that include any of the patients."""
    job_ids: set[str] = set()
    for batch in rows.batches([transaction.database.patient_ref(patient_id) for patient_id in patients]):
        jobs_query = sa.select(PATIENTS.c.job).where(PATIENTS.c.patient.in_(batch), *conditions)
        job_ids.update(transaction.execute(jobs_query).scalars())
    return job_ids


def _save(transaction: DatabaseTransaction, export: Export) -> None:
    state = transaction.pack(None, export)
    transaction.execute(JOBS.update().where(JOBS.c.id == export.id).values(run=export.run, state=state))


def _remove_external_records(transaction: DatabaseTransaction, export: Export) -> None:
    export.others_ended = True
    export.linked_accounts = []  # The links may be among those records.
    export.files = {name: file for name, file in export.files.items() if not file.others}
    transaction.insert_new(DISCARDED, {"run": export.run, "only_others": True})
    _save(transaction, export)
