"""Build the kernel: the objects that agree on blocks, execute them and store them.

The kernel's packages cannot import the configuration, the applications or the institution's wallet. This module
passes them what they need.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from functools import partial

from consilium.appkit import plugins
from consilium.config.loader import Config
from consilium.consensus.io import Now
from consilium.consensus.replica import Replica
from consilium.consensus.restart import NEVER
from consilium.ledger.errors import InvariantBroken
from consilium.node.app.members import Members
from consilium.node.app.router import Router
from consilium.node.app.startup import (
    NodeResources,
    make_mempool,
    make_replica,
    snapshot_settings,
    staging_folder,
)
from consilium.node.consensus.broadcast import Broadcasts
from consilium.node.consensus.driver import Driver
from consilium.node.consensus.evidence_reporter import EvidenceQueue, EvidenceReporter
from consilium.node.consensus.executor import Commit
from consilium.node.consensus.forks import ForkWatch
from consilium.node.consensus.freshness import Freshness
from consilium.node.consensus.inbox import Inbox
from consilium.node.consensus.joining import Joining
from consilium.node.consensus.restart import Restart
from consilium.node.consensus.rule_watch import RuleWatch
from consilium.node.membership.recovery_approvals import GuardedRecoveryService
from consilium.node.membership.recovery_peers import GuardedCoordinator
from consilium.node.mempool.pool import Mempool
from consilium.node.mempool.signatures import START_AFTER_SIGNATURES, Checker
from consilium.node.metrics.registry import Metrics
from consilium.node.peers.port import BulkLane
from consilium.node.recovery.coordinator import (
    RecoveryCoordinator,
)
from consilium.node.recovery.service import RecoveryService
from consilium.node.recovery.state import RecoveryFile
from consilium.node.rpc.commit_waiters import CommitWaiters
from consilium.node.rpc.submissions import Submissions
from consilium.node.services.submitter import Submitter
from consilium.node.stores.promises import VoteLogWriter
from consilium.node.sync.read_throttle import ReadThrottle
from consilium.node.sync.snapshots import Snapshots
from consilium.node.sync.synchroniser import Synchroniser
from consilium.p2p.mesh import Mesh


@dataclass(frozen=True, slots=True)
class Kernel:
    """The objects on the path from a transaction or a peer's message to a committed block."""

    mesh: Mesh
    peers: BulkLane
    router: Router
    checker: Checker
    mempool: Mempool
    replica: Replica
    driver: Driver
    broadcasts: Broadcasts
    synchroniser: Synchroniser
    snapshots: Snapshots
    freshness: Freshness
    forks: ForkWatch
    restart: Restart
    coordinator: RecoveryCoordinator
    recovery: RecoveryService
    rule_watch: RuleWatch
    evidence: EvidenceQueue
    waiters: CommitWaiters
    submissions: Submissions
    submitter: Submitter | None
    """The submitter of this institution's transactions. Like `reporter` and `joining`, it is None without a wallet."""
    reporter: EvidenceReporter | None
    joining: Joining | None


