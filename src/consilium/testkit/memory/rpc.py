"""An RPC client for the in-memory network. It needs no socket, and its node lags as real nodes do."""

from __future__ import annotations

import asyncio
import contextlib
import json
from collections.abc import Sequence
from dataclasses import replace
from typing import Any

from consilium.client import rpc
from consilium.client.rpc.own_writes import NEVER_WAIT, OwnWrites
from consilium.client.rpc.results import EventQuery
from consilium.client.rpc.values import decode_json, encode_json, from_json_value
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.rpc.dispatch import Caller, Context
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.service import Service
from consilium.testkit.memory.chain import HostedNode
from consilium.testkit.virtual_time import VirtualTimeLoop

CERTIFY_S = 0.05
"""How long certified state trails the events of a block."""
LAG_S = 0.25
"""How long the lagging node trails the other node."""
CATCH_UP_S = 20.0
GENERIC_METHODS = (
    "acts.carry",
    "disclosures.log",
    "erasures.backlog",
    "institutions.ask",
    "letters.fetch",
    "letters.leave",
    "patients.secrets",
    "rooms.hear",
    "rooms.relays",
    "rooms.say",
    "staff.programmes",
)
"""The methods that have no function of their own in `RpcClient`."""


class NodeView:
    """The part of the chain that one node has received. All nodes share one store, and differ only in their tips.

    A block arrives `lag_s` after it was committed. An empty block takes CERTIFY_S longer, so that the events of the
    block before it are visible earlier than its state. On a loop with real time nothing lags, because the outcome of a
    test would then depend on the speed of the machine.
    """

    def __init__(self, node: HostedNode, lag_s: float = 0.0) -> None:
        self._node = node
        self._lag_s = lag_s
        self._tip = 0

    @property
    def tip(self) -> int:
        """The height of the newest block that has arrived."""
        loop, store = asyncio.get_running_loop(), self._node.executor.store
        height = store.tip.height
        while isinstance(loop, VirtualTimeLoop) and height > self._tip and height in self._node.committed_s:
            delay_s = self._lag_s + (0.0 if store.block(height).batches else CERTIFY_S)
            if self._node.committed_s[height] + delay_s <= loop.time():
                break
            height -= 1
        self._tip = height
        return height

    async def reach(self, height: int) -> None:
        """Wait until a block is committed, and deliver it to this node immediately.

        Raises:
            Refused: `rpc.behind` if the block is not committed within CATCH_UP_S.
        """
        try:
            async with asyncio.timeout(CATCH_UP_S):
                while self._node.height < height:
                    await self._node.waiters.next_block.wait()
        except TimeoutError:
            raise Refused("rpc.behind", f"block {height} was not committed") from None
        self._tip = max(self._tip, height)


