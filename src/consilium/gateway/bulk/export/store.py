"""The store of export jobs and their files, which all of an institution's gateways share."""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

import msgspec
import sqlalchemy as sa

from consilium.database import Database, DatabaseTransaction
from consilium.database.leases import new_holder
from consilium.gateway.bulk.export.schema import (
    CHUNKS,
    DISCARDED,
    JOBS,
    PATIENTS,
    SCHEMA,
    delete_job,
    delete_jobs_of,
)
from consilium.gateway.bulk.export.writing import Chunk, File
from consilium.gateway.shared import rows
from consilium.gateway.shared.schema import LEASE_MS
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_ms

KEPT_MS: Final = 60 * 60 * 1000
"""How long finished files are kept."""
EXPORTS_MAX: Final = 32
"""The maximum number of waiting, running and finished exports."""
RUNS_MAX: Final = 5
"""An export fails if it has been interrupted this many times."""
CHUNKS_PER_TRANSACTION: Final = 32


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

    @property
    def has_others(self) -> bool:
        """Whether it holds other institutions' records."""
        return self.others_until_ms is not None and not self.others_ended

    @property
    def is_abandoned(self) -> bool:
        """Whether it is unfinished and its gateway has stopped working on it."""
        return self.done_ms is None and self.lease_until_ms <= wall_ms()


