"""Convert a review item's original message or file again with the current converters and sender profiles, and record
the result.

A batch's idempotency key derives from the item and from the converted content. A repeated replay therefore records
nothing, unless an edit, an assignment or a better converter has changed the result.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import dataclass, field, replace
from functools import partial
from typing import Final

import msgspec

from consilium.client.session import Session
from consilium.gateway.protocols.connector.exclusions import objection_to
from consilium.gateway.protocols.mllp.delivery import DeliveryResult, MessageDelivery, Replay
from consilium.gateway.protocols.mllp.header import header_of
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.gateway.protocols.writes.doubtful import save_names
from consilium.gateway.shared.charts.locating import patient_of_record
from consilium.gateway.workflows.review import later_writes
from consilium.gateway.workflows.review.actions import ASSIGN
from consilium.gateway.workflows.review.redirection import redirected
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.queue.api import (
    AcceptedBatch,
    Change,
    IngestionBatch,
    IngestionQueue,
    QueuedBatchStatus,
)
from consilium.ingest.queue.held_parts import held_changes, writer_of
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.hl7v2.framing import messages
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.input_files import Reader
from consilium.ingest.review import files, findings, items
from consilium.ingest.review.items import Finding, Item
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_transient_error

SETTLE_TIMEOUT_S: Final = 15.0
"""How long a replay waits for the ledger. The item then stays open, and the next replay reports the result."""
_QUEUED: Final = "The records are queued. Replay again to close the item."
_NOT_ACCEPTED: Final = "Still open: the ledger did not accept the records"
_KEY: Final = Tag("consilium/review-replay/1")


@dataclass(frozen=True, slots=True)
class Replayed:
    """The result of a replay: an outcome message, any remaining problem, and the accounts that received records."""

    outcome: str
    is_complete: bool = False
    finding: Finding | None = None
    accounts: Sequence[bytes] = field(default=())


class Replayer:
    """Replays items through the ingestion queue. The constructor blocks on the database."""

    def __init__(
        self, queue: ReviewQueue, ingestion: IngestionQueue, session: Session, senders: SenderProfiles
    ) -> None:
        self._queue = queue
        self._ingestion = ingestion
        self._session = session
        self._senders = senders
        self._messages = MessageDelivery(
            ingestion, RecordIds(session.wallet.root), ActiveRecordStore(queue.database), senders
        )

    async def replay(self, review_item: Item, reviewer_id: bytes | None = None) -> Replayed:
        """Replay an item. Raises Refused only if the node or the database is unavailable."""
        description = review_item.description
        original = await asyncio.to_thread(self._queue.original, review_item.number, description.revision)
        base_finding = Finding(
            _idempotency_key(review_item, ()),
            review_item.kind,
            description.source,
            description.label,
            description.format,
            original,
        )
        if description.format == items.DICOM:
            return await self._replay_study(review_item, base_finding)
        replay_by_format: dict[str, Callable[[Item, Finding, DeliveryResult], Awaitable[str | None]]] = {
            items.HL7V2: self._replay_message,
            items.CHANGES: partial(self._replay_changes, reviewer_id=reviewer_id),
            items.FILE: self._replay_file,
        }
        delivery_result, remark = DeliveryResult(), None
        try:
            if objection := await objection_to(self._session, self._queue.database, review_item, original):
                return Replayed(f"Still open: {objection}")
            remark = await replay_by_format[description.format](review_item, base_finding, delivery_result)
        except later_writes.Overtaken as error:
            return Replayed(f"Still open: {error}")
        except Refused as refusal:
            if is_transient_error(refusal):
                raise
            delivery_result.findings.insert(0, findings.rejected(base_finding, refusal))
        problems = [finding for finding in delivery_result.findings if finding.kind != items.MERGE]
        for other_finding in (
            finding for finding in delivery_result.findings if not problems or finding is not problems[0]
        ):
            await asyncio.to_thread(self._queue.hold, other_finding, is_acknowledged=True)
        accounts = [patient for batch in delivery_result.batches for patient in batch.patients]
        settled_batches = await self._wait_until_settled(delivery_result.batches)
        if problems:
            return Replayed(f"Still open: {problems[0].message}", finding=problems[0], accounts=accounts)
        if code := next((batch.code for batch in settled_batches if batch.code), ""):
            return Replayed(f"{_NOT_ACCEPTED} ({code}).", accounts=accounts)
        if any(batch.status is QueuedBatchStatus.PENDING for batch in settled_batches):
            return Replayed(_QUEUED, accounts=accounts)
        return Replayed(remark or "Recorded.", is_complete=True, accounts=accounts)

    async def _replay_message(
        self, review_item: Item, base_finding: Finding, delivery_result: DeliveryResult
    ) -> None:
        parsed_messages = await asyncio.to_thread(
            lambda: [message for message in messages(io.BytesIO(base_finding.original)) if message.segments]
        )
        header = header_of(parsed_messages[0].segments[0]) if len(parsed_messages) == 1 else None
        if header is None:
            raise Refused("review.bad_original", "expected exactly one HL7 v2 message")
        choice, account = _destination(review_item)
        replay = Replay(lambda changes: _idempotency_key(review_item, changes), account, choice)
        # The time of arrival keeps an old message from replacing newer ones, and keeps the content the same.
        message_result = await self._messages.deliver(parsed_messages[0], header, review_item.held_ms, replay)
        delivery_result.batches += message_result.batches
        delivery_result.findings += message_result.findings

    async def _replay_study(self, review_item: Item, base_finding: Finding) -> Replayed:
        try:
            from consilium.gateway.protocols.dicomweb.held_studies import (
                replay_study,  # It needs the extra `imaging`.
            )
        except ModuleNotFoundError:
            return Replayed(f"Still open: {Refused('dicom.not_installed').words}")
        try:
            account, outcome = await replay_study(
                self._queue, self._ingestion, self._session, review_item, _assignment_reason(review_item)
            )
        except Refused as refusal:
            if is_transient_error(refusal):
                raise
            return Replayed(f"Still open: {refusal.words}", finding=findings.rejected(base_finding, refusal))
        return Replayed(outcome, is_complete=True, accounts=[account])

    async def _replay_changes(
        self,
        review_item: Item,
        base_finding: Finding,
        delivery_result: DeliveryResult,
        reviewer_id: bytes | None,
    ) -> str | None:
        """Queue an item's changes, and return the outcome's text if some of them were left out."""
        description = review_item.description
        account_id = (
            description.accounts[0]
            if len(description.accounts) == 1 and _destination(review_item)[1] is None
            else None
        )
        changes = await asyncio.to_thread(
            held_changes, base_finding.original, description.context, account_id
        )
        held_count = len(changes)
        if review_item.kind == items.IDENTITY_CONFLICT:
            changes = await later_writes.still_needed(
                self._session, self._queue.database, review_item, changes, is_checked=_is_checked(review_item)
            )
            changes = tuple([await self._unplaced(change) for change in changes])
        # Care gives its writer no relationship. A reviewer who changes the content or the patient becomes the writer.
        writer = writer_of(description.context)
        if writer and reviewer_id and (description.revision or _destination(review_item)[1]):
            writer = reviewer_id
        replaced_count = held_count - len(changes)
        if not replaced_count or await asyncio.to_thread(later_writes.has_records, changes):
            delivery_result.batches.append(
                await self._enqueue(review_item, description.source, changes, writer)
            )
        if replaced_count:
            return f"Recorded, except for the resources that the sender has written again since: {replaced_count}."
        return None

    async def _unplaced(self, change: Change) -> Change:
        """Let a doubtful resource's Patient decide its chart. A deletion applies to the chart that has its record."""
        if change.resource is not None:
            return replace(change, patient="")
        record_id = change.condition.record if change.condition else b""
        account = await patient_of_record(self._session, record_id) if record_id else None
        return change if account is None else replace(change, patient=f"Patient/{account.hex()}")

    async def _replay_file(
        self, review_item: Item, base_finding: Finding, delivery_result: DeliveryResult
    ) -> None:
        with contextlib.closing(Reader(_same_patients(review_item), self._senders)) as reader:
            read_result = await asyncio.to_thread(
                reader.read_content, in_memory(base_finding.original, review_item.description.label)
            )
            (outcome,) = read_result.outcomes
            if any(_destination(review_item)) and outcome.charts > 1:
                raise Refused(
                    "bundle.several_patients", "only one patient's records can be assigned to an account"
                )
            delivery_result.findings += files.problems_of(base_finding, outcome)
            delivery_result.findings += files.merges_of(base_finding, outcome)
            for part in read_result.parts:
                entries = await asyncio.to_thread(files.entries_of, part)
                changes = [
                    Change(
                        files.reference_of(entry), entry.raw, condition=entry.condition, version=entry.version
                    )
                    for entry in entries
                ]
                if review_item.kind == items.IDENTITY_CONFLICT and not _is_checked(review_item):
                    await later_writes.require_no_later_import(
                        self._session, self._queue.database, review_item, changes
                    )
                # Resource ids are unique only within a file, so each file is a separate source.
                source = f"{files.SOURCE} {part.sha256.hex()}"
                delivery_result.batches.append(await self._enqueue(review_item, source, changes))
                part.release()
            if not read_result.parts and not delivery_result.findings:
                raise Refused("bundle.no_patient", "no record in the original is about a patient")

    async def _enqueue(
        self, review_item: Item, source: str, changes: Sequence[Change], writer: bytes = b""
    ) -> AcceptedBatch:
        choice, account = _destination(review_item)
        if account is not None:
            changes = await asyncio.to_thread(redirected, changes, account)
        batch = IngestionBatch(
            _idempotency_key(review_item, changes), source, tuple(changes), choice=choice, writer=writer
        )
        accepted_batch = await self._ingestion.take(batch)
        if account is not None or review_item.kind == items.IDENTITY_CONFLICT:
            await asyncio.to_thread(
                save_names, self._queue.database, source, changes, accepted_batch, review_item.held_ms
            )
        return accepted_batch

    async def _wait_until_settled(self, batches: Sequence[AcceptedBatch]) -> list[AcceptedBatch]:
        latest_batches = list(batches)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SETTLE_TIMEOUT_S):
                for index, batch in enumerate(batches):
                    latest_batches[index] = await self._ingestion.settled(batch.key) or batch
        return latest_batches


