"""Assemble a node's custody components.

The *replicator* follows the chain and fetches missing envelopes, the *eraser* deletes and attests, the *custodian*
releases records, and the *release reporter* attests releases. All other code accesses the stores through a guard
that hides erased data. A node without an institution wallet (an observer) only follows the chain and erases.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable, Collection
from dataclasses import dataclass, replace
from typing import Any, Final

from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.ledger import codec
from consilium.ledger.state import StateReader
from consilium.node.consensus.executor import Executor
from consilium.node.consensus.ports import InstitutionSubmitter
from consilium.node.custody.completion import service as completion
from consilium.node.custody.completion.own_chart import OwnCharts
from consilium.node.custody.completion.withheld import WithheldParts
from consilium.node.custody.custodian import Custodian, ShareCache
from consilium.node.custody.dependencies import DependencyScans
from consilium.node.custody.durability import Durability
from consilium.node.custody.eraser import Eraser
from consilium.node.custody.erasure_guard import ErasureGuard, GuardedShares, GuardedVault
from consilium.node.custody.ledger_reader import LedgerReader
from consilium.node.custody.lost_erasures.service import LostErasures
from consilium.node.custody.read_repair import ReportingEnvelopes
from consilium.node.custody.release_reporter import ReleaseReporter
from consilium.node.custody.replication import KINDS as ENVELOPE_KINDS, FreshnessCheck, Replicator
from consilium.node.custody.resharing.exchange import KINDS as REPAIR_KINDS
from consilium.node.custody.resharing.service import Repair, RepairPolicy
from consilium.node.metrics.registry import Metrics
from consilium.node.peers.port import Peers
from consilium.runtime.jobs import BackgroundJob, Periodic, Service
from consilium.storage.kv import KeyValue
from consilium.storage.releases import ReleaseJournal
from consilium.storage.shares import ShareVault
from consilium.storage.vault.anchors import AnchorIndex
from consilium.storage.vault.pending_attestations import PendingErasures
from consilium.storage.vault.port import EnvelopeStore
from consilium.storage.vault.private_data import PrivateDataIndex

KINDS: Final = (*ENVELOPE_KINDS, *REPAIR_KINDS)
CHECK_INTERVAL_S: Final = 2.0
"""The interval between checks for changes in the stored key shares."""
PAUSE_PER_COUNT_S: Final = 100
"""The pause in seconds for each second spent counting the key shares.