class ExportStore:
    """The export jobs and their files. The constructor and all methods block, and raise Refused `database.*`.

    Methods that take a job's `run` raise Refused `gateway.not_found` if the job has been deleted or restarted.
    """

    def __init__(self, database: Database, clock_ms: Callable[[], int]) -> None:
        database.prepare(SCHEMA)
        self._database = database
        self._clock_ms = clock_ms

    def all(self) -> list[Export]:
        """Return all jobs."""
        with self._database.read() as transaction:
            return _jobs(transaction)

    def find(self, identifier: str) -> Export | None:
        """Return a job, or None."""
        with self._database.read() as transaction:
            return next(iter(_jobs(transaction, JOBS.c.id == identifier)), None)

    def patients_of(self, identifier: str) -> list[bytes]:
        """Return a job's patients, or an empty list if it has been deleted."""
        with self._database.read() as transaction:
            order = transaction.execute(sa.select(JOBS.c.order).where(JOBS.c.id == identifier)).scalar()
            return [] if order is None else transaction.unpack(order, ExportRequest).patients

    def add(self, export: Export, order: ExportRequest) -> None:
        """Store a new job. Raises Refused `gateway.too_often` if EXPORTS_MAX is reached."""
        refs = {self._database.patient_ref(one) for one in order.patients}
        with self._database.write() as transaction:
            self.expire()
            if rows.count(transaction, JOBS) >= EXPORTS_MAX:
                limit = f"the limit of {EXPORTS_MAX} exports is reached: delete one, or try again later"
                raise Refused("gateway.too_often", limit)
            export.lease_until_ms = wall_ms() + LEASE_MS
            values = {"order": transaction.pack(None, order), "state": transaction.pack(None, export)}
            transaction.insert(JOBS, {"id": export.id, "run": export.run, **values})
            transaction.insert(
                PATIENTS, [{"job": export.id, "patient": one, "has_others": False} for one in refs]
            )

    def restart(self, identifier: str) -> tuple[Export, ExportRequest] | None:
        """Begin a new run of an abandoned job. Return None if another gateway was faster, or the job has failed."""
        with self._database.write() as transaction:
            if (export := self.find(identifier)) is None or not export.is_abandoned:
                return None
            if export.runs >= RUNS_MAX:
                self.fail(
                    export.run, Refused("gateway.unreachable", f"the export was interrupted {RUNS_MAX} times")
                )
                return None
            transaction.upsert(DISCARDED, {"run": export.run, "only_others": False})
            transaction.execute(
                PATIENTS.update().where(PATIENTS.c.job == identifier).values(has_others=False)
            )
            export.run, export.runs, export.processed = new_holder(), export.runs + 1, 0
            export.others_until_ms, export.others_ended = None, False
            self._extend(transaction, export)
            order = transaction.execute(sa.select(JOBS.c.order).where(JOBS.c.id == identifier)).scalar_one()
            return export, transaction.unpack(order, ExportRequest)

    def remove(self, identifier: str) -> None:
        """Delete a job if it exists."""
        with self._database.write() as transaction:
            if (export := self.find(identifier)) is not None:
                delete_job(transaction, export.id, export.run)

    # --- running ------------------------------------------------------------------------------------------------------

    def renew(self, run: str, *, release: bool = False) -> None:
        """Extend a run's lease, or release it so that another gateway can restart the job at once."""
        with self._database.write() as transaction:
            export = _running(transaction, run)
            if release:
                export.lease_until_ms = 0
                _save(transaction, export)
            elif export.done_ms is None:
                self._extend(transaction, export)

    def advance(
        self, run: str, processed: int, others_of: Collection[bytes], others_until_ms: int | None
    ) -> bool:
        """Record a run's progress, and the patients whose charts have other institutions' records.

        Return whether such records may still be added.
        """
        refs = [self._database.patient_ref(one) for one in others_of]
        with self._database.write() as transaction:
            export = _running(transaction, run)
            export.processed, export.others_until_ms = processed, others_until_ms
            marked = PATIENTS.update().where(PATIENTS.c.job == export.id, PATIENTS.c.patient.in_(refs))
            transaction.execute(marked.values(has_others=True))
            self._extend(transaction, export)
        return not export.others_ended

    def append(self, run: str, chunks: Sequence[Chunk]) -> None:
        """Store parts of a run's files."""
        for batch in rows.batches(chunks, CHUNKS_PER_TRANSACTION):
            with self._database.write() as transaction:
                _running(transaction, run)
                for chunk in batch:
                    ref = None if chunk.patient is None else self._database.patient_ref(chunk.patient)
                    row = {
                        "run": run,
                        "file": self._file(run, chunk.name),
                        "start": chunk.start,
                        "patient": ref,
                        "others": chunk.others,
                        "data": transaction.encrypt(ref, chunk.data),
                    }
                    transaction.insert(CHUNKS, row)

    def finish(
        self, run: str, files: dict[str, File], *, others_ended: bool, is_incomplete: bool = False
    ) -> None:
        """Mark a job as finished, and publish its files."""
        with self._database.write() as transaction:
            export = _running(transaction, run)
            export.files, export.done_ms = files, self._clock_ms()
            export.ends_ms, export.is_incomplete = export.done_ms + KEPT_MS, is_incomplete
            if others_ended or export.others_ended:
                _end_others(transaction, export)
            elif not any(one.others for one in files.values()):
                export.others_until_ms = None
            _save(transaction, export)

    def fail(self, run: str, refusal: Refused) -> None:
        """Mark a job as failed, and discard its files."""
        with self._database.write() as transaction:
            export = _running(transaction, run)
            export.done_ms, export.error, export.others_until_ms = (
                self._clock_ms(),
                (refusal.code, refusal.detail),
                None,
            )
            transaction.upsert(DISCARDED, {"run": run, "only_others": False})
            _save(transaction, export)

    def read(self, run: str, name: str, offset: int) -> bytes:
        """Return a file's bytes from an offset to the end of its chunk, or nothing if the file has been discarded."""
        before = CHUNKS.select().where(
            CHUNKS.c.run == run, CHUNKS.c.file == self._file(run, name), CHUNKS.c.start <= offset
        )
        with self._database.read() as transaction:
            row = transaction.execute(before.order_by(CHUNKS.c.start.desc()).limit(1)).first()
            discarded = rows.first(transaction, DISCARDED, DISCARDED.c.run == run)
            if row is None or (discarded is not None and (row.others or not discarded.only_others)):
                return b""
            return transaction.decrypt(row.data)[offset - row.start :]

    # --- ending -------------------------------------------------------------------------------------------------------

    def revoke(self, concerned: Collection[bytes] | None, erased: Collection[bytes]) -> None:
        """Delete the exports of `erased` patients, and remove other institutions' records from others.

        Those are the exports whose reader or patient is `concerned`, or all if that is None.
        """
        with self._database.read() as transaction:
            if not self._affected(transaction, concerned) and not _including(transaction, erased):
                return
        with self._database.write() as transaction:
            for patient in erased:
                delete_jobs_of(transaction, patient)
            for export in self._affected(transaction, concerned):
                _end_others(transaction, export)

    def expire(self) -> None:
        """Delete expired jobs, and remove the records whose access decisions have expired."""
        now_ms = self._clock_ms()

        def has_expired_others(export: Export) -> bool:
            return (
                export.done_ms is not None and export.has_others and (export.others_until_ms or 0) <= now_ms
            )

        if not any(one.ends_ms <= now_ms or has_expired_others(one) for one in self.all()):
            return
        with self._database.write() as transaction:
            for export in _jobs(transaction):
                if export.ends_ms <= now_ms:
                    delete_job(transaction, export.id, export.run)
                elif has_expired_others(export):
                    _end_others(transaction, export)

    def purge(self) -> bool:
        """Delete some discarded chunks. Return False if none was left."""
        with self._database.read() as transaction:
            if rows.first(transaction, DISCARDED) is None:
                return False
        with self._database.write() as transaction:
            if (discarded := rows.first(transaction, DISCARDED)) is None:
                return False
            of_run = CHUNKS.c.run == discarded.run
            wanted = sa.select(CHUNKS.c.file, CHUNKS.c.start).where(
                of_run, CHUNKS.c.others if discarded.only_others else sa.true()
            )
            found = transaction.execute(wanted.limit(CHUNKS_PER_TRANSACTION)).all()
            for row in found:
                transaction.execute(
                    CHUNKS.delete().where(of_run, CHUNKS.c.file == row.file, CHUNKS.c.start == row.start)
                )
            if len(found) < CHUNKS_PER_TRANSACTION:
                transaction.execute(DISCARDED.delete().where(DISCARDED.c.run == discarded.run))
        return True

    def _affected(
        self, transaction: DatabaseTransaction, concerned: Collection[bytes] | None
    ) -> list[Export]:
        found = [one for one in _jobs(transaction) if one.has_others]
        if concerned is None or not found:
            return found
        including = _including(transaction, concerned, PATIENTS.c.has_others)
        return [one for one in found if one.id in including or one.requester[0] in concerned]

    def _extend(self, transaction: DatabaseTransaction, export: Export) -> None:
        export.lease_until_ms, export.ends_ms = wall_ms() + LEASE_MS, self._clock_ms() + KEPT_MS
        _save(transaction, export)

    def _file(self, run: str, name: str) -> bytes:
        return self._database.lookup("exports.file", run, name)


