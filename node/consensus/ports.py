"""The interfaces that consensus needs from its host: a clock, the mesh, block synchronisation and a vote log."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from consilium.consensus.io import Now
from consilium.consensus.promise import Promise
from consilium.ledger.batch import VerifiedBatch
from consilium.p2p.frame import Lane


class Clock(Protocol):
    """The consensus clock, either real or simulated."""

    def __call__(self) -> Now: ...


class MeshSender(Protocol):
    """The sending side of the mesh, with an explicit channel."""

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool: ...

    def broadcast(self, kind: int, body: bytes, lane: Lane) -> int: ...

    def connected(self) -> frozenset[bytes]: ...


class BlockSynchroniser(Protocol):
    """Fetches the blocks that this node lacks."""

    def hint(self, peer: bytes, height: int) -> None: ...

    @property
    def catching_up(self) -> bool: ...

    @property
    def best_known(self) -> int: ...

    def tip_of(self, peer: bytes) -> int: ...


class VoteLogPersister(Protocol):
    """Persists vote log entries. It blocks, so call it in a thread."""

    def keep(self, promise: Promise, batches: Callable[[bytes], VerifiedBatch | None]) -> None: ...
