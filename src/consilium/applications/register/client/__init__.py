"""Client functions for the trial registry: operations and public queries.

    (result,) = await client.enter(session, readers.read([raw]))  # a new trial or a new version
    commitment = await client.commit(session, "protocol", pdf, result.trial)
    for history in await client.find(session.rpc, "NCT04523987"):
        print(history.facts)

Submitting a registration or file is idempotent, so an interrupted call can be repeated.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass
from datetime import date
from typing import Final

from consilium.appkit import CONFLICT
from consilium.applications.register import contract
from consilium.applications.register.client import commitments, matching, queries
from consilium.applications.register.client.matching import VersionAssignment
from consilium.applications.register.client.publishing import BATCH_BYTES_MAX, VersionAllocator, submit
from consilium.applications.register.client.queries import find as find, look as look, read as read
from consilium.applications.register.contract import Paper
from consilium.applications.register.errors import BAD_FILE
from consilium.applications.register.formats import readers
from consilium.applications.register.model import dates, registration
from consilium.applications.register.model.registration import Registration
from consilium.client import Committed, RefusedByLedger, Session, registry
from consilium.contracts.api import MediaType
from consilium.ledger.api import Operation, Refused

REGISTRATIONS_PER_BATCH: Final = 12
"""The maximum number of registrations in one transaction."""
CONFLICT_CODES: Final = frozenset({"documents.not_newer", "register.not_next"})
"""The error codes for a conflict with a concurrent submission by the same institution."""
JSON: Final[MediaType] = "application/json"


@dataclass(frozen=True, slots=True)
class SubmissionResult:
    """The result of submitting a registration or file: its trial and version.

    `done` is None if it was already recorded. `refusal` is set if it was rejected.
    """

    trial: bytes = b""
    version: int = 0
    done: Committed | None = None
    refusal: Refused | None = None

    @property
    def is_new(self) -> bool:
        """Whether this call recorded a new version."""
        return self.done is not None


Taken = SubmissionResult  # Earlier releases use this name.


@dataclass(frozen=True, slots=True)
class Closed:
    """A committed but unpublished version, with the 16-byte code that verifies its file.

    `done` is None if it was already recorded.
    """

    trial: bytes
    version: int
    code: bytes
    done: Committed | None

    @property
    def is_new(self) -> bool:
        """Whether this call recorded a new version."""
        return self.done is not None


# --- the owner's operations -------------------------------------------------------------------------------------------


async def enter(
    session: Session, registrations: Sequence[Registration], trial: bytes | None = None
) -> list[SubmissionResult]:
    """Register trials as their owner, accepting or rejecting each one independently.

    A registration that matches one of this institution's trials by registry or sponsor number becomes a new version,
    unless it is already recorded. A partial one removes nothing. If `trial` is given, all registrations are
    versions of that trial.

    Args:
        registrations: The registrations.
        trial: The id of an existing trial. None matches each registration by its numbers.

    Returns:
        One result for each registration, in order. A rejected one has its error in `refusal`.
    """
    submissions: list[SubmissionResult] = []
    for batch in _batches(registrations):
        submissions += await _enter_batch(session, batch, trial)
    return submissions


async def amend(
    session: Session, trial: bytes, paper: Paper, content: bytes, media_type: MediaType
) -> SubmissionResult:
    """Publish a protocol, analysis plan, consent form or registration as a trial's next version. Idempotent.

    Args:
        trial: The trial's id.
        paper: The kind of document.
        content: The file's content.
        media_type: The file's media type.

    Returns:
        The trial and version. `done` is None if the file was already recorded.

    Raises:
        Refused: `register.*` or `documents.*`.
    """
    if paper == "registration":
        return await _amend_registration(session, trial, content)

    async def attempt() -> SubmissionResult:
        (history,) = await look(session.rpc, [trial])
        if matching_versions := commitments.versions_of(history, content):
            return SubmissionResult(trial, matching_versions[0])
        version = history.trial.versions + 1
        operations = await _version_operations(
            VersionAllocator(session), trial, version, paper, content, media_type=media_type
        )
        return SubmissionResult(trial, version, await submit(session, operations))

    return await CONFLICT.call(attempt, *CONFLICT_CODES)


async def commit(session: Session, paper: Paper, content: bytes, trial: bytes | None = None) -> Closed:
    """Commit to a file, without publishing it, as the next version of `trial` or of a new trial.

    Keep the file unchanged in order to publish it later.

    Args:
        paper: The kind of document.
        content: The file's content.
        trial: The trial's id. None creates a new trial.

    Returns:
        The trial, the version and the code that verifies the file. `done` is None if it was already committed.

    Raises:
        Refused: `register.*`, `identity.not_an_institution`, and as `Session.submit`.
    """
    operations: list[Operation] = []
    version_count = 0
    trial_id = trial or commitments.new_trial(session.wallet, session.identity, content)
    code = commitments.code_of(session.wallet, trial_id, content)
    (trial_state,) = await queries.entries(session.rpc, contract.TRIALS, [(trial_id,)])
    if trial_state is not None or trial is not None:
        (history,) = await look(session.rpc, [trial_id])
        if matching_versions := commitments.versions_of(history, content, code):
            return Closed(trial_id, matching_versions[0], code, None)
        version_count = history.trial.versions
    else:
        operations.append(registry.operation("register.enter", contract.Enter(trial_id, [])))
    body = contract.Commit(
        trial_id, version_count + 1, paper, commitments.commitment(trial_id, code, content)
    )
    transaction = await session.submit(
        [*operations, registry.operation("register.commit", body)], certified=True
    )
    return Closed(trial_id, version_count + 1, code, transaction)


async def open(
    session: Session,
    trial: bytes,
    version: int,
    content: bytes,
    media_type: MediaType,
    code: bytes | None = None,
) -> Committed:
    """Publish the file of a committed version.

    Args:
        trial: The trial's id.
        version: The version number, from 1.
        content: The unchanged file that was committed to.
        media_type: The file's media type.
        code: The code from `commit`. It is needed unless this wallet made the commitment.

    Returns:
        The committed transaction.

    Raises:
        Refused: `register.other_file` before anything is sent, other `register.*` codes, or `documents.*`.
    """
    (history,) = await look(session.rpc, [trial])
    details = history.said(version)
    if not details.is_closed:
        raise contract.OPEN_ALREADY(f"version {version}")
    code = code or commitments.code_of(session.wallet, trial, content)
    if commitments.commitment(trial, code, content) != details.version.commitment:
        raise contract.OTHER_FILE(f"version {version}")
    digest, operations = await VersionAllocator(session).publish(content, details.version.paper, media_type)
    operations.append(
        registry.operation("register.open", contract.Open(trial, version, digest, commitments.salt_of(code)))
    )
    parsed_registration = (
        queries.registration_of(content) if details.version.paper == "registration" else None
    )
    if parsed_registration and (
        new_numbers := matching.missing_numbers(history.trial.numbers, parsed_registration)
    ):
        operations.append(registry.operation("register.enter", contract.Enter(trial, new_numbers)))
    return await submit(session, operations)


# --- an ethics committee's operations ---------------------------------------------------------------------------------


async def approve(session: Session, trial: bytes, version: int, from_day: date) -> Committed:
    """Record an ethics committee's approval of a version, valid from `from_day`.

    Args:
        trial: The trial's id.
        version: The version number, from 1.
        from_day: The approval's start date.

    Returns:
        The committed transaction.

    Raises:
        Refused: `register.*`, `identity.not_an_institution`, and as `Session.submit`.
    """
    body = contract.Approve(trial, version, max(0, dates.number_of(from_day)))
    return await session.act("register.approve", body, certified=True)


async def revoke(session: Session, trial: bytes, version: int) -> Committed:
    """Revoke an approval from now on; the history still shows it.

    Args:
        trial: The trial's id.
        version: The version number, from 1.

    Returns:
        The committed transaction.

    Raises:
        Refused: `register.*`, and as `Session.submit`.
    """
    return await session.act("register.revoke", contract.Revoke(trial, version), certified=True)


# --- internal ---------------------------------------------------------------------------------------------------------


def _batches(registrations: Iterable[Registration]) -> Iterator[list[Registration]]:
    """Split registrations into batches that each fit in one transaction."""
    batch: list[Registration] = []
    batch_bytes = 0
    for trial_registration in registrations:
        registration_bytes = len(registration.to_json(trial_registration))
        if batch and (
            len(batch) == REGISTRATIONS_PER_BATCH or batch_bytes + registration_bytes > BATCH_BYTES_MAX
        ):
            yield batch
            batch, batch_bytes = [], 0
        batch.append(trial_registration)
        batch_bytes += registration_bytes
    if batch:
        yield batch


async def _amend_registration(session: Session, trial_id: bytes, content: bytes) -> SubmissionResult:
    registrations = readers.read([content])
    if len(registrations) != 1:
        raise BAD_FILE(
            f"the file has {len(registrations)} registrations, but a version must have exactly one"
        )
    (submission,) = await enter(session, registrations, trial_id)
    if submission.refusal is not None:
        raise submission.refusal
    return submission


async def _enter_batch(
    session: Session, batch: Sequence[Registration], trial_id: bytes | None
) -> list[SubmissionResult]:
    """Submit registrations in one transaction, and retry them individually if it is rejected."""

    async def attempt() -> list[SubmissionResult]:
        matcher = await matching.load_matcher(session.rpc, session.identity, batch, trial_id)
        allocator = VersionAllocator(session)
        assignments: list[VersionAssignment | Refused] = []
        operations: list[Operation] = []
        for trial_registration in batch:
            try:
                registration.require_complete(trial_registration)
            except Refused as refusal:
                assignments.append(refusal)
                continue
            assignment = matcher.assign(trial_registration, trial_id)
            assignments.append(assignment)
            operations += (
                await _entry_operations(allocator, assignment, trial_registration)
                if assignment.is_new
                else []
            )
        transaction = await submit(session, operations) if operations else None
        return [_submission_result(assignment, transaction) for assignment in assignments]

    try:
        return await (CONFLICT.call(attempt, *CONFLICT_CODES) if len(batch) == 1 else attempt())
    except RefusedByLedger as refusal:
        if len(batch) == 1:
            return [SubmissionResult(refusal=refusal)]
    return [
        submission
        for trial_registration in batch
        for submission in await _enter_batch(session, [trial_registration], trial_id)
    ]


def _submission_result(
    assignment: VersionAssignment | Refused, transaction: Committed | None
) -> SubmissionResult:
    if isinstance(assignment, Refused):
        return SubmissionResult(refusal=assignment)
    return SubmissionResult(assignment.trial, assignment.version, transaction if assignment.is_new else None)


async def _entry_operations(
    allocator: VersionAllocator, assignment: VersionAssignment, trial_registration: Registration
) -> list[Operation]:
    content = registration.to_json(trial_registration)
    version_operations = await _version_operations(
        allocator, assignment.trial, assignment.version, "registration", content, media_type=JSON
    )
    if assignment.numbers is None:
        return version_operations
    return [
        registry.operation("register.enter", contract.Enter(assignment.trial, assignment.numbers)),
        *version_operations,
    ]


async def _version_operations(
    allocator: VersionAllocator,
    trial_id: bytes,
    version_number: int,
    document_type: Paper,
    content: bytes,
    *,
    media_type: MediaType,
) -> list[Operation]:
    """Build the operations that publish a document and record it as a version."""
    digest, operations = await allocator.publish(content, document_type, media_type)
    body = contract.Amend(trial_id, version_number, document_type, digest)
    return [*operations, registry.operation("register.amend", body)]
