"""The description of one import, which `ingest.driver` carries out."""

from __future__ import annotations

from collections.abc import Awaitable, Callable, Collection, Mapping, Sequence
from dataclasses import dataclass

from consilium.client.wallet import Wallet
from consilium.client.wallet.classes import ClassMap
from consilium.ingest.matching.arrivals import Deletion
from consilium.ingest.matching.fingerprints import RecordFingerprint
from consilium.ingest.payloads import Prepared
from consilium.ingest.revisions import Eraser
from consilium.ingest.validation.bundle import Bundle


@dataclass(frozen=True, slots=True)
class QueuedRun:
    """The additional options of an import that comes from the ingestion queue.

    Attributes:
        deletions: The resources to withdraw, in the same bundle.
        keep_same: Stores `FileImportResult.same` before any record is sent.
        erase: Requests the erasure of records that were entered in error.
        move: Queues deletions for the patient from whose chart a resource has moved.
        find_lost: Returns those of the given records that no node has. Their duplicates are recorded again.
        recorded: The ids of entries that the ledger already has. They are classified with the others, but not sent.
        resumed: The bundle that an earlier attempt left incomplete.
        seed: Makes the ids of further records the same in every attempt.
        is_small: Whether the run is so small that it should share thread switches with other patients' runs.
        writer: The staff member who wrote the changes, even if their session has ended, or empty for a system.
        has_records: Whether the journal is known to have a finished import for the patient.
    """

    deletions: Sequence[Deletion]
    keep_same: Callable[[Mapping[bytes, bytes]], Awaitable[None]]
    erase: Eraser
    move: Callable[[bytes, Sequence[Deletion]], Awaitable[None]]
    find_lost: Callable[[Collection[bytes]], Awaitable[Collection[bytes]]]
    recorded: Collection[bytes] = ()
    resumed: bytes | None = None
    seed: bytes = b""
    is_small: bool = False
    writer: bytes = b""
    has_records: bool = False


@dataclass(frozen=True, slots=True)
class ChartImport:
    """One patient's resources, and the steps that differ between their sources.

    Attributes:
        classify: Classifies the bundle in a worker thread. It receives the date of birth that the chart has, or "".
        open_account: Enrols the patient if necessary. It returns their category map, or None without their wallet.
            The driver calls it after the comparison, so that a failed condition leaves no account behind.
        include_duplicates: Whether to record duplicates too.
        existing_records: The institution's records in the chart, for a driver without a journal.
        source: The file's name, for the review queue.
        digest: Identifies the file or the queued run in the journal.
        wallet: The patient's wallet, with which the journal learns the categories of records that it did not know.
    """

    patient: bytes
    bundle: Bundle
    classify: Callable[[str], Prepared]
    open_account: Callable[[], Awaitable[ClassMap | None]]
    include_duplicates: bool = False
    progress: Callable[[int, int], None] = lambda done_count, total: None
    existing_records: Sequence[RecordFingerprint] = ()
    source: str = ""
    digest: bytes = b""
    wallet: Wallet | None = None
    run: QueuedRun | None = None
