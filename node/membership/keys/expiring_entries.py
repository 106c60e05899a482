"""Remember where the state has its credentials and pending erasures, so that only the first search scans all of it."""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Iterable, Iterator
from typing import Final

from consilium.contracts.erasure.erasure_types import ERASURES, REQUESTED, ErasureAsked
from consilium.contracts.kernel import keys
from consilium.contracts.people.credentials import CREDENTIALS, ISSUED, IssueCredential
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.stores import state_scan
from consilium.node.stores.event_search import Query, find_events
from consilium.node.stores.state_scan import Row
from consilium.storage.chain import ChainStore
from consilium.storage.events import EVENT_INDEX_LAST, Place

EVENTS_PER_PAGE: Final = 1_000

_NEW_ENTRIES: Final = Query((ISSUED.name, REQUESTED.name))


class ExpiringEntries:
    """The state keys of the network's pending erasures, and of its credentials until `kept_ms` after their end."""

    def __init__(self, chain: ChainStore, kept_ms: int) -> None:
        self._chain = chain
        self._kept_ms = kept_ms
        self._keys: set[bytes] = set()
        self._height: int | None = None
        """The block up to which the keys are complete, or None before the first scan has finished."""

    async def search[T](self, tip_ms: int, select_matches: Callable[[Iterator[Row]], Iterable[T]]) -> list[T]:
        """Apply `select_matches` to the entries' current rows in a thread. The rows have no key hashes."""
        height = self._chain.tip.height
        if self._height is None or not await self._follow_events(Place(self._height, EVENT_INDEX_LAST)):
            self._keys = set(await state_scan.search(self._chain, _keys_in))
        self._height = height
        return await asyncio.to_thread(lambda: list(select_matches(self._current_rows(tip_ms))))

    async def _follow_events(self, after: Place | None) -> bool:
        """Add the keys that later events name. Return False if the node has skipped those events with a snapshot."""
        while after is not None:
            try:
                events, after = await asyncio.to_thread(
                    find_events, self._chain, _NEW_ENTRIES, after, EVENTS_PER_PAGE
                )
            except Refused as refusal:
                if refusal.code != "chain.before_snapshot":
                    raise
                return False
            for _, event in events:
                if event.kind == ISSUED.name:
                    self._keys.add(
                        CREDENTIALS.key(codec.decode_trusted(event.data, IssueCredential).credential)
                    )
                else:
                    self._keys.add(ERASURES.key(codec.decode_trusted(event.data, ErasureAsked).erasure))
        return True

    def _current_rows(self, tip_ms: int) -> Iterator[Row]:
        """Yield the rows that can still matter, and forget the others."""
        for key in sorted(self._keys):
            value = self._chain.state.get(key)
            if value is not None and self._is_current(key, value, tip_ms):
                yield b"", key, value
            else:
                self._keys.remove(key)

    def _is_current(self, key: bytes, value: bytes, tip_ms: int) -> bool:
        if key[:1] == keys.ERASURE:
            return ERASURES.decode(value).outcome == "pending"
        credential = CREDENTIALS.decode(value)
        return credential.revoked_ms is None and tip_ms <= credential.not_after + self._kept_ms


def _keys_in(rows: Iterator[Row]) -> Iterator[bytes]:
    return (key for _, key, _ in rows if key[:1] in (keys.CREDENTIAL, keys.ERASURE))
