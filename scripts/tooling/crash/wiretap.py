"""Monitor every vote that the nodes send, and detect conflicting votes.

The monitor is a non-voting member of the mesh. Connections are authenticated by TLS, so each vote is attributable.
It checks the rules in docs/internals/consensus.md: one prepare and one commit per height and view, one claim per
view, and no view change that hides its sender's commit.
"""

from __future__ import annotations

import asyncio
from collections.abc import Mapping
from typing import Final

from consilium.consensus.messages import (
    Commit,
    Message,
    Prepare,
    PrePrepare,
    ViewChange,
    claim_hash,
    decode_message,
    prepared_at,
)
from consilium.ledger.crypto import SigningKey
from consilium.node.app.dispatch import LIMITS
from consilium.node.peers.messages import Kind
from consilium.p2p.mesh import Address, Mesh, MeshPolicy

HEIGHTS_KEPT: Final = 5_000
FORGET_EVERY: Final = 1_000


class Ballots:
    """All observed votes, by sender, height and view."""

    def __init__(self) -> None:
        self.votes = 0
        self.votes_by_sender: dict[bytes, int] = {}
        """The number of votes observed from each validator."""
        self.contradictions: list[str] = []
        self._votes_by_height: dict[int, dict[tuple[bytes, str, int], bytes]] = {}
        self._commit_views: dict[int, dict[bytes, int]] = {}
        self._claims: dict[int, list[tuple[bytes, int, int]]] = {}
        self._highest_height = 0

    def record(self, sender: bytes, message: Message) -> None:
        """Record one message from `sender`."""
        match message:
            case PrePrepare(height, view, author) | Prepare(height, view, author):
                if author == sender:
                    self._vote(sender, "prepare", height, view, message.block_hash)
            case Commit(height, view, author, block_hash):
                if author == sender:
                    self._vote(sender, "commit", height, view, block_hash)
                    self._record_commit(sender, height, view)
            case ViewChange(height, view, author, prepared):
                if author == sender:
                    self._vote(sender, "view change", height, view, claim_hash(prepared_at(prepared)))
                    claimed_view = prepared.certificate.view if prepared is not None else -1
                    self._record_claim(sender, height, view, claimed_view)

    def _vote(self, sender: bytes, vote_type: str, height: int, view: int, vote_hash: bytes) -> None:
        height_votes = self._votes_by_height.setdefault(height, {})
        earlier_hash = height_votes.get((sender, vote_type, view))
        if earlier_hash is None:
            height_votes[sender, vote_type, view] = vote_hash
            self.votes += 1
            self.votes_by_sender[sender] = self.votes_by_sender.get(sender, 0) + 1
        elif earlier_hash != vote_hash:
            self._contradiction(
                f"{sender.hex()[:8]}: two of {vote_type} at height {height}, view {view}: "
                f"{earlier_hash.hex()[:16]} and {vote_hash.hex()[:16]}"
            )
        if height > self._highest_height:
            self._highest_height = height
            if height % FORGET_EVERY == 0:
                self._forget(height - HEIGHTS_KEPT)

    def _record_commit(self, sender: bytes, height: int, view: int) -> None:
        views_by_sender = self._commit_views.setdefault(height, {})
        views_by_sender[sender] = max(view, views_by_sender.get(sender, -1))
        for claimant, new_view, claimed_view in self._claims.get(height, []):
            self._compare(claimant, height, new_view, claimed_view)

    def _record_claim(self, sender: bytes, height: int, view: int, claimed_view: int) -> None:
        self._claims.setdefault(height, []).append((sender, view, claimed_view))
        self._compare(sender, height, view, claimed_view)

    def _compare(self, sender: bytes, height: int, new_view: int, claimed_view: int) -> None:
        commit_view = self._commit_views.get(height, {}).get(sender, -1)
        if claimed_view < commit_view < new_view:
            self._contradiction(
                f"{sender.hex()[:8]}: committed at height {height} in view {commit_view}, and went to view {new_view} "
                f"with a claim of view {claimed_view}"
            )

    def _contradiction(self, description: str) -> None:
        if description not in self.contradictions:
            self.contradictions.append(description)

    def _forget(self, min_height: int) -> None:
        for height in [height for height in self._votes_by_height if height < min_height]:
            self._votes_by_height.pop(height)
            self._commit_views.pop(height, None)
            self._claims.pop(height, None)


class Wiretap:
    """An async context manager that joins the network as a passive member and records votes."""

    def __init__(
        self, key: SigningKey, chain_id: bytes, port: int, members: Mapping[bytes, Address | None]
    ) -> None:
        self.ballots = Ballots()
        self._node_count = len(members)
        self._mesh = Mesh(
            key=key,
            chain_id=chain_id,
            members=members,
            listen=Address("127.0.0.1", port),
            limits=LIMITS,
            handler=self._on_message,
            policy=MeshPolicy(backoff_max_s=0.3),
        )

    async def __aenter__(self) -> Wiretap:
        await self._mesh.start()
        return self

    async def __aexit__(self, *_: object) -> None:
        await self._mesh.stop()

    async def wait_connected(self, timeout_s: float) -> None:
        """Wait until every node is connected. Raises TimeoutError."""
        async with asyncio.timeout(timeout_s):
            await self._mesh.until(lambda: len(self._mesh.connected()) == self._node_count)

    async def _on_message(self, peer: bytes, kind: int, body: bytes) -> None:
        if kind == Kind.CONSENSUS:
            self.ballots.record(peer, decode_message(body))
