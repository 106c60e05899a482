"""Convert an HL7 v2 message and pass its records to the ingestion queue, for the listener and for a replay."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from typing import Final

from consilium.database import TRANSIENT
from consilium.gateway.mllp.changes import MessageConverter, MessageEffects
from consilium.gateway.mllp.findings import MessageFindings
from consilium.gateway.mllp.header import Header
from consilium.gateway.mllp.message_store import SOURCE, ActiveRecordStore
from consilium.gateway.mllp.record_ids import ORIGINAL, RecordIds
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.merge_assertions import accounts
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.queue.api import (
    AcceptedBatch,
    Change,
    IngestionBatch,
    IngestionQueue,
    QueuedBatchStatus,
)
from consilium.ingest.readers.hl7v2.framing import Message
from consilium.ingest.readers.hl7v2.merge_assertions import charted_parts, claims
from consilium.ingest.readers.hl7v2.messages import ParsedMessage, read
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.review.items import IDENTITY_CONFLICT, Finding, kind_of
from consilium.ingest.validation.problems import Problem, refuse
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.runtime.light_work import LIGHT_BYTES, computed
from consilium.runtime.transient_errors import is_transient_error

_LOCKS: Final = 1_024
_KEY: Final = Tag("consilium/messages-delivery/1")
_RETRYABLE: Final = frozenset({"receiving.full", "records.enrolment_suspended", "review.full", *TRANSIENT})
_UNKNOWN: Final = "receiving.unknown_patient"


@dataclass(slots=True)
class Delivered:
    """The result of a delivery. The caller must hold the `findings` before it acknowledges the message."""

    batches: list[AcceptedBatch] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    claims: list[MergeAssertion] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Replay:
    """The circumstances of a replay.

    Attributes:
        key: Derives the batch's idempotency key from the converted changes.
        account: The account that receives the records, whoever the message names.
        choice: A reviewer's confirmation that the message's patient is an account's, despite a conflict.
    """

    key: Callable[[Sequence[Change]], bytes]
    account: bytes | None = None
    choice: OperatorChoice | None = None


class MessageDelivery:
    """Delivers one institution's messages. A repeated delivery records nothing, and returns the same findings."""

    def __init__(
        self, road: IngestionQueue, names: RecordIds, standing: ActiveRecordStore, senders: SenderProfiles
    ) -> None:
        self._road = road
        self._standing = standing
        self._senders = senders
        self._changes = MessageConverter(names, standing)
        self._locks = [asyncio.Lock() for _ in range(_LOCKS)]
        """These locks serialise the messages of each patient, because each is compared with the earlier ones."""

    async def deliver(
        self, message: Message, header: Header, received_ms: int, replay: Replay | None = None
    ) -> Delivered:
        """Queue a message's changes. Raises Refused if the message is invalid or cannot be stored."""
        key, result = message_key(message, header), Delivered()
        size = sum(map(len, message.segments))
        parsed = await computed(lambda: read(message, "utf-8", senders=self._senders), size)
        found = MessageFindings(key, message, parsed)
        if not parsed.is_converted:
            return Delivered(findings=[found.unknown()])
        parts, account = charted_parts(parsed), replay.account if replay else None
        if parsed.first("PID") is None or (account is not None and len(parts) > 1):
            code = "bundle.several_patients" if parts else "bundle.no_patient"
            raise refuse([Problem(code, "PID", f"the message has {len(parts)} patients")])
        async with AsyncExitStack() as stack:
            for number in sorted({hash(part.all("PID")[0].source(3)) % _LOCKS for part in parts}):
                await stack.enter_async_context(self._locks[number])
            # Every part is converted first, so that an invalid message records nothing.
            convert = self._standing.database.read_grouped if size < LIGHT_BYTES else asyncio.to_thread
            effects = await convert(
                lambda: [self._changes.of(one, one.original(message), received_ms, account) for one in parts]
            )
            for number, (part, changed) in enumerate(zip(parts, effects, strict=True)):
                part_key = _KEY.digest(key, number.to_bytes(4, "big")) if number else key
                if account is None and await self._only_renumbers(part, changed):
                    continue
                own = MessageFindings(part_key, replace(message, raw=part.original(message)), part)
                try:
                    result.batches += await self._take(part_key, changed, replay)
                except Refused as refusal:
                    # One patient's rejection must not cost the other patients of the message their records.
                    is_final = len(parts) > 1 and not is_retryable(refusal)
                    if not is_final and kind_of(refusal.code) != IDENTITY_CONFLICT:
                        raise
                    if refusal.code != "erasure.erased":
                        result.findings.append(own.rejected(refusal))
                else:
                    unconverted = await computed(part.unconverted, size)
                    result.findings += own.partly_converted([one for one in unconverted if one.is_clinical])
        result.claims += claims(parsed, "")
        result.findings += found.merges(result.claims)
        return result

    async def _only_renumbers(self, part: ParsedMessage, changed: MessageEffects) -> bool:
        """Return whether a message only gives a known patient a new number, which must not get a second account.

        The message is then kept with its merge in the review queue.
        """
        if any(not one.reference.startswith(ORIGINAL) for one in changed.changes):
            return False
        merges = [one for one in claims(part, "") if one.says == "one"]
        return bool(merges) and await asyncio.to_thread(self._is_new_number, merges[0])

    def _is_new_number(self, claim: MergeAssertion) -> bool:
        database = self._standing.database
        journal, systems = (
            IntakeJournal(database),
            database.config.intake.record_number_systems if database.config else (),
        )
        return not accounts(journal, claim.patient, systems) and bool(accounts(journal, claim.other, systems))

    async def _take(self, key: bytes, changed: MessageEffects, replay: Replay | None) -> list[AcceptedBatch]:
        """Queue the changes, unless they are already queued. Return their batch, if there are any."""
        choice = replay.choice if replay else None
        if choice is not None:
            changed = replace(changed, is_told=True, conflict=None)
        if replay is not None:
            key = replay.key([changed.patient, *changed.changes])
        earlier = await self._road.standing(key)
        if earlier is not None and earlier.standing is not QueuedBatchStatus.REFUSED:
            # The earlier attempt may have crashed before this step.
            await self._standing.database.write_grouped(self._standing.finish, key)
            return [earlier]
        if changed.conflict is not None:
            raise changed.conflict
        begun = await self._standing.database.write_grouped(
            self._standing.begin, key, changed.said, changed.over
        )
        try:
            batches = await self._submit(key, changed, choice)
        except Refused as refusal:
            if refusal.code not in TRANSIENT:  # After a lost connection, the batch may have been stored.
                await self._standing.database.write_grouped(self._standing.undo, key, begun)
            raise
        await self._standing.database.write_grouped(
            self._standing.finish, key, changed.patient.reference, changed.traits
        )
        return batches

    async def _submit(
        self, key: bytes, changed: MessageEffects, choice: OperatorChoice | None
    ) -> list[AcceptedBatch]:
        changes = (changed.patient, *changed.changes) if changed.is_told else tuple(changed.changes)
        try:
            return (
                [await self._road.take(IngestionBatch(key, SOURCE, changes, choice=choice))]
                if changes
                else []
            )
        except Refused as refusal:
            if refusal.code != _UNKNOWN or changed.is_told or changed.patient.resource is None:
                raise
            return [await self._road.take(IngestionBatch(key, SOURCE, (changed.patient, *changes)))]


def is_retryable(refusal: Refused) -> bool:
    """Return whether the receiver caused an error, so that the same content may be accepted later."""
    return refusal.code in _RETRYABLE or is_transient_error(refusal)


def message_key(message: Message, header: Header) -> bytes:
    """Return a message's idempotency key. It excludes MSH-7, which some senders update when they resend."""
    said = [header.raw(number).hex() for number in (3, 4, 9, 10)]
    return _KEY.digest(json.dumps([said, [one.hex() for one in message.segments[1:]]]).encode())
