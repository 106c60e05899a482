"""Forward encrypted calls to the institutions that they address, and answer the calls to this node's own institution.

A browser knows one node, and encrypts its calls to other institutions (`client.rpc.hybrid_calls`). This node sees
their recipient, timing and size and could drop them, but cannot read or change them. If the target is not a peer,
as is usual for observers, a validator forwards the call.

If an institution runs several nodes, its first reachable validator always answers, so that two clients meet at the
same node. The ledger does not say where a member without a validator can be reached, so the validators are asked in
turn. Each tries its `mailbox` for remote members, and then its observers.
"""

from __future__ import annotations

import asyncio
import random
from collections import Counter
from collections.abc import Awaitable, Callable, Sequence
from typing import Final

from consilium.client.rpc.encrypted_calls import CLASSICAL_CALL_BYTES_MAX
from consilium.client.rpc.hybrid_calls import is_classical
from consilium.ledger.errors import Refused
from consilium.ledger.validators import Validator
from consilium.node.peers.messages import Kind
from consilium.node.peers.port import Peers
from consilium.node.peers.requests import UNSENT, PeerRequests
from consilium.node.services.proxy.classical_calls import HYBRID, ClassicalCalls
from consilium.node.services.proxy.mailbox import MEMBERS_MAX, Mailbox
from consilium.node.services.proxy.peer_messages import CALL_FORMAT, CallAsk
from consilium.runtime.cache import BoundedCache

KINDS: Final = (Kind.CALL_ASK, Kind.CALL_ANSWER)
CAPABILITY: Final = "calls"
"""The capability that a node advertises if it supports these messages."""
ANSWER_S: Final = 20.0
"""The timeout for an institution's response. It may wait for a block and for a quorum."""
FAR_S: Final = 25.0
"""The timeout for a call through a validator. It is still below the RPC's method timeout."""
WAITING_MAX: Final = 256
"""The limit of outstanding calls from this node's clients."""
WAITING_PER_INSTITUTION_MAX: Final = 64
"""The limit of outstanding calls to one institution, so that a slow institution cannot use up WAITING_MAX."""
ANSWERED_AT_ONCE: Final = 16
ASKED_AT_ONCE: Final = 4
"""The limit of concurrent calls from one peer. That many maximum-size responses fit in its outbox."""
TRIED_MAX: Final = 2
"""The number of validators that are tried as intermediaries."""

CallHandler = Callable[[bytes], Awaitable[bytes | None]]


