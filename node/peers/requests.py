"""Questions that nodes put to each other for a client, and the answers: each within its time, and so many at a time.

A question carries a nonce, and only who was asked can answer it. A node puts no more to a peer than it takes from one
itself: the others wait here for room. What finds none there all the same is dropped, and whoever asked turns to others.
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
from consilium.node.peers.messages import LIMITS, CallAnswer, CallAsk, Kind, LetterAnswer, LetterAsk
from consilium.node.peers.port import Peers

NONCE_BYTES: Final = 16
UNSENT: Final = bytes(NONCE_BYTES)
"""The nonce of a question that is still to be sent."""

_Ask = TypeVar("_Ask", bound=LetterAsk | CallAsk)


class PeerQuestions(Generic[_Ask]):
    """Questions of one type. `answered` gives what this node says to those of others; None, or a refusal, is a no.

    `at_once` are answered at a time, and no peer has more than `of_peer` here."""

    def __init__(
        self,
        ask: type[_Ask],
        answer: type[LetterAnswer] | type[CallAnswer],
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
        """By peer, how many of its questions are here."""
        self._room: WeakValueDictionary[bytes, asyncio.Semaphore] = WeakValueDictionary()
        """By peer, for questions to it."""

    async def put(self, peer: bytes, question: _Ask, within_s: float) -> bytes | None:
        """Ask a peer. None where it says no, or nothing in time."""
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
        """A question or an answer of a peer. Raises Refused where it is malformed."""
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
    LetterAsk: (Kind.LETTER_ASK, Kind.LETTER_ANSWER),
    CallAsk: (Kind.CALL_ASK, Kind.CALL_ANSWER),
}
