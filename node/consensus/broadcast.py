"""Send votes and batches to validators only. Other nodes receive height announcements and fetch the blocks.

Sending votes to an observer costs as much as sending them to a validator, and the decided block makes them
redundant. This keeps an observer's cost independent of consensus traffic, and observers can fetch blocks from each
other.
"""

from __future__ import annotations

import asyncio
from typing import Final

from consilium.node.consensus.executor import Executor
from consilium.node.consensus.ports import MeshSender
from consilium.node.peers.messages import Kind
from consilium.p2p.frame import Lane

ANNOUNCE_S: Final = 0.05
"""The minimum interval between height announcements to observers."""


class Broadcasts:
    """The driver's outgoing interface to the mesh. Use it from one event loop."""

    def __init__(self, mesh: MeshSender, executor: Executor) -> None:
        self._mesh = mesh
        self._executor = executor
        self._announcing: asyncio.TimerHandle | None = None

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane = Lane.BULK) -> bool:
        """Forward to `Mesh.send`."""
        return self._mesh.send(peer_key, kind, body, lane)

    def connected(self) -> frozenset[bytes]:
        """Forward to `Mesh.connected`."""
        return self._mesh.connected()

    def broadcast(self, kind: int, body: bytes, lane: Lane) -> int:
        """Queue a message for every connected validator; returns for how many."""
        return sum(self._mesh.send(key, kind, body, lane) for key in self.voters())

    def say_tip(self) -> None:
        """Announce the chain tip to all peers."""
        self._mesh.broadcast(Kind.TIP, self._executor.encoded_tip(), Lane.VOTES)

    def committed(self) -> None:
        """Schedule an announcement of the new tip to non-voting peers."""
        if self._announcing is None:
            self._announcing = asyncio.get_running_loop().call_later(ANNOUNCE_S, self._announce)

    def _announce(self) -> None:
        self._announcing = None
        voting, body = self.voters(), self._executor.encoded_tip()
        for key in sorted(self._mesh.connected()):  # Sort, so that runs are reproducible.
            if key not in voting:
                self._mesh.send(key, Kind.TIP, body, Lane.VOTES)

    def voters(self) -> dict[bytes, None]:
        """Return the known validators of this height and the next."""
        now = self._executor.context
        following = self._executor.validators_at(now.height + 1)
        return dict.fromkeys((*now.validators.keys, *(following.keys if following is not None else ())))
