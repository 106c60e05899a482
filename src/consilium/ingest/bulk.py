"""Import many patients' files in groups. The patients of a group share requests, database commits and blocks.

Every file still goes through `Intake.take`, and one patient's files go through it in order. A crash therefore leaves
each patient in a state from which a repeated import continues.
"""

from __future__ import annotations

import asyncio
from collections.abc import AsyncIterator, Callable, Iterable, Iterator, Sequence
from contextlib import asynccontextmanager, suppress
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import Final, NamedTuple, Protocol

from consilium.client.rpc.lockstep import LockstepClient
from consilium.database import Database
from consilium.ingest.intake import FileImportResult, Intake, ValidatedFile
from consilium.ingest.matching.patient_matching import MatchedPatient
from consilium.ingest.queue.import_leases import import_lease
from consilium.ledger.errors import Refused

GROUP_PATIENTS_MAX: Final = 32
GROUP_RESOURCES_MAX: Final = 4_000
GROUP_BYTES_MAX: Final = 32 * 1024**2
PATIENT_ERRORS: Final = (
    *("bundle.", "corrections.", "database.erased", "erasure.", "identity.", "quota.patient_full"),
    *("records.", "representation.", "sealing.", "wallet.damaged", "wallet.wrong_passphrase", "writing."),
)
"""The prefixes of the error codes that concern only one patient. Any other error would also affect the next group."""

_holds_lease: Final[ContextVar[bool]] = ContextVar("holds_lease", default=False)


class CachedFile(ValidatedFile, Protocol):
    """A validated file that loads its resources on first use."""

    def release(self) -> None:
        """Free the loaded resources."""
        ...


class PlannedFile(NamedTuple):
    """A file with its position in the run, its matched patient, and the number and total bytes of its resources."""

    position: int
    file: CachedFile
    owner: MatchedPatient
    resources: int
    size: int


PatientFiles = Sequence[PlannedFile]
Group = Sequence[PatientFiles]


@dataclass(slots=True)
class GroupResult:
    """The import outcomes of a group's files, keyed by each file's position in the run.

    A file is not listed if it was skipped because an earlier file of the same patient failed. `deferred` files must be
    imported again while no other patient's import is in progress.
    """

    imported: dict[int, FileImportResult] = field(default_factory=dict)
    failed: dict[int, tuple[str, str]] = field(default_factory=dict)
    """The code and message of each error."""
    deferred: list[list[int]] = field(default_factory=list)

    @property
    def stops_run(self) -> bool:
        """Whether the run must stop, because an error is not specific to one patient."""
        return any(not code.startswith(PATIENT_ERRORS) for code, _ in self.failed.values())


class _NeedsAnotherChart(Exception):
    """Signals that an import must change a second patient's chart."""


def by_patient(files: Iterable[PlannedFile]) -> list[PatientFiles]:
    """Return each patient's files in order."""
    files_by_patient: dict[bytes | str, list[PlannedFile]] = {}
    for planned_file in files:
        files_by_patient.setdefault(
            planned_file.owner.patient.identity or planned_file.owner.patient.person, []
        ).append(planned_file)
    return list(files_by_patient.values())


def groups_of(files_per_patient: Iterable[PatientFiles]) -> Iterator[Group]:
    """Split patients into groups within the limits. A patient who exceeds them forms a group alone."""
    group: list[PatientFiles] = []
    for patient_files in files_per_patient:
        if group and not fits([*group, patient_files]):
            yield group
            group = []
        group.append(patient_files)
    if group:
        yield group


def fits(group: Group) -> bool:
    """Return whether a group is within the limits, so that all its files may be in memory together."""
    files = [planned_file for patient_files in group for planned_file in patient_files]
    return (
        len(group) <= GROUP_PATIENTS_MAX
        and sum(planned_file.resources for planned_file in files) <= GROUP_RESOURCES_MAX
        and sum(planned_file.size for planned_file in files) <= GROUP_BYTES_MAX
    )


@asynccontextmanager
async def single_lease(database: Database, patient: bytes) -> AsyncIterator[None]:
    """Lease a chart as `import_lease` does, but defer an import that requests a second lease.

    Otherwise, two imports that move resources between the same two patients would wait for each other's leases.
    """
    if _holds_lease.get():
        raise _NeedsAnotherChart
    async with import_lease(database, patient):
        token = _holds_lease.set(True)
        try:
            yield
        finally:
            _holds_lease.reset(token)


async def import_group(
    intake: Intake,
    lockstep: LockstepClient,
    group: Group,
    result: GroupResult,
    *,
    include_duplicates: bool,
    advance: Callable[[int], None] = lambda resources: None,
) -> None:
    """Import a group's patients concurrently. An error ends only its own patient's import.

    `intake` must send its transactions through `lockstep`. `advance` receives the number of newly completed resources.
    `result` receives each file's outcome at once, so it is valid after an interruption too.
    """

    async def import_patient(files: PatientFiles) -> None:
        for index, planned_file in enumerate(files):
            try:
                result.imported[planned_file.position] = await _import_file(
                    intake, planned_file, include_duplicates, advance
                )
            except _NeedsAnotherChart:
                result.deferred.append([later_file.position for later_file in files[index:]])
                return
            except Refused as refusal:
                result.failed[planned_file.position] = refusal.code, refusal.words
                return

    async def in_lockstep(files: PatientFiles) -> None:
        with lockstep.member():
            await import_patient(files)

    if len(group) > 1:
        with suppress(Refused):  # Each patient's import then tries again, and reports its own error.
            await intake.create_wallets([files[0].owner for files in group])
    async with asyncio.TaskGroup() as tasks:
        for files in group:
            tasks.create_task(in_lockstep(files))


async def _import_file(
    intake: Intake, planned_file: PlannedFile, include_duplicates: bool, advance: Callable[[int], None]
) -> FileImportResult:
    reported_count = 0

    def progress(done_count: int, total: int) -> None:
        nonlocal reported_count
        previous_count, reported_count = reported_count, planned_file.resources * done_count // total
        advance(reported_count - previous_count)

    try:
        intake.matcher.adopt(planned_file.file, planned_file.owner)
        import_result = await intake.take(planned_file.file, progress, again=include_duplicates)
    finally:
        planned_file.file.release()
    progress(1, 1)
    return import_result
