"""The interfaces that consensus needs from its host: a clock, the mesh, synchronisation, a vote log and a submitter."""

from __future__ import annotations

from collections.abc import Callable
from typing import Protocol

from consilium.consensus.io import Now
from consilium.consensus.promise import Promise
from consilium.ledger.batch import VerifiedBatch
from consilium.ledger.transaction import Operation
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

    def hint(self, peer: bytes, height: int, *, is_guess: bool = False) -> None: ...

    @property
    def catching_up(self) -> bool: ...

    @property
    def best_known(self) -> int: ...

    def tip_of(self, peer: bytes) -> int: ...


class VoteLogPersister(Protocol):
    """Persists vote log entries. It blocks, so call it in a thread."""

    def keep(self, promise: Promise, batches: Callable[[bytes], VerifiedBatch | None]) -> None: ...


class OperationSubmitter(Protocol):
    """Submits operations for an institution, through `node.services.submitter` or a session with a remote node."""

    async def submit(self, operation: Operation) -> str:
        """Submit one operation and wait for its commit. Return "ok" or the error code."""
        ...


class InstitutionSubmitter(OperationSubmitter, Protocol):
    """Signs and submits operations for this node's institution, so that the kernel never holds its wallet."""

    @property
    def institution(self) -> bytes:
        """The 16-byte id of the institution."""
        ...