def build_kernel(
    config: Config,
    resources: NodeResources,
    mesh: Mesh,
    members: Members,
    metrics: Metrics,
    *,
    on_commit: Callable[[Commit], None],
    on_broken: Callable[[InvariantBroken], None],
) -> Kernel:
    """Build the kernel in dependency order. It calls `on_commit` after each block, and `on_broken` if a read fails."""
    executor, store, clock, key = resources.executor, resources.executor.store, resources.clock, resources.key
    is_validator = config.node.role == "validator"
    loop = asyncio.get_running_loop()
    peers, broadcasts = BulkLane(mesh), Broadcasts(mesh, executor)
    checker, read_throttle = Checker(config.node.checking_processes, START_AFTER_SIGNATURES), ReadThrottle()
    inbox, evidence, waiters = Inbox(), EvidenceQueue(key.public), CommitWaiters()
    vote_log = VoteLogWriter(resources.stores.promises, partial(metrics.synced, "promise"))
    mempool, replica = make_mempool(config, resources), make_replica(config, resources)

    # These parts run consensus, from a peer's message to a committed block.
    freshness = Freshness(
        key=key,
        is_validator=is_validator,
        executor=executor,
        replica=replica,
        outlet=mesh,
        peer_capabilities=mesh.about_peer,
        has_vote_log=lambda: restart.remembers,
        clock_ms=clock.host_ms,
        test_ahead_ms=resources.test_ahead_ms,
        staleness_max_ms=config.custodian.release_staleness_max_ms,
        hold_reason=lambda: forks.problem or recovery.hold(),
    )
    clock.follow(freshness.time.now_ms)
    synchroniser = Synchroniser(
        peers=peers,
        context=lambda: executor.context,
        deliver=inbox.deliver,
        find_batch=mempool.batch,
        observer=key.public if config.node.role == "observer" else None,
    )
    driver = Driver(
        replica=replica,
        executor=executor,
        mempool=mempool,
        vote_log=vote_log,
        outlet=broadcasts,
        clock=lambda: Now(int(loop.time() * 1000), clock()),
        inbox=inbox,
        synchroniser=synchroniser,
        evidence=evidence,
        on_commit=on_commit,
        seal_delay_s=config.mempool.batch_delay_ms / 1000,
    )
    forks = ForkWatch(
        executor=executor,
        replica=replica,
        sender=mesh,
        capabilities_of=mesh.about_peer,
        names=members.all_names,
        settled_ms=resources.fork_settled_ms,
    )
    router = Router(
        inbox=inbox,
        driver=driver,
        executor=executor,
        mempool=mempool,
        synchroniser=synchroniser,
        peers=peers,
        read_throttle=read_throttle,
        checker=checker,
        forks=forks,
    )

    # Transactions: those of clients, and the node's own.
    submissions = Submissions(
        executor=executor, mempool=mempool, driver=driver, checker=checker, waiters=waiters, metrics=metrics
    )
    submitter, reporter, joining = None, None, None
    if resources.wallet is not None:
        submitter = Submitter(resources.wallet, store.chain_id, submissions, lambda: store.tip.time_ms, clock)
        reporter = EvidenceReporter(key.public, evidence, submitter, executor)

    # These parts decide when this validator may vote.
    restart: Restart = Restart(
        key=key.public,
        validates=is_validator,
        vote_log=resources.promise,
        executor=executor,
        replica=replica,
        sender=mesh,
        inbox=inbox,
        synchroniser=synchroniser,
        persister=vote_log,
        submitter=submitter,
    )
    rule_watch = RuleWatch(
        key=key.public,
        rulebook=plugins.rulebook(),
        state=lambda: store.state,
        tip_ms=lambda: store.tip.time_ms,
        validators=lambda: executor.context.validators,
        submitter=submitter if is_validator else None,
        stop_voting=lambda: inbox.vote_from(NEVER),
    )
    if submitter is not None and is_validator:
        joining = Joining(key, submitter, executor, synchroniser, restart)

    # Recovery from a lost quorum, and from blocks that peers have pruned.
    coordinator: RecoveryCoordinator = GuardedCoordinator(
        data_dir=config.data_dir,
        key=key,
        validates=is_validator,
        state=resources.recovery,
        store=RecoveryFile(config.data_dir),
        executor=executor,
        replica=replica,
        restart=restart,
        sender=mesh,
        capabilities_of=mesh.about_peer,
        clock_ms=clock,
    )
    recovery: RecoveryService = GuardedRecoveryService(
        coordinator,
        executor,
        key=key.public,
        data_dir=config.data_dir,
        names=members.all_names,
        peer_tips=lambda: {peer: forks.peer_heights.get(peer, 0) for peer in mesh.connected()},
        silent_peers=lambda: (
            {peer.key for peer in mesh.peers()} - (mesh.connected() & forks.peer_heights.keys())
        ),
        unknown_caller=lambda: mesh.unknown_caller,
    )
    snapshots = Snapshots(
        settings=snapshot_settings(config),
        folder=staging_folder(config),
        rules=plugins.rulebook(),
        genesis_contracts=plugins.registry(),
        genesis=resources.genesis,
        executor=executor,
        synchroniser=synchroniser,
        peers=peers,
        on_broken=on_broken,
        read_throttle=read_throttle,
    )
    return Kernel(
        mesh=mesh,
        peers=peers,
        router=router,
        checker=checker,
        mempool=mempool,
        replica=replica,
        driver=driver,
        broadcasts=broadcasts,
        synchroniser=synchroniser,
        snapshots=snapshots,
        freshness=freshness,
        forks=forks,
        restart=restart,
        coordinator=coordinator,
        recovery=recovery,
        rule_watch=rule_watch,
        evidence=evidence,
        waiters=waiters,
        submissions=submissions,
        submitter=submitter,
        reporter=reporter,
        joining=joining,
    )
