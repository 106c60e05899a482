"""The mesh interface that most node components use: list peers, send messages and report faults.

It sends on the bulk channel. Consensus uses `node.consensus.ports.MeshSender` to reach the vote channel.
"""

from __future__ import annotations

from typing import Protocol

from consilium.ledger.errors import PeerFault
from consilium.p2p.frame import Lane


class Peers(Protocol):
    """Sends bulk messages to connected peers and reports their faults."""

    def connected(self) -> frozenset[bytes]:
        """Return the keys of the members that are connected now."""
        ...

    def send(self, peer: bytes, kind: int, body: bytes) -> bool:
        """Queue a message. Return False if the peer is not connected or its outbox is full."""
        ...

    def fault(self, peer: bytes, fault: PeerFault) -> None:
        """Report that the peer violated the protocol."""
        ...


class AnyMesh(Protocol):
    """`p2p.mesh.Mesh` or a test double."""

    def connected(self) -> frozenset[bytes]: ...

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool: ...

    def fault(self, key: bytes, fault: PeerFault) -> None: ...


class BulkLane:
    """Implements `Peers` on a mesh."""

    def __init__(self, mesh: AnyMesh) -> None:
        self._mesh = mesh

    def connected(self) -> frozenset[bytes]:
        return self._mesh.connected()

    def send(self, peer: bytes, kind: int, body: bytes) -> bool:
        return self._mesh.send(peer, kind, body, Lane.BULK)

    def fault(self, peer: bytes, fault: PeerFault) -> None:
        self._mesh.fault(peer, fault)
