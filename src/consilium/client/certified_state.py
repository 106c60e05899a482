"""Evaluate contract functions on the client against a node's certified state, so that clients do not duplicate
contract logic.

The keys that a function reads are known only by running it. It runs on the keys fetched so far; if it reads another
key, that key is fetched and the function runs again. The functions are pure and read little, so this costs one
request per key. The values are trusted as `RpcClient.state` returns them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Hashable, Iterable, Mapping, Sequence
from functools import partial
from typing import Final, Protocol

from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.state import Change, StateReader
from consilium.runtime.cache import BoundedCache
from consilium.runtime.clock import monotonic_s
from consilium.runtime.shared_lookups import wait_shared

REMEMBERED_S: Final = 10.0
REMEMBERED_MAX: Final = 10_000
RULES_AT_ONCE: Final = 128
"""The number of contract functions that `judge_all` runs between two requests to the node. The limit keeps it from
blocking the event loop.
"""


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
        self._cache: dict[bytes, tuple[float, tuple[bytes | None, int]]] = {}
        self._pending_requests: dict[bytes, asyncio.Task[tuple[bytes | None, int]]] = {}

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        """Return a key's value and height, cached for at most REMEMBERED_S. Concurrent callers share one request."""
        if not key.startswith(self._prefixes):
            return await self._source.state(key)
        cached_entry = self.recall(key)
        if cached_entry is not None:
            return cached_entry
        request = self._pending_requests.get(key)
        if request is None:
            request = self._pending_requests[key] = asyncio.create_task(self._fetch_and_cache(key))
            request.add_done_callback(lambda _: self._pending_requests.pop(key))
        return await wait_shared(request)

    async def _fetch_and_cache(self, key: bytes) -> tuple[bytes | None, int]:
        value_and_height = await self._source.state(key)
        if len(self._cache) >= REMEMBERED_MAX:
            self._cache.clear()
        self._cache[key] = monotonic_s(), value_and_height
        return value_and_height

    def recall(self, key: bytes) -> tuple[bytes | None, int] | None:
        """Return a key's cached value and height without a request, or None on a cache miss."""
        fetched_s, cached_entry = self._cache.get(key, (0.0, None))
        return cached_entry if monotonic_s() - fetched_s <= REMEMBERED_S else None


class _KeyNotFetched(Exception):
    """Control-flow exception that names the state key to fetch next."""

    def __init__(self, key: bytes) -> None:
        super().__init__(key.hex())
        self.key = key


class CertifiedState:
    """A view of certified state for one query, which fetches each key at most once."""

    def __init__(self, source: StateSource, known: Mapping[bytes, bytes | None] | None = None) -> None:
        """Create the view. `known` holds state entries that need no fetching, because they were read earlier or result
        from later state changes.
        """
        self._source = source
        self._recall = source.recall if isinstance(source, Remembering) else None
        self._initial_values: Final = dict(known or {})
        self._values_by_key: dict[bytes, bytes | None] = dict(self._initial_values)

    def anew(self) -> CertifiedState:
        """Return a copy without the fetched entries. It keeps only those that were passed to the constructor."""
        return CertifiedState(self._source, self._initial_values)

    def after(self, changes: Iterable[Change]) -> CertifiedState:
        """Return a copy with these state changes applied."""
        return CertifiedState(self._source, {**self._values_by_key, **dict(changes)})

    def get(self, key: bytes) -> bytes | None:
        """Return a state key's value to a running contract function, as `ledger.state.StateReader` requires. If the key
        has not been fetched, raise `_KeyNotFetched`, so that `judge` fetches it and runs the function again.
        """
        try:
            return self._values_by_key[key]
        except KeyError:
            cached_entry = self._recall(key) if self._recall else None
        if cached_entry is None:
            raise _KeyNotFetched(key)
        value = self._values_by_key[key] = cached_entry[0]
        return value

    async def judge[T](self, rule: Callable[[StateReader], T]) -> T:
        """Run a contract function against certified state, fetching keys as needed, and return its result.

        Raises:
            Refused: any error of the function or of `RpcClient.state`; `codec.newer_version` if an entry's format
                needs a newer protocol version.
        """
        while True:  # each round reads a key that was not read before
            try:
                return rule(self)
            except _KeyNotFetched as missing_key_error:
                key = missing_key_error.key
            except InvariantBroken as error:
                raise Refused("codec.newer_version", str(error)) from None
            self._values_by_key[key], _ = await self._source.state(key)


