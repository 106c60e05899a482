"""Replicate and fetch private data between nodes, so that a client needs only its own node.

Stored data is copied to one more node, preferably a validator, to survive a disk failure. A node that lacks data
asks its peers, then asks one validator to ask its own, because observers may know only validators. Each node
verifies the client's signed request itself, and only the client can decrypt the response, so nodes need not trust
each other.
"""

from __future__ import annotations

from collections.abc import Callable, Collection, Sequence
from typing import Final

from consilium.client.custody.quorum_request import ConcurrentRequests
from consilium.ledger.errors import Refused
from consilium.node.peers.messages import Kind
from consilium.node.peers.port import Peers
from consilium.node.peers.requests import UNSENT, PeerRequests
from consilium.node.services.private_data.api import FetchResult, PrivateDataApi
from consilium.node.services.private_data.peer_messages import (
    LETTER_FORMAT,
    LetterAsk,
    LetterRequest,
)

KINDS: Final = (Kind.LETTER_ASK, Kind.LETTER_ANSWER)
PASSES_ON: Final = "letters"
"""The capability that a node advertises if it supports these messages."""
ANSWER_S: Final = 6.0
"""The timeout for a peer's response. The peer may wait for a block first."""
HEAD_START_S: Final = 1.0
"""The delay before the data is also offered to the next peer."""
TRIED_MAX: Final = 3
"""The number of peers that are offered a copy."""
ANSWERED_AT_ONCE: Final = 128
ASKED_AT_ONCE: Final = 32
"""The limit of concurrent requests from one peer."""
ELSEWHERE: Final = frozenset({"letters.not_here", "vault.damaged", "vault.unavailable"})
"""The local errors after which peers are tried."""
_KEPT: Final = b""
_TRIES_BYTES: Final = 1
"""The length of a response that holds the number of remaining tries."""


class PrivateDataForwarder:
    """Implements `PrivateDataApi` using the local service `own` and the node's peers.

    `about` returns a peer's capabilities, and `validators` the validator keys.
    """

    def __init__(
        self,
        own: PrivateDataApi,
        peers: Peers,
        about: Callable[[bytes], str],
        validators: Callable[[], Collection[bytes]],
    ) -> None:
        self._own = own
        self._peers = peers
        self._about = about
        self._validators = validators
        self._questions = PeerRequests(
            LETTER_FORMAT, peers, self._said, at_once=ANSWERED_AT_ONCE, of_peer=ASKED_AT_ONCE
        )

    async def leave(self, request: LetterRequest, letter: bytes) -> None:
        """Store private data locally and on one peer, unless no peer accepts it."""
        await self._own.leave(request, letter)
        ask = LetterAsk(UNSENT, request, letter=letter)
        # Order peers by digest, so that copies are spread evenly.
        near = sorted(
            self._near(), key=lambda peer: [a ^ b for a, b in zip(peer, request.digest, strict=True)]
        )
        validators = self._validators()
        near.sort(key=lambda peer: peer not in validators)
        await self._first(near[:TRIED_MAX], ask, HEAD_START_S)

    async def fetch(self, request: LetterRequest, reply_to: bytes) -> FetchResult:
        """See `PrivateDataApi`."""
        return await self._fetch(request, reply_to, far=True)

    async def run(self) -> None:
        """Answer peers, until cancelled."""
        await self._questions.run()

    def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """A message of one of KINDS. Raises Refused where it is malformed."""
        self._questions.handle(peer, kind, body)

    # Helpers

    def _near(self) -> list[bytes]:
        return sorted(peer for peer in self._peers.connected() if PASSES_ON in self._about(peer).split())

    async def _fetch(
        self, request: LetterRequest, reply_to: bytes, *, far: bool, besides: bytes | None = None
    ) -> FetchResult:
        """Fetch locally, then from peers, and with `far` also from their peers."""
        try:
            return await self._own.fetch(request, reply_to)
        except Refused as refusal:
            if refusal.code not in ELSEWHERE:
                raise
            near = [peer for peer in self._near() if peer != besides]
            found = await self._first(near, LetterAsk(UNSENT, request, reply_to=reply_to))
            if found is None and far:
                validators = [peer for peer in near if peer in self._validators()]
                found = await self._first(
                    validators[:1], LetterAsk(UNSENT, request, reply_to=reply_to, far=True)
                )
            if found is None:
                raise
            return FetchResult(None, found[0]) if len(found) == _TRIES_BYTES else FetchResult(found)

    async def _first(self, peers: Sequence[bytes], ask: LetterAsk, head_start_s: float = 0) -> bytes | None:
        """Ask peers in turn, `head_start_s` apart. Return the first success, or else any wrong-passcode response."""
        left, wrong = list(peers), None
        within_s = 2 * ANSWER_S if ask.far else ANSWER_S
        async with ConcurrentRequests[bytes, bytes | None]() as asking:
            while left or asking.waiting:
                if left:
                    asking.ask(left[0], self._questions.put(left.pop(0), ask, within_s))
                answer = await asking.next(head_start_s if left else None)
                said = None if answer is None else answer[1]
                if isinstance(said, bytes) and len(said) != _TRIES_BYTES:
                    return said
                if isinstance(said, bytes):
                    wrong = max(wrong or said, said)
        return wrong

    async def _said(self, peer: bytes, ask: LetterAsk) -> bytes | None:
        if ask.letter is not None:
            await self._own.leave(ask.request, ask.letter)
            return _KEPT
        if ask.reply_to is None:
            return None
        if ask.far:
            given = await self._fetch(ask.request, ask.reply_to, far=False, besides=peer)
        else:
            given = await self._own.fetch(ask.request, ask.reply_to)
        return bytes([given.tries_left or 0]) if given.sealed is None else given.sealed
