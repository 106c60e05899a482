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
from typing import Any, Final, Generic, TypeVar
from weakref import WeakValueDictionary

import msgspec

from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.peers.port import Peers

NONCE_BYTES: Final = 16
UNSENT: Final = bytes(NONCE_BYTES)
"""The placeholder nonce of a request that has not been sent."""


class PeerRequest(codec.Wire, frozen=True):
    """The first field of every request. The response repeats it."""

    nonce: codec.Bytes16


_Ask = TypeVar("_Ask", bound=PeerRequest)


@dataclass(frozen=True)
class RequestFormat(Generic[_Ask]):
    """The types, kinds and size limits of a request and its response, whose fields are `nonce` and `sealed`."""

    request: type[_Ask]
    request_kind: int
    response: type[Any]
    response_kind: int
    limits: Mapping[int, int]


class PeerRequests(Generic[_Ask]):
    """Sends and serves peer requests of one type.

    `answered` handles incoming ones, and declines by returning None or raising Refused. `at_once` limits
    concurrency in total, and `of_peer` per peer.
    """

    def __init__(
        self,
        wire_format: RequestFormat[_Ask],
        peers: Peers,
        answered: Callable[[bytes, _Ask], Awaitable[bytes | None]],
        *,
        at_once: int,
        of_peer: int,
    ) -> None:
        self._format = wire_format
        self._peers = peers
        self._answered = answered
        self._at_once = at_once
        self._of_peer = of_peer
        self._open: dict[bytes, tuple[bytes, asyncio.Future[bytes | None]]] = {}
        self._asked: asyncio.Queue[tuple[bytes, _Ask]] = asyncio.Queue(at_once)
        self._asking: Counter[bytes] = Counter()
        """The number of pending incoming requests per peer."""
        self._room: WeakValueDictionary[bytes, asyncio.Semaphore] = WeakValueDictionary()
        """The semaphore that limits outgoing requests to each peer."""

    async def put(self, peer: bytes, question: _Ask, within_s: float) -> bytes | None:
        """Send a request to a peer. Return None if it declines or times out."""
        room = self._room.get(peer)
        if room is None:
            room = self._room[peer] = asyncio.Semaphore(self._of_peer)
        nonce = secrets.token_bytes(NONCE_BYTES)
        waiting: asyncio.Future[bytes | None] = asyncio.get_running_loop().create_future()
        try:
            async with asyncio.timeout(within_s), room:
                self._open[nonce] = peer, waiting
                body = codec.encode(msgspec.structs.replace(question, nonce=nonce))
                return await waiting if self._peers.send(peer, self._format.request_kind, body) else None
        except TimeoutError:
            return None
        finally:
            self._open.pop(nonce, None)

    async def run(self) -> None:
        """Answer peers, until cancelled."""
        async with asyncio.TaskGroup() as group:
            for _ in range(self._at_once):
                group.create_task(self._say())

    def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a peer's request or response. Raises Refused if it is malformed."""
        if kind == self._format.request_kind:
            ask = codec.decode(body, self._format.request, self._format.limits[kind])
            if self._asking[peer] < self._of_peer and not self._asked.full():
                self._asking[peer] += 1
                self._asked.put_nowait((peer, ask))
            return
        answer = codec.decode(body, self._format.response, self._format.limits[kind])
        asked, waiting = self._open.get(answer.nonce, (b"", None))
        if waiting is not None and asked == peer and not waiting.done():
            waiting.set_result(answer.sealed)

    async def _say(self) -> None:
        while True:
            peer, ask = await self._asked.get()
            try:
                said = await self._answered(peer, ask)
            except Refused:
                said = None
            finally:
                self._asking[peer] -= 1
            self._peers.send(
                peer, self._format.response_kind, codec.encode(self._format.response(ask.nonce, said))
            )
