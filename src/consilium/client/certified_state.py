"""Evaluate contract functions on the client against a node's certified state, so that clients do not duplicate
contract logic.

The keys that a function reads are known only by running it. It runs on the keys fetched so far; if it reads another
key, that key is fetched and the function runs again. The functions are pure and read little, so this costs one
request per key. The values are trusted as `RpcClient.state` returns them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Iterable, Mapping, Sequence
from typing import Final, Protocol, TypeVar

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.state import Change, StateReader
from consilium.runtime.clock import monotonic_s

REMEMBERED_S: Final = 10.0
REMEMBERED_MAX: Final = 10_000
RULES_AT_ONCE: Final = 128
"""The number of functions that `judge_all` runs between two requests, so that it never blocks the event loop."""

_T = TypeVar("_T")


class StateSource(Protocol):
    """A provider of certified state: an `RpcClient`, or the local node."""

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """Return the value of a state key and the block height at which it was read."""


class Remembering:
    """A state source that briefly caches rarely changing entries, such as identities and permissions.

    Key prefixes select the cached entries. A stale entry is harmless because the ledger makes the final decision.
    """

    def __init__(self, source: StateSource, prefixes: tuple[bytes, ...]) -> None:
        self._source = source
        self._prefixes = prefixes
        self._known: dict[bytes, tuple[float, tuple[bytes | None, int]]] = {}
        self._asking: dict[bytes, asyncio.Task[tuple[bytes | None, int]]] = {}

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """Return a key's value and height, cached for at most REMEMBERED_S. Concurrent callers share one request."""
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
        """Return a key's cached value and height without a request, or None on a cache miss."""
        asked_s, known = self._known.get(key, (0.0, None))
        return known if monotonic_s() - asked_s <= REMEMBERED_S else None


class _Unread(Exception):
    """Control-flow exception that names the state key to fetch next."""

    def __init__(self, key: bytes) -> None:
        super().__init__(key.hex())
        self.key = key


class CertifiedState:
    """A view of certified state for one query, which fetches each key at most once."""

    def __init__(self, source: StateSource, known: Mapping[bytes, bytes | None] | None = None) -> None:
        """Create the view. `known` holds entries that were read earlier or follow from later decisions."""
        self._source = source
        self._recall = source.recall if isinstance(source, Remembering) else None
        self._given: Final = dict(known or {})
        self._read: dict[bytes, bytes | None] = dict(self._given)

    def anew(self) -> CertifiedState:
        """Return a copy that has only the initially known entries."""
        return CertifiedState(self._source, self._given)

    def after(self, changes: Iterable[Change]) -> CertifiedState:
        """Return a copy with these state changes applied."""
        return CertifiedState(self._source, {**self._read, **dict(changes)})

    def get(self, key: bytes) -> bytes | None:
        """Implement `ledger.state.StateReader` for the functions that `judge` runs."""
        try:
            return self._read[key]
        except KeyError:
            recalled = self._recall(key) if self._recall else None
        if recalled is None:
            raise _Unread(key)
        value = self._read[key] = recalled[0]
        return value

    async def judge(self, rule: Callable[[StateReader], _T]) -> _T:
        """Run a contract function against certified state, fetching keys as needed, and return its result.

        Raises:
            Refused: any error of the function or of `RpcClient.state`; `codec.newer_version` if an entry's format
                needs a newer protocol version.
        """
        while True:  # each round reads a key that was not read before
            try:
                return rule(self)
            except _Unread as unread:
                key = unread.key
            except InvariantBroken as broken:
                raise Refused("codec.newer_version", str(broken)) from None
            self._read[key], _ = await self._source.state(key)


class _Fetched:
    """The entries that `judge_all` has fetched so far."""

    def __init__(self) -> None:
        self.entries: dict[bytes, bytes | None] = {}

    def get(self, key: bytes) -> bytes | None:
        if key not in self.entries:
            raise _Unread(key)
        return self.entries[key]


async def judge_all(
    fetch: Callable[[Sequence[bytes]], Awaitable[list[bytes | None]]],
    rules: Sequence[Callable[[StateReader], _T]],
) -> list[_T]:
    """Run many contract functions like `CertifiedState.judge`, and fetch their keys in batches with `fetch`."""
    results: dict[int, _T] = {}
    for start in range(0, len(rules), RULES_AT_ONCE):
        state, waiting = _Fetched(), dict(enumerate(rules[start : start + RULES_AT_ONCE], start))
        while waiting:
            missing: set[bytes] = set()
            for number, rule in list(waiting.items()):
                try:
                    results[number] = rule(state)
                    del waiting[number]
                except _Unread as unread:
                    missing.add(unread.key)
                except InvariantBroken as broken:
                    raise Refused("codec.newer_version", str(broken)) from None
            keys = sorted(missing)
            state.entries.update(zip(keys, await fetch(keys), strict=True))
    return [results[number] for number in range(len(rules))]
