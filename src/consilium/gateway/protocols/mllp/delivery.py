"""Convert an HL7 v2 message and pass its records to the ingestion queue, for the listener and for a replay."""

from __future__ import annotations

import asyncio
import json
from collections.abc import Callable, Sequence
from contextlib import AsyncExitStack
from dataclasses import dataclass, field, replace
from typing import Final

from consilium.gateway.protocols.mllp.changes import MessageConverter, MessageEffects, ReferenceRetracted
from consilium.gateway.protocols.mllp.findings import MessageFindings
from consilium.gateway.protocols.mllp.header import Header
from consilium.gateway.protocols.mllp.message_store import SOURCE, ActiveRecordStore, BatchUpdate
from consilium.gateway.protocols.mllp.record_ids import ORIGINAL, RecordIds
from consilium.ingest import denials
from consilium.ingest.consent.choices import is_denial
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.matching.merge_assertions import find_accounts
from consilium.ingest.matching.patient_matching import OperatorChoice
from consilium.ingest.queue.api import (
    AcceptedBatch,
    Change,
    Companion,
    IngestionBatch,
    IngestionQueue,
    QueuedBatchStatus,
)
from consilium.ingest.readers.hl7v2.framing import Message
from consilium.ingest.readers.hl7v2.merge_assertions import charted_parts, merge_assertions
from consilium.ingest.readers.hl7v2.messages import ParsedMessage, read
from consilium.ingest.readers.hl7v2.profiles import SenderProfiles
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.review.items import IDENTITY_CONFLICT, Finding, kind_of
from consilium.ingest.validation.problems import Problem, refuse
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.runtime.light_work import LIGHT_BYTES, compute
from consilium.runtime.transient_errors import is_transient_error

_LOCKS: Final = 1_024
_KEY: Final = Tag("consilium/messages-delivery/1")
_UNKNOWN: Final = "receiving.unknown_patient"


@dataclass(slots=True)
class DeliveryResult:
    """The result of queueing an HL7 v2 message's records. The caller must store the `findings` in the review queue
    before it acknowledges the message.
    """

    batches: list[AcceptedBatch] = field(default_factory=list)
    findings: list[Finding] = field(default_factory=list)
    claims: list[MergeAssertion] = field(default_factory=list)


