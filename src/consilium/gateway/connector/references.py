"""Fetch and cache the shared resources that records reference: practitioners, medications, locations, binaries.

They are submitted with the records. Otherwise a reader would see a prescription without its medication.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

from consilium.gateway.connector.http_client import SourceClient
from consilium.gateway.connector.versions import Version, is_own, version_of
from consilium.ledger.errors import Refused

KEPT_BYTES_MAX: Final = 64 * 1024 * 1024
GIVEN_MAX: Final = 200_000
STEPS_MAX: Final = 3
"""The maximum reference depth, as from a prescription to its medication to the manufacturer."""
ONE_MAX: Final = 500
"""The maximum number of shared resources per batch."""
_ABSENT: Final = frozenset({400, 403, 404, 405, 410, 501})
_NEVER: Final = frozenset({"Bundle", "Group"})


class ReferenceCache:
    """An LRU cache of shared resources, which tracks those already submitted for each patient."""

    def __init__(self, asking: SourceClient) -> None:
        self._asking = asking
        self._kept: OrderedDict[str, Version | None] = OrderedDict()
        self._bytes = 0
        self._given: OrderedDict[tuple[str, str, bytes], None] = OrderedDict()

    def keep(self, one: Version) -> None:
        """Cache a resource that the server returned."""
        self._put(one.name, one)

    async def of(self, patient: str, records: Iterable[Version]) -> list[Version]:
        """Return the shared resources that these records need and that were not yet submitted for the patient."""
        wanted = list(dict.fromkeys(name for one in records for name in one.links))
        met: dict[str, Version] = {}
        for _ in range(STEPS_MAX):
            fresh = [name for name in wanted if name not in met and _is_shared(name)][: ONE_MAX - len(met)]
            found = [one for name in fresh if (one := await self.find(name)) is not None and one.is_nobodys]
            met |= {one.name: one for one in found}
            wanted = [name for one in found for name in one.links]
        return [one for one in met.values() if (patient, one.name, _mark(one)) not in self._given]

    def given(self, patient: str, went: Iterable[Version]) -> None:
        """Record that these shared resources were submitted for a patient."""
        self._given.update(dict.fromkeys((patient, one.name, _mark(one)) for one in went))
        while len(self._given) > GIVEN_MAX:
            self._given.popitem(last=False)

    async def find(self, name: str) -> Version | None:
        """Return a resource from the cache or the server, or None if it is unavailable.

        Raises Refused `following.*`.
        """
        if name in self._kept:
            self._kept.move_to_end(name)
            return self._kept[name]
        answer = await self._asking.read(f"{self._asking.source.base}/{name}", also=_ABSENT)
        try:
            found = version_of(answer.raw, self._asking.source.base) if answer.status not in _ABSENT else None
        except Refused:
            found = None
        self._put(name, found)
        return found

    def _put(self, name: str, found: Version | None) -> None:
        self._bytes += _size(found) - _size(self._kept.pop(name, None))
        self._kept[name] = found
        while self._bytes > KEPT_BYTES_MAX or len(self._kept) > GIVEN_MAX:
            _, oldest = self._kept.popitem(last=False)
            self._bytes -= _size(oldest)


def _is_shared(name: str) -> bool:
    kind = name.partition("/")[0]
    return kind not in _NEVER and not is_own(kind)


def _mark(one: Version) -> bytes:
    return one.mark.encode() or one.raw


def _size(found: Version | None) -> int:
    return 0 if found is None else 4 * len(found.raw)