def _jobs(transaction: DatabaseTransaction, *conditions: sa.ColumnElement[bool]) -> list[Export]:
    found = transaction.execute(sa.select(JOBS.c.state).where(*conditions)).scalars().all()
    return [transaction.unpack(state, Export) for state in found]


def _running(transaction: DatabaseTransaction, run: str) -> Export:
    if not (found := _jobs(transaction, JOBS.c.run == run)):
        raise Refused("gateway.not_found", "the export has been deleted, or restarted by another gateway")
    return found[0]


def _including(
    transaction: DatabaseTransaction, patients: Collection[bytes], *conditions: sa.ColumnElement[bool]
) -> set[str]:
    """Return the ids of the jobs that include any of the patients."""
    found: set[str] = set()
    for batch in rows.batches([transaction.database.patient_ref(one) for one in patients]):
        jobs = sa.select(PATIENTS.c.job).where(PATIENTS.c.patient.in_(batch), *conditions)
        found.update(transaction.execute(jobs).scalars())
    return found


def _save(transaction: DatabaseTransaction, export: Export) -> None:
    state = transaction.pack(None, export)
    transaction.execute(JOBS.update().where(JOBS.c.id == export.id).values(run=export.run, state=state))


def _end_others(transaction: DatabaseTransaction, export: Export) -> None:
    export.others_ended = True
    export.files = {name: file for name, file in export.files.items() if not file.others}
    transaction.insert_new(DISCARDED, {"run": export.run, "only_others": True})
    _save(transaction, export)
