"""The mesh as most of a node needs it: who is connected, what is sent to one of them, and who is at fault.

What is sent here goes by the bulk lane. Votes have their own, and whoever votes is given the mesh for it
(`node.consensus.ports.Outlet`).
"""

from __future__ import annotations

from typing import Protocol

from consilium.ledger.errors import PeerFault
from consilium.p2p.frame import Lane


class Peers(Protocol):
    """See the module."""

    def connected(self) -> frozenset[bytes]:
        """Keys of the members that are connected now."""
        ...

    def send(self, peer: bytes, kind: int, body: bytes) -> bool:
        """Queue a message. False where the peer is not connected, or its outbox is full."""
        ...

    def fault(self, peer: bytes, fault: PeerFault) -> None:
        """The peer sent what no honest peer sends."""
        ...


class AnyMesh(Protocol):
    """`p2p.mesh.Mesh`, or what stands in for it."""

    def connected(self) -> frozenset[bytes]: ...

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool: ...

    def fault(self, key: bytes, fault: PeerFault) -> None: ...


class BulkLane:
    """Implements `Peers` on a mesh."""

    def __init__(self, mesh: AnyMesh) -> None:
        self._mesh = mesh

    def connected(self) -> frozenset[bytes]:
        """As `Peers`."""
        return self._mesh.connected()

    def send(self, peer: bytes, kind: int, body: bytes) -> bool:
        """As `Peers`."""
        return self._mesh.send(peer, kind, body, Lane.BULK)

    def fault(self, peer: bytes, fault: PeerFault) -> None:
        """As `Peers`."""
        self._mesh.fault(peer, fault)