class InstitutionCalls:
    """Routes encrypted calls.

    `key` is this node's key, and `own_institution` is its institution, or None without a wallet. `answer` handles a
    call to that institution, and `capabilities_of` returns a peer's capabilities.
    """

    def __init__(
        self,
        key: bytes,
        own_institution: bytes | None,
        answer: CallHandler,
        peers: Peers,
        capabilities_of: Callable[[bytes], str],
        validators: Callable[[], Sequence[Validator]],
        requires_hybrid: bool = False,
    ) -> None:
        self._classical_calls = ClassicalCalls(requires_hybrid)
        self._key = key
        self._own_institution = own_institution
        self._answer = answer
        self._peers = peers
        self._capabilities_of = capabilities_of
        self._validators = validators
        self._peer_requests = PeerRequests(
            CALL_FORMAT, peers, self._answer_peer, total_max=ANSWERED_AT_ONCE, per_peer_max=ASKED_AT_ONCE
        )
        self._pending_by_institution: Counter[bytes] = Counter()
        self._stalled_peer: bytes | None = None
        self._last_peers: BoundedCache[bytes, bytes] = BoundedCache(MEMBERS_MAX)
        """The peer through which each member without a validator has last answered."""
        self.mailbox = Mailbox()

    async def ask(self, institution: bytes, sealed: bytes) -> bytes:
        """See `api.CallForwarder`."""
        if is_classical(sealed):
            self._classical_calls.admit("institutions.ask")
        pending_count = self._pending_by_institution.total()
        if (
            pending_count >= WAITING_MAX
            or self._pending_by_institution[institution] >= WAITING_PER_INSTITUTION_MAX
        ):
            raise Refused("rpc.busy", f"{pending_count} calls to institutions are outstanding")
        self._pending_by_institution[institution] += 1
        try:
            response = await self._route(CallAsk(UNSENT, institution, sealed, far=True), requesting_peer=None)
        finally:
            self._pending_by_institution -= Counter(
                [institution]
            )  # subtraction drops the keys that reach zero
        if response is None:
            raise Refused("institutions.unreached", institution.hex())
        return response

    async def run(self) -> None:
        """Answer peers, until cancelled."""
        await self._peer_requests.run()

    def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a peer message whose kind is in KINDS. Raises Refused if it is malformed."""
        self._peer_requests.handle(peer, kind, body)

    # Helpers

    async def _answer_peer(self, peer: bytes, call: CallAsk) -> bytes | None:
        return await self._route(call, requesting_peer=peer)

    @property
    def is_first(self) -> bool:
        """Whether this node is the one that answers for its institution."""
        return self._own_institution is not None and self._responder_of(self._own_institution) in (
            None,
            self._key,
        )

    def _responder_of(self, institution: bytes) -> bytes | None:
        """Return the key of the node that answers for an institution, or None if none can be reached."""
        validator_keys = (
            validator.key for validator in self._validators() if validator.institution == institution
        )
        own_key = self._key if self._own_institution is not None else None
        return next((key for key in validator_keys if key == own_key or self._can_forward_to(key)), None)

    def _can_forward_to(self, peer: bytes) -> bool:
        """Return whether a peer is connected and forwards calls."""
        return peer in self._peers.connected() and CAPABILITY in self._capabilities_of(peer).split()

    async def _forward(self, peer: bytes, call: CallAsk, timeout_s: float) -> bytes | None:
        """Send a call to a peer. An older peer would treat a call above its size limit as a protocol violation."""
        if len(call.sealed) > CLASSICAL_CALL_BYTES_MAX and HYBRID not in self._capabilities_of(peer).split():
            raise Refused(
                "codec.oversized",
                f"the call has {len(call.sealed)} bytes; an older node on its route accepts {CLASSICAL_CALL_BYTES_MAX}",
            )
        return await self._peer_requests.put(peer, call, timeout_s)

    async def _route(self, call: CallAsk, requesting_peer: bytes | None) -> bytes | None:
        """Return a call's response from this node, from the institution's node, or through a validator if the call
        allows that.
        """
        responder, is_own = self._responder_of(call.institution), call.institution == self._own_institution
        if is_own and (not call.far or responder in (None, self._key)):
            return await self._answer(call.sealed)
        if responder is not None and responder != requesting_peer and call.far:
            direct_call = CallAsk(UNSENT, call.institution, call.sealed)
            response = await self._forward(responder, direct_call, ANSWER_S)
            return await self._answer(call.sealed) if response is None and is_own else response
        if call.far and all(validator.institution != call.institution for validator in self._validators()):
            return await self._search(call, requesting_peer)
        if requesting_peer is not None:
            return None  # The requesting peer tries other routes itself.
        intermediaries = [
            validator.key for validator in self._validators() if self._can_forward_to(validator.key)
        ]
        for intermediary in random.sample(intermediaries, min(TRIED_MAX, len(intermediaries))):
            if (response := await self._forward(intermediary, call, FAR_S)) is not None:
                return response
        return None

    async def _search(self, call: CallAsk, requesting_peer: bytes | None) -> bytes | None:
        """Return the response of a member without a validator. Only the caller's own node asks other validators."""
        if (response := await self.mailbox.ask(call.institution, call.sealed, ANSWER_S)) is not None:
            return response
        validator_keys = {validator.key for validator in self._validators()}
        peers = [
            peer
            for peer in sorted(self._peers.connected())
            if self._can_forward_to(peer)
            and (requesting_peer is None or (peer != requesting_peer and peer not in validator_keys))
        ]
        last_peer = self._last_peers.get(call.institution)
        for peer in sorted(peers, key=lambda peer: (peer == self._stalled_peer, peer != last_peer)):
            is_validator = peer in validator_keys
            peer_call = CallAsk(UNSENT, call.institution, call.sealed, far=is_validator)
            try:
                response = await self._forward(peer, peer_call, FAR_S if is_validator else ANSWER_S)
            except (
                asyncio.CancelledError
            ):  # The caller has stopped waiting, so the next search begins elsewhere.
                self._stalled_peer = peer
                raise
            if response is not None:
                self._last_peers[call.institution] = peer
                return response
        return None
