"""Detect deletions from the source server's `_history`, because searches do not show them.

Each deleted resource is read again, in case it has been recreated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from datetime import timedelta
from typing import Final
from urllib.parse import urlencode

from consilium.gateway.protocols.connector.capabilities import ServerCapabilities
from consilium.gateway.protocols.connector.http_client import SourceClient
from consilium.gateway.protocols.connector.pages import page_of
from consilium.gateway.protocols.connector.polling import OVERLAP_S
from consilium.gateway.protocols.connector.refetch import ResourceRefetcher
from consilium.gateway.protocols.connector.search import PAGE_ENTRIES, parse_timestamp, server_time
from consilium.gateway.protocols.connector.state_store import SyncStateStore
from consilium.ledger.errors import Refused

PAGES_MAX: Final = 100_000


class Deletions:
    """Reads the server's history and submits its deletions."""

    def __init__(
        self, client: SourceClient, state_store: SyncStateStore, refetcher: ResourceRefetcher
    ) -> None:
        self._client = client
        self._state_store = state_store
        self._refetcher = refetcher

    async def sync(self, capabilities: ServerCapabilities) -> int:
        """Submit the deletions since the last cycle and return their number. Raises Refused `following.*`."""
        return sum(
            [
                await self._sync_history(history_scope, history_scope in capabilities.types)
                for history_scope in _history_scopes(capabilities)
            ]
        )

    async def _sync_history(self, history_scope: str, is_type: bool) -> int:
        position_key = f"deleted {history_scope}"
        since = parse_timestamp(await asyncio.to_thread(self._state_store.get_value, position_key, ""))
        parameters = {"_count": str(PAGE_ENTRIES)}
        if since is not None:
            parameters["_since"] = (since - timedelta(seconds=OVERLAP_S)).isoformat(timespec="milliseconds")
        else:
            parameters["_count"] = "1"
        base = self._client.source.base
        history_url = f"{base}/{history_scope}/_history" if is_type else f"{base}/_history"
        response = await self._client.read(f"{history_url}?{urlencode(parameters)}")
        started_at, visited_urls, change_count = server_time(response), set[str](), 0
        while since is not None:
            page = page_of(response.raw, base)
            change_count += await self._refetcher.refetch(
                list(dict.fromkeys(page.deleted)), is_reported_deleted=True
            )
            if not page.next:
                break
            next_url = self._client.source.resolve_url(page.next, response.url)
            if next_url in visited_urls or len(visited_urls) == PAGES_MAX:
                raise Refused("following.bad_answer", "the paging of the server's history does not end")
            visited_urls.add(next_url)
            response = await self._client.read(next_url)
        if started_at is not None:
            await asyncio.to_thread(self._state_store.set_value, position_key, started_at.isoformat())
        return change_count


def _history_scopes(capabilities: ServerCapabilities) -> Iterator[str]:
    if capabilities.has_history:
        yield "all"
    else:
        yield from (
            resource_type for resource_type in capabilities.types if resource_type in capabilities.histories
        )
