"""The interface of the ingestion pipeline, which all automatic sources use.

A source submits a batch of changes, and may acknowledge it once `IngestionQueue.take` returns. By then it has been
validated as in `consilium records import`, and stored encrypted on disk. It is recorded on the ledger later, in order
for each patient, or else held in the review queue. Submission is idempotent, so senders can retry safely. A batch that
could not be recorded is accepted again, with the same ids.
"""

from __future__ import annotations

from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from enum import StrEnum
from typing import Any, Final, NamedTuple, Protocol

from consilium.client.session import Session
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.readers.resource_checks import ValidatedResource
from consilium.ingest.validation.conditions import Condition
from consilium.ingest.validation.source_versions import SourceVersion

KEY_BYTES: Final = 32


@dataclass(frozen=True, slots=True)
class Change:
    """A new version or the deletion of one resource.

    Attributes:
        reference: The source's name for the resource: `Observation/123` or an absolute URL.
        resource: FHIR R4 JSON, or None for a deletion.
        is_error: Whether the resource was entered in error, for example for the wrong patient.
        record: The ledger id (16 bytes) to use, or None to let the queue choose one.
        condition: The request's condition, if any. `condition.record` names the record to update or delete.
        version: The sender's name and time for this version, and the reports or lists that it replaces.
        patient: For a deletion, the reference of the resource's patient, if the source knows it. The deletion then
            also applies to a resource that came from another source, or that arrives late. For a resource without a
            subject, such as a Practitioner, it names the chart in which to store it.
        validated: The source's own validation of `resource`, if it has one. The queue then does not repeat it.
    """

    reference: str
    resource: bytes | None
    is_error: bool = False
    record: bytes | None = None
    condition: Condition | None = None
    version: SourceVersion | None = None
    patient: str = ""
    validated: ValidatedResource | None = field(default=None, repr=False, compare=False)


class Companion(NamedTuple):
    """A source's own data that can share its batch's commit. `save` blocks, and stores several batches' values.

    If `needs_records` is set, the data is stored only with a batch's first attempt, and only if each change becomes a
    record.
    """

    save: Callable[[Sequence[Any]], None]
    value: Any
    needs_records: bool = True


class RetrySeed(NamedTuple):
    """The random `value` from which a source derived a batch's record ids. `find(key)` returns it as the `record`."""

    key: bytes
    value: bytes


@dataclass(frozen=True, slots=True)
class IngestionBatch:
    """A batch of changes that is accepted atomically.

    A resource's patient must be in this batch, in an earlier one from the same source, or referenced by ledger id
    (`Patient/5b0c…`). Shared resources such as a Practitioner are stored only with records that reference them.

    Attributes:
        key: The idempotency key (32 bytes).
        source: The sender's name. If it is a FHIR base URL, references are resolved against it.
        recorder: The recording practitioner's session, or None if the institution records.
        choice: A person's decision about whose records these are, which applies to the batch's Patient resources.
        is_retry: Whether the changes are held in the review queue. Their item is closed once they are recorded.
        companion: Data to store atomically with the batch, unless the queue already has it.
        retry_seed: A seed to keep until the batch's first patient is erased.
        writer: The staff member who wrote changes that come from the review queue. The institution signs them.
        is_routine: Whether the changes may wait for others to share their block, unless the queue finds them urgent.
    """

    key: bytes
    source: str
    changes: tuple[Change, ...]
    recorder: Session | None = None
    choice: OperatorChoice | None = None
    is_retry: bool = False
    companion: Companion | None = field(default=None, repr=False, compare=False)
    retry_seed: RetrySeed | None = field(default=None, repr=False, compare=False)
    writer: bytes = b""
    is_routine: bool = field(default=False, repr=False, compare=False)


class QueuedBatchStatus(StrEnum):
    """The status of a batch."""

    PENDING = "pending"
    ANCHORED = "anchored"
    REFUSED = "refused"


@dataclass(frozen=True, slots=True)
class AcceptedBatch:
    """An accepted batch and its status.

    `records` has each change's ledger id, or None if the change was ignored. `height` is the anchoring block, and
    `code` is the ledger's error code if it rejected the batch. `patients` has the batch's accounts; only `take` sets
    it, and may omit it for a repeated batch. `has_companion` means that `take` has stored the batch's companion.
    """

    key: bytes
    records: tuple[bytes | None, ...]
    status: QueuedBatchStatus = QueuedBatchStatus.PENDING
    height: int | None = None
    code: str = ""
    patients: tuple[bytes, ...] = field(default=(), compare=False)
    has_companion: bool = field(default=False, compare=False)


@dataclass(frozen=True, slots=True)
class AcceptedRecord:
    """An accepted record in the chart of `patient`.

    `record` is its ledger id, which differs from the requested one for a duplicate. `resource` and `recorder`
    (empty for the institution) are set only while it is pending.
    """

    patient: bytes
    record: bytes
    batch: AcceptedBatch
    resource: bytes | None = None
    recorder: bytes = b""


class IngestionQueue(Protocol):
    """The ingestion pipeline's interface."""

    async def take(self, batch: IngestionBatch) -> AcceptedBatch:
        """Validate a batch and store it durably.

        Raises:
            Refused: If any change is invalid; nothing is then stored. Retry later after `receiving.full`.
        """
        ...

    async def status(self, key: bytes) -> AcceptedBatch | None:
        """Return a batch's status, or None if it is unknown or has been pruned."""
        ...

    async def settled(self, key: bytes) -> AcceptedBatch | None:
        """Wait until a batch is recorded or rejected, and return its status. The caller must set a timeout."""
        ...

    async def knows(self, key: bytes, *record_ids: bytes) -> bool:
        """Return whether `status` would find the batch or `find` would find one of the records, with one lookup."""
        ...

    async def find(self, record_id: bytes) -> AcceptedRecord | None:
        """Return the accepted record with this id, or None."""
        ...

    async def held_records(self, patient: bytes) -> set[bytes]:
        """Return the patient's accepted records that wait in the review queue for an automatic retry."""
        ...

    async def retry_held(self, patient: bytes | None = None) -> list[bytes]:
        """Requeue the records that `held_records` returns, for one patient or for all, and return their batch keys."""
        ...