class MemoryRpcClient:
    """A stand-in for `RpcClient` that calls a service in this process.

    Like `RpcClient`, it waits for its own writes before it reads. It sees the writes of other clients only when they
    reach its node's `view`: that applies to the status, blocks, transactions, events, state and state receipts.
    """

    def __init__(self, service: Service, view: NodeView) -> None:
        self.service = service
        self.view = view
        self._own_writes = OwnWrites()
        self.urls = ("direct",)
        self.tls = None
        self.has_token = True
        self.calls: list[str] = []
        self.fail: dict[str, list[BaseException]] = {}
        """Errors to raise instead of responding, queued by method name."""

    def _called(self, method: str) -> None:
        self.calls.append(method)
        if self.fail.get(method):
            raise self.fail[method].pop(0)

    async def _tip(self) -> int:
        await asyncio.sleep(0)  # Other tasks run during a real request.
        await self.view.reach(self._own_writes.height)
        return self.view.tip

    async def _certified(self) -> int:
        await asyncio.sleep(0)
        if self._own_writes.height:
            await self.view.reach(self._own_writes.height + 1)
        return max(0, self.view.tip - 1)

    async def _observe(self, committed: rpc.Committed) -> rpc.Committed:
        self.note_write(committed)
        await self.view.reach(committed.height + committed.certified)
        return committed

    async def ask(
        self, method: str, params: dict[str, Any], kind: type[Any], *, privileged: bool = False
    ) -> Any:
        self._called(method)
        method_spec = METHODS.get(method) if method in GENERIC_METHODS else None
        if method_spec is None:
            raise Refused("rpc.unknown_method", method)
        if method not in NEVER_WAIT:
            await self._certified()
        parsed_params = from_json_value(json.loads(encode_json(params)), method_spec.params)
        api: Any = self.service
        response = await method_spec.handler(Context(api, Caller(privileged=False), {}), parsed_params)
        return decode_json(encode_json(response), kind)

    async def status(self) -> dict[str, Any]:
        self._called("status")
        status, tip_height = self.service.status(), self.view.tip
        if tip_height < status["height"]:
            block = self.service._store.block(tip_height)
            status |= {"height": tip_height, "certified_height": max(0, tip_height - 1)}
            status |= {"tip_hash": block.hash.hex(), "tip_time_ms": block.header.time_ms}
            status["tip_is_empty"] = not self.service._store.transactions(tip_height).ids
        return status

    async def genesis(self) -> Genesis:
        return self.service.genesis

    async def submit(self, transactions: Sequence[bytes]) -> list[rpc.Submission]:
        self._called("submit")
        return await self.service.submit(transactions)

    async def commit(
        self, transactions: Sequence[bytes], timeout_s: float
    ) -> list[tuple[rpc.Submission, rpc.Committed | None]]:
        async def outcome(submission: rpc.Submission) -> rpc.Committed | None:
            if submission.id is not None and submission.code is None:
                with contextlib.suppress(Refused):
                    return await self.wait(submission.id, timeout_s)
            return None

        return [(submission, await outcome(submission)) for submission in await self.submit(transactions)]

    async def wait(self, transaction: bytes, timeout_s: float = 20, certified: bool = False) -> rpc.Committed:
        self._called("wait")
        committed = await self.service.wait(transaction, timeout_s, certified)
        return await self._observe(
            replace(committed, certified=certified or self.view.tip > committed.height)
        )

    async def transaction(self, transaction: bytes) -> rpc.Committed:
        self._called("transaction")
        tip_height, committed = await self._tip(), await self.service.transaction(transaction)
        if committed.height > tip_height:
            raise Refused("transaction.unknown", transaction.hex())
        return await self._observe(replace(committed, certified=tip_height > committed.height))

    async def block(self, height: int) -> rpc.StoredBlock:
        self._called("block")
        if height > await self._tip():
            raise Refused("chain.unknown_height", str(height))
        return await self.service.block(height)

    async def state(self, key: bytes) -> tuple[bytes | None, int]:
        self._called("state")
        height = await self._certified()
        return self.service._store.state_at(height).get(key), height

    def note_write(self, committed: rpc.Committed) -> None:
        self._own_writes.require(committed.height)

    def share_writes(self, other: MemoryRpcClient) -> None:
        self._own_writes = other._own_writes

    async def certified_height(self, at_least: int = 0) -> int:
        if at_least:
            await self.view.reach(at_least + 1)
        return (await self.state(b"\0"))[1]

    async def states(self, keys: Sequence[bytes]) -> list[bytes | None]:
        self._called("states")
        return list(self.service._store.state_at(await self._certified()).get_all(keys))

    async def state_entries(self, keys: Sequence[bytes]) -> list[tuple[bytes | None, int]]:
        values, height = await self.states(keys), await self._certified()
        return [(value, height) for value in values]

    async def event_pages(self, queries: Sequence[EventQuery]) -> list[list[rpc.EventAt]]:
        return [await self.events(query.after, query.limit, query.kinds, query.subject) for query in queries]

    async def events(
        self,
        after: rpc.Cursor = rpc.BEFORE_ALL,
        limit: int = 100,
        kinds: Sequence[str] | None = None,
        subject: bytes | None = None,
    ) -> list[rpc.EventAt]:
        self._called("events")
        kind_filter = None if kinds is None else frozenset(kinds)
        tip_height, events = await self._tip(), await self.service.events(after, limit, kind_filter, subject)
        return [event for event in events if event.cursor.height <= tip_height]

    async def put_envelopes(self, envelopes: Sequence[bytes]) -> list[bytes]:
        self._called("put_envelopes")
        return await self.service.put_envelopes(envelopes)

    async def envelope_range(self, digest: bytes, start: int, end: int) -> bytes:
        """Return a part of a stored envelope."""
        return (await self.get_envelope(digest))[start:end]

    async def get_envelope(self, digest: bytes) -> bytes:
        self._called("get_envelope")
        return await self.service.get_envelope(digest)

    async def deposit_share(self, parcel: bytes, *other_parcels: bytes) -> None:
        self._called("deposit_share")
        await self._certified()
        await self.service.deposit_share(parcel, *other_parcels)

    async def release(
        self, transaction: bytes, operation: int, signature: bytes, start: int = 0, **options: Any
    ) -> rpc.Released:
        self._called("release")
        return await self.service.release(transaction, operation, signature, start, **options)

    async def outsiders_state_receipt(self, key: bytes) -> bytes:
        return await self.state_receipt(key)

    async def state_receipt(self, key: bytes, height: int | None = None) -> bytes:
        return await self.service.state_receipt(key, await self._certified() if height is None else height)

    async def verdict_receipt(self, transaction: bytes) -> bytes:
        await self._certified()
        return await self.service.verdict_receipt(transaction)

    async def accounting(
        self, transaction: bytes, operation: int, signature: bytes, after: rpc.Cursor, limit: int
    ) -> tuple[list[rpc.AccountingRow], rpc.Cursor, bool]:
        await self._certified()
        page = await self.service.accounting(transaction, operation, signature, after, limit)
        return list(page.rows), page.next, not page.is_last


class LaggingRpcClient(MemoryRpcClient):
    """The client of the lagging node. It reports its calls to the other client and submits through it, so that a test
    records calls and injects faults in one place."""

    def __init__(self, leading: MemoryRpcClient, view: NodeView) -> None:
        super().__init__(leading.service, view)
        self._leading = leading

    def _called(self, method: str) -> None:
        self._leading._called(method)

    async def submit(self, transactions: Sequence[bytes]) -> list[rpc.Submission]:
        return await self._leading.submit(transactions)
