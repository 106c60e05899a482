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
from scripts.tooling.crash import system_faults

STRIKE_FILE: Final = "strike.json"
EFFECTS: Final = ("chain.write", "promise.keep", "promise.save", "vault.write", "shares.write")
Action = Literal["kill-before", "kill-after", "no-space", "no-sync"]
LATE_TEXT: Final = "written after a failed write"
"""The log message for a write that follows a failed write. A correct node never causes it."""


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
    follows_failure: bool


class FaultInjector:
    """The fault injector, which counts the disk operations of all store wrappers in a process."""

    def __init__(self, folder: Path) -> None:
        self._path = folder / STRIKE_FILE
        self._lock = threading.Lock()
        self._strike: Strike | None = None
        self._remaining_operations = 0
        self._failed_stores: set[str] = set()
        """The stores whose write or sync has failed. A store may still write without syncing until it next syncs."""

    def arm(self) -> None:
        """Read the fault to inject from the folder, and start counting disk operations."""
        strike = msgspec.json.decode(self._path.read_bytes(), type=Strike)
        with self._lock:
            self._strike, self._remaining_operations = strike, strike.nth

    def before(self, operation_name: str) -> DiskOperation:
        """Register the start of a disk operation, and determine whether to inject the fault into it."""
        with self._lock:
            operation = DiskOperation(None, _store_of(operation_name) in self._failed_stores)
            strike = self._strike
            if strike is None or strike.effect not in ("any", operation_name):
                return operation
            self._remaining_operations -= 1
            if self._remaining_operations != 0:
                return operation
            self._strike = None
        match strike.action:
            case "kill-before":
                os.kill(os.getpid(), signal.SIGKILL)
            case "no-space":
                system_faults.fill_disk()
            case "no-sync":
                system_faults.fail_syncs()
        return DiskOperation(strike, operation.follows_failure)

    @contextmanager
    def watching(self, operation_name: str) -> Iterator[None]:
        """Wrap a disk operation: inject the armed fault, record a failure, and report a write that follows a
        failure."""
        operation = self.before(operation_name)
        try:
            yield
        except InvariantBroken:
            with self._lock:
                self._failed_stores.add(_store_of(operation_name))
            raise
        self.after(operation_name, operation)

    def after(self, operation_name: str, operation: DiskOperation) -> None:
        """Register that a disk operation returned without an exception."""
        if operation.strike is not None and operation.strike.action == "kill-after":
            os.kill(os.getpid(), signal.SIGKILL)
        if operation.follows_failure:
            os.write(2, f"crash: {operation_name} {LATE_TEXT}\n".encode())


class FaultInjectingStore:
    """A key-value store wrapper that injects faults into writes."""

    def __init__(self, store: KeyValue, operation_name: str, injector: FaultInjector) -> None:
        self._wrapped = store
        self._operation_name = operation_name
        self._injector = injector

    def get(self, key: bytes) -> bytes | None:
        return self._wrapped.get(key)

    def iterate(
        self, prefix: bytes, *, start: bytes | None = None, reverse: bool = False, limit: int | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        return self._wrapped.iterate(prefix, start=start, reverse=reverse, limit=limit)

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        with self._injector.watching(self._operation_name):
            self._wrapped.write(writes, sync=sync)

    def snapshot(self) -> Snapshot:
        return self._wrapped.snapshot()

    def size_bytes(self, prefix: bytes) -> int:
        return self._wrapped.size_bytes(prefix)

    def compact(self, prefix: bytes) -> None:
        self._wrapped.compact(prefix)

    def purge(self, prefixes: Sequence[bytes]) -> bool:
        return self._wrapped.purge(prefixes)

    def close(self) -> None:
        self._wrapped.close()


class FaultInjectingVoteLog:
    """A vote log wrapper that injects faults into writes."""

    def __init__(self, vote_log: Promises, injector: FaultInjector) -> None:
        self._wrapped = vote_log
        self._injector = injector

    def load(self) -> SavedVotes:
        return self._wrapped.load()

    def holds(self, name: bytes) -> bool:
        return self._wrapped.holds(name)

    def keep(self, name: bytes, proposal: bytes) -> None:
        with self._injector.watching("promise.keep"):
            self._wrapped.keep(name, proposal)

    def save(self, votes: bytes, named: Sequence[bytes] = ()) -> None:
        with self._injector.watching("promise.save"):
            self._wrapped.save(votes, named)


def _store_of(operation_name: str) -> str:
    return operation_name.partition(".")[0]


def with_fault_injection(stores: Stores, injector: FaultInjector) -> Stores:
    """Wrap a node's stores so that they share one fault injector."""
    return Stores(
        chain=FaultInjectingStore(stores.chain, "chain.write", injector),
        promises=FaultInjectingVoteLog(stores.promises, injector),
        vault=FaultInjectingStore(stores.vault, "vault.write", injector),
        shares=FaultInjectingStore(stores.shares, "shares.write", injector),
    )
