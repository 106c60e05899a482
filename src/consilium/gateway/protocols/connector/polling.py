"""Poll the source server for changes, by searching each resource type.

Each cycle overlaps the previous one by `OVERLAP_S`, because a write that was in progress then becomes visible later
with an earlier timestamp.
"""

from __future__ import annotations

import asyncio
from datetime import timedelta
from typing import Final

from consilium.gateway.protocols.connector.http_client import SourceClient
from consilium.gateway.protocols.connector.search import EARLIEST, Search, parse_timestamp
from consilium.gateway.protocols.connector.state_store import SyncStateStore
from consilium.gateway.protocols.connector.submission import ChangeSubmitter

OVERLAP_S: Final = 300


class SearchPoller:
    """Searches for changed resources and submits them."""

    def __init__(self, client: SourceClient, state_store: SyncStateStore, submitter: ChangeSubmitter) -> None:
        self._client = client
        self._state_store = state_store
        self._submitter = submitter

    async def poll(self, resource_type: str) -> int:
        """Submit the changes to one type and return their number.

        Raises Refused `following.*`, or as `ChangeSubmitter.submit`.
        """
        position_key, change_count = f"since {resource_type}", 0
        since = (
            parse_timestamp(await asyncio.to_thread(self._state_store.get_value, position_key, ""))
            or EARLIEST
        )
        search = Search(
            self._client,
            resource_type,
            since - timedelta(seconds=OVERLAP_S) if since > EARLIEST else EARLIEST,
        )
        async for page in search.pages():
            await self._submitter.skip_unreadable(resource_type, page.unreadable)
            change_count += await self._submitter.submit(page.versions)
            if search.is_sorted and search.newest > since:
                since = search.newest
                await asyncio.to_thread(self._state_store.set_value, position_key, since.isoformat())
        if search.reached > since:
            await asyncio.to_thread(self._state_store.set_value, position_key, search.reached.isoformat())
        return change_count
