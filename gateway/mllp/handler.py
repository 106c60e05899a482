"""Process MLLP frames, and acknowledge each message once the ingestion queue has stored it on disk.

Processing is idempotent: a resent message with the same control ID (MSH-10) and content gets the same
acknowledgement. Some senders reset their IDs daily, so different content under an old ID counts as a new message.
"""

from __future__ import annotations

import asyncio
import io
import json
from collections.abc import Callable
from typing import Final

import structlog

from consilium.database import TRANSIENT
from consilium.gateway.mllp import acknowledgements
from consilium.gateway.mllp.changes import MessageConverter, MessageEffects
from consilium.gateway.mllp.frames import Frame, framed
from consilium.gateway.mllp.header import Header, header_of
from consilium.gateway.mllp.message_store import SOURCE, ActiveRecordStore
from consilium.gateway.mllp.record_ids import RecordIds
from consilium.ingest.queue.api import IngestionBatch, IngestionQueue
from consilium.ingest.readers.hl7v2.framing import Message, messages
from consilium.ingest.readers.hl7v2.profiles import NO_PROFILES, SenderProfiles
from consilium.ingest.readers.hl7v2.survey import Trailers
from consilium.ingest.readers.reader import MergeAssertion
from consilium.ingest.validation.problems import refuse
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused
from consilium.runtime.logging.throttle import LogThrottle

BATCH_MESSAGES_MAX: Final = 10_000
REFUSALS_SAID: Final = 20
"""The number of errors logged per sender and code before throttling starts."""
_LOCKS: Final = 64
_KEY: Final = Tag("consilium/messages-delivery/1")
_UNKNOWN: Final = "receiving.unknown_patient"
_BATCHES: Final = frozenset({b"BHS", b"FHS"})
_log: Final = structlog.get_logger("gateway")


class MessageHandler:
    """Passes HL7 v2 messages to the ingestion queue and builds their acknowledgements.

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
    ) -> None:
        self._road = road
        self._standing = standing
        self._changes = MessageConverter(names, standing, senders)
        self._clock_ms = clock_ms
        self._tell = tell
        self._throttle = LogThrottle(at_once=REFUSALS_SAID)
        self._locks = [asyncio.Lock() for _ in range(_LOCKS)]
        """These locks serialise the messages of each patient, because each is compared with the earlier ones."""

    async def answer(self, frame: Frame) -> bytes:
        """Process a frame. Return the framed acknowledgements, or empty bytes if the sender wants none."""
        if frame.is_cut:
            refusal = Refused("mllp.unfinished")
            return framed(acknowledgements.refused(header_of(frame.content) or Header(), refusal))
        found = await asyncio.to_thread(_messages, frame.content)
        if isinstance(found, Refused):
            return framed(acknowledgements.refused(header_of(frame.content) or Header(), found))
        trailers = Trailers()
        for message in found:
            trailers.add(message)
        faults = trailers.faults()
        said = [await self._one(message, refuse(faults) if faults else None) for message in found]
        said = [one for one in said if one]
        if said and any(one[:3] in _BATCHES for message in found for one in message.around):
            return framed(acknowledgements.batch(said))
        return b"".join(map(framed, said))

    async def _one(self, message: Message, fault: Refused | None) -> bytes:
        header = header_of(message.segments[0]) if message.segments else None
        if header is None:
            return acknowledgements.refused(Header(), Refused("bundle.bad_message"))
        if header.is_answer:
            return b""
        try:
            if fault is not None:
                raise fault
            header.require_taken()
            await self._take(message, _key(message, header))
        except Refused as refusal:
            self._say(refusal.code, header)
            return acknowledgements.refused(header, refusal)
        return acknowledgements.accepted(header)

    def _say(self, code: str, header: Header) -> None:
        sender = header.text(4) or header.text(3)
        if (unsaid := self._throttle.due((code, sender))) is not None:
            kind, number = header.text(9), header.text(10)
            _log.warning("mllp.refused", code=code, sender=sender, kind=kind, number=number, unsaid=unsaid)

    async def _take(self, message: Message, key: bytes) -> None:
        """Queue a message's changes, unless they are already queued. Raises Refused."""
        if await self._road.standing(key) is not None:
            await asyncio.to_thread(
                self._standing.finish, key
            )  # The earlier attempt may have crashed before this step.
            return
        persons = [one.split(message.segments[0][3:4])[3:4] for one in message.segments if one[:3] == b"PID"]
        async with self._locks[hash(str(persons)) % _LOCKS]:
            changed = await asyncio.to_thread(self._changes.of, message, self._clock_ms())
            begun = await asyncio.to_thread(self._standing.begin, key, changed.said, changed.over)
            try:
                await self._deliver(key, changed)
            except Refused as refusal:
                if refusal.code not in TRANSIENT:  # After a lost connection, the batch may have been stored.
                    await asyncio.to_thread(self._standing.undo, key, begun)
                raise
            # A resent message returns early, so report its assertions before the next write can fail.
            for claim in changed.claims:
                await asyncio.to_thread(self._tell, claim)
            await asyncio.to_thread(self._standing.finish, key, changed.patient.reference, changed.traits)

    async def _deliver(self, key: bytes, changed: MessageEffects) -> None:
        changes = (changed.patient, *changed.changes) if changed.is_told else tuple(changed.changes)
        try:
            if changes:
                await self._road.take(IngestionBatch(key, SOURCE, changes))
        except Refused as refusal:
            if refusal.code != _UNKNOWN or changed.is_told:
                raise
            await self._road.take(IngestionBatch(key, SOURCE, (changed.patient, *changes)))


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


def _key(message: Message, header: Header) -> bytes:
    """Return a message's idempotency key. It excludes MSH-7, which some senders update when they resend."""
    said = [header.raw(number).hex() for number in (3, 4, 9, 10)]
    return _KEY.digest(json.dumps([said, [one.hex() for one in message.segments[1:]]]).encode())
