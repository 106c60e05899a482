"""What an institution's node keeps for its patients and gives by decision, as one thing.

The *replicator* follows the chain and fetches what is missing, the *eraser* destroys and attests, the *custodian* obeys
decisions, and the *release reporter* tells the ledger of it. Everybody else is given the stores behind a guard: what is
erased is not there. A node without an institution's wallet (an observer) follows and destroys, and that is all.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from typing import Final

from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.state import StateReader
from consilium.node.consensus.executor import Executor
from consilium.node.custody.custodian import Custodian, OpenedShares
from consilium.node.custody.eraser import Eraser
from consilium.node.custody.erasure_guard import ErasureGuard, GuardedShares, GuardedVault
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.custody.release_reporter import ReleaseReporter
from consilium.node.custody.replication import KINDS as KINDS, Confirms, Replicator
from consilium.node.mempool.submitter import Submitter
from consilium.node.metrics.registry import Metrics
from consilium.node.peers.port import Peers
from consilium.storage.kv import KeyValue
from consilium.storage.owed import OwedErasures
from consilium.storage.releases import ReleaseJournal
from consilium.storage.shares import ShareVault
from consilium.storage.vault.anchors import AnchorIndex
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.private_data import LetterIndex

LOOK_S: Final = 2.0
"""So often it is looked whether other shares are kept."""

__all__: Final = ["KINDS", "Custody", "CustodyLimits", "CustodyStores"]


@dataclass(frozen=True, slots=True)
class CustodyStores:
    """What is kept on disk. `index` has what the chain anchors, and which erasures are still to be attested; `letters`
    says which of the vault's envelopes are sealed letters."""

    vault: EnvelopeStore
    shares: ShareVault
    releases: ReleaseJournal
    index: KeyValue
    letters: LetterIndex


@dataclass(frozen=True, slots=True)
class CustodyLimits:
    """The vault keeps for `grace_ms` what nothing anchors. On an older tip than `staleness_max_ms` nothing is given."""

    grace_ms: int
    staleness_max_ms: int


class Custody:
    """See the module. `vault` is for everybody else on this node, as is `custodian`, None without a wallet.

    `key` is this node's. `clear_beside` removes what is kept of erased patients elsewhere, such as emergency summaries.
    """

    def __init__(
        self,
        *,
        key: bytes,
        wallet: Wallet | None,
        executor: Executor,
        stores: CustodyStores,
        peers: Peers,
        submitter: Submitter | None,
        clear_beside: Callable[[], object],
        limits: CustodyLimits,
        metrics: Metrics,
        clock_ms: Callable[[], int],
        freshness: Confirms,
    ) -> None:
        chain, anchors = executor.store, AnchorIndex(stores.index)
        institution = None if wallet is None else wallet.identity
        opened = OpenedShares()
        self._metrics = metrics
        self._freshness = freshness
        self._eraser = Eraser(
            institution=institution,
            chain=chain,
            vault=stores.vault,
            shares=stores.shares,
            index=anchors,
            owed=OwedErasures(stores.index),
            submitter=submitter,
            forget_share=opened.forget,
            clear_beside=clear_beside,
        )
        self._replicator = Replicator(
            institution=institution,
            chain=chain,
            vault=stores.vault,
            index=anchors,
            validators=lambda: executor.context.validators,
            peers=peers,
            clock_ms=clock_ms,
            grace_ms=limits.grace_ms,
            eraser=self._eraser,
            key=key,
            freshness=freshness,
            is_letter=stores.letters.has_envelope,
        )
        guard = ErasureGuard(anchors, lambda: chain.state, lambda: self._replicator.current)
        self.vault: EnvelopeStore = GuardedVault(stores.vault, guard)
        self.custodian: Custodian | None = None
        self._readable_alone = ReadableAlone(stores.shares, lambda: chain.state)
        self._release_reporter: ReleaseReporter | None = None
        if wallet is not None:
            self.custodian = Custodian(
                wallet=wallet,
                chain_id=chain.chain_id,
                ledger=LedgerReader(chain, anchors),
                shares=GuardedShares(stores.shares, guard),
                envelopes=self.vault,
                journal=stores.releases,
                staleness_max_ms=limits.staleness_max_ms,
                clock_ms=clock_ms,
                opened=opened,
                require_current=freshness.require,
            )
            metrics.owing(self.custodian, lambda: self.unattested, clock_ms)
        if submitter is not None:
            self._release_reporter = ReleaseReporter(
                stores.releases, submitter, clock_ms, told=metrics.attested
            )

    @property
    def current(self) -> bool:
        """Whether this node has followed the chain to where the network is, since it began."""
        return self._replicator.current

    @property
    def unattested(self) -> int:
        """How many erasures are applied here and still to be attested."""
        return self._eraser.unattested

    @property
    def erasing_problem(self) -> str:
        """Why erasures cannot be attested for now; empty where nothing hinders it."""
        return self._eraser.problem

    @property
    def alone(self) -> int:
        """How many of the compartments kept here this custodian can read by itself."""
        return self._readable_alone.count

    def tip_claimed(self, peer: bytes, height: int) -> None:
        """A peer says how far it is."""
        self._replicator.tip_claimed(peer, height)

    def released(self, outcome: str) -> None:
        """The custodian was asked to release something: "ok", or the code of the refusal."""
        self._metrics.released(outcome)
        if self._release_reporter is not None:
            self._release_reporter.look()

    async def confirm(self) -> None:
        """Before a release: this node has every block that was decided by now. Raises Refused `custodian.stale`."""
        await self._freshness.confirm()

    async def witnesses(self, nonce: bytes) -> list[bytes]:
        """What validators answer to a question for their newest block, signed and encoded: for other custodians."""
        return [codec.encode(one) for one in await self._freshness.witnesses(nonce)]

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """A message of one of KINDS. Raises PeerFault or Refused where the peer is at fault."""
        await self._replicator.handle(peer, kind, body)

    def parts(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """What runs for as long as the node does, by name. Each may fail without the others."""
        parts: dict[str, Callable[[], Awaitable[None]]] = {
            "replication": self._replicator.run,
            "eraser": self._eraser.run,
        }
        if self._release_reporter is not None:
            parts["release reporter"] = self._release_reporter.run
        if self.custodian is not None:
            parts["count of shares"] = self._readable_alone.run
        return parts


class ReadableAlone:
    """Compartments whose shares are kept here and whose secret takes one share (k = 1): the status warns of them."""

    def __init__(self, shares: ShareVault, state: Callable[[], StateReader]) -> None:
        self._shares = shares
        self._state = state
        self._counted_changes = -1
        self.count = 0

    async def run(self) -> None:
        """Count them whenever other shares are kept, until cancelled."""
        while True:
            if self._shares.changes != self._counted_changes:
                await asyncio.to_thread(self.look)
            await asyncio.sleep(LOOK_S)

    def look(self) -> None:
        """Count them, if other shares are kept than when they were counted. Blocks for the disk."""
        if self._shares.changes == self._counted_changes:
            return
        self._counted_changes = self._shares.changes
        state = self._state()
        found = [
            (compartment, records.EPOCHS.get(state, compartment, records.epoch_bytes(number)))
            for compartment, number in self._shares.kept()
        ]
        self.count = len({one for one, epoch in found if epoch is not None and epoch.threshold == 1})
