"""Re-read individual resources that were deleted, held or rejected, or that may have moved to another patient.

A deletion is confirmed at the resource's own URL, because a list can miss resources that change during paging.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Sequence
from typing import Final

from consilium.gateway.connector.http_client import GONE, SourceClient
from consilium.gateway.connector.state_store import ResourceState, SyncStateStore
from consilium.gateway.connector.submission import ChangeSubmitter
from consilium.gateway.connector.versions import Version, version_of
from consilium.ledger.errors import Refused

AT_ONCE: Final = 8
TOGETHER: Final = 200
_HIDDEN: Final = frozenset({400, 403, 405, 501})
"""The statuses returned by servers that support search but not read."""


class ResourceRefetcher:
    """Re-reads resources by reference and submits their current state."""

    def __init__(self, asking: SourceClient, known: SyncStateStore, handing: ChangeSubmitter) -> None:
        self._asking = asking
        self._known = known
        self._handing = handing
        self._turns = asyncio.Semaphore(AT_ONCE)

    async def look(self, names: Sequence[str], *, is_told_gone: bool = False) -> int:
        """Submit the current version or the deletion of each resource, and return the number of changes.

        With `is_told_gone`, the server has reported the deletions, so unreadable resources also count as deleted.

        Raises:
            Refused: `following.*`, or as `ChangeSubmitter.take`.
        """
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
        """Retry held and rejected resources, because an opt-out may have ended or an error may have been fixed."""
        return await self._all(self._known.unsettled)

    async def of(self, patient: str) -> int:
        """Re-read all resources of a patient who was merged into another."""
        return await self._all(lambda after, most: self._known.of(patient, after, most))

    async def _all(self, listed: Callable[[str, int], list[ResourceState]]) -> int:
        after, changed = "", 0
        while some := await asyncio.to_thread(listed, after, TOGETHER):
            after = some[-1].name
            changed += await self.look([one.name for one in some])
        return changed

    async def _read(self, name: str) -> Version | bool | None:
        """Read a resource. Return None if it was deleted, or False if the server does not reveal its state."""
        async with self._turns:
            answer = await self._asking.read(f"{self._asking.source.base}/{name}", also=GONE | _HIDDEN)
        if answer.status in GONE:
            return None
        try:
            found = version_of(answer.raw, self._asking.source.base) if answer.status not in _HIDDEN else None
        except Refused:
            return False
        return found if found is not None and found.name == name else False
