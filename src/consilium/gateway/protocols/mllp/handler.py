"""Process MLLP frames, and acknowledge each message once it is on disk, in the ingestion queue or the review queue.

Processing is idempotent: a resent message with the same control ID (MSH-10) and content gets the same
acknowledgement. Some senders reset their IDs daily, so different content under an old ID counts as a new message.
"""

from __future__ import annotations

import asyncio
import io
from collections.abc import Callable, Sequence
from typing import Final

import structlog

from consilium.database import TRANSIENT
from consilium.gateway.protocols.audit.events import IMPORT, Activity, outcome_of
from consilium.gateway.protocols.audit.trail import AuditTrail
from consilium.gateway.protocols.mllp import acknowledgements
from consilium.gateway.protocols.mllp.delivery import DeliveryResult, MessageDelivery
from consilium.gateway.protocols.mllp.frames import Frame, framed
from consilium.gateway.protocols.mllp.header import Header, header_of
from consilium.gateway.protocols.mllp.message_store import ActiveRecordStore
from consilium.gateway.protocols.mllp.record_ids import RecordIds
from consilium.ingest.queue.api import IngestionQueue
from consilium.ingest.readers.hl7v2.framing import Message, messages
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.readers.hl7v2.survey import Trailers
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.problems import refuse
from consilium.ledger.errors import Refused
from consilium.runtime.light_work import compute
from consilium.runtime.logging.throttle import LogThrottle

BATCH_MESSAGES_MAX: Final = 10_000
UNTHROTTLED_ERRORS: Final = 20
"""The number of errors logged per sender and code before throttling starts."""
_BATCHES: Final = frozenset({b"BHS", b"FHS"})
_log: Final = structlog.get_logger("gateway")


class MessageHandler:
    """Delivers HL7 v2 messages and builds their acknowledgements. The constructor blocks on the database.

    `on_merge` receives patient merge and link assertions, which are never applied automatically. It may block.
    """

    def __init__(
        self,
        ingestion_queue: IngestionQueue,
        record_ids: RecordIds,
        active_records: ActiveRecordStore,
        clock_ms: Callable[[], int],
        on_merge: Callable[[MergeAssertion], None],
        senders: SenderProfiles = NO_PROFILES,
        audit: AuditTrail | None = None,
    ) -> None:
        self._delivery = MessageDelivery(ingestion_queue, record_ids, active_records, senders)
        self._review = ReviewQueue(active_records.database)
        self._senders = senders
        self._clock_ms = clock_ms
        self._on_merge = on_merge
        self._audit = audit
        self._throttle = LogThrottle(burst=UNTHROTTLED_ERRORS)

    async def answer(self, frame: Frame) -> bytes:
        """Process a frame. Return the framed acknowledgements, or empty bytes if the sender wants none."""
        messages_or_error = (
            Refused("mllp.unfinished")
            if frame.is_cut
            else await compute(lambda: _messages(frame.content), len(frame.content))
        )
        if isinstance(messages_or_error, Refused):
            return b"".join(
                map(
                    framed, await self._reject(header_of(frame.content) or Header(), messages_or_error, frame)
                )
            )
        trailers = Trailers()
        for message in messages_or_error:
            trailers.add(message)
        faults = trailers.faults()
        replies: list[bytes] = []
        outage: Refused | None = None
        for message in messages_or_error:
            # After an outage, each later message would wait in vain, or would overtake the one that failed.
            message_replies, refusal = await self._process_message(
                message, refuse(faults) if faults else outage, frame
            )
            replies += message_replies
            if refusal is not None and refusal.code in TRANSIENT:
                outage = Refused(refusal.code)
        if replies and any(
            envelope_segment[:3] in _BATCHES
            for message in messages_or_error
            for envelope_segment in message.batch_segments
        ):
            return framed(acknowledgements.batch(replies))
        return b"".join(map(framed, replies))

    async def _process_message(
        self, message: Message, fault: Refused | None, frame: Frame
    ) -> tuple[list[bytes], Refused | None]:
        """Process a message. Return its acknowledgements, and the error if its delivery failed."""
        header = header_of(message.segments[0]) if message.segments else None
        if header is None:
            return await self._reject(Header(), Refused("bundle.bad_message"), frame), None
        if header.is_answer:
            return [], None
        profile = self._senders.select(header.names(3), header.names(4))
        try:
            if fault is not None:
                raise fault
            header.require_acceptable(profile)
            delivery_result = await self._delivery.deliver(message, header, self._clock_ms())
            item_numbers = (
                await asyncio.to_thread(self._hold, delivery_result) if delivery_result.findings else []
            )
        except Refused as refusal:
            return await self._reject(header, refusal, frame), refusal
        for finding, item_number in zip(delivery_result.findings, item_numbers, strict=True):
            self._warn("mllp.held", finding.kind, header, item=item_number)
        await self._record_audit_event(header, frame, delivery_result, "", item_numbers)
        return acknowledgements.accepted(
            header, delivery_result.findings, send_both=profile.reads_both_acknowledgements
        ), None

    def _hold(self, delivery_result: DeliveryResult) -> list[int]:
        """Store a message's findings in one transaction, and return their numbers in the review queue."""
        with self._review.database.write():
            item_numbers = [self._review.hold(finding) for finding in delivery_result.findings]
        for assertion in delivery_result.claims:
            self._on_merge(assertion)
        return item_numbers

    async def _reject(self, header: Header, refusal: Refused, frame: Frame) -> list[bytes]:
        self._warn("mllp.refused", refusal.code, header)
        await self._record_audit_event(header, frame, DeliveryResult(), refusal.code, ())
        return acknowledgements.refused(header, refusal)

    def _warn(self, event: str, code: str, header: Header, **log_fields: int) -> None:
        sender = header.text(4) or header.text(3)
        if (suppressed_count := self._throttle.due((code, sender))) is not None:
            message_type, control_id = header.text(9), header.text(10)
            _log.warning(
                event,
                code=code,
                sender=sender,
                kind=message_type,
                number=control_id,
                unsaid=suppressed_count,
                **log_fields,
            )

    async def _record_audit_event(
        self,
        header: Header,
        frame: Frame,
        delivery_result: DeliveryResult,
        error_code: str,
        item_numbers: Sequence[int],
    ) -> None:
        if self._audit is None:
            return
        outcome_text = error_code or "".join(
            ["accepted", *(f", review item {item_number}" for item_number in item_numbers[:10])]
        )
        await self._audit.record(
            Activity(
                IMPORT,
                f"MLLP {header.text(9)[:3]}^{header.text(9, 2)[:3]} {outcome_text}",
                outcome_of(error_code),
                system=f"{header.text(3)}|{header.text(4)}",
                address=frame.host,
                patients=[patient for batch in delivery_result.batches for patient in batch.patients],
                records=[
                    record_id for batch in delivery_result.batches for record_id in batch.records if record_id
                ],
            )
        )


def _messages(content: bytes) -> list[Message] | Refused:
    """Return the messages in a frame, or the error that prevented parsing."""
    parsed_messages = []
    try:
        for message in messages(io.BytesIO(content)):
            parsed_messages.append(message)
            if len(parsed_messages) > BATCH_MESSAGES_MAX:
                raise Refused("bundle.oversized", f"more than {BATCH_MESSAGES_MAX} messages in a batch")
    except Refused as refusal:
        return refusal
    return parsed_messages
