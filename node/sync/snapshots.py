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
from consilium.runtime.periodic import until_next_round_s
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_thread
from consilium.storage.kv import KeyValue
from consilium.storage.staging import Staging

KINDS: Final = (*snapshot_server.KINDS, *SHAPES)
POLL_INTERVAL_S: Final = 1.0
HEAD_START_S: Final = 60.0
"""How long to look for a requested snapshot before falling back to blocks."""
RULES_PAUSE_S: Final = 3_600.0
"""The delay before retrying after a snapshot needed unsupported contracts.

The application may be deactivated by then.
"""
NEW_NODE_PERIOD_S: Final = 60.0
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
        on_broken: Callable[[InvariantBroken], None],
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
        self._server = SnapshotServer(
            executor.store, peers.send, settings.interval_ms, on_broken, read_throttle
        )
        self._state_sync: StateSync | None = None
        self._missing_rules = ""
        """The unsupported contracts that made the last snapshot unusable."""
        self._is_snapshot_chosen = False
        self._has_head_start = False
        is_new = executor.store.tip.height < settings.new_below_height and not executor.store.base
        self._new_until_s = (
            asyncio.get_running_loop().time() + NEW_NODE_PERIOD_S
            if is_new and not settings.needs_history
            else 0.0
        )

    def committed(self, commit: Commit) -> None:
        """Take a snapshot of a committed block if one is due."""
        self._server.committed(commit)

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a peer message whose kind is in KINDS. Raises PeerFault or Refused if the peer is at fault."""
        if kind in snapshot_server.KINDS:
            await self._server.handle(peer, kind, body)
        else:
            await self._requests.take(peer, kind, body)

    def status(self) -> dict[str, Any]:
        """Return the held snapshots and the progress of any fetch, for `NodeApi.status`."""
        state_sync = self._state_sync
        return {
            "base_height": self._executor.store.base,
            "snapshots": self._server.heights,
            "fetching": None if state_sync is None else state_sync.status(),
            "missing_rules": self._missing_rules,
        }

    def close(self) -> None:
        """Release the held snapshots. Call this before closing the store."""
        self._server.close()

    async def run(self) -> None:
        """Run until a snapshot has been fetched and the node must restart on it."""
        is_requested = self._folder.exists()
        if is_requested:
            self._give_head_start()
        while True:
            async for attempt in Retry(first_s=POLL_INTERVAL_S).schedule():
                if is_requested or self._is_snapshot_needed():
                    break
                attempt.delay_s = until_next_round_s(POLL_INTERVAL_S)
            try:
                if await self._fetch(is_requested):
                    await in_thread(self._folder.complete)
                    return
            except Refused as refusal:
                if refusal.code != "rules.missing":
                    raise
                await self._wait_for_rules(refusal)
                continue
            # Blocks turned out to be available, or no peer serves the offered snapshot.
            is_requested = False
            await in_thread(self._folder.drop)

    async def _wait_for_rules(self, refusal: Refused) -> None:
        """Resume block sync because the snapshot needs unsupported contracts, and wait before retrying. The fetched
        data stays.
        """
        self._missing_rules = refusal.detail
        _log.error("state_sync.rules_missing", missing=refusal.detail, remedy=refusal.entry.remedy)
        self._has_head_start = False
        self._on_snapshot_lost()
        await asyncio.sleep(RULES_PAUSE_S)
        self._missing_rules = ""

    async def _fetch(self, is_requested: bool) -> bool:
        def is_hopeless() -> bool:
            return self._state_sync is not None and self._state_sync.hopeless

        _log.info("state_sync.started", height=self._executor.store.tip.height, requested=is_requested)
        store = await in_thread(self._folder.open)
        try:
            outcome = await in_thread(execute_genesis, self._genesis, MemoryState(), self._genesis_contracts)
            self._state_sync = StateSync(
                genesis=self._genesis,
                staging=await in_thread(Staging, store, genesis_block(self._genesis), outcome),
                requests=self._requests,
                peers=self._peers,
                local_height=lambda: self._executor.store.tip.height,
                is_needed=lambda: (is_requested and not is_hopeless()) or self._is_snapshot_needed(),
                on_chosen=self._on_snapshot_chosen,
                on_lost=self._on_snapshot_lost,
                trusted_hash=self._settings.trusted_header,
                rules=self._rules,
            )
            return await self._state_sync.run()
        finally:
            self._state_sync = None
            await in_thread(store.close)

    def _give_head_start(self) -> None:
        """Pause block sync while the node looks for a snapshot, because the local chain would otherwise grow past every
        available snapshot.

        Block sync resumes if no peer offers a snapshot in time.
        """
        self._has_head_start = True
        self._pause_blocks()
        asyncio.get_running_loop().call_later(HEAD_START_S, self._end_head_start)

    def _end_head_start(self) -> None:
        self._has_head_start = False
        self._pause_blocks()

    def _on_snapshot_chosen(self) -> None:
        self._is_snapshot_chosen = True
        self._pause_blocks()

    def _on_snapshot_lost(self) -> None:
        """Resume block sync until another snapshot is chosen, so that a peer that offers one but does not serve it
        cannot stall the node.
        """
        self._is_snapshot_chosen = False
        self._pause_blocks()

    def _pause_blocks(self) -> None:
        self._synchroniser.pause(self._is_snapshot_chosen or self._has_head_start)

    def _is_snapshot_needed(self) -> bool:
        settings, synchroniser = self._settings, self._synchroniser
        if not settings.may_fetch:
            return False
        gap_blocks = synchroniser.best_known - self._executor.store.tip.height
        is_new = asyncio.get_running_loop().time() < self._new_until_s
        return synchroniser.starved or (is_new and gap_blocks > settings.gap_blocks)
