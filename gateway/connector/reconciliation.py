"""Which resources there are on the hospital's server, by their ids: what is there no more, and what was missed.

It takes many questions, so a type is compared again only after ten times as long as it took, and not before SOON_S;
where the server's history tells what was deleted, not before LATER_S.

Where a great part of a type is missing at once, another database answers, or an emptied one, more likely than somebody
deleted all that: then nothing is taken out until somebody confirms it.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.gateway.connector.http_client import Asking
from consilium.gateway.connector.pages import Page
from consilium.gateway.connector.refetch import TOGETHER, Again
from consilium.gateway.connector.search import Search
from consilium.gateway.connector.state_store import Fate, Known
from consilium.gateway.connector.submission import Handing
from consilium.ledger.errors import Refused
from consilium.runtime.clock import wall_s

SOON_S: Final = 600.0
LATER_S: Final = 6 * 60 * 60.0
TIMES_LONGER: Final = 10
GONE_MAX: Final = 100
"""So many may be missing at once, however few there were; more are an accident where they are a GONE_PART of all."""
GONE_PART: Final = 5


class Comparing:
    """See the module. `is_confirmed`: what is missing is gone, however much it is."""

    def __init__(
        self, asking: Asking, known: Known, handing: Handing, again: Again, *, is_confirmed: bool = False
    ) -> None:
        self._asking = asking
        self._known = known
        self._handing = handing
        self._again = again
        self._is_confirmed = is_confirmed

    async def is_due(self, kind: str) -> bool:
        """Whether a type is to be compared."""
        return bool(wall_s() >= await asyncio.to_thread(self._known.said, f"compare {kind}", 0.0))

    async def compare(self, kind: str, every_s: float = SOON_S) -> int:
        """Take out what is gone, and take in what was missed. Returns how much. Raises Refused `following.*`, and as
        `Handing.take`."""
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
        """What never came, or came as another version."""
        known = await asyncio.to_thread(self._known.find, [one.name for one in page.found])
        missed = []
        for one in page.found:
            thing = known.get(one.name)
            if (
                thing is None
                or thing.fate in (Fate.GONE, Fate.LEAVING)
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
