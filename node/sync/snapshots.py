"""Manage a node's snapshots: serve them to peers, and sync from one when necessary.

A node syncs from a snapshot if its peers have pruned the next block, or if the operator requests it. A node without
an institution's wallet also does so if it is new and far behind. It serves its current chain until the new one is
complete. `run` then returns, and the node restarts on the new chain (`node.stores.disk`).

If this program lacks the snapshot's contract versions, the node keeps its chain, reports that, and retries much
later. The fetched data is kept for an upgraded program.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

import structlog

from consilium.contracts.registry import Registry, Rulebook
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.execution import execute_genesis
from consilium.ledger.genesis import Genesis, genesis_block
from consilium.ledger.state import MemoryState
from consilium.node.consensus.executor import Commit, Executor
from consilium.node.peers.port import Peers
from consilium.node.sync import snapshot_server
from consilium.node.sync.read_throttle import ReadThrottle
from consilium.node.sync.requests import SHAPES, Requests
from consilium.node.sync.snapshot_server import SnapshotServer
from consilium.node.sync.state_sync import StateSync
from consilium.node.sync.synchroniser import Synchroniser
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_thread
from consilium.storage.kv import KeyValue
from consilium.storage.staging import Staging

KINDS: Final = (*snapshot_server.KINDS, *SHAPES)
LOOK_S: Final = 1.0
HEAD_START_S: Final = 60.0
"""How long to look for a requested snapshot before falling back to blocks."""
RULES_PAUSE_S: Final = 3_600.0
"""The delay before retrying after a snapshot needed unsupported contracts.

