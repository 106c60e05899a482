"""Take state snapshots and serve them to other nodes.

A snapshot is taken at the first block of each period of block time, so that all nodes have the same height and a
joining node can fetch from several. Another is taken at the first block after startup. The newest few are kept.
Reads are throttled (node/sync/read_throttle.py), so serving never delays consensus.
"""

from __future__ import annotations

from collections.abc import Callable
from typing import Final

import structlog

from consilium.ledger import codec
from consilium.ledger.block import Block
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.ledger.receipt_format import SET_CHANGES_MAX
from consilium.ledger.snapshot import (
    BLOCKS_BYTES_MAX,
    MANIFEST_BYTES_MAX,
    SNAPSHOT_VERSION,
    Manifest,
)
from consilium.ledger.trie_parts import is_prefix
from consilium.node.consensus.executor import Commit
from consilium.node.peers.messages import LIMITS, Kind, Send
from consilium.node.peers.snapshot_messages import (
    LEAVES_ANSWER_BYTES,
    LEAVES_BYTES_MAX,
    LeavesAnswer,
    LeavesRequest,
    PartAnswer,
    PartRequest,
    RunAnswer,
    RunRequest,
    SnapshotOffer,
    SnapshotRequest,
)
from consilium.node.stores.receipts import (
    sealing_at,
    set_change_at,
)
from consilium.node.sync.read_throttle import ReadThrottle
from consilium.storage.chain import ChainStore
from consilium.storage.snapshot import StateSnapshot

KINDS: Final = (Kind.SNAPSHOT_REQUEST, Kind.PART_REQUEST, Kind.RUN_REQUEST, Kind.LEAVES_REQUEST)
SNAPSHOTS_KEPT: Final = 2
"""More than one snapshot is kept, because a peer may be fetching an old one while a new one is taken."""

_log = structlog.get_logger("consilium.snapshots")