def _destination(review_item: Item) -> tuple[OperatorChoice | None, bytes | None]:
    """Return where a replay sends the item's records, as `(choice, account)`.

    `choice` confirms that the sender's patient matches an account. `account` is a different account to redirect the
    records to. At most one of them is set.
    """
    description = review_item.description
    if description.assigned is None:
        imported_account = description.context.get(files.ACCOUNT)
        return (
            OperatorChoice(bytes.fromhex(imported_account), basis="verified") if imported_account else None
        ), None
    if description.assigned not in description.accounts:
        return None, description.assigned
    return OperatorChoice(description.assigned, reason=_assignment_reason(review_item)), None


def _is_checked(review_item: Item) -> bool:
    """Return whether a reviewer has edited an item, or the chart may have the records of its earlier replay."""
    return bool(review_item.description.revision) or any(
        decision.outcome.startswith((_QUEUED, _NOT_ACCEPTED)) for decision in review_item.decisions
    )


def _assignment_reason(review_item: Item) -> str:
    return next(
        (decision.reason for decision in reversed(review_item.decisions) if decision.action == ASSIGN), ""
    )


def _same_patients(review_item: Item) -> dict[str, str]:
    return msgspec.json.decode(
        review_item.description.context.get(files.SAME_PATIENTS, "{}"), type=dict[str, str]
    )


def _idempotency_key(review_item: Item, changes: Sequence[Change]) -> bytes:
    content = [(change.reference, change.resource, change.is_error) for change in changes]
    return _KEY.digest(
        msgspec.msgpack.encode(
            (review_item.number, review_item.held_ms, review_item.description.assigned, content)
        )
    )
