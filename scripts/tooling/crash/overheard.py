"""A mesh that sends its node's votes to all connected peers, not only to validators.

The vote monitor is not a validator, so it would otherwise receive no votes. Peers ignore duplicate votes.
"""

from __future__ import annotations

from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane
from consilium.p2p.mesh import Mesh


class VoteBroadcastingMesh(Mesh):
    """A mesh that copies every vote to all peers."""

    _last_vote = b""

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool:
        """Send a message, and also broadcast it once if it is a vote."""
        was_sent = super().send(peer_key, kind, body, lane)
        if kind == Kind.CONSENSUS and body != self._last_vote:
            self._last_vote = body
            for other_peer in self.connected():
                if other_peer != peer_key:
                    super().send(other_peer, kind, body, lane)
        return was_sent
