"""An open chart: what a decision opened, as FHIR resources that refer to each other.

Authors write ids and references of their own, which mean nothing elsewhere and may be the same in two hospitals. So
each resource has the id of its record here, and references within the chart lead to these ids. Nothing else is changed:
the author's own bytes are one request away.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Mapping, Sequence
from dataclasses import dataclass, field
from typing import Any, Protocol

from consilium.gateway.core.requester import Asker


@dataclass(frozen=True, slots=True, eq=False)
class Entry:
    """One version of one resource.

    `resource` is as it is served, with `id`, `meta` and references of the endpoint's own; `original` is what the author
    wrote. `record` and `author` are the ledger's ids, `recorded_ms` the block time. `decision` is the transaction and
    operation that opened it; None for what the institution recorded itself. `body` is `resource` as JSON, digit by
    digit as its author wrote it; empty where nobody made it. Build no list of allergies or medicines from what is not
    `confirmed`: nobody knows why it was written.
    """

    type: str
    id: str
    version: str
    resource: Mapping[str, Any]
    original: bytes
    record: bytes
    author: bytes
    recorded_ms: int
    decision: tuple[bytes, int] | None = None
    body: bytes = b""
    confirmed: bool = True


@dataclass(slots=True, eq=False)
class OpenChart:
    """The newest versions of what an asker may read of a patient, in the order of recording, until `until_ms` by block
    time. `older` has the versions before, newest first, by type and id. `index` is what a search keeps for the next
    one, and goes with the chart."""

    patient: bytes
    entries: Sequence[Entry]
    until_ms: int
    older: Mapping[tuple[str, str], Sequence[Entry]] = field(default_factory=dict)
    index: dict[Any, Any] = field(default_factory=dict)
    _places: dict[tuple[str, str], Entry] = field(init=False, repr=False)

    def __post_init__(self) -> None:
        self._places = {(one.type, one.id): one for one in self.entries}

    def __iter__(self) -> Iterator[Entry]:
        return iter(self.entries)

    def find(self, resource_type: str, identifier: str) -> Entry | None:
        """The newest version of a resource, or None."""
        return self._places.get((resource_type, identifier))

    def of_types(self, types: Iterable[str]) -> list[Entry]:
        """All of these types, in the order of recording."""
        wanted = set(types)
        return [one for one in self.entries if one.type in wanted]


class Charts(Protocol):
    """The charts that askers have open. `keeping` has them."""

    async def open(self, asker: Asker, patient: bytes) -> OpenChart:
        """The chart, from memory while its decision lasts, else after a new one. Raises Refused `gateway.denied`, which
        does not tell whether there is something to read; `gateway.unreachable` where the network does not decide."""
        ...

    async def open_many(self, asker: Asker, patients: Sequence[bytes]) -> list[OpenChart]:
        """Those of several patients that the asker may read, each decided and logged apart. Who denies is left out."""
        ...

    def opened(self, asker: Asker) -> list[OpenChart]:
        """Those that the asker has open, the one used last first. Nothing is asked of anybody."""
        ...
