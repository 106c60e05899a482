"""Carry repair requests between the validators' nodes. A peer's node key identifies its institution."""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from typing import Final

from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.validators import ValidatorSet
from consilium.node.custody.peer_messages import REPAIR_BYTES_MAX, REPAIR_FORMAT, RepairAsk
from consilium.node.custody.resharing.messages import Carried, DealReply, HandoverReply, Request, StageReply
from consilium.node.peers.messages import Kind
from consilium.node.peers.port import Peers
from consilium.node.peers.requests import UNSENT, PeerRequests

KINDS: Final = (Kind.REPAIR_ASK, Kind.REPAIR_ANSWER)
ANSWER_S: Final = 20.0
REQUESTS_PER_PEER_MAX: Final = 2
REQUESTS_MAX: Final = 8


class PeerExchange:
    """Implements `messages.Exchange` on the mesh. `answer` serves a request for the institution that sent it."""

    def __init__(
        self,
        institution: bytes,
        peers: Peers,
        validators: Callable[[], ValidatorSet],
        answer: Callable[[bytes, Request], Awaitable[codec.Wire]],
    ) -> None:
        self._institution = institution
        self._peers = peers
        self._validators = validators
        self._answer = answer
        self.requests = PeerRequests(
            REPAIR_FORMAT, peers, self._serve, total_max=REQUESTS_MAX, per_peer_max=REQUESTS_PER_PEER_MAX
        )

    def reachable(self) -> frozenset[bytes]:
        """Return this institution and those with a connected validator."""
        return frozenset([self._institution, *self._node_keys()])

    async def ask[Reply: (DealReply, StageReply, HandoverReply)](
        self, institution: bytes, request: Request, reply_type: type[Reply]
    ) -> Reply | None:
        """Return an institution's reply, or None if it gives no valid one in time."""
        try:
            if institution == self._institution:
                local_reply = await self._answer(institution, request)
                return local_reply if isinstance(local_reply, reply_type) else None
            peer, body = self._node_keys().get(institution), codec.encode(Carried(request))
            if peer is None or len(body) > REPAIR_BYTES_MAX:
                return None
            raw = await self.requests.put(peer, RepairAsk(UNSENT, body), ANSWER_S)
            return None if raw is None else codec.decode(raw, reply_type, REPAIR_BYTES_MAX)
        except Refused:
            return None

    def _node_keys(self) -> dict[bytes, bytes]:
        connected = self._peers.connected()
        return {
            validator.institution: validator.key
            for validator in self._validators().validators
            if validator.key in connected
        }

    async def _serve(self, peer: bytes, repair_request: RepairAsk) -> bytes | None:
        sender = next(
            (validator.institution for validator in self._validators().validators if validator.key == peer),
            None,
        )
        if sender is None:
            return None
        raw = codec.encode(
            await self._answer(sender, codec.decode(repair_request.body, Carried, REPAIR_BYTES_MAX).request)
        )
        return raw if len(raw) <= REPAIR_BYTES_MAX else None
