"""The erasure requests that are still pending, kept in memory so that a client need not read every earlier request.

The backlog may lag, for example after a restart, because a client reads the requests after its position itself.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.client.rpc.values import BEFORE_ALL, Cursor, CursorText, ErasureBacklogResult, Hex16
from consilium.contracts.erasure.erasure import PENDING
from consilium.contracts.erasure.erasure_types import ERASURES, REQUESTED, ErasureAsked
from consilium.ledger import codec
from consilium.node.stores.event_search import Query, find_events
from consilium.runtime.jobs import Periodic
from consilium.runtime.periodic import Pause, when_changed
from consilium.storage.chain import ChainStore, Place

UPDATE_EVERY_S: Final = 60.0
CATCH_UP_PAUSE_S: Final = 0.1
REQUESTS_PER_ROUND_MAX: Final = 1_000
PENDING_MAX: Final = 10_000
"""The position stays where it is while the backlog has this many ids."""


class ErasureBacklog:
    """Follows the erasure requests. Use it from one event loop.

    Attributes:
        current: A position, and the ids of the requests up to it that were pending at the last update.
    """

    def __init__(self, chain: ChainStore) -> None:
        self._chain = chain
        self.current = ErasureBacklogResult(CursorText(BEFORE_ALL), [])

    def job(self) -> Periodic:
        """Declare the job that updates the backlog."""
        update = when_changed(lambda: (self._chain.tip.height, self._chain.events_base), self.update)
        return Periodic("erasure backlog", UPDATE_EVERY_S, update, wait_first=False)

    async def update(self) -> Pause | None:
        """Add a page of new requests, and drop those that are no longer pending."""
        if self._chain.events_base:  # The node lacks the events before its snapshot.
            return None
        self.current, has_more = await asyncio.to_thread(self._read_next)
        return Pause(CATCH_UP_PAUSE_S) if has_more else None

    def _read_next(self) -> tuple[ErasureBacklogResult, bool]:
        cursor, erasure_ids = Cursor.parse(self.current.position), list(self.current.erasures)
        position, resume_after = Place(cursor.height, cursor.index), None
        if len(erasure_ids) < PENDING_MAX:
            events, resume_after = find_events(
                self._chain, Query([REQUESTED.name]), position, REQUESTS_PER_ROUND_MAX
            )
            erasure_ids += [
                Hex16(codec.decode_trusted(event.data, ErasureAsked).erasure) for _, event in events
            ]
            position = resume_after or (events[-1][0] if events else position)
        pending_ids = [erasure_id for erasure_id in erasure_ids if self._may_be_pending(bytes(erasure_id))]
        position_text = CursorText(Cursor(position.height, position.index))
        return ErasureBacklogResult(position_text, pending_ids), resume_after is not None

    def _may_be_pending(self, erasure_id: bytes) -> bool:
        erasure = ERASURES.get(self._chain.state, erasure_id)
        return erasure is None or erasure.outcome == PENDING
