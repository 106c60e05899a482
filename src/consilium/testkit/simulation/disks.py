"""A running node's stores in memory.

The node's folder has the data while the node is stopped, so that the commands for backups and repairs work unchanged.
"""

from __future__ import annotations

from contextlib import ExitStack
from random import Random

from consilium.config.loader import Config
from consilium.node.stores.backup import tip_of
from consilium.node.stores.disk import Stores, open_stores
from consilium.storage.kv import KeyValue, MemoryKV
from consilium.storage.promise import MemoryVoteLog, Promises
from consilium.testkit.simulation.loop import is_killed


class Disk:
    """The stores of one node. Pass `open` to `run_node`."""

    def __init__(self, rng: Random) -> None:
        self._rng = rng
        self.stores: dict[str, MemoryKV] = {}
        """The chain, the vault and the shares of the node's latest run."""

    @property
    def height(self) -> int:
        """The height of the newest stored block."""
        return tip_of(self.stores["chain"]).height

    def open(self, config: Config, owner: bytes, stack: ExitStack) -> Stores:
        """Load the stores from the node's folder. Closing `stack` writes them back."""
        files = open_stores(config, owner, stack)
        for name, store in (("chain", files.chain), ("vault", files.vault), ("shares", files.shares)):
            self.stores[name] = MemoryKV(dict(store.iterate(b"")))
            stack.callback(self._write_back, self.stores[name], store)
        vote_log, saved_votes = MemoryVoteLog(), files.promises.load()
        vote_log.votes, vote_log.proposals = saved_votes.votes, dict(saved_votes.proposals)
        stack.callback(_write_votes, vote_log, files.promises)
        return Stores(self.stores["chain"], vote_log, self.stores["vault"], self.stores["shares"])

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