class SnapshotServer:
    """Holds and serves snapshots.

    `every_ms` is the period in block time; with 0, only blocks and receipts are served.
    """

    def __init__(
        self,
        store: ChainStore,
        send: Send,
        every_ms: int,
        on_broken: Callable[[InvariantBroken], None],
        read_throttle: ReadThrottle | None = None,
    ) -> None:
        self._store = store
        self._send = send
        self._every_ms = every_ms
        self._on_broken = on_broken
        self._snapshots: list[StateSnapshot] = []
        self._manifests: dict[int, bytes] = {}
        self._read_throttle = read_throttle or ReadThrottle()

    @property
    def heights(self) -> list[int]:
        """The heights of the held snapshots, in ascending order."""
        return [snapshot.height for snapshot in self._snapshots]

    def committed(self, commit: Commit) -> None:
        """Take a snapshot if one is due and the block is still the tip.

        This runs on the event loop, and takes at most a few milliseconds.
        """
        header = commit.block.header
        if not self._every_ms or header.height != self._store.tip.height:
            return
        if self._snapshots:
            period = header.time_ms // self._every_ms
            if period == self._store.header(header.height - 1).time_ms // self._every_ms:
                return
        self._snapshots.append(self._store.snapshot())
        _log.info("snapshot.taken", height=header.height)
        while len(self._snapshots) > SNAPSHOTS_KEPT:
            oldest_snapshot = self._snapshots.pop(0)
            self._manifests.pop(oldest_snapshot.height, None)
            oldest_snapshot.close()

    def close(self) -> None:
        """Release all snapshots."""
        for snapshot in self._snapshots:
            snapshot.close()
        self._snapshots.clear()

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a request of one of KINDS. Raises Refused if it is malformed."""
        match kind:
            case Kind.SNAPSHOT_REQUEST:
                snapshot_request = codec.decode(body, SnapshotRequest, LIMITS[kind])
                await self._answer(
                    peer, Kind.SNAPSHOT_OFFER, lambda: self._read_offer(snapshot_request.height)
                )
            case Kind.PART_REQUEST:
                part_request = codec.decode(body, PartRequest, LIMITS[kind])
                await self._answer(peer, Kind.PART, lambda: self._read_part(part_request))
            case Kind.RUN_REQUEST:
                run_request = codec.decode(body, RunRequest, LIMITS[kind])
                await self._answer(peer, Kind.RUN, lambda: self._read_blocks(run_request))
            case _:
                leaves_request = codec.decode(body, LeavesRequest, LIMITS[kind])
                await self._answer(peer, Kind.LEAVES, lambda: self._read_leaves(leaves_request))

    async def _answer(self, peer: bytes, response_kind: Kind, read_response: Callable[[], bytes]) -> None:
        try:
            await self._read_throttle.for_other(
                lambda body: self._send(peer, response_kind, body), read_response
            )
        except InvariantBroken as error:
            self._on_broken(error)

    # ---- in a thread

    def _read_offer(self, requested_height: int | None) -> bytes:
        manifest = None
        for snapshot in list(self._snapshots):
            # A snapshot is offered only once the next header certifies it.
            if snapshot.height < self._store.tip.height and requested_height in (None, snapshot.height):
                manifest = self._manifest(snapshot.height)
        return codec.encode(SnapshotOffer(requested_height, manifest))

    def _manifest(self, height: int) -> bytes | None:
        encoded_manifest = self._manifests.get(height)
        if encoded_manifest is None:
            try:
                encoded_manifest = codec.encode(make_manifest(self._store, height))
            except Refused as refusal:
                _log.warning("snapshot.not_offered", height=height, reason=str(refusal))
                return None
            if len(encoded_manifest) > MANIFEST_BYTES_MAX:
                _log.warning("snapshot.not_offered", height=height, reason="its manifest is too long")
                return None
            self._manifests[height] = encoded_manifest
        return encoded_manifest

    def _read_part(self, request: PartRequest) -> bytes:
        part = None
        for snapshot in list(self._snapshots):
            if snapshot.height == request.height and is_prefix(request.prefix):
                try:
                    part = snapshot.part(request.prefix)
                except Refused:  # The snapshot has just been closed.
                    break
        return codec.encode(PartAnswer(request.height, request.prefix, part))

    def _read_blocks(self, request: RunRequest) -> bytes:
        blocks: list[Block] = []
        size_bytes = 0
        if 1 <= request.last <= self._store.tip.height:
            for height in range(request.last, max(0, request.last - request.count), -1):
                block = self._store.block(height)
                size_bytes += len(codec.encode(block))
                if blocks and size_bytes > BLOCKS_BYTES_MAX - 16 * len(blocks):
                    break
                blocks.append(block)
        return codec.encode(RunAnswer(request.last, blocks[::-1]))

    def _read_leaves(self, request: LeavesRequest) -> bytes:
        leaves_per_height: list[list[bytes]] = []
        size_bytes = 0
        for height in range(request.last, max(0, request.last - request.count), -1):
            try:
                leaves = self._store.leaves(height)
            except Refused:
                break
            size_bytes += sum(len(leaf) + 8 for leaf in leaves) + 8
            if size_bytes > (LEAVES_ANSWER_BYTES if leaves_per_height else LEAVES_BYTES_MAX):
                break
            leaves_per_height.append(leaves)
        return codec.encode(LeavesAnswer(request.last, leaves_per_height))


def make_manifest(store: ChainStore, height: int) -> Manifest:
    """Build the manifest that authenticates the state after `height`.

    Raises Refused `chain.*` if the next block or a required certificate is not available, or
    `receipt.too_many_changes`.
    """
    heights = store.set_changes(0, height + 2)
    if len(heights) > SET_CHANGES_MAX:
        raise Refused("receipt.too_many_changes", f"{len(heights)} changes; at most {SET_CHANGES_MAX}")
    changes = [set_change_at(store, change_height) for change_height in heights]
    return Manifest(
        SNAPSHOT_VERSION,
        height,
        store.header(height + 1),
        sealing_at(store, height + 1),
        sealing_at(store, height),
        changes,
    )
