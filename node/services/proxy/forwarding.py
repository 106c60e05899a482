"""Passes sealed calls on to the institutions that they are for, and answers those for its own.

A page in a browser knows one node. What it has to say to others, such as the custodians of a sensitive record, it seals
to their institutions (`client.rpc.sealed_calls`). So this node learns whom a call is for, when, and how long it and its
answer are, and can lose them; it can neither read nor change them. Where the institution's node is no peer, as for most
observers, a validator is asked to pass the call on.

An institution may run several nodes. Then the first of its validators that is there answers, from wherever somebody
asks: so two who are to meet at an institution do.
"""

from __future__ import annotations

import random
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from consilium.ledger.errors import Refused
from consilium.ledger.validators import Validator
from consilium.node.peers.messages import CallAnswer, CallAsk, Kind
from consilium.node.peers.port import Peers
from consilium.node.peers.requests import UNSENT, PeerQuestions

KINDS: Final = (Kind.CALL_ASK, Kind.CALL_ANSWER)
PASSES_ON: Final = "calls"
"""The word by which a node tells its peers that it knows these messages, among what else it tells about itself."""
ANSWER_S: Final = 20.0
"""So long an institution has to answer: it may wait for a block, and for a quorum."""
FAR_S: Final = 25.0
"""The same with a validator between: still less than a call of the RPC has."""
WAITING_MAX: Final = 256
"""Calls of this node's clients that are on their way."""
WAITING_PER_INSTITUTION_MAX: Final = 64
"""Keeps the calls to one slow institution from using up WAITING_MAX."""
ANSWERED_AT_ONCE: Final = 16
ASKED_AT_ONCE: Final = 4
"""Of one peer: so many of the longest answers fit into what is kept for it to be sent."""
TRIED_MAX: Final = 2
"""Validators that are asked to pass a call on."""

Answer = Callable[[bytes], Awaitable[bytes | None]]


class InstitutionCalls:
    """See the module. `key` is this node's. `own` is the institution that runs it, and `answer` opens and answers a
    call to it; None for a node without a wallet. `about` tells what a peer said of itself."""

    def __init__(
        self,
        key: bytes,
        own: bytes | None,
        answer: Answer,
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
        self._questions = PeerQuestions(
            CallAsk, CallAnswer, peers, self._said, at_once=ANSWERED_AT_ONCE, of_peer=ASKED_AT_ONCE
        )
        self._waiting: Counter[bytes] = Counter()

    async def ask(self, institution: bytes, sealed: bytes) -> bytes:
        """See `api.CallDesk`."""
        total = self._waiting.total()
        if total >= WAITING_MAX or self._waiting[institution] >= WAITING_PER_INSTITUTION_MAX:
            raise Refused("rpc.busy", f"{total} calls to institutions are on their way")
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

    # Inside

    async def _said(self, peer: bytes, ask: CallAsk) -> bytes | None:
        return await self._found(ask, besides=peer)

    @property
    def is_first(self) -> bool:
        """Whether this node answers for its institution, and not another one of it."""
        return self._own is not None and self._first(self._own) in (None, self._key)

    def _first(self, institution: bytes) -> bytes | None:
        """The key of the node that answers for an institution, if it can be reached."""
        there = (one.key for one in self._validators() if one.institution == institution)
        own = self._key if self._own is not None else None
        return next((key for key in there if key == own or self._knows(key)), None)

    def _knows(self, peer: bytes) -> bool:
        """Whether a peer is there and passes calls on."""
        return peer in self._peers.connected() and PASSES_ON in self._about(peer).split()

    async def _found(self, ask: CallAsk, besides: bytes | None) -> bytes | None:
        """The answer from here, from the institution's node, or with `far` from a validator that asks that one."""
        first, is_own = self._first(ask.institution), ask.institution == self._own
        if is_own and (not ask.far or first in (None, self._key)):
            return await self._answer(ask.sealed)
        if first is not None and first != besides and ask.far:
            near = CallAsk(UNSENT, ask.institution, ask.sealed)
            found = await self._questions.put(first, near, ANSWER_S)
            return await self._answer(ask.sealed) if found is None and is_own else found
        if besides is not None:
            return None  # who asks has tried others, or will
        known = [one.key for one in self._validators() if self._knows(one.key)]
        for one in random.sample(known, min(TRIED_MAX, len(known))):
            if (found := await self._questions.put(one, ask, FAR_S)) is not None:
                return found
        return None
