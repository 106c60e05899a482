"""Judging what certified state says by the contracts' own rules, so that no client keeps a second version of a rule.

A rule reads state key by key, and only running it tells which keys. So it runs on what was fetched so far; where it
asks for more, that is fetched, and it runs again. Rules are pure and read little: it costs one question for each key.
The answers are the node's word, as `RpcClient.state` gives it.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Mapping
from typing import Final, Protocol, TypeVar

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.state import Change, StateReader
from consilium.runtime.clock import monotonic_s

REMEMBERED_S: Final = 10.0
REMEMBERED_MAX: Final = 10_000

_T = TypeVar("_T")


class Source(Protocol):
    """Whoever answers with certified state: an `RpcClient`, or a node to itself."""

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """The value under a key, and the height that it is of."""


class Remembering:
    """A source that asks again for what seldom changes only after a while: who somebody is, what they may do.

    It is known by how its keys begin. The ledger decides in any case.
    """

    def __init__(self, source: Source, prefixes: tuple[bytes, ...]) -> None:
        self._source = source
        self._prefixes = prefixes
        self._known: dict[bytes, tuple[float, tuple[bytes | None, int]]] = {}
        self._asking: dict[bytes, asyncio.Task[tuple[bytes | None, int]]] = {}

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """As `Source.state`, REMEMBERED_S ago at most. Who asks at the same time shares the answer."""
        if not key.startswith(self._prefixes):
            return await self._source.state(key)
        known = self.recall(key)
        if known is not None:
            return known
        asking = self._asking.get(key)
        if asking is None:
            asking = self._asking[key] = asyncio.create_task(self._ask(key))
            asking.add_done_callback(lambda _: self._asking.pop(key))
        return await asyncio.shield(asking)

    async def _ask(self, key: bytes) -> tuple[bytes | None, int]:
        found = await self._source.state(key)
        if len(self._known) >= REMEMBERED_MAX:
            self._known.clear()
        self._known[key] = monotonic_s(), found
        return found

    def recall(self, key: bytes) -> tuple[bytes | None, int] | None:
        """The same without asking; None where that is not known."""
        asked_s, known = self._known.get(key, (0.0, None))
        return known if monotonic_s() - asked_s <= REMEMBERED_S else None


class _Unread(Exception):
    """No error: what a rule asks for next."""

    def __init__(self, key: bytes) -> None:
        super().__init__(key.hex())
        self.key = key


class CertifiedState:
    """What was read of certified state, for the time of one question: what several rules ask for is fetched once."""

    def __init__(self, source: Source, known: Mapping[bytes, bytes | None] | None = None) -> None:
        """`known` is what was read before, or follows from what was decided since."""
        self._source = source
        self._recall = source.recall if isinstance(source, Remembering) else None
        self._given: Final = dict(known or {})
        self._read: dict[bytes, bytes | None] = dict(self._given)

    def anew(self) -> CertifiedState:
        """The same with nothing read yet."""
        return CertifiedState(self._source, self._given)

    def after(self, changes: Iterable[Change]) -> CertifiedState:
        """The same with these changes."""
        return CertifiedState(self._source, {**self._read, **dict(changes)})

    def get(self, key: bytes) -> bytes | None:
        """Implements `ledger.state.StateReader`, for rules that `judge` runs."""
        try:
            return self._read[key]
        except KeyError:
            recalled = self._recall(key) if self._recall else None
        if recalled is None:
            raise _Unread(key)
        value = self._read[key] = recalled[0]
        return value

    async def judge(self, rule: Callable[[StateReader], _T]) -> _T:
        """What the rule says. Raises what it raises, and Refused as `RpcClient.state`; `codec.newer_version` where only
        newer rules of the network know the form of an entry."""
        while True:  # each round reads a key that was not read before
            try:
                return rule(self)
            except _Unread as unread:
                key = unread.key
            except InvariantBroken as broken:
                raise Refused("codec.newer_version", str(broken)) from None
            self._read[key], _ = await self._source.state(key)
