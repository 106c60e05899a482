"""What changed on the hospital's server, type by type, by searches.

Each round begins a while before the last one ended (`OVERLAP_S`): what a server was still writing then has an earlier
time, and shows later.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import Final

from consilium.gateway.connector.http_client import Asking
from consilium.gateway.connector.search import EVER, Search, moment
from consilium.gateway.connector.state_store import Known
from consilium.gateway.connector.submission import Handing

OVERLAP_S: Final = 300


class Polling:
    """See the module."""

    def __init__(self, asking: Asking, known: Known, handing: Handing) -> None:
        self._asking = asking
        self._known = known
        self._handing = handing

    async def poll(self, kind: str) -> int:
        """Take in what changed of a type. Returns how much. Raises Refused `following.*`, and as `Handing.take`."""
        place, taken = f"since {kind}", 0
        since = moment(await asyncio.to_thread(self._known.said, place, "")) or EVER
        search = Search(self._asking, kind, since - timedelta(seconds=OVERLAP_S) if since > EVER else EVER)
        async for page in search.pages():
            self._handing.told.unread(kind, page.unread)
            taken += await self._handing.take(page.found)
            if search.is_sorted and search.newest > since:
                since = search.newest
                await asyncio.to_thread(self._known.say, place, since.isoformat())
        if search.reached > since:
            await asyncio.to_thread(self._known.say, place, search.reached.isoformat())
        return taken
