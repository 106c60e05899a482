"""Show a sole validator that runs from an old copy of its folder that its network has grown.

Such a node knows no members, so it refuses their keys. A member therefore connects with the *courier key*, which it
derives from the chain id, and delivers the *handover*: the last block that the node certified alone. The courier key
proves nothing. Only the node's own signature on the handover counts, and the node's response is empty.
Members deliver their `succession` in the same way, which also reaches validators that have recovered.
"""

from __future__ import annotations

import asyncio
import contextlib
from typing import Final

from consilium.contracts.network.ballot import newest_key
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey, Tag
from consilium.ledger.errors import PeerFault, Refused
from consilium.node.consensus import succession
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.forks import ForkWatch
from consilium.node.peers.messages import HeaderMessage
from consilium.p2p.invitees import InviteeRequestFailed, visit
from consilium.p2p.mesh import Mesh
from consilium.runtime.periodic import periodically
from consilium.runtime.rate_limit import RateLimiter

DELIVER_EVERY_S: Final = 5.0
CHECKS_PER_S_MAX: Final = 10
"""The number of delivered handovers that a node checks in a second, from all senders together."""
KEYS_PER_PEER_MAX: Final = 8
"""The number of a peer's latest keys for which a node delivers a handover in one round."""

_COURIER_TAG: Final = Tag("consilium/courier-key/1")


class HandoverCourier:
    """Delivers handovers to refusing or rival peers, and receives them after signing alone or recovering."""

    def __init__(self, executor: Executor, mesh: Mesh, forks: ForkWatch) -> None:
        self._executor = executor
        self._mesh = mesh
        self._forks = forks
        self._courier_key = SigningKey(_COURIER_TAG.digest(executor.context.chain_id))
        self._limiter = RateLimiter(CHECKS_PER_S_MAX, 1_000)
        self._handovers: dict[bytes, bytes] = {}
        """The latest encoded handover of each former sole validator, up to `_searched_height`."""
        self._searched_height = 0

    async def run(self) -> None:
        """Deliver and receive handovers until cancelled."""
        await periodically(DELIVER_EVERY_S, self._run_round)

    async def _run_round(self) -> None:
        context = self._executor.context
        await asyncio.to_thread(self._find_handovers)
        # An old copy may have added validators of its own before a member reaches it.
        is_recipient = self._mesh.key in context.validators and (
            context.validators.n == 1 or self._mesh.key in self._handovers or context.generation > 0
        )
        self._mesh.couriers.expect([self._courier_key.public] if is_recipient else [], self.receive)
        # A connected rival needs the handover too, because pruning may have deleted every other proof.
        rival_addresses = {
            peer.key: peer.address
            for peer in self._mesh.peers()
            if peer.connected and peer.address is not None and self._forks.is_rival(peer.key)
        }
        suspects = self._mesh.refusing_peers() | rival_addresses
        own_succession = (
            await asyncio.to_thread(succession.encode, self._executor.store) if suspects else None
        )
        for peer, address in suspects.items():
            deliveries = await asyncio.to_thread(self._handovers_for, peer)
            if own_succession is not None:
                deliveries += [(key, own_succession) for key in dict.fromkeys([peer, *dict(deliveries)])]
            for host_key, body in deliveries:
                with contextlib.suppress(InviteeRequestFailed):  # The mesh already logs the peer's absence.
                    await visit(self._courier_key, context.chain_id, host_key, address, body)

    async def receive(self, _courier_key: bytes, body: bytes) -> bytes:
        """Check a delivered handover. Raises PeerFault or Refused if it is invalid or exceeds the rate limit."""
        if self._limiter.take():
            raise PeerFault("too many handovers have arrived")
        is_succession = body.startswith(succession.PREFIX)
        await (self._forks.check_succession if is_succession else self._forks.check_handover)(body)
        return b""

    def _handovers_for(self, peer: bytes) -> list[tuple[bytes, bytes]]:
        """Return a peer's handovers with their signing keys. An old copy may still use a key that was replaced."""
        state = self._executor.store.state
        return [
            (signer, handover)
            for signer, handover in self._handovers.items()
            if peer in (signer, newest_key(state, signer))
        ][-KEYS_PER_PEER_MAX:]

    def _find_handovers(self) -> None:
        """Read the new changes of the validator set, whose certificates pruning keeps, and the tip.

        The tip is the handover if only observers have joined the founder.
        """
        store = self._executor.store
        tip_height = store.tip.height
        for height in (*store.set_changes(self._searched_height, tip_height), tip_height):
            with contextlib.suppress(Refused):
                header, certificate = store.header(height), store.certificate(height)
                if certificate is not None and len(certificate.seals) == 1:
                    self._handovers[header.primary] = codec.encode(HeaderMessage(header, certificate, False))
        self._searched_height = tip_height
