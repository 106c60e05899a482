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
from consilium.gateway.audit.events import IMPORT, Activity, outcome_of
from consilium.gateway.audit.trail import AuditTrail
from consilium.gateway.mllp import acknowledgements
from consilium.gateway.mllp.delivery import Delivered, MessageDelivery
from consilium.gateway.mllp.frames import Frame, framed
from consilium.gateway.mllp.header import Header, header_of
from consilium.gateway.mllp.message_store import ActiveRecordStore
from consilium.gateway.mllp.record_ids import RecordIds
from consilium.ingest.queue.api import IngestionQueue
from consilium.ingest.readers.hl7v2.framing import Message, messages
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.readers.hl7v2.survey import Trailers
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.review.store import ReviewQueue
from consilium.ingest.validation.problems import refuse
from consilium.ledger.errors import Refused
from consilium.runtime.light_work import computed
from consilium.runtime.logging.throttle import LogThrottle

BATCH_MESSAGES_MAX: Final = 10_000
REFUSALS_SAID: Final = 20
"""The number of errors logged per sender and code before throttling starts."""
_BATCHES: Final = frozenset({b"BHS", b"FHS"})
_log: Final = structlog.get_logger("gateway")


class MessageHandler:
    """Delivers HL7 v2 messages and builds their acknowledgements. The constructor blocks on the database.

    `tell` receives patient merge and link assertions, which are never applied automatically. It may block.
    """

    def __init__(
        self,
        road: IngestionQueue,
        names: RecordIds,
        standing: ActiveRecordStore,
        clock_ms: Callable[[], int],
        tell: Callable[[MergeAssertion], None],
        senders: SenderProfiles = NO_PROFILES,
        audit: AuditTrail | None = None,
    ) -> None:
        self._delivery = MessageDelivery(road, names, standing, senders)
        self._review = ReviewQueue(standing.database)
        self._senders = senders
        self._clock_ms = clock_ms
        self._tell = tell
        self._audit = audit
        self._throttle = LogThrottle(at_once=REFUSALS_SAID)

    async def answer(self, frame: Frame) -> bytes:
        """Process a frame. Return the framed acknowledgements, or empty bytes if the sender wants none."""
        found = (
            Refused("mllp.unfinished")
            if frame.is_cut
            else await computed(lambda: _messages(frame.content), len(frame.content))
        )
        if isinstance(found, Refused):
            return b"".join(
                map(framed, await self._reject(header_of(frame.content) or Header(), found, frame))
            )
        trailers = Trailers()
        for message in found:
            trailers.add(message)
        faults = trailers.faults()
        answers: list[bytes] = []
        outage: Refused | None = None
        for message in found:
            # After an outage, each later message would wait in vain, or would overtake the one that failed.
            some, refusal = await self._one(message, refuse(faults) if faults else outage, frame)
            answers += some
            if refusal is not None and refusal.code in TRANSIENT:
                outage = Refused(refusal.code)
        if answers and any(one[:3] in _BATCHES for message in found for one in message.around):
            return framed(acknowledgements.batch(answers))
        return b"".join(map(framed, answers))

    async def _one(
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
            delivered = await self._delivery.deliver(message, header, self._clock_ms())
            numbers = await asyncio.to_thread(self._hold, delivered) if delivered.findings else []
        except Refused as refusal:
            return await self._reject(header, refusal, frame), refusal
        for finding, number in zip(delivered.findings, numbers, strict=True):
            self._warn("mllp.held", finding.kind, header, item=number)
        await self._record(header, frame, delivered, "", numbers)
        return acknowledgements.accepted(
            header, delivered.findings, both=profile.reads_both_acknowledgements
        ), None

    def _hold(self, delivered: Delivered) -> list[int]:
        """Store a message's findings in one transaction, and return their numbers in the review queue."""
        with self._review.database.write():
            numbers = [self._review.hold(one) for one in delivered.findings]
        for claim in delivered.claims:
            self._tell(claim)
        return numbers

    async def _reject(self, header: Header, refusal: Refused, frame: Frame) -> list[bytes]:
        self._warn("mllp.refused", refusal.code, header)
        await self._record(header, frame, Delivered(), refusal.code, ())
        return acknowledgements.refused(header, refusal)

    def _warn(self, event: str, code: str, header: Header, **more: int) -> None:
        sender = header.text(4) or header.text(3)
        if (unsaid := self._throttle.due((code, sender))) is not None:
            kind, number = header.text(9), header.text(10)
            _log.warning(event, code=code, sender=sender, kind=kind, number=number, unsaid=unsaid, **more)

    async def _record(
        self, header: Header, frame: Frame, delivered: Delivered, code: str, held: Sequence[int]
    ) -> None:
        if self._audit is None:
            return
        result = code or "".join(["accepted", *(f", review item {one}" for one in held[:10])])
        await self._audit.record(
            Activity(
                IMPORT,
                f"MLLP {header.text(9)[:3]}^{header.text(9, 2)[:3]} {result}",
                outcome_of(code),
                system=f"{header.text(3)}|{header.text(4)}",
                address=frame.host,
                patients=[one for batch in delivered.batches for one in batch.patients],
                records=[one for batch in delivered.batches for one in batch.records if one],
            )
        )


def _messages(content: bytes) -> list[Message] | Refused:
    """Return the messages in a frame, or the error that prevented parsing."""
    found = []
    try:
        for message in messages(io.BytesIO(content)):
            found.append(message)
            if len(found) > BATCH_MESSAGES_MAX:
                raise Refused("bundle.oversized", f"more than {BATCH_MESSAGES_MAX} messages in a batch")
    except Refused as refusal:
        return refusal
    return found
