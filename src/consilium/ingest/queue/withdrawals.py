"""Request and carry out the erasure of records that a source has retracted.

A withdrawn record is replaced by an entered-in-error version at once (`ingest.driver`). If its source says that
it was entered in error, or its type has no such status, it is also erased. The patient may contest that for thirty
days (docs/adr/0066).
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from typing import Final

import structlog

from consilium.client.follow_ups import with_coverage
from consilium.client.operations.charts import erasure
from consilium.client.session import Session
from consilium.contracts.erasure.erasure_types import ERASURES
from consilium.ingest.queue.contents import QueueHasher
from consilium.ingest.queue.inbox import Inbox
from consilium.ledger.errors import Refused
from consilium.runtime.transient_errors import is_outage, is_transient_error

RECORDED_IN_ERROR: Final = "recorded-in-error"
_DONE: Final = frozenset({"erasure.erased", "erasure.id_taken", "erasure.unknown_record"})
_log: Final = structlog.get_logger("gateway")


class RecordWithdrawer:
    """Requests erasures, and carries them out when they are due."""

    def __init__(self, session: Session, inbox: Inbox, hasher: QueueHasher) -> None:
        self._session = session
        self._inbox = inbox
        self._hasher = hasher

    async def erase(self, identity: bytes, record_ids: Sequence[bytes]) -> None:
        """Request the erasure of a patient's records. This is idempotent."""
        for record_id in record_ids:
            erasure_id = with_coverage(self._hasher.keyed_hash("erasure", record_id.hex()), "all-parts")
            try:
                erasure_decision, _ = await erasure.request(
                    self._session,
                    RECORDED_IN_ERROR,
                    patient=identity,
                    record_ids=[record_id],
                    identifier=erasure_id,
                    keeps_binaries=True,
                )
            except Refused as refusal:
                if refusal.code not in _DONE:
                    raise
                # An earlier attempt may have timed out before it could schedule its request.
                earlier_request = await self._session.state(ERASURES, erasure_id)
                if earlier_request is not None and earlier_request.outcome == "pending":
                    await asyncio.to_thread(self._inbox.schedule_erasure, erasure_id, earlier_request.due_ms)
                continue
            if erasure_decision.outcome == "pending":
                await asyncio.to_thread(self._inbox.schedule_erasure, erasure_id, erasure_decision.due_ms)

    async def carry_out(self) -> None:
        """Carry out the requested erasures whose contest period has ended."""
        for erasure_id in await asyncio.to_thread(self._inbox.due_erasures, self._session.clock_ms):
            try:
                await erasure.carry_out(self._session, erasure_id)
            except Refused as refusal:
                if is_outage(refusal):
                    return
                if is_transient_error(refusal):
                    continue
                # An earlier attempt may have timed out after the ledger had carried out the erasure.
                request = await self._session.state(ERASURES, erasure_id)
                if request is None or request.outcome != "carried-out":
                    _log.info("receiving.not_erased", erasure=erasure_id.hex(), code=refusal.code)
            await asyncio.to_thread(self._inbox.unschedule_erasure, erasure_id)