@dataclass(frozen=True, slots=True)
class Replay:
    """The options for processing a message from the review queue again.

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
        self,
        ingestion_queue: IngestionQueue,
        record_ids: RecordIds,
        active_records: ActiveRecordStore,
        senders: SenderProfiles,
    ) -> None:
        self._ingestion_queue = ingestion_queue
        self._active_records = active_records
        self._senders = senders
        config = active_records.database.config
        self._gathers_results = config is not None and config.gateway.recorder_process
        self._converter = MessageConverter(record_ids, active_records)
        self._locks = [asyncio.Lock() for _ in range(_LOCKS)]
        """These locks serialise the messages of each patient, because each is compared with the earlier ones."""

    async def deliver(
        self, message: Message, header: Header, received_ms: int, replay: Replay | None = None
    ) -> DeliveryResult:
        """Queue a message's changes. Raises Refused if the message is invalid or cannot be stored."""
        try:
            return await self._deliver(message, header, received_ms, replay, expects_retracted=False)
        except ReferenceRetracted:  # Few messages repeat a retracted item, and nothing has been stored yet.
            return await self._deliver(message, header, received_ms, replay, expects_retracted=True)

    async def _deliver(
        self,
        message: Message,
        header: Header,
        received_ms: int,
        replay: Replay | None,
        *,
        expects_retracted: bool,
    ) -> DeliveryResult:
        key, delivery_result = message_key(message, header), DeliveryResult()
        size_bytes = sum(map(len, message.segments))
        parsed = await compute(lambda: read(message, "utf-8", senders=self._senders), size_bytes)
        message_findings = MessageFindings(key, message, parsed)
        if not parsed.is_converted:
            return DeliveryResult(findings=[message_findings.unknown()])
        parts, account = charted_parts(parsed), replay.account if replay else None
        if parsed.first("PID") is None or (account is not None and len(parts) > 1):
            code = "bundle.several_patients" if parts else "bundle.no_patient"
            raise refuse([Problem(code, "PID", f"the message has {len(parts)} patients")])
        async with AsyncExitStack() as stack:
            for lock_index in sorted({hash(part.all("PID")[0].source(3)) % _LOCKS for part in parts}):
                await stack.enter_async_context(self._locks[lock_index])
            # Every part is converted first, so that an invalid message records nothing.
            run_conversion = (
                self._active_records.database.read_grouped if size_bytes < LIGHT_BYTES else asyncio.to_thread
            )
            effects = await run_conversion(
                lambda: [
                    self._converter.convert(
                        part,
                        part.original(message),
                        received_ms,
                        account,
                        expects_retracted=expects_retracted,
                    )
                    for part in parts
                ]
            )
            for part_index, (part, part_effects) in enumerate(zip(parts, effects, strict=True)):
                part_key = _KEY.digest(key, part_index.to_bytes(4, "big")) if part_index else key
                if account is None and await self._only_renumbers(part, part_effects):
                    continue
                part_findings = MessageFindings(part_key, replace(message, raw=part.original(message)), part)
                is_routine = self._gathers_results and replay is None and part.kind == "ORU"
                try:
                    batches = await self._enqueue(part_key, part_effects, replay, is_routine=is_routine)
                except Refused as refusal:
                    # One patient's rejection must not cost the other patients of the message their records.
                    is_final = len(parts) > 1 and not is_transient_error(refusal)
                    if not is_final and kind_of(refusal.code) != IDENTITY_CONFLICT:
                        raise
                    if refusal.code != "erasure.erased":
                        delivery_result.findings.append(part_findings.rejected(refusal))
                else:
                    delivery_result.batches += batches
                    delivery_result.findings += await self._unmanaged_opt_outs(part_effects, batches)
                    unconverted = await compute(part.unconverted, size_bytes)
                    delivery_result.findings += part_findings.partly_converted(
                        [content for content in unconverted if content.is_clinical]
                    )
        delivery_result.claims += merge_assertions(parsed, "")
        delivery_result.findings += message_findings.merges(delivery_result.claims)
        return delivery_result

    async def _unmanaged_opt_outs(
        self, effects: MessageEffects, batches: Sequence[AcceptedBatch]
    ) -> list[Finding]:
        """Return the finding for an opt-out that the queue cannot apply, so that the acknowledgement warns of it."""
        return [
            denials.not_applied(patient, json.loads(change.resource), SOURCE, denials.NOT_MANAGED)
            for change in effects.changes
            if change.resource and change.reference.startswith("Consent/")
            if is_denial(json.loads(change.resource))
            for batch in batches
            for patient in batch.patients
            if not await asyncio.to_thread(denials.can_apply_opt_out, self._active_records.database, patient)
        ]

    async def _only_renumbers(self, part: ParsedMessage, effects: MessageEffects) -> bool:
        """Return whether a message only gives a known patient a new number, which must not get a second account.

        The message is then kept with its merge in the review queue.
        """
        if any(not change.reference.startswith(ORIGINAL) for change in effects.changes):
            return False
        merges = [assertion for assertion in merge_assertions(part, "") if assertion.says == "one"]
        return bool(merges) and await asyncio.to_thread(self._is_new_number, merges[0])

    def _is_new_number(self, assertion: MergeAssertion) -> bool:
        database = self._active_records.database
        journal, systems = (
            IntakeJournal(database),
            database.config.intake.record_number_systems if database.config else (),
        )
        return not find_accounts(journal, assertion.patient, systems) and bool(
            find_accounts(journal, assertion.other, systems)
        )

    async def _enqueue(
        self, idempotency_key: bytes, effects: MessageEffects, replay: Replay | None, *, is_routine: bool
    ) -> list[AcceptedBatch]:
        """Queue the changes, unless they are already queued. Return their batch, if there are any."""
        choice = replay.choice if replay else None
        if choice is not None:
            effects = replace(effects, submits_patient=True)
        if replay is not None:
            idempotency_key = replay.key([effects.patient, *effects.changes])
        earlier_batch = await self._ingestion_queue.status(idempotency_key)
        if earlier_batch is not None and earlier_batch.status is not QueuedBatchStatus.REFUSED:
            # The earlier attempt may have crashed before this step.
            await self._active_records.database.write_grouped(self._active_records.finish, idempotency_key)
            if earlier_batch.status is QueuedBatchStatus.ANCHORED:
                # The queue ignores this repetition, unless a restore has lost the message's records.
                had_patient = len(earlier_batch.records) > len(effects.changes)
                await self._submit(idempotency_key, replace(effects, submits_patient=had_patient), choice)
            return [earlier_batch]
        store, patient_reference = self._active_records, effects.patient.reference
        update = BatchUpdate(
            idempotency_key, effects.activated, effects.retracted, patient_reference, effects.traits
        )
        companion = Companion(store.apply, update, needs_records=False)
        batches = await self._submit(idempotency_key, effects, choice, companion, is_routine=is_routine)
        if not any(batch.has_companion for batch in batches):
            await store.database.write_grouped(store.apply, [update])
        if not update.is_finished:
            await store.database.write_grouped(
                store.finish, idempotency_key, patient_reference, effects.traits
            )
        return batches

    async def _submit(
        self,
        idempotency_key: bytes,
        effects: MessageEffects,
        choice: OperatorChoice | None,
        companion: Companion | None = None,
        *,
        is_routine: bool = False,
    ) -> list[AcceptedBatch]:
        changes = (effects.patient, *effects.changes) if effects.submits_patient else tuple(effects.changes)
        if not changes:
            return []
        batch = IngestionBatch(
            idempotency_key, SOURCE, changes, choice=choice, companion=companion, is_routine=is_routine
        )
        try:
            return [await self._ingestion_queue.take(batch)]
        except Refused as refusal:
            if refusal.code != _UNKNOWN or effects.submits_patient or effects.patient.resource is None:
                raise
            batch = replace(batch, changes=(effects.patient, *changes), choice=None)
            return [await self._ingestion_queue.take(batch)]


def message_key(message: Message, header: Header) -> bytes:
    """Return a message's idempotency key. It excludes MSH-7, which some senders update when they resend."""
    header_fields = [header.raw(field_number).hex() for field_number in (3, 4, 9, 10)]
    return _KEY.digest(
        json.dumps([header_fields, [segment.hex() for segment in message.segments[1:]]]).encode()
    )