A count reads every share, and a bulk load keeps adding more.
"""

__all__: Final = ["KINDS", "Custody", "CustodyLimits", "CustodyStores"]


@dataclass(frozen=True, slots=True)
class CustodyStores:
    """The custody stores. `index` holds the anchored digests and pending erasure attestations.

    `letters` identifies the envelopes that are private data.
    """

    vault: EnvelopeStore
    shares: ShareVault
    releases: ReleaseJournal
    index: KeyValue
    letters: PrivateDataIndex


@dataclass(frozen=True, slots=True)
class CustodyLimits:
    """Custody time limits. Unanchored envelopes are kept for `grace_ms`.

    Nothing is released on a tip older than `staleness_max_ms`.
    """

    grace_ms: int
    staleness_max_ms: int
    repair: RepairPolicy


class Custody:
    """The node's custody facade. Other components use `vault` and `custodian`, which is None without a wallet.

    `key` is this node's key. `clear_other_stores` removes erased patients' data from other stores, such as emergency
    summaries. `erase_patient` and `erase_copies` apply whole and partial erasures to the institution's database.
    `erase_notices` removes the parts that an erasure has missed from its inbox.
    """

    def __init__(
        self,
        *,
        key: bytes,
        wallet: Wallet | None,
        executor: Executor,
        stores: CustodyStores,
        lost_erasures: LostErasures,
        peers: Peers,
        submitter: InstitutionSubmitter | None,
        clear_other_stores: Callable[[], object],
        limits: CustodyLimits,
        metrics: Metrics,
        clock_ms: Callable[[], int],
        freshness: FreshnessCheck,
        erase_patient: Callable[[bytes], object] | None = None,
        erase_copies: Callable[[bytes], object] = lambda patient: None,
        erase_notices: Callable[[bytes, Collection[bytes]], object] = lambda patient, record_ids: None,
        next_block: Callable[[], asyncio.Event] = asyncio.Event,
        describe_peer: Callable[[bytes], str] = lambda peer: "",
    ) -> None:
        chain, anchors = lost_erasures.chain, AnchorIndex(stores.index)
        institution = None if wallet is None else wallet.identity
        share_cache = ShareCache()
        self._metrics = metrics
        self._freshness = freshness
        self.lost_erasures = lost_erasures
        attestations, withheld_parts = PendingErasures(stores.index), WithheldParts(chain, stores.index)
        self.is_withheld = withheld_parts.is_withheld
        self._completion = None
        if wallet is not None and submitter is not None:
            own_charts = OwnCharts(wallet, chain, anchors, stores.vault)
            self._completion = completion.ErasureCompletion(
                wallet, chain, stores.index, own_charts, attestations, submitter
            )

        def note_request(erasure_id: bytes) -> None:
            lost_erasures.requests.note(erasure_id)
            if follow_up := withheld_parts.note_request(erasure_id):
                erase_notices(follow_up.patient, follow_up.records or ())

        self._eraser = Eraser(
            institution=institution,
            chain=chain,
            vault=stores.vault,
            shares=stores.shares,
            index=anchors,
            pending_erasures=attestations,
            submitter=submitter,
            forget_share=share_cache.forget,
            clear_other_stores=clear_other_stores,
            erase_patient=erase_patient,
            erase_copies=erase_copies,
            keep_receipt=lost_erasures.note_erasure,
            keep_request=note_request,
            note_parts=lambda erased: None if self._completion is None else self._completion.note(erased),
            has_parts=lambda erasure_id: (
                self._completion is not None and self._completion.is_waiting(erasure_id)
            ),
            save_receipts=lost_erasures.save_receipts,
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
            is_private_data=stores.letters.has_envelope,
            next_block=next_block,
            capabilities_of=describe_peer,
            holds_share=self.holds_share,
        )
        self.durability = Durability(
            institution, chain, lambda: executor.context.validators, self._replicator
        )
        self.dependencies = DependencyScans(
            institution, chain, lambda: executor.context.validators, anchors, stores.vault, self.durability
        )
        metrics.replication(self.durability.status)
        guard = ErasureGuard(anchors, lambda: chain.state, lambda: self._replicator.current)
        self.vault: EnvelopeStore = GuardedVault(stores.vault, guard)
        self.own_vault: EnvelopeStore = GuardedVault(
            stores.vault, replace(guard, current=self._may_serve_own_staff)
        )
        """The vault for the institution's reads of its own records, which go on during an outage."""
        self.is_cut_off: Callable[[], bool] = lambda: False
        self._was_cut_off = False
        self.custodian: Custodian | None = None
        self._single_share_counter = SingleShareCounter(stores.shares, lambda: chain.state)
        self._release_reporter: ReleaseReporter | None = None
        if wallet is not None:
            self.custodian = Custodian(
                wallet=wallet,
                chain_id=chain.chain_id,
                ledger=LedgerReader(chain, anchors),
                shares=GuardedShares(stores.shares, guard),
                envelopes=ReportingEnvelopes(self.vault, self._replicator.suspect),
                journal=stores.releases,
                staleness_max_ms=limits.staleness_max_ms,
                clock_ms=clock_ms,
                share_cache=share_cache,
                require_current=freshness.require,
                received_store=stores.shares,
                suspect_share=self._suspect_share,
                is_withheld=withheld_parts.is_withheld,
            )
            metrics.register_unattested(self.custodian, lambda: self.unattested, clock_ms)
        self._repair: Repair | None = None
        if wallet is not None and submitter is not None:
            self._build_repair(wallet, submitter, executor, stores, peers, share_cache, limits.repair)
        if submitter is not None:
            self._release_reporter = ReleaseReporter(
                stores.releases, submitter, clock_ms, on_attested=metrics.attested
            )

    def _build_repair(
        self,
        wallet: Wallet,
        submitter: InstitutionSubmitter,
        executor: Executor,
        stores: CustodyStores,
        peers: Peers,
        share_cache: ShareCache,
        policy: RepairPolicy,
    ) -> None:
        self._repair = Repair(
            wallet=wallet,
            chain=self.lost_erasures.chain_for_repair,
            shares=stores.shares,
            vault=self.vault,
            peers=peers,
            validators=lambda: executor.context.validators,
            submitter=submitter,
            is_current=lambda: self.current,
            confirm=self._freshness.confirm,
            cache=share_cache,
            is_lost=self._replicator.repair.is_lost,
            policy=policy,
        )
        self._metrics.repair(self.repair_status)

    @property
    def current(self) -> bool:
        """Whether this node has caught up with the network since it started."""
        return self._replicator.current

    def _may_serve_own_staff(self) -> bool:
        """A node that starts during an outage knows every erasure that it knew before, unless it has been restored."""
        self._was_cut_off = self._was_cut_off or self.is_cut_off()
        return self.current or (self._was_cut_off and not self.lost_erasures.is_restored)

    @property
    def missing_envelopes(self) -> int:
        """The number of envelopes that are known to be missing or damaged on this node."""
        return self._replicator.missing

    @property
    def scanning_envelopes(self) -> bool:
        """Whether more envelopes may be missing, because no verification pass over the vault has finished since startup
        or the last re-sharing.
        """
        return not self._replicator.verification.is_complete

    @property
    def unattested(self) -> int:
        """The number of erasures that are applied here but not yet attested."""
        return self._eraser.unattested

    @property
    def erasing_problem(self) -> str:
        """The reason why erasures cannot currently be attested, or an empty string."""
        return self._eraser.problem

    @property
    def single_share_count(self) -> int:
        """The number of compartments that this custodian can decrypt without other custodians."""
        return self._single_share_counter.count

    def holds_share(self, compartment: bytes, epoch: int) -> bool:
        """Return whether this node has a share of an epoch's current sharing. Blocks on disk I/O."""
        return self._repair is not None and self._repair.holds_share((compartment, epoch))

    def _suspect_share(self, compartment: bytes, epoch: int) -> None:
        if self._repair is not None:
            self._repair.suspect(compartment, epoch)

    def repair_status(self) -> dict[str, Any]:
        """Return the status section `repair`, which is empty on a node without a wallet."""
        if self._repair is None:
            return {}
        report = self._repair.report
        return report._asdict() | {
            "waiting_for": list(report.waiting_for),
            "missing_envelopes": self.missing_envelopes,
            "lost_envelopes": self._replicator.repair.lost,
            "scanning_envelopes": self.scanning_envelopes,
        }

    def tip_claimed(self, peer: bytes, height: int) -> None:
        """Record a peer's announced height."""
        self._replicator.tip_claimed(peer, height)

    def released(self, outcome: str) -> None:
        """Record the outcome of a release request: "ok" or an error code."""
        self._metrics.released(outcome)
        if self._release_reporter is not None:
            self._release_reporter.wake()

    async def confirm(self) -> None:
        """Confirm before a release that this node has every decided block. Raises Refused `custodian.stale`."""
        await self._freshness.confirm()

    async def witnesses(self, nonce: bytes) -> list[bytes]:
        """Return validators' signed and encoded freshness responses, for custodians without a node."""
        return [codec.encode(witness) for witness in await self._freshness.witnesses(nonce)]

    async def handle(self, peer: bytes, kind: int, body: bytes) -> None:
        """Handle a message of one of KINDS. Raises PeerFault or Refused if the peer is at fault."""
        if kind not in REPAIR_KINDS:
            await self._replicator.handle(peer, kind, body)
        elif self._repair is not None:
            self._repair.exchange.requests.handle(peer, kind, body)

    def jobs(self) -> list[BackgroundJob]:
        """Declare the background jobs. Each can fail independently."""
        replicator = self._replicator
        jobs: list[BackgroundJob] = [
            Service("replication", self._replicate),
            Service("envelope repair", replicator.repair.run),
            Service("envelope serving", replicator.transfer.run),
            Service("vault verification", lambda: replicator.verification.run(lambda: replicator.current)),
            self.lost_erasures.job(lambda: self.current, self._eraser.apply_lost),
            self.durability.job(),
            Service("dependency scans", self.dependencies.run),
            Service("eraser", self._eraser.run, problem=lambda: self._eraser.problem_code),
        ]
        if self._completion is not None:
            jobs.append(self._completion.job(lambda: self.current))
        if self._release_reporter is not None:
            jobs += self._release_reporter.jobs()
        if self._repair is not None:
            jobs += [
                self._repair.job(),
                Service("repair requests from peers", self._repair.exchange.requests.run),
            ]
        if self.custodian is not None:
            jobs.append(self._single_share_counter.job())
        return jobs

    async def _replicate(self) -> None:
        """Run the replicator, which decides when the node may serve records, once the lost erasures are known."""
        await self.lost_erasures.is_loaded.wait()
        await self._replicator.run()


class SingleShareCounter:
    """Counts the compartments held here whose threshold is one share (k = 1), for a status warning."""

    def __init__(self, shares: ShareVault, state: Callable[[], StateReader]) -> None:
        self._shares = shares
        self._state = state
        self._counted_changes = -1
        self.count = 0

    def job(self) -> Periodic:
        """Declare the job that recounts whenever the stored shares change."""

        async def recount() -> None:
            if self._shares.changes != self._counted_changes:
                await asyncio.to_thread(self.recount)

        return Periodic(
            "share counter", CHECK_INTERVAL_S, recount, wait_first=False, rest_factor=PAUSE_PER_COUNT_S
        )

    def recount(self) -> None:
        """Recount if the stored shares have changed. Blocks on disk I/O."""
        if self._shares.changes == self._counted_changes:
            return
        self._counted_changes = self._shares.changes
        state = self._state()
        epochs = (
            (compartment, records.EPOCHS.get(state, compartment, records.epoch_bytes(epoch_number)))
            for compartment, epoch_number in self._shares.stored_epochs()
        )
        self.count = len(
            {compartment for compartment, epoch in epochs if epoch is not None and epoch.threshold == 1}
        )
