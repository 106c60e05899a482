"""Count a node's disk operations, and inject a fault at the nth: kill the process or fail the disk.

The wrappers implement the product's ports (`KeyValue`, `Promises`), so the product needs no test hooks. A fault is
described in a file and armed by a signal, so one process can serve any cycle.
"""

from __future__ import annotations

import os
import signal
import threading
from collections.abc import Iterator, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, Literal, NamedTuple

import msgspec

from consilium.ledger.errors import InvariantBroken
from consilium.node.stores.disk import Stores
from consilium.storage.kv import KeyValue, Snapshot, Write
from consilium.storage.promise import Promises, SavedVotes
from scripts.crash_matrix import system_faults

STRIKE_FILE: Final = "strike.json"
EFFECTS: Final = ("chain.write", "promise.keep", "promise.save", "vault.write", "shares.write")
Action = Literal["kill-before", "kill-after", "no-space", "no-sync"]
LATE_TEXT: Final = "written after a failed write"
"""What the log says of a disk that was written to again after it had failed. It must never say so."""


class Strike(msgspec.Struct, frozen=True):
    """A fault to inject at the `nth` disk operation of this name after arming. The name "any" matches all
    operations.
    """

    effect: str
    nth: int
    action: Action


class DiskOperation(NamedTuple):
    """A disk operation in progress: the fault to inject, and whether its store had already failed."""

    strike: Strike | None
    late: bool


class FaultInjector:
    """The fault injector, which counts the disk operations of all store wrappers in a process."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / STRIKE_FILE
        self._lock = threading.Lock()
        self._strike: Strike | None = None
        self._left = 0
        self._failed: set[str] = set()
        """The stores whose write or sync has failed. A store may still write without syncing until it next syncs."""

    def arm(self) -> None:
        """Read the fault to inject from the folder, and start counting disk operations."""
        strike = msgspec.json.decode(self._path.read_bytes(), type=Strike)
        with self._lock:
            self._strike, self._left = strike, strike.nth

    def before(self, effect: str) -> DiskOperation:
        """Register the start of a disk operation, and determine whether to inject the fault into it."""
        with self._lock:
            begun = DiskOperation(None, _store_of(effect) in self._failed)
            strike = self._strike
            if strike is None or strike.effect not in ("any", effect):
                return begun
            self._left -= 1
            if self._left != 0:
                return begun
            self._strike = None
        match strike.action:
            case "kill-before":
                os.kill(os.getpid(), signal.SIGKILL)
            case "no-space":
                system_faults.fill_disk()
            case "no-sync":
                system_faults.fail_syncs()
        return DiskOperation(strike, begun.late)

    @contextmanager
    def watching(self, effect: str) -> Iterator[None]:
        """Wrap a disk operation: inject the armed fault, record a failure, and report a write that follows a
        failure."""
        begun = self.before(effect)
        try:
            yield
        except InvariantBroken:
            with self._lock:
                self._failed.add(_store_of(effect))
            raise
        self.after(effect, begun)

    def after(self, effect: str, begun: DiskOperation) -> None:
        """Register that a disk operation returned without an exception."""
        if begun.strike is not None and begun.strike.action == "kill-after":
            os.kill(os.getpid(), signal.SIGKILL)
        if begun.late:
            os.write(2, f"crash: {effect} {LATE_TEXT}\n".encode())


class FaultInjectingStore:
    """A key-value store wrapper that injects faults into writes."""

    def __init__(self, inner: KeyValue, effect: str, striker: FaultInjector) -> None:
        self._inner = inner
        self._effect = effect
        self._striker = striker

    def get(self, key: bytes) -> bytes | None:
        return self._inner.get(key)

    def iterate(
        self, prefix: bytes, *, start: bytes | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        return self._inner.iterate(prefix, start=start, reverse=reverse, limit=limit)

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        with self._striker.watching(self._effect):
            self._inner.write(writes, sync=sync)

    def snapshot(self) -> Snapshot:
        return self._inner.snapshot()

    def size_bytes(self, prefix: bytes) -> int:
        return self._inner.size_bytes(prefix)

    def compact(self, prefix: bytes) -> None:
        self._inner.compact(prefix)

    def purge(self, prefixes: Sequence[bytes]) -> bool:
        return self._inner.purge(prefixes)

    def close(self) -> None:
        self._inner.close()


class FaultInjectingVoteLog:
    """A vote log wrapper that injects faults into writes."""

    def __init__(self, inner: Promises, striker: FaultInjector) -> None:
        self._inner = inner
        self._striker = striker

    def load(self) -> SavedVotes:
        return self._inner.load()

    def holds(self, name: bytes) -> bool:
        return self._inner.holds(name)

    def keep(self, name: bytes, proposal: bytes) -> None:
        with self._striker.watching("promise.keep"):
            self._inner.keep(name, proposal)

    def save(self, votes: bytes, named: Sequence[bytes] = ()) -> None:
        with self._striker.watching("promise.save"):
            self._inner.save(votes, named)


def _store_of(effect: str) -> str:
    return effect.partition(".")[0]


def struck(stores: Stores, striker: FaultInjector) -> Stores:
    """Wrap a node's stores so that they share one fault injector."""
    return Stores(
        chain=FaultInjectingStore(stores.chain, "chain.write", striker),
        promises=FaultInjectingVoteLog(stores.promises, striker),
        vault=FaultInjectingStore(stores.vault, "vault.write", striker),
        shares=FaultInjectingStore(stores.shares, "shares.write", striker),
    )
