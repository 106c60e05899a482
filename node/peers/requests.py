"""Request and response exchanges between nodes on behalf of clients, with timeouts and concurrency limits.

Each request carries a nonce, and only its recipient can respond. A node sends a peer no more concurrent requests
than it would accept, and queues the rest. If the peer still has no capacity, it drops the request and the sender
tries other peers.
"""

from __future__ import annotations

import asyncio
import secrets
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Final, Generic, TypeVar
from weakref import WeakValueDictionary

import msgspec

from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.node.peers.messages import (
    LIMITS,
    CallAnswer,
    CallAsk,
    HoldingsAnswer,
    HoldingsAsk,
    Kind,
    LetterAnswer,
    LetterAsk,
    RepairAnswer,
    RepairAsk,
)
from consilium.node.peers.port import Peers

NONCE_BYTES: Final = 16
UNSENT: Final = bytes(NONCE_BYTES)
"""The placeholder nonce of a request that has not been sent."""

_Ask = TypeVar("_Ask", bound=HoldingsAsk | LetterAsk | CallAsk | RepairAsk)


class PeerRequests(Generic[_Ask]):
    """Sends and serves peer requests of one type.

    `answered` handles incoming ones, and declines by returning None or raising Refused. `at_once` limits
    concurrency in total, and `of_peer` per peer.
    """

    def __init__(
        self,
        ask: type[_Ask],
        answer: type[HoldingsAnswer] | type[LetterAnswer] | type[CallAnswer] | type[RepairAnswer],
        peers: Peers,
        answered: Callable[[bytes, _Ask], Awaitable[bytes | None]],
        *,
        at_once: int,
        of_peer: int,
    ) -> None:
        self._ask: type[_Ask] = ask
        self._answer = answer
        self._kinds = _KINDS[ask]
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
                return await waiting if self._peers.send(peer, self._kinds[0], body) else None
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
        if kind == self._kinds[0]:
            ask = codec.decode(body, self._ask, LIMITS[kind])
            if self._asking[peer] < self._of_peer and not self._asked.full():
                self._asking[peer] += 1
                self._asked.put_nowait((peer, ask))
            return
        answer = codec.decode(body, self._answer, LIMITS[kind])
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
            self._peers.send(peer, self._kinds[1], codec.encode(self._answer(ask.nonce, said)))


_KINDS: Final[dict[type[codec.Wire], tuple[Kind, Kind]]] = {
    HoldingsAsk: (Kind.HOLDINGS_ASK, Kind.HOLDINGS_ANSWER),
    LetterAsk: (Kind.LETTER_ASK, Kind.LETTER_ANSWER),
    CallAsk: (Kind.CALL_ASK, Kind.CALL_ANSWER),
    RepairAsk: (Kind.REPAIR_ASK, Kind.REPAIR_ANSWER),
}
