"""Detect deletions from the source server's `_history`, because searches do not show them.

Each deleted resource is read again, in case it has been recreated.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterator
from datetime import timedelta
from typing import Final
from urllib.parse import urlencode

from consilium.gateway.connector.capabilities import ServerCapabilities
from consilium.gateway.connector.http_client import SourceClient
from consilium.gateway.connector.pages import page_of
from consilium.gateway.connector.polling import OVERLAP_S
from consilium.gateway.connector.refetch import ResourceRefetcher
from consilium.gateway.connector.search import PAGE_ENTRIES, moment, server_time
from consilium.gateway.connector.state_store import SyncStateStore
from consilium.ledger.errors import Refused

PAGES_MAX: Final = 100_000


class Deletions:
    """Reads the server's history and submits its deletions."""

    def __init__(self, asking: SourceClient, known: SyncStateStore, again: ResourceRefetcher) -> None:
        self._asking = asking
        self._known = known
        self._again = again

    async def follow(self, served: ServerCapabilities) -> int:
        """Submit the deletions since the last cycle and return their number. Raises Refused `following.*`."""
        return sum([await self._of(where, where in served.types) for where in _places(served)])

    async def _of(self, where: str, is_type: bool) -> int:
        place = f"deleted {where}"
        since = moment(await asyncio.to_thread(self._known.said, place, ""))
        asked = {"_count": str(PAGE_ENTRIES)}
        if since is not None:
            asked["_since"] = (since - timedelta(seconds=OVERLAP_S)).isoformat(timespec="milliseconds")
        else:
            asked["_count"] = "1"
        base = self._asking.source.base
        address = f"{base}/{where}/_history" if is_type else f"{base}/_history"
        answer = await self._asking.read(f"{address}?{urlencode(asked)}")
        began, read, changed = server_time(answer), set[str](), 0
        while since is not None:
            page = page_of(answer.raw, base)
            changed += await self._again.look(list(dict.fromkeys(page.deleted)), is_told_gone=True)
            if not page.next:
                break
            following = self._asking.source.within(page.next, answer.url)
            if following in read or len(read) == PAGES_MAX:
                raise Refused("following.bad_answer", "the paging of the server's history does not end")
            read.add(following)
            answer = await self._asking.read(following)
        if began is not None:
            await asyncio.to_thread(self._known.say, place, began.isoformat())
        return changed


def _places(served: ServerCapabilities) -> Iterator[str]:
    if served.has_history:
        yield "all"
    else:
        yield from (one for one in served.types if one in served.histories)
