"""Fetch a snapshot from several peers in parallel, verifying each piece on arrival.

The node first collects manifests and verifies them from genesis. It fetches state parts from all peers that hold
the snapshot, then the earlier blocks and the receipts of the replay window from any peer. A peer that sends invalid
data is penalised and dropped. A slow or absent peer is retried later, and its piece is reassigned immediately. If
the snapshot becomes unavailable, another is chosen and shared parts are reused. See docs/internals/snapshots.md.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass, field
from typing import Any, Final

import structlog

from consilium.ledger.errors import InvariantBroken, PeerFault, Refused
from consilium.ledger.execution import Rules
from consilium.ledger.genesis import Genesis
from consilium.ledger.merkle import EMPTY_ROOT
from consilium.ledger.snapshot import (
    BLOCKS_MAX,
    BranchPart,
    Certified,
    check_branch,
    check_leaves,
    check_manifest,
    check_rows,
    check_run,
    decode_manifest,
)
from consilium.node.peers.port import Peers
from consilium.node.peers.snapshot_messages import LEAVES_HEIGHTS_MAX, LeavesRequest, PartRequest, RunRequest
from consilium.node.sync.requests import FAULT_WEIGHT, Requests
from consilium.runtime.retry import Retry
from consilium.runtime.threads import in_thread, in_verification_thread
from consilium.storage.staging import MissingBlock, Staging

OFFER_TIMEOUT_S: Final = 5.0
PIECE_TIMEOUT_S: Final = 10.0
RETRY_S: Final = 2.0
"""The delay before retrying if no peer had the data."""
FAILURE_PAUSE_S: Final = 0.5
FAILURES_MAX: Final = 3
"""The number of consecutive failures after which a peer is dropped for this snapshot."""
FRUITLESS_MAX: Final = 3
"""The number of consecutive snapshots without any progress after which the offers are considered useless."""
REQUESTS_PER_PEER: Final = 2
"""The concurrent requests per peer, so that one response is verified while the next is in transit."""
PEERS_ASKED_MAX: Final = 32
ENOUGH_SOURCES: Final = 2

_log = structlog.get_logger("consilium.state_sync")


class _GoneError(Exception):
    """No peer currently has the required data."""


@dataclass(slots=True)
class _OfferedSnapshot:
    """The snapshot that is being fetched, and the peers that offered it."""

    certified: Certified
    sources: list[bytes]


@dataclass(slots=True)
class _PartQueue:
    """The work queue of state parts, with the number in progress."""

    pending_parts: list[tuple[bytes, bytes]]
    active_count: int = 0
    changed: asyncio.Condition = field(default_factory=asyncio.Condition)

    async def take(self) -> tuple[bytes, bytes] | None:
        """Return the next part to fetch, or None when all parts have been fetched."""
        async with self.changed:
            while not self.pending_parts and self.active_count:
                await self.changed.wait()
            if not self.pending_parts:
                return None
            self.active_count += 1
            return self.pending_parts.pop()

    async def done(self, next_parts: list[tuple[bytes, bytes]]) -> None:
        """Finish a part and queue the parts in `next_parts`, which include the part itself if it failed."""
        async with self.changed:
            self.active_count -= 1
            self.pending_parts += next_parts
            self.changed.notify_all()


class StateSync:
    """One snapshot synchronisation.

    `trusted_hash` is an optional header hash that the blocks must contain. `rules` holds the contract versions that
    this program supports, and the snapshot must not need others.
    """

    def __init__(
        self,
        *,
        genesis: Genesis,
        staging: Staging,
        requests: Requests,
        peers: Peers,
        local_height: Callable[[], int] = lambda: 0,
        is_needed: Callable[[], bool] = lambda: True,
        on_chosen: Callable[[], None] = lambda: None,
        on_lost: Callable[[], None] = lambda: None,
        trusted_hash: bytes | None = None,
        rules: Rules | None = None,
    ) -> None:
        self._genesis = genesis
        self._staging = staging
        self._requests = requests
        self._peers = peers
        self._local_height = local_height
        """A function that returns the local height. Only snapshots above that height are useful."""
        self._is_needed = is_needed
        self._on_chosen = on_chosen
        self._on_lost = on_lost
        """Called if the chosen snapshot yielded nothing, so that another may be chosen."""
        self._trusted_hash = trusted_hash
        self._rules = rules
        self._write_lock = asyncio.Lock()
        self._failures_by_peer: dict[bytes, int] = {}
        self._turn = 0
        self._rounds = 0
        """The number of offer rounds, used to rotate through the peers."""
        self._target: _OfferedSnapshot | None = None
        self._phase = "asking"
        self._missing_receipts = 0
        self._fruitless_attempts = 0
        self.refused = 0
        """The number of rejected pieces and manifests."""

    def status(self) -> dict[str, Any]:
        """Return the progress of the synchronisation, for `NodeApi.status`."""
        progress, snapshot = self._staging.progress, self._target
        return {
            "phase": self._phase,
            "height": None if snapshot is None else snapshot.certified.height,
            "sources": 0 if snapshot is None else len(snapshot.sources),
            "parts": progress.parts,
            "keys": progress.keys,
            "blocks": progress.blocks,
            "receipts": self._missing_receipts,
            "refused": self.refused,
        }

    @property
    def hopeless(self) -> bool:
        """Whether the node has received no usable data from several consecutive snapshots, and so should
        stop trying.
        """
        return self._fruitless_attempts >= FRUITLESS_MAX

    async def run(self) -> bool:
        """Fetch until the staged store is a complete chain store. Return False if the snapshot is no longer needed or
        attempts keep yielding nothing.

        Raises Refused `rules.missing`, keeping the staged data, if this program cannot continue from the snapshot.
        Raises InvariantBroken if the disk fails.
        """
        async for _ in Retry(first_s=RETRY_S).schedule():
            snapshot = self._target = await self._choose()
            if snapshot is None:
                break
            self._on_chosen()
            previous_progress = self._staging.progress
            try:
                self._phase = "state"
                await self._fetch_state(snapshot)
                self._phase = "blocks"
                await self._fetch_blocks(snapshot.certified)
                self._phase = "receipts"
                await self._fetch_leaves(snapshot.certified)
                self._phase = "finishing"
                await in_thread(self._finish, snapshot.certified)
            except _GoneError:
                _log.warning("state_sync.again", height=snapshot.certified.height)
            except Refused as refusal:
                if refusal.code == "rules.missing":
                    raise
                _log.error("state_sync.failed", height=snapshot.certified.height, reason=str(refusal))
            else:
                _log.info("state_sync.finished", height=snapshot.certified.height)
                return True
            self._phase = "asking"
            self._fruitless_attempts = (
                self._fruitless_attempts + 1 if self._staging.progress == previous_progress else 0
            )
            if self._fruitless_attempts:
                self._on_lost()
            self._failures_by_peer = {peer: count // 2 for peer, count in self._failures_by_peer.items()}
        return False

    def _finish(self, manifest: Certified) -> None:
        if self._trusted_hash is not None and not self._staging.contains(self._trusted_hash, manifest):
            raise Refused("snapshot.untrusted", f"the snapshot lacks the header {self._trusted_hash.hex()}")
        if self._rules is not None:
            self._rules.at(self._staging, self._staging.block(manifest.height).header.time_ms)
        self._staging.finish(manifest)

    # ---- choosing

    async def _choose(self) -> _OfferedSnapshot | None:
        attempts = Retry(first_s=RETRY_S).schedule()
        while (self._target is not None and not self.hopeless) or self._is_needed():
            offers_by_height = await self._collect_offers(None)
            if offers_by_height:
                best_height = max(
                    offers_by_height, key=lambda height: self._rank(height, offers_by_height[height].sources)
                )
                snapshot = offers_by_height[best_height]
                # Other peers may hold this snapshot in addition to the one that they offered.
                other_offer = (await self._collect_offers(best_height, frozenset(snapshot.sources))).get(
                    best_height
                )
                snapshot.sources += [] if other_offer is None else other_offer.sources
                _log.info("state_sync.chosen", height=best_height, sources=len(snapshot.sources))
                return snapshot
            await attempts.pause()
        return None

    def _rank(self, height: int, sources: list[bytes]) -> tuple[int, int]:
        """Rank a snapshot by its reliable sources, then its height, so that no single peer decides what is fetched."""
        reliable_count = sum(1 for peer in sources if not self._failures_by_peer.get(peer))
        return min(reliable_count, ENOUGH_SOURCES), height

    async def _collect_offers(
        self, height: int | None, excluded_peers: frozenset[bytes] = frozenset()
    ) -> dict[int, _OfferedSnapshot]:
        """Return the peers' valid snapshot offers by height."""
        peers = sorted(self._peers.connected() - excluded_peers)
        if len(peers) > PEERS_ASKED_MAX:
            start_index = self._rounds * PEERS_ASKED_MAX % len(peers)
            peers = (peers[start_index:] + peers[:start_index])[:PEERS_ASKED_MAX]
        self._rounds += height is None
        offers_by_height: dict[int, _OfferedSnapshot] = {}
        for peer, manifest in zip(
            peers, await asyncio.gather(*(self._request_offer(peer, height) for peer in peers)), strict=True
        ):
            if manifest is None or manifest.height <= self._local_height():
                continue
            snapshot = offers_by_height.setdefault(manifest.height, _OfferedSnapshot(manifest, []))
            snapshot.sources.append(peer)
        return offers_by_height

    async def _request_offer(self, peer: bytes, height: int | None) -> Certified | None:
        response = await self._requests.offer(peer, height, OFFER_TIMEOUT_S)
        if response is None or response.manifest is None:
            return None
        try:
            manifest = await in_verification_thread(_verify_manifest, response.manifest, self._genesis)
        except Refused as refusal:
            self._refuse(peer, refusal)
            return None
        if height not in (None, manifest.height):
            self._refuse(peer, Refused("snapshot.invalid", "the manifest is for another height"))
            return None
        return manifest

    def _refuse(self, peer: bytes, refusal: Refused) -> None:
        """Record a rejected piece, and penalise the peer unless it only runs another version."""
        self.refused += 1
        self._failures_by_peer[peer] = self._failures_by_peer.get(peer, 0) + 1
        _log.warning("state_sync.refused", peer=peer.hex(), reason=str(refusal))
        if refusal.code != "snapshot.wrong_version":
            self._peers.fault(peer, PeerFault(str(refusal), FAULT_WEIGHT))

    # ---- the state

    async def _fetch_state(self, snapshot: _OfferedSnapshot) -> None:
        queue = _PartQueue([(b"", bytes(snapshot.certified.header.state_root))])
        try:
            async with asyncio.TaskGroup() as group:
                for peer in snapshot.sources:
                    for _ in range(REQUESTS_PER_PEER):
                        group.create_task(self._fetch_parts_from(peer, snapshot.certified.height, queue))
        except ExceptionGroup as error_group:
            invariant_errors, other_errors = error_group.split(InvariantBroken)
            if invariant_errors is None or other_errors is not None:
                raise
            raise InvariantBroken(str(invariant_errors.exceptions[0])) from invariant_errors
        if queue.pending_parts:
            raise _GoneError

    async def _fetch_parts_from(self, peer: bytes, height: int, queue: _PartQueue) -> None:
        """Fetch parts from one peer, until none remain or the peer fails too often."""
        failures = 0
        while failures < FAILURES_MAX and (part := await queue.take()) is not None:
            child_parts: list[tuple[bytes, bytes]] | None = None
            try:
                child_parts = await self._fetch_part(peer, height, *part)
            except Refused as refusal:
                self._refuse(peer, refusal)
                failures = FAILURES_MAX
            finally:
                await queue.done([part] if child_parts is None else child_parts)
            if child_parts is not None:
                failures = 0
                continue
            failures += 1
            self._failures_by_peer[peer] = self._failures_by_peer.get(peer, 0) + 1
            if failures < FAILURES_MAX:
                await asyncio.sleep(FAILURE_PAUSE_S * failures)

    async def _fetch_part(
        self, peer: bytes, height: int, prefix: bytes, expected_hash: bytes
    ) -> list[tuple[bytes, bytes]] | None:
        """Fetch one part and return the child parts to fetch next, or None if the peer did not serve it.

        Raises Refused for invalid data.
        """
        async with self._write_lock:
            if await in_thread(self._staging.has_part, prefix, expected_hash):
                return []
        response = await self._requests.part(peer, PartRequest(height, prefix), PIECE_TIMEOUT_S)
        if response is None or response.part is None:
            return None
        if isinstance(response.part, BranchPart):
            children = check_branch(response.part, expected_hash)
            async with self._write_lock:
                await in_thread(self._staging.put_branch, prefix, [slot for slot, _ in children])
            return [(prefix + bytes((slot,)), child_hash) for slot, child_hash in children]
        rows = await in_verification_thread(check_rows, response.part, prefix, expected_hash)
        async with self._write_lock:
            await in_thread(self._staging.put_rows, prefix, rows)
        return []

    # ---- blocks and receipts

    async def _fetch_blocks(self, manifest: Certified) -> None:
        while (missing_block := await in_thread(self._staging.wanted_block, manifest)) is not None:
            await self._fetch_from_any_peer(self._fetch_block_run, missing_block)

    async def _fetch_block_run(self, peer: bytes, missing_block: MissingBlock) -> bool:
        response = await self._requests.run(
            peer, RunRequest(missing_block.height, BLOCKS_MAX), PIECE_TIMEOUT_S
        )
        if response is None or not response.blocks:
            return False
        await in_verification_thread(check_run, response.blocks, missing_block.height, missing_block.hash)
        await in_thread(self._staging.put_run, response.blocks)
        return True

    async def _fetch_leaves(self, manifest: Certified) -> None:
        missing_roots = await in_thread(lambda: list(self._staging.wanted_leaves(manifest)))
        empty_rows = [(height, (), ()) for height, root in missing_roots if root == EMPTY_ROOT]
        await in_thread(self._staging.put_leaves, empty_rows)
        missing_roots = [
            height_and_root for height_and_root in missing_roots if height_and_root[1] != EMPTY_ROOT
        ]
        while missing_roots:
            self._missing_receipts = len(missing_roots)
            del missing_roots[: await self._fetch_from_any_peer(self._fetch_leaves_from, missing_roots)]
        self._missing_receipts = 0

    async def _fetch_leaves_from(self, peer: bytes, missing_roots: list[tuple[int, bytes]]) -> int:
        """Fetch receipt leaves, and return how many heights at the start of `missing_roots` were stored."""
        last_height = missing_roots[0][0]
        run_length = next(
            (offset for offset, (height, _) in enumerate(missing_roots) if height != last_height - offset),
            len(missing_roots),
        )
        run_length = min(run_length, LEAVES_HEIGHTS_MAX)
        response = await self._requests.leaves(peer, LeavesRequest(last_height, run_length), PIECE_TIMEOUT_S)
        if response is None or not response.heights:
            return 0
        served_roots = missing_roots[: min(run_length, len(response.heights))]
        ids_per_height = await in_verification_thread(
            _ids_of, response.heights, [root for _, root in served_roots]
        )
        rows = [
            (height, leaves, transaction_ids)
            for (height, _), leaves, transaction_ids in zip(
                served_roots, response.heights, ids_per_height, strict=False
            )
        ]
        await in_thread(self._staging.put_leaves, rows)
        return len(rows)

    async def _fetch_from_any_peer(self, fetch: Callable[[bytes, Any], Any], missing_data: Any) -> int:
        """Ask peers in turn until one serves the data. Raises _GoneError if none does."""
        peers = sorted(self._peers.connected())
        for _ in peers:
            self._turn += 1
            peer = peers[self._turn % len(peers)]
            if self._failures_by_peer.get(peer, 0) > FAILURES_MAX and len(peers) > 1 and self._turn % 4:
                continue
            try:
                if stored_count := await fetch(peer, missing_data):
                    return int(stored_count)
                self._failures_by_peer[peer] = self._failures_by_peer.get(peer, 0) + 1
            except Refused as refusal:
                self._refuse(peer, refusal)
        raise _GoneError


def _verify_manifest(raw: bytes, genesis: Genesis) -> Certified:
    return check_manifest(decode_manifest(raw), genesis)


def _ids_of(leaves_per_height: list[list[bytes]], roots: list[bytes]) -> list[list[bytes]]:
    return [check_leaves(leaves, root) for leaves, root in zip(leaves_per_height, roots, strict=False)]
