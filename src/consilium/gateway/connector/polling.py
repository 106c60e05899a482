"""Poll the source server for changes, by searching each resource type.

Each cycle overlaps the previous one by `OVERLAP_S`, because a write that was in progress then becomes visible later
with an earlier timestamp.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import Final

from consilium.gateway.connector.http_client import SourceClient
from consilium.gateway.connector.search import EVER, Search, moment
from consilium.gateway.connector.state_store import SyncStateStore
from consilium.gateway.connector.submission import ChangeSubmitter

OVERLAP_S: Final = 300


class SearchPoller:
    """Searches for changed resources and submits them."""

    def __init__(self, asking: SourceClient, known: SyncStateStore, handing: ChangeSubmitter) -> None:
        self._asking = asking
        self._known = known
        self._handing = handing

    async def poll(self, kind: str) -> int:
        """Submit the changes to one type and return their number.

        Raises Refused `following.*`, or as `ChangeSubmitter.take`.
        """
        place, taken = f"since {kind}", 0
        since = moment(await asyncio.to_thread(self._known.said, place, "")) or EVER
        search = Search(self._asking, kind, since - timedelta(seconds=OVERLAP_S) if since > EVER else EVER)
        async for page in search.pages():
            await self._handing.skip_unreadable(kind, page.unread)
            taken += await self._handing.take(page.found)
            if search.is_sorted and search.newest > since:
                since = search.newest
                await asyncio.to_thread(self._known.say, place, since.isoformat())
        if search.reached > since:
            await asyncio.to_thread(self._known.say, place, search.reached.isoformat())
        return taken
