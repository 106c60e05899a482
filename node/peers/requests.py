"""Request and response exchanges between nodes on behalf of clients, with timeouts and concurrency limits.

Each request carries a nonce, and only its recipient can respond. A node sends a peer no more concurrent requests
than it would accept, and queues the rest. If the peer still has no capacity, it drops the request and the sender
tries other peers.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable, Mapping
from dataclasses import dataclass
from typing import Any, Final
from weakref import WeakValueDictionary

import msgspec

from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.peers.port import Peers

NONCE_BYTES: Final = 16
UNSENT: Final = bytes(NONCE_BYTES)
"""The placeholder nonce of a request that has not been sent."""


class PeerRequest(codec.Wire, frozen=True):
    """The base class of peer requests. Its nonce is the first field of every request, and the response repeats it."""

    nonce: codec.Bytes16


@dataclass(frozen=True)
class RequestFormat[Ask: PeerRequest]:
    """The types, kinds and size limits of a request and its response, whose fields are `nonce` and `sealed`."""

    request: type[Ask]
    request_kind: int
    response: type[Any]
    response_kind: int
    limits: Mapping[int, int]


class PeerRequests[Ask: PeerRequest]:
    """Sends and serves peer requests of one type.

    `handler` handles incoming ones, and declines by returning None or raising Refused. `total_max` limits
    concurrency in total, and `per_peer_max` per peer.
    """

    def __init__(
        self,
        wire_format: RequestFormat[Ask],
        peers: Peers,
        handler: Callable[[bytes, Ask], Awaitable[bytes | None]],
        *,
        total_max: int,
        per_peer_max: int,
    ) -> None:
        self._format = wire_format
        self._peers = peers
        self._handler = handler
        self._total_max = total_max
        self._per_peer_max = per_peer_max
        self._outstanding: dict[bytes, tuple[bytes, asyncio.Future[bytes | None]]] = {}
        self._incoming: asyncio.Queue[tuple[bytes, Ask]] = asyncio.Queue(total_max)
        self._incoming_counts: Counter[bytes] = Counter()
        """The number of pending incoming requests per peer."""
        self._semaphores: WeakValueDictionary[bytes, asyncio.Semaphore] = WeakValueDictionary()
        """The semaphore that limits outgoing requests to each peer."""

    async def put(self, peer: bytes, request: Ask, timeout_s: float) -> bytes | None:
        """Send a request to a peer. Return None if it declines or times out."""
        semaphore = self._semaphores.get(peer)
        if semaphore is None:
            semaphore = self._semaphores[peer] = asyncio.Semaphore(self._per_peer_max)
        nonce = secrets.token_bytes(NONCE_BYTES)
        reply_future: asyncio.Future[bytes | None] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(timeout_s), semaphore:
                self._outstanding[nonce] = peer, reply_future
                body = codec.encode(msgspec.structs.replace(request, nonce=nonce))
                return await reply_future if self._peers.send(peer, self._format.request_kind, body) else None
        except TimeoutError:
            return None
        finally:
            self._outstanding.pop(nonce, None)

    async def run(self) -> None:
        """Answer peers, until cancelled."""
        free_slots = asyncio.Semaphore(self._total_max)
        async with asyncio.TaskGroup() as group:
            while await free_slots.acquire():
                task = group.create_task(self._serve(*await self._incoming.get()))
                task.add_done_callback(lambda _: free_slots.release())

    def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a peer's request or response. Raises Refused if it is malformed."""
        if kind == self._format.request_kind:
            request = codec.decode(body, self._format.request, self._format.limits[kind])
            if self._incoming_counts[peer] < self._per_peer_max and not self._incoming.full():
                self._incoming_counts[peer] += 1
                self._incoming.put_nowait((peer, request))
            return
        response = codec.decode(body, self._format.response, self._format.limits[kind])
        recipient, reply_future = self._outstanding.get(response.nonce, (b"", None))
        if reply_future is not None and recipient == peer and not reply_future.done():
            reply_future.set_result(response.sealed)

    async def _serve(self, peer: bytes, request: Ask) -> None:
        try:
            response_body = await self._handler(peer, request)
        except Refused:
            response_body = None
        finally:
            self._incoming_counts[peer] -= 1
        response = codec.encode(self._format.response(request.nonce, response_body))
        self._peers.send(peer, self._format.response_kind, response)