class _GuessedState:
    """The entries that `judge_in_rounds` has fetched. It presents any other key as absent, and records that key."""

    def __init__(self, entries: dict[bytes, bytes | None]) -> None:
        self.entries = entries
        self.guessed_keys: set[bytes] = set()

    def get(self, key: bytes) -> bytes | None:
        if key not in self.entries:
            self.guessed_keys.add(key)
        return self.entries.get(key)


async def judge_in_rounds[T](
    fetch: Callable[[Sequence[bytes]], Awaitable[list[bytes | None]]],
    rule: Callable[[StateReader], T],
    entries: dict[bytes, bytes | None] | None = None,
) -> T:
    """Run a contract function like `CertifiedState.judge`, but with one request for all independent keys.

    For example, an access decision reads twenty keys, and most of them are absent. Each round assumes that the unknown
    keys are absent, and then fetches those that the function has read. Only a round without any assumption counts.

    `entries` holds the entries that need no fetching. The function adds those that it fetches, for later calls.
    """
    state = _GuessedState({} if entries is None else entries)
    while True:  # Each round fetches at least one new key.
        try:
            result = rule(state)
        except InvariantBroken as error:
            if not state.guessed_keys:
                raise Refused("codec.newer_version", str(error)) from None
        except Exception:  # A false assumption can cause any error.
            if not state.guessed_keys:
                raise
        else:
            if not state.guessed_keys:
                return result
        keys = sorted(state.guessed_keys)
        state.guessed_keys.clear()
        state.entries.update(zip(keys, await fetch(keys), strict=True))


class RepeatedRules:
    """Runs contract functions that recur, with one request if they read the same keys as they did last time.

    It remembers only the keys, so every result rests on current values.
    """

    def __init__(self) -> None:
        self._keys_by_name: BoundedCache[Hashable, list[bytes]] = BoundedCache(REMEMBERED_MAX)

    async def judge[T](
        self,
        fetch: Callable[[Sequence[bytes]], Awaitable[list[bytes | None]]],
        named_rules: Sequence[tuple[Hashable, Callable[[StateReader], T]]],
    ) -> list[T]:
        """Return the result of each function, in order. Its name identifies it in later calls."""
        results: list[T] = []
        for start in range(0, len(named_rules), RULES_AT_ONCE):
            batch = named_rules[start : start + RULES_AT_ONCE]
            keys = sorted({key for name, _ in batch for key in self._keys_by_name.get(name, ())})
            entries = dict(zip(keys, await fetch(keys), strict=True)) if keys else {}
            results += await judge_in_rounds(fetch, partial(self._run, batch), entries)
        return results

    def _run[T](
        self, named_rules: Sequence[tuple[Hashable, Callable[[StateReader], T]]], state: StateReader
    ) -> list[T]:
        results = []
        for name, rule in named_rules:
            recording = _RecordingState(state)
            results.append(rule(recording))
            self._keys_by_name[name] = recording.keys
        return results


class _RecordingState:
    """A view that lists the keys that a function reads."""

    def __init__(self, state: StateReader) -> None:
        self._state = state
        self.keys: list[bytes] = []

    def get(self, key: bytes) -> bytes | None:
        self.keys.append(key)
        return self._state.get(key)


class _FetchedState:
    """The entries that `judge_all` has fetched so far."""

    def __init__(self) -> None:
        self.entries: dict[bytes, bytes | None] = {}

    def get(self, key: bytes) -> bytes | None:
        if key not in self.entries:
            raise _KeyNotFetched(key)
        return self.entries[key]


async def judge_all[T](
    fetch: Callable[[Sequence[bytes]], Awaitable[list[bytes | None]]],
    functions: Sequence[Callable[[StateReader], T]],
) -> list[T]:
    """Run many contract functions like `CertifiedState.judge`, and fetch their keys in batches with `fetch`."""
    results: dict[int, T] = {}
    for start in range(0, len(functions), RULES_AT_ONCE):
        state, pending_functions = (
            _FetchedState(),
            dict(enumerate(functions[start : start + RULES_AT_ONCE], start)),
        )
        while pending_functions:
            missing_keys: set[bytes] = set()
            for index, function in list(pending_functions.items()):
                try:
                    results[index] = function(state)
                    del pending_functions[index]
                except _KeyNotFetched as missing_key_error:
                    missing_keys.add(missing_key_error.key)
                except InvariantBroken as error:
                    raise Refused("codec.newer_version", str(error)) from None
            keys = sorted(missing_keys)
            state.entries.update(zip(keys, await fetch(keys), strict=True))
    return [results[index] for index in range(len(functions))]
