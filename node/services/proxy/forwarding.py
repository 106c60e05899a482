"""Forward encrypted calls to their institutions, and answer those for this one.

A browser knows one node, and encrypts its calls to other institutions (`client.rpc.encrypted_calls`). This node sees
their recipient, timing and size and could drop them, but cannot read or change them. If the target is not a peer,
as is usual for observers, a validator forwards the call.

If an institution runs several nodes, its first reachable validator always answers, so that two clients meet at the
same node.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from consilium.ledger.errors import Refused
from consilium.ledger.validators import Validator
from consilium.node.peers.messages import Kind
from consilium.node.peers.port import Peers
from consilium.node.peers.requests import UNSENT, PeerRequests
from consilium.node.services.proxy.peer_messages import CALL_FORMAT, CallAsk

KINDS: Final = (Kind.CALL_ASK, Kind.CALL_ANSWER)
PASSES_ON: Final = "calls"
"""The capability that a node advertises if it supports these messages."""
ANSWER_S: Final = 20.0
"""The timeout for an institution's response. It may wait for a block and for a quorum."""
FAR_S: Final = 25.0
"""The timeout for a call through a validator. It is still below the RPC's method timeout."""
WAITING_MAX: Final = 256
"""The limit of outstanding calls from this node's clients."""
WAITING_PER_INSTITUTION_MAX: Final = 64
"""Keeps the calls to one slow institution from using up WAITING_MAX."""
ANSWERED_AT_ONCE: Final = 16
ASKED_AT_ONCE: Final = 4
"""The limit of concurrent calls from one peer. That many maximum-size responses fit in its outbox."""
TRIED_MAX: Final = 2
"""The number of validators that are tried as intermediaries."""

CallHandler = Callable[[bytes], Awaitable[bytes | None]]


class InstitutionCalls:
    """Routes encrypted calls.

    `key` is this node's key, and `own` its institution, or None without a wallet. `answer` handles a call to that
    institution, and `about` returns a peer's capabilities.
    """

    def __init__(
        self,
        key: bytes,
        own: bytes | None,
        answer: CallHandler,
        peers: Peers,
        about: Callable[[bytes], str],
        validators: Callable[[], Sequence[Validator]],
    ) -> None:
        self._key = key
        self._own = own
        self._answer = answer
        self._peers = peers
        self._about = about
        self._validators = validators
        self._questions = PeerRequests(
            CALL_FORMAT, peers, self._said, at_once=ANSWERED_AT_ONCE, of_peer=ASKED_AT_ONCE
        )
        self._waiting: Counter[bytes] = Counter()

    async def ask(self, institution: bytes, sealed: bytes) -> bytes:
        """See `api.CallForwarder`."""
        total = self._waiting.total()
        if total >= WAITING_MAX or self._waiting[institution] >= WAITING_PER_INSTITUTION_MAX:
            raise Refused("rpc.busy", f"{total} calls to institutions are outstanding")
        self._waiting[institution] += 1
        try:
            found = await self._found(CallAsk(UNSENT, institution, sealed, far=True), besides=None)
        finally:
            self._waiting -= Counter([institution])  # subtraction drops the keys that reach zero
        if found is None:
            raise Refused("institutions.unreached", institution.hex())
        return found

    async def run(self) -> None:
        """Answer peers, until cancelled."""
        await self._questions.run()

    def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """A message of one of KINDS. Raises Refused where it is malformed."""
        self._questions.handle(peer, kind, body)

    # Helpers

    async def _said(self, peer: bytes, ask: CallAsk) -> bytes | None:
        return await self._found(ask, besides=peer)

    @property
    def is_first(self) -> bool:
        """Whether this node is the one that answers for its institution."""
        return self._own is not None and self._first(self._own) in (None, self._key)

    def _first(self, institution: bytes) -> bytes | None:
        """The key of the node that answers for an institution, if it can be reached."""
        there = (one.key for one in self._validators() if one.institution == institution)
        own = self._key if self._own is not None else None
        return next((key for key in there if key == own or self._knows(key)), None)

    def _knows(self, peer: bytes) -> bool:
        """Return whether a peer is connected and forwards calls."""
        return peer in self._peers.connected() and PASSES_ON in self._about(peer).split()

    async def _found(self, ask: CallAsk, besides: bytes | None) -> bytes | None:
        """Get the response locally, from the institution's node, or with `far` through a validator."""
        first, is_own = self._first(ask.institution), ask.institution == self._own
        if is_own and (not ask.far or first in (None, self._key)):
            return await self._answer(ask.sealed)
        if first is not None and first != besides and ask.far:
            near = CallAsk(UNSENT, ask.institution, ask.sealed)
            found = await self._questions.put(first, near, ANSWER_S)
            return await self._answer(ask.sealed) if found is None and is_own else found
        if besides is not None:
            return None  # The requesting peer tries other routes itself.
        known = [one.key for one in self._validators() if self._knows(one.key)]
        for one in random.sample(known, min(TRIED_MAX, len(known))):
            if (found := await self._questions.put(one, ask, FAR_S)) is not None:
                return found
        return None
