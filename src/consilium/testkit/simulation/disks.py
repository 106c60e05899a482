"""A running node's stores in memory.

The node's folder has the data while the node is stopped, so that the commands for backups and repairs work unchanged.
"""

from __future__ import annotations

import errno
import os
from bisect import bisect_left
from collections.abc import Callable, Sequence
from contextlib import ExitStack
from functools import partial
from pathlib import Path
from random import Random
from typing import Final

from consilium.config.loader import Config
from consilium.node.stores.backup import tip_of
from consilium.node.stores.disk import Stores, open_stores
from consilium.runtime import disk_errors
from consilium.storage.kv import KeyValue, MemoryKV, Write
from consilium.storage.promise import MemoryVoteLog, Promises
from consilium.testkit.simulation.loop import is_killed

ROW_BYTES: Final = 150


class Space:
    """The free space of a disk, as the number of writes that still succeed, or None if there is no limit."""

    def __init__(self) -> None:
        self.remaining_writes: int | None = None

    def take(self) -> bool:
        """Count a write, and return whether it fits."""
        if self.remaining_writes is None:
            return True
        self.remaining_writes -= 1
        return self.remaining_writes >= 0


class _Store(MemoryKV):
    def __init__(self, values: dict[bytes, bytes], require_space: Callable[[], None]) -> None:
        super().__init__(values)
        self._require_space = require_space

    def write(self, writes: Sequence[Write], *, sync: bool) -> None:
        self._require_space()
        super().write(writes, sync=sync)

    def size_bytes(self, prefix: bytes) -> int:
        """Estimate the size, as LevelDB does. Adding up the rows would read the whole chain every few seconds."""
        return (bisect_left(self._keys, prefix + b"\xff") - bisect_left(self._keys, prefix)) * ROW_BYTES


class _VoteLog(MemoryVoteLog):
    def __init__(self, require_space: Callable[[], None]) -> None:
        super().__init__()
        self._require_space = require_space

    def save(self, votes: bytes, named: Sequence[bytes] = ()) -> None:
        self._require_space()
        super().save(votes, named)


class Disk:
    """The stores of one node. Pass `open` to `run_node`."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self.space = Space()
        self.failed_stores: list[str] = []
        """The stores that have refused a write in the node's latest run. Like LevelDB, they refuse later ones."""
        self.stores: dict[str, MemoryKV] = {}
        """The chain, the vault and the shares of the node's latest run."""

    @property
    def height(self) -> int:
        """The height of the newest stored block."""
        return tip_of(self.stores["chain"]).height

    def open(self, config: Config, owner: bytes, stack: ExitStack) -> Stores:
        """Load the stores from the node's folder. Closing `stack` writes them back."""
        files = open_stores(config, owner, stack)
        self.failed_stores.clear()
        for name, store in (("chain", files.chain), ("vault", files.vault), ("shares", files.shares)):
            require_space = partial(self._require_space, config.data_dir / name)
            self.stores[name] = _Store(dict(store.iterate(b"")), require_space)
            stack.callback(self._write_back, self.stores[name], store)
        vote_log = _VoteLog(partial(self._require_space, config.data_dir / "promise"))
        saved_votes = files.promises.load()
        vote_log.votes, vote_log.proposals = saved_votes.votes, dict(saved_votes.proposals)
        stack.callback(_write_votes, vote_log, files.promises)
        return Stores(self.stores["chain"], vote_log, self.stores["vault"], self.stores["shares"])

    def _require_space(self, folder: Path) -> None:
        if folder.name not in self.failed_stores and not self.space.take():
            self.failed_stores.append(folder.name)
        if folder.name in self.failed_stores:
            raise disk_errors.failed(folder, "writing", OSError(errno.ENOSPC, os.strerror(errno.ENOSPC)))

    def _write_back(self, memory: MemoryKV, store: KeyValue) -> None:
        if is_killed():
            memory = memory.crash(self._rng.randint(0, memory.unsynced_writes))
        old_rows, rows = dict(store.iterate(b"")), dict(memory.iterate(b""))
        deletions = [(key, None) for key in old_rows if key not in rows]
        store.write([*deletions, *(row for row in rows.items() if old_rows.get(row[0]) != row[1])], sync=True)


def _write_votes(vote_log: MemoryVoteLog, files: Promises) -> None:
    if vote_log.votes is not None:
        for proposal_hash, proposal in vote_log.proposals.items():
            files.keep(proposal_hash, proposal)
        files.save(vote_log.votes, list(vote_log.proposals))
