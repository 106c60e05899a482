"""Snapshots in the life of a node: it holds some for others, and begins with one where it should.

It should where it follows nothing yet and the network is far ahead, where its peers have pruned the block that it
needs, and where the operator asked for it. The chain that it has is served until the new one is complete; then `run`
returns, and the node starts again on the new one (`node.stores.disk`).

A program that lacks the network's rules could not go on from there. It keeps the chain that it has, says so, and looks
again much later; what was fetched stays for the program that has them.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from typing import Any, Final

import structlog

from consilium.appkit import plugins
from consilium.config.loader import Config
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.execution import execute_genesis
from consilium.ledger.genesis import Genesis, genesis_block
from consilium.ledger.state import MemoryState
from consilium.node.consensus.executor import Commit, Executor
from consilium.node.peers.port import Peers
from consilium.node.stores.disk import (
    LITTLE_HEIGHTS,
    complete_staging,
    drop_staging,
    is_staging,
    open_staging,
)
from consilium.node.sync import snapshot_server
from consilium.node.sync.read_throttle import ReadThrottle
from consilium.node.sync.requests import SHAPES, Requests
from consilium.node.sync.snapshot_server import SnapshotServer
from consilium.node.sync.state_sync import StateSync
from consilium.node.sync.synchroniser import Synchroniser
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_thread
from consilium.storage.staging import Staging

KINDS: Final = (*snapshot_server.KINDS, *SHAPES)
LOOK_S: Final = 1.0
HEAD_START_S: Final = 60.0
"""A snapshot that the operator asked for is looked for so long before blocks are fetched."""
RULES_PAUSE_S: Final = 3_600.0
"""Until the next look at the network's snapshots, where this program lacked its rules: an application may be switched
off again."""
NEW_S: Final = 60.0
"""So long after its start a node without much of a chain may find that the network is far ahead."""

_log = structlog.get_logger("consilium.snapshots")


class Snapshots:
    """See the module."""

    def __init__(
        self,
        *,
        config: Config,
        genesis: Genesis,
        executor: Executor,
        synchroniser: Synchroniser,
        peers: Peers,
        broken: Callable[[InvariantBroken], None],
        read_throttle: ReadThrottle | None = None,
    ) -> None:
        self._config = config
        self._genesis = genesis
        self._executor = executor
        self._synchroniser = synchroniser
        self._peers = peers
        self._requests = Requests(peers.send)
        self._server = SnapshotServer(
            executor.store, peers.send, config.storage.snapshot_every_s * 1_000, broken, read_throttle
        )
        self._fetching: StateSync | None = None
        self._missing = ""
        """The rules for want of which the last snapshot was of no use."""
        self._chosen = False
        self._head_start = False
        self._new_until_s = (
            asyncio.get_running_loop().time() + NEW_S
            if executor.store.tip.height < LITTLE_HEIGHTS and not executor.store.base
            else 0.0
        )

    def committed(self, commit: Commit) -> None:
        """A block was committed."""
        self._server.committed(commit)

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """A message of one of KINDS. Raises PeerFault or Refused where the peer is at fault."""
        if kind in snapshot_server.KINDS:
            await self._server.handle(peer, kind, body)
        else:
            await self._requests.take(peer, kind, body)

    def status(self) -> dict[str, Any]:
        """For `NodeApi.status`: which snapshots are held, and how far one is that is fetched."""
        fetching = self._fetching
        return {
            "base_height": self._executor.store.base,
            "snapshots": self._server.heights,
            "fetching": None if fetching is None else fetching.status(),
            "missing_rules": self._missing,
        }

    def close(self) -> None:
        """Let go of what is held: before the store is closed."""
        self._server.close()

    async def run(self) -> None:
        """Until the node should start again, on a chain that came as a snapshot; else for ever."""
        requested = is_staging(self._config)
        if requested:
            self._give_head_start()
        while True:
            async for _ in Retry(first_s=LOOK_S).schedule():
                if requested or self._needed():
                    break
            try:
                if await self._fetch(requested):
                    await in_thread(complete_staging, self._config)
                    return
            except Refused as refusal:
                if refusal.code != "rules.missing":
                    raise
                await self._wait_for_rules(refusal)
                continue
            # Blocks were to be had after all, or nobody gives what is offered.
            requested = False
            await in_thread(drop_staging, self._config)

    async def _wait_for_rules(self, refusal: Refused) -> None:
        """The chain that is here goes on as far as it can, and what was fetched is kept."""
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
        store = await in_thread(open_staging, self._config)
        try:
            outcome = await in_thread(execute_genesis, self._genesis, MemoryState(), plugins.registry())
            trusted = self._config.sync.trusted_header
            self._fetching = StateSync(
                genesis=self._genesis,
                staging=await in_thread(Staging, store, genesis_block(self._genesis), outcome),
                requests=self._requests,
                peers=self._peers,
                above=lambda: self._executor.store.tip.height,
                needed=lambda: (requested and not hopeless()) or self._needed(),
                chosen=self._choose,
                lost=self._lose,
                trusted=bytes.fromhex(trusted) if trusted else None,
                rules=plugins.rulebook(),
            )
            return await self._fetching.run()
        finally:
            self._fetching = None
            await in_thread(store.close)

    def _give_head_start(self) -> None:
        """Blocks wait a while: who has them is above every snapshot that is held, and would not get what was asked for.
        Should nobody offer one in that time, blocks are better than nothing."""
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
        """Until another is chosen, blocks are better than nothing: one peer that offers a snapshot and does not give it
        must not keep the node from what all others have."""
        self._chosen = False
        self._pause_blocks()

    def _pause_blocks(self) -> None:
        self._synchroniser.pause(self._chosen or self._head_start)

    def _needed(self) -> bool:
        section, synchroniser = self._config.sync, self._synchroniser
        if section.mode == "blocks":
            return False
        gap = synchroniser.best_known - self._executor.store.tip.height
        new = asyncio.get_running_loop().time() < self._new_until_s
        return synchroniser.starved or (new and gap > section.snapshot_gap)
