"""Single resources, read once more: what was deleted, held or refused before, or may have become another patient's.

Whether something is gone is asked at its own address: a list that lacks it may have been read while it changed.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from consilium.gateway.connector.http_client import GONE, Asking
from consilium.gateway.connector.state_store import Known, Thing
from consilium.gateway.connector.submission import Handing
from consilium.gateway.connector.versions import Version, version_of
from consilium.ledger.errors import Refused

AT_ONCE: Final = 8
TOGETHER: Final = 200
_HIDDEN: Final = frozenset({400, 403, 405, 501})
"""What a server says that shows resources in lists only."""


class Again:
    """See the module."""

    def __init__(self, asking: Asking, known: Known, handing: Handing) -> None:
        self._asking = asking
        self._known = known
        self._handing = handing
        self._turns = asyncio.Semaphore(AT_ONCE)

    async def look(self, names: Sequence[str], *, is_told_gone: bool = False) -> int:
        """Take in what is there under these names, and take out what is not. `is_told_gone`: the server itself said so,
        which counts where it does not show them. Returns how much changed. Raises Refused `following.*`, and as
        `Handing.take`."""
        changed = 0
        for start in range(0, len(names), TOGETHER):
            some = names[start : start + TOGETHER]
            there = await asyncio.gather(*map(self._read, some))
            found = [one for one in there if isinstance(one, Version)]
            gone = [name for name, one in zip(some, there, strict=True) if one is None]
            if is_told_gone:
                gone += [name for name, one in zip(some, there, strict=True) if one is False]
            changed += await self._handing.take(found, again=True) + await self._handing.gone(gone)
        return changed

    async def unsettled(self) -> int:
        """What was held or refused: its patient may have come back, or somebody mended it."""
        return await self._all(self._known.unsettled)

    async def of(self, patient: str) -> int:
        """All that a patient has: the hospital gave that patient up for another one."""
        return await self._all(lambda after, most: self._known.of(patient, after, most))

    async def _all(self, listed: Callable[[str, int], list[Thing]]) -> int:
        after, changed = "", 0
        while some := await asyncio.to_thread(listed, after, TOGETHER):
            after = some[-1].name
            changed += await self.look([one.name for one in some])
        return changed

    async def _read(self, name: str) -> Version | bool | None:
        """None where it is gone, False where the server does not say."""
        async with self._turns:
            answer = await self._asking.read(f"{self._asking.source.base}/{name}", also=GONE | _HIDDEN)
        if answer.status in GONE:
            return None
        try:
            found = version_of(answer.raw, self._asking.source.base) if answer.status not in _HIDDEN else None
        except Refused:
            return False
        return found if found is not None and found.name == name else False
