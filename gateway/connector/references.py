"""What records refer to and nobody's chart has by itself: practitioners, medicines, places, the text of a document.

It goes with the records, else a reader learns that a medicine was prescribed and not which. What the server sent last
stays in memory; the rest is asked for.
"""

from __future__ import annotations

from collections import OrderedDict
from collections.abc import Iterable
from typing import Final

from consilium.gateway.connector.http_client import Asking
from consilium.gateway.connector.versions import Version, is_own, version_of
from consilium.ledger.errors import Refused

KEPT_BYTES_MAX: Final = 64 * 1024 * 1024
GIVEN_MAX: Final = 200_000
STEPS_MAX: Final = 3
"""From a prescription to the medicine, to who makes it."""
ONE_MAX: Final = 500
"""For the records of one delivery."""
_ABSENT: Final = frozenset({400, 403, 404, 405, 410, 501})
_NEVER: Final = frozenset({"Bundle", "Group"})


class Beside:
    """See the module."""

    def __init__(self, asking: Asking) -> None:
        self._asking = asking
        self._kept: OrderedDict[str, Version | None] = OrderedDict()
        self._bytes = 0
        self._given: OrderedDict[tuple[str, str, bytes], None] = OrderedDict()

    def keep(self, one: Version) -> None:
        """The server sent it, and records may refer to it."""
        self._put(one.name, one)

    async def of(self, patient: str, records: Iterable[Version]) -> list[Version]:
        """What goes with a patient's records, and did not go with earlier ones."""
        wanted = list(dict.fromkeys(name for one in records for name in one.links))
        met: dict[str, Version] = {}
        for _ in range(STEPS_MAX):
            fresh = [name for name in wanted if name not in met and _is_shared(name)][: ONE_MAX - len(met)]
            found = [one for name in fresh if (one := await self.find(name)) is not None and one.is_nobodys]
            met |= {one.name: one for one in found}
            wanted = [name for one in found for name in one.links]
        return [one for one in met.values() if (patient, one.name, _mark(one)) not in self._given]

    def given(self, patient: str, went: Iterable[Version]) -> None:
        """They went with a patient's records."""
        self._given.update(dict.fromkeys((patient, one.name, _mark(one)) for one in went))
        while len(self._given) > GIVEN_MAX:
            self._given.popitem(last=False)

    async def find(self, name: str) -> Version | None:
        """What the server has under this name, if it shows it. Raises Refused `following.*`."""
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
