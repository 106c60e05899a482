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
        self._announce_timer: asyncio.TimerHandle | None = None

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane = Lane.BULK) -> bool:
        """Forward to `Mesh.send`."""
        return self._mesh.send(peer_key, kind, body, lane)

    def connected(self) -> frozenset[bytes]:
        """Forward to `Mesh.connected`."""
        return self._mesh.connected()

    def broadcast(self, kind: int, body: bytes, lane: Lane) -> int:
        """Queue a message for every connected validator, and return the number of validators for which it was
        queued.
        """
        return sum(self._mesh.send(key, kind, body, lane) for key in self.voters())

    def announce_tip(self) -> None:
        """Announce the chain tip to all peers."""
        self._mesh.broadcast(Kind.TIP, self._executor.encoded_tip(), Lane.VOTES)

    def committed(self) -> None:
        """Schedule an announcement of the new tip to non-voting peers."""
        if self._announce_timer is None:
            self._announce_timer = asyncio.get_running_loop().call_later(ANNOUNCE_S, self._announce)

    def _announce(self) -> None:
        self._announce_timer = None
        voter_keys, body = self.voters(), self._executor.encoded_tip()
        for key in sorted(self._mesh.connected()):  # Sort, so that runs are reproducible.
            if key not in voter_keys:
                self._mesh.send(key, Kind.TIP, body, Lane.VOTES)

    def voters(self) -> dict[bytes, None]:
        """Return the known validators of this height and the next."""
        context = self._executor.context
        next_validators = self._executor.validators_at(context.height + 1)
        return dict.fromkeys(
            (*context.validators.keys, *(next_validators.keys if next_validators is not None else ()))
        )
