"""Read a review item's original again, with today's converters and sender profiles, and record it.

A batch's idempotency key derives from the item and from the converted content. A repeated replay therefore records
nothing, unless an edit, an assignment or a better converter has changed the result.
"""

from __future__ import annotations

import asyncio
import contextlib
import io
from collections.abc import Sequence
from dataclasses import dataclass, field
from typing import Final

import msgspec

from consilium.client.session import Session
from consilium.gateway.mllp.delivery import Delivered, MessageDelivery, Replay, is_retryable
from consilium.gateway.mllp.header import header_of
from consilium.gateway.mllp.message_store import ActiveRecordStore
from consilium.gateway.mllp.record_ids import RecordIds
from consilium.gateway.review.actions import ASSIGN
from consilium.gateway.review.redirection import redirected
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.queue.api import (
    AcceptedBatch,
    Change,
    IngestionBatch,
    IngestionQueue,
    QueuedBatchStatus,
)
from consilium.ingest.queue.held_parts import held_changes
from consilium.ingest.readers.content import in_memory
from consilium.ingest.readers.hl7v2.framing import messages
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.input_files import Reader
from consilium.ingest.review import files, findings, items
from consilium.ingest.review.items import Finding, Item
from consilium.ingest.review.store import ReviewQueue
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

SETTLE_TIMEOUT_S: Final = 15.0
"""How long a replay waits for the ledger. The item then stays open, and the next replay reports the result."""
_KEY: Final = Tag("consilium/review-replay/1")


@dataclass(frozen=True, slots=True)
class Replayed:
    """The result of a replay: a sentence, what is still wrong, and the accounts that received records."""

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
        self._senders = senders
        self._messages = MessageDelivery(
            ingestion, RecordIds(session.wallet.root), ActiveRecordStore(queue.database), senders
        )

    async def replay(self, item: Item) -> Replayed:
        """Replay an item. Raises Refused only if the node or the database is unavailable."""
        held = item.description
        original = await asyncio.to_thread(self._queue.original, item.number, held.revision)
        base = Finding(_key(item, ()), item.kind, held.source, held.label, held.format, original)
        read = {items.HL7V2: self._message, items.CHANGES: self._changes, items.FILE: self._file}[held.format]
        delivered = Delivered()
        try:
            await read(item, base, delivered)
        except Refused as refusal:
            if is_retryable(refusal):
                raise
            delivered.findings.insert(0, findings.rejected(base, refusal))
        problems = [one for one in delivered.findings if one.kind != items.MERGE]
        for other in (one for one in delivered.findings if not problems or one is not problems[0]):
            await asyncio.to_thread(self._queue.hold, other, is_acknowledged=True)
        accounts = [one for batch in delivered.batches for one in batch.patients]
        settled = await self._settled(delivered.batches)
        if problems:
            return Replayed(f"Still open: {problems[0].message}", finding=problems[0], accounts=accounts)
        if code := next((one.code for one in settled if one.code), ""):
            return Replayed(f"Still open: the records were not recorded ({code}).", accounts=accounts)
        if any(one.standing is QueuedBatchStatus.PENDING for one in settled):
            return Replayed("The records are queued. Replay again to close the item.", accounts=accounts)
        return Replayed("Recorded.", is_complete=True, accounts=accounts)

    async def _message(self, item: Item, base: Finding, delivered: Delivered) -> None:
        found = await asyncio.to_thread(
            lambda: [one for one in messages(io.BytesIO(base.original)) if one.segments]
        )
        header = header_of(found[0].segments[0]) if len(found) == 1 else None
        if header is None:
            raise Refused("review.bad_original", "expected exactly one HL7 v2 message")
        choice, account = _destination(item)
        replay = Replay(lambda changes: _key(item, changes), account, choice)
        # The time of arrival keeps an old message from replacing newer ones, and keeps the content the same.
        done = await self._messages.deliver(found[0], header, item.held_ms, replay)
        delivered.batches += done.batches
        delivered.findings += done.findings

    async def _changes(self, item: Item, base: Finding, delivered: Delivered) -> None:
        held = item.description
        owner = held.accounts[0] if len(held.accounts) == 1 and _destination(item)[1] is None else None
        changes = await asyncio.to_thread(held_changes, base.original, held.context, owner)
        delivered.batches.append(await self._take(item, held.source, changes))

    async def _file(self, item: Item, base: Finding, delivered: Delivered) -> None:
        with contextlib.closing(Reader(_same_patients(item), self._senders)) as reader:
            read = await asyncio.to_thread(
                reader.read_content, in_memory(base.original, item.description.label)
            )
            (outcome,) = read.outcomes
            if any(_destination(item)) and outcome.charts > 1:
                raise Refused(
                    "bundle.several_patients", "only one patient's records can be assigned to an account"
                )
            delivered.findings += files.problems_of(base, outcome)
            delivered.findings += files.merges_of(base, outcome)
            for part in read.parts:
                entries = await asyncio.to_thread(files.entries_of, part)
                changes = [
                    Change(files.reference_of(one), one.raw, condition=one.condition, version=one.version)
                    for one in entries
                ]
                # Unlike a server's ids, those in one file mean nothing in another.
                source = f"{files.SOURCE} {part.sha256.hex()}"
                delivered.batches.append(await self._take(item, source, changes))
                part.release()
            if not read.parts and not delivered.findings:
                raise Refused("bundle.no_patient", "no record in the original is about a patient")

    async def _take(self, item: Item, source: str, changes: Sequence[Change]) -> AcceptedBatch:
        choice, account = _destination(item)
        if account is not None:
            changes = await asyncio.to_thread(redirected, changes, account)
        batch = IngestionBatch(_key(item, changes), source, tuple(changes), choice=choice)
        return await self._ingestion.take(batch)

    async def _settled(self, batches: Sequence[AcceptedBatch]) -> list[AcceptedBatch]:
        found = list(batches)
        with contextlib.suppress(TimeoutError):
            async with asyncio.timeout(SETTLE_TIMEOUT_S):
                for index, batch in enumerate(batches):
                    found[index] = await self._ingestion.settled(batch.key) or batch
        return found


def _destination(item: Item) -> tuple[OperatorChoice | None, bytes | None]:
    """Return the confirmation that the sender's patient is an account's, or else another account to redirect to."""
    held = item.description
    if held.assigned is None:
        imported = held.context.get(files.ACCOUNT)
        return (OperatorChoice(bytes.fromhex(imported), basis="verified") if imported else None), None
    if held.assigned not in held.accounts:
        return None, held.assigned
    reason = next(one.reason for one in reversed(item.decisions) if one.action == ASSIGN)
    return OperatorChoice(held.assigned, reason=reason), None


def _same_patients(item: Item) -> dict[str, str]:
    return msgspec.json.decode(item.description.context.get(files.SAME_PATIENTS, "{}"), type=dict[str, str])


def _key(item: Item, changes: Sequence[Change]) -> bytes:
    content = [(one.reference, one.resource, one.is_error) for one in changes]
    return _KEY.digest(
        msgspec.msgpack.encode((item.number, item.held_ms, item.description.assigned, content))
    )
