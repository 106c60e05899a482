"""Let one task read the state that it needs in one request, and then consult that copy until its next transaction.

    await take_snapshot(rpc, keys)  # `rpc` comes from `batching_client`.
    try:
        ...  # Reads of these keys, and repeated reads of any key or of the tip, cost no request.
    finally:
        end_snapshot()

A snapshot includes everything that was certified when it was taken. It ends when its task sends a transaction or waits
for a block, and after SNAPSHOT_LIFE_S. Use it only to prepare a transaction, which the ledger checks again.
"""

from __future__ import annotations

import asyncio
from collections.abc import Sequence
from contextvars import ContextVar
from dataclasses import dataclass, field
from typing import TYPE_CHECKING, Any, Final

from consilium.runtime.clock import monotonic_s

if TYPE_CHECKING:
    from consilium.client.rpc.client import RpcClient

SNAPSHOT_LIFE_S: Final = 5.0


@dataclass(slots=True)
class Snapshot:
    """The state entries, each with its height, and the tip that one task has read."""

    task: asyncio.Task[Any] | None
    expires_s: float
    entries: dict[bytes, tuple[bytes | None, int]] = field(default_factory=dict)
    tip: dict[str, Any] | None = None


_current: ContextVar[Snapshot | None] = ContextVar("snapshot", default=None)


async def take_snapshot(rpc: RpcClient, keys: Sequence[bytes]) -> None:
    """Begin a new snapshot for the current task, and read these keys into it. Raises Refused `rpc.*`."""
    _current.set(Snapshot(asyncio.current_task(), monotonic_s() + SNAPSHOT_LIFE_S))
    await rpc.states(keys)


def end_snapshot() -> None:
    """End the snapshot of the current task, or of the task that started it."""
    if (snapshot := _current.get()) is not None:
        snapshot.task = None


def current_snapshot() -> Snapshot | None:
    """Return the current task's own snapshot. A child task has none, because it may work for other callers too."""
    snapshot = _current.get()
    is_valid = snapshot and snapshot.task is asyncio.current_task() and monotonic_s() < snapshot.expires_s
    return snapshot if is_valid else None


def snapshot_values() -> dict[bytes, bytes | None]:
    """Return a copy of the values in the current task's snapshot, by key."""
    snapshot = current_snapshot()
    return {} if snapshot is None else {key: value for key, (value, _) in snapshot.entries.items()}
