"""A client whose concurrent callers share requests, for programs that write to many charts at once.

Every caller keeps its own transaction and its own errors. Nothing is cached, so each read is as current as a read
through the wrapped client, unless its task has taken a snapshot (`snapshots`).
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Sequence
from dataclasses import replace
from functools import partial
from itertools import islice
from typing import Any, Final, cast

from consilium.client.rpc.client import CALL_TIMEOUT_S, EVENTS_PER_CALL, RpcClient
from consilium.client.rpc.quorum import outage_since_ms
from consilium.client.rpc.results import Committed, EventAt, EventQuery, Submission
from consilium.client.rpc.snapshots import current_snapshot
from consilium.client.rpc.tips import tip_of
from consilium.client.rpc.values import BEFORE_ALL, Cursor
from consilium.ledger.errors import Refused
from consilium.runtime.batching import Batcher
from consilium.runtime.clock import monotonic_s
from consilium.runtime.transient_errors import is_outage

CALLS_PER_BATCH: Final = 512
SHARED_BYTES_MAX: Final = 32 * 1024
"""The size limit of a batched call. A larger call gains nothing from batching, so it is sent separately."""
SENDING_CALLS_PER_BATCH: Final = 200
COMMIT_WAIT_S: Final = 2.0
"""How long a batch of transactions waits for its block. Each caller then waits for its own transaction."""
OUTCOMES_MAX: Final = 4_096
BUSY: Final = "rpc.busy"


def batching_client(rpc: RpcClient) -> RpcClient:
    """Return a view of an open client that batches state reads, events, envelopes and submissions."""
    return cast("RpcClient", _BatchingClient(rpc))


class _Certification:
    """Lets the transactions of one batch share the requests that wait for the certification of their blocks."""

    def __init__(self, rpc: RpcClient) -> None:
        self._rpc = rpc
        self._lock = asyncio.Lock()
        self._height = 0

    async def wait(self, committed: Committed, timeout_s: float) -> Committed:
        deadline_s = monotonic_s() + timeout_s
        async with self._lock:
            if committed.height <= self._height:
                return replace(committed, certified=True)
            remaining_s = max(deadline_s - monotonic_s(), 0.0)
            certified_transaction = await self._rpc.wait(committed.id, timeout_s=remaining_s, certified=True)
            self._height = certified_transaction.height
            return certified_transaction


class _BatchingClient:
    def __init__(self, rpc: RpcClient) -> None:
        self._rpc = rpc
        self._status = Batcher(self._read_status, CALLS_PER_BATCH, BUSY)
        self._tip = Batcher(self._read_tip, CALLS_PER_BATCH, BUSY)
        self._states = Batcher(self._read_states, CALLS_PER_BATCH, BUSY)
        self._events = Batcher(self._read_events, CALLS_PER_BATCH, BUSY)
        self._envelopes = Batcher(partial(_send_combined, self._put), SENDING_CALLS_PER_BATCH, BUSY)
        self._transactions = Batcher(partial(_send_combined, self._submit), SENDING_CALLS_PER_BATCH, BUSY)
        self._outcomes: dict[bytes, tuple[Committed, _Certification]] = {}
        """The outcomes that a batch's submission returned. Each is stored until its caller asks for it."""

    def __getattr__(self, name: str) -> Any:
        return getattr(self._rpc, name)

    async def status(self) -> dict[str, Any]:
        return await self._status.call(None)

    async def tip_status(self) -> dict[str, Any]:
        if (snapshot := current_snapshot()) is None:
            return await self._tip.call(None)
        snapshot.tip = snapshot.tip or await self._tip.call(None)
        return snapshot.tip

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        return (await self._state_entries([key]))[0]

    async def states(self, keys: Sequence[bytes]) -> list[bytes | None]:
        return [value for value, _ in await self._state_entries(keys)] if keys else []

    async def _state_entries(self, keys: Sequence[bytes]) -> list[tuple[bytes | None, int]]:
        # A batch runs in a task of its own, which does not know of the caller's outage.
        if outage_since_ms() is not None:
            return await self._rpc.state_entries(keys)
        if (snapshot := current_snapshot()) is None:
            return await self._states.call(keys)
        if missing_keys := [key for key in keys if key not in snapshot.entries]:
            snapshot.entries.update(zip(missing_keys, await self._states.call(missing_keys), strict=True))
        return [snapshot.entries[key] for key in keys]

    async def events(
        self,
        after: Cursor = BEFORE_ALL,
        limit: int | None = None,
        kinds: Sequence[str] | None = None,
        subject: bytes | None = None,
    ) -> list[EventAt]:
        if limit is None or limit > EVENTS_PER_CALL:
            return await self._rpc.events(after, limit, kinds, subject)
        return await self._events.call(
            EventQuery(after, limit, None if kinds is None else tuple(kinds), subject)
        )

    async def put_envelopes(self, envelopes: Sequence[bytes]) -> list[bytes]:
        return await (self._envelopes.call if _is_small(envelopes) else self._put)(envelopes)

    async def submit(self, transactions: Sequence[bytes]) -> list[Submission]:
        return await (self._transactions.call if _is_small(transactions) else self._rpc.submit)(transactions)

    async def wait(
        self, transaction: bytes, timeout_s: float = CALL_TIMEOUT_S, certified: bool = False
    ) -> Committed:
        if transaction not in self._outcomes:
            return await self._rpc.wait(transaction, timeout_s=timeout_s, certified=certified)
        committed, certification = self._outcomes.pop(transaction)
        return (
            committed
            if committed.certified or not certified
            else await certification.wait(committed, timeout_s)
        )

    async def _read_status(self, calls: list[None]) -> list[dict[str, Any]]:
        return [await self._rpc.status()] * len(calls)

    async def _read_tip(self, calls: list[None]) -> list[dict[str, Any]]:
        return [await tip_of(self._rpc)] * len(calls)

    async def _read_states(self, calls: list[Sequence[bytes]]) -> list[list[tuple[bytes | None, int]]]:
        keys = list(dict.fromkeys(key for call_keys in calls for key in call_keys))
        values = [await self._rpc.state(keys[0])] if len(keys) == 1 else await self._rpc.state_entries(keys)
        entries_by_key = dict(zip(keys, values, strict=True))
        return [[entries_by_key[key] for key in call_keys] for call_keys in calls]

    async def _read_events(self, calls: list[EventQuery]) -> list[list[EventAt] | Refused]:
        queries = list(dict.fromkeys(calls))
        pages = await _send_combined(self._rpc.event_pages, [[query] for query in queries])
        pages_by_query = {
            query: page if isinstance(page, Refused) else page[0]
            for query, page in zip(queries, pages, strict=True)
        }
        return [pages_by_query[query] for query in calls]

    async def _put(self, envelopes: Sequence[bytes]) -> list[bytes]:
        return await self._rpc.put_envelopes(envelopes)

    async def _submit(self, transactions: Sequence[bytes]) -> list[Submission]:
        if len(transactions) == 1:
            return await self._rpc.submit(transactions)
        results = await self._rpc.commit(transactions, COMMIT_WAIT_S)
        if len(self._outcomes) > OUTCOMES_MAX:  # Cancelled callers have left theirs behind.
            self._outcomes.clear()
        certification = _Certification(self._rpc)
        self._outcomes.update(
            (committed.id, (committed, certification)) for _, committed in results if committed is not None
        )
        return [submission for submission, _ in results]


def _is_small(payloads: Sequence[bytes]) -> bool:
    return 0 < len(payloads) <= CALLS_PER_BATCH and sum(map(len, payloads)) <= SHARED_BYTES_MAX


async def _send_combined[T](
    send: Callable[[Sequence[Any]], Awaitable[list[T]]], calls: Sequence[Sequence[Any]]
) -> list[list[T] | Refused]:
    """Send several calls' items in one request. If the node rejects the request, find the calls that caused the
    error.
    """
    try:
        results = iter(await send([argument for call_arguments in calls for argument in call_arguments]))
    except Refused as refusal:
        if len(calls) == 1 or is_outage(refusal):
            return [refusal] * len(calls)
        half = len(calls) // 2
        return [*await _send_combined(send, calls[:half]), *await _send_combined(send, calls[half:])]
    return [list(islice(results, len(call_arguments))) for call_arguments in calls]
