"""Compare the source server's resource ids with the local state, to find missed changes and deletions.

This is expensive, so a type is compared again only after ten times the last duration, and not before SOON_S
(LATER_S if the server's history reports deletions). If a large share of a type disappears, a wrong or emptied
database is more likely than real deletions, so nothing is withdrawn until an operator confirms it.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.gateway.connector.http_client import SourceClient
from consilium.gateway.connector.pages import Page
from consilium.gateway.connector.refetch import TOGETHER, ResourceRefetcher
from consilium.gateway.connector.search import Search
from consilium.gateway.connector.state_store import SyncStateStore, SyncStatus
from consilium.gateway.connector.submission import ChangeSubmitter
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

SOON_S: Final = 600.0
LATER_S: Final = 6 * 60 * 60.0
TIMES_LONGER: Final = 10
GONE_MAX: Final = 100
"""Deletions need confirmation if they exceed both this number and 1/GONE_PART of the type's resources."""
GONE_PART: Final = 5


class Comparing:
    """Reconciles resource ids. `is_confirmed` allows mass deletions."""

    def __init__(
        self,
        asking: SourceClient,
        known: SyncStateStore,
        handing: ChangeSubmitter,
        again: ResourceRefetcher,
        *,
        is_confirmed: bool = False,
    ) -> None:
        self._asking = asking
        self._known = known
        self._handing = handing
        self._again = again
        self._is_confirmed = is_confirmed

    async def is_due(self, kind: str) -> bool:
        """Return whether a type is due for reconciliation."""
        return bool(wall_s() >= await asyncio.to_thread(self._known.said, f"compare {kind}", 0.0))

    async def compare(self, kind: str, every_s: float = SOON_S) -> int:
        """Submit a type's missed changes and deletions, and return their number.

        Raises:
            Refused: `following.*`, or as `ChangeSubmitter.take`.
        """
        began_s, changed = wall_s(), 0
        await asyncio.to_thread(self._known.meet_anew)
        async for page in Search(self._asking, kind, _elements="id,meta").pages():
            await asyncio.to_thread(self._known.meet, [one.name for one in page.found])
            changed += await self._again.look(await self._missed(page))
        changed += await self._gone(kind)
        took_s = wall_s() - began_s
        due_s = wall_s() + max(every_s, TIMES_LONGER * took_s)
        await asyncio.to_thread(self._known.say, f"compare {kind}", due_s)
        return changed

    async def _missed(self, page: Page) -> list[str]:
        """Return the resources on a page that are new or differ from the submitted version."""
        known = await asyncio.to_thread(self._known.find, [one.name for one in page.found])
        erased = await asyncio.to_thread(self._known.erased, [one.name for one in page.found])
        missed = []
        for one in page.found:
            if one.name in erased:
                continue
            thing = known.get(one.name)
            if (
                thing is None
                or thing.fate in (SyncStatus.GONE, SyncStatus.LEAVING)
                or (one.mark and self._handing.mark(one) != thing.mark)
            ):
                missed.append(one.name)
        return missed

    async def _gone(self, kind: str) -> int:
        missing, there = await asyncio.to_thread(self._known.unmet, kind)
        if missing > GONE_MAX and missing * GONE_PART > there and not self._is_confirmed:
            raise Refused("following.many_gone", f"{kind}: {missing} of {there}")
        changed, after = 0, ""
        while some := await asyncio.to_thread(self._known.unmet_names, kind, after, TOGETHER):
            after = some[-1]
            changed += await self._again.look(some)
        return changed