The application may be deactivated by then.
"""
NEW_S: Final = 60.0
"""The period after startup in which a node with a short chain may choose a snapshot because it is far behind."""

_log = structlog.get_logger("consilium.snapshots")


@dataclass(frozen=True, slots=True)
class SnapshotSettings:
    """When a node takes snapshots, and when it may sync from one."""

    interval_ms: int
    may_fetch: bool
    """Whether the node may decide to fetch a snapshot. The operator can always request one."""
    gap_blocks: int
    """A new node fetches a snapshot if it is more than this many blocks behind."""
    new_below_height: int
    """A node counts as new if its chain is shorter than this."""
    needs_history: bool
    """Whether the node needs old events, and so prefers blocks however far behind it is."""
    trusted_header: bytes | None


@dataclass(frozen=True, slots=True)
class StagingFolder:
    """The operations on the folder that receives a snapshot."""

    exists: Callable[[], bool]
    open: Callable[[], KeyValue]
    complete: Callable[[], None]
    drop: Callable[[], None]


class Snapshots:
    """Coordinates serving and fetching snapshots.

    `genesis_contracts` execute the genesis, and `rules` holds every installed version.
    """

    def __init__(
        self,
        *,
        settings: SnapshotSettings,
        folder: StagingFolder,
        rules: Rulebook,
        genesis_contracts: Registry,
        genesis: Genesis,
        executor: Executor,
        synchroniser: Synchroniser,
        peers: Peers,
        broken: Callable[[InvariantBroken], None],
        read_throttle: ReadThrottle | None = None,
    ) -> None:
        self._settings = settings
        self._folder = folder
        self._rules = rules
        self._genesis_contracts = genesis_contracts
        self._genesis = genesis
        self._executor = executor
        self._synchroniser = synchroniser
        self._peers = peers
        self._requests = Requests(peers.send)
        self._server = SnapshotServer(executor.store, peers.send, settings.interval_ms, broken, read_throttle)
        self._fetching: StateSync | None = None
        self._missing = ""
        """The unsupported contracts that made the last snapshot unusable."""
        self._chosen = False
        self._head_start = False
        is_new = executor.store.tip.height < settings.new_below_height and not executor.store.base
        self._new_until_s = (
            asyncio.get_running_loop().time() + NEW_S if is_new and not settings.needs_history else 0.0
        )

    def committed(self, commit: Commit) -> None:
        """Take a snapshot of a committed block if one is due."""
        self._server.committed(commit)

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """A message of one of KINDS. Raises PeerFault or Refused where the peer is at fault."""
        if kind in snapshot_server.KINDS:
            await self._server.handle(peer, kind, body)
        else:
            await self._requests.take(peer, kind, body)

    def status(self) -> dict[str, Any]:
        """Return the held snapshots and the progress of any fetch, for `NodeApi.status`."""
        fetching = self._fetching
        return {
            "base_height": self._executor.store.base,
            "snapshots": self._server.heights,
            "fetching": None if fetching is None else fetching.status(),
            "missing_rules": self._missing,
        }

    def close(self) -> None:
        """Release the held snapshots. Call this before closing the store."""
        self._server.close()

    async def run(self) -> None:
        """Run until a snapshot has been fetched and the node must restart on it."""
        requested = self._folder.exists()
        if requested:
            self._give_head_start()
        while True:
            async for _ in Retry(first_s=LOOK_S).schedule():
                if requested or self._needed():
                    break
            try:
                if await self._fetch(requested):
                    await in_thread(self._folder.complete)
                    return
            except Refused as refusal:
                if refusal.code != "rules.missing":
                    raise
                await self._wait_for_rules(refusal)
                continue
            # Blocks turned out to be available, or no peer serves the offered snapshot.
            requested = False
            await in_thread(self._folder.drop)

    async def _wait_for_rules(self, refusal: Refused) -> None:
        """Resume block sync and keep the fetched data, then wait before retrying."""
        self._missing = refusal.detail
        _log.error("state_sync.rules_missing", missing=refusal.detail, remedy=refusal.entry.remedy)
        self._head_start = False
        self._lose()
        await asyncio.sleep(RULES_PAUSE_S)
        self._missing = ""

    async def _fetch(self, requested: bool) -> bool:
        def hopeless() -> bool:
            return self._fetching is not None and self._fetching.hopeless

        _log.info("state_sync.started", height=self._executor.store.tip.height, requested=requested)
        store = await in_thread(self._folder.open)
        try:
            outcome = await in_thread(execute_genesis, self._genesis, MemoryState(), self._genesis_contracts)
            self._fetching = StateSync(
                genesis=self._genesis,
                staging=await in_thread(Staging, store, genesis_block(self._genesis), outcome),
                requests=self._requests,
                peers=self._peers,
                above=lambda: self._executor.store.tip.height,
                needed=lambda: (requested and not hopeless()) or self._needed(),
                chosen=self._choose,
                lost=self._lose,
                trusted=self._settings.trusted_header,
                rules=self._rules,
            )
            return await self._fetching.run()
        finally:
            self._fetching = None
            await in_thread(store.close)

    def _give_head_start(self) -> None:
        """Pause block sync for a while, because it would overtake every available snapshot.

        It resumes if no peer offers one in time.
        """
        self._head_start = True
        self._pause_blocks()
        asyncio.get_running_loop().call_later(HEAD_START_S, self._end_head_start)

    def _end_head_start(self) -> None:
        self._head_start = False
        self._pause_blocks()

    def _choose(self) -> None:
        self._chosen = True
        self._pause_blocks()

    def _lose(self) -> None:
        """Resume block sync until another snapshot is chosen, so that a peer that offers one but does not serve it
        cannot stall the node.
        """
        self._chosen = False
        self._pause_blocks()

    def _pause_blocks(self) -> None:
        self._synchroniser.pause(self._chosen or self._head_start)

    def _needed(self) -> bool:
        settings, synchroniser = self._settings, self._synchroniser
        if not settings.may_fetch:
            return False
        gap = synchroniser.best_known - self._executor.store.tip.height
        new = asyncio.get_running_loop().time() < self._new_until_s
        return synchroniser.starved or (new and gap > settings.gap_blocks)
