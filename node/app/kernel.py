"""Build the kernel: the objects that agree on blocks, execute them and store them.

The kernel's packages cannot import the configuration, the applications or the institution's wallet. This module
passes them what they need.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from functools import partial

from consilium.appkit import plugins
from consilium.config.loader import Config
from consilium.consensus.io import Now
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


class Kernel:
    """The objects on the path from a transaction or a peer's message to a committed block.

    `submitter` submits this institution's transactions. Like `reporter` and `joining`, it is None without a wallet.
    """

    def __init__(
        self,
        config: Config,
        resources: NodeResources,
        mesh: Mesh,
        members: Members,
        metrics: Metrics,
        *,
        on_commit: Callable[[Commit], None],
        on_broken: Callable[[InvariantBroken], None],
    ) -> None:
        """Build the parts in order. It calls `on_commit` after each block, and `on_broken` if a read fails."""
        executor, clock, key = resources.executor, resources.clock, resources.key
        is_validator = config.node.role == "validator"
        self.mesh, loop = mesh, asyncio.get_running_loop()
        self.peers, self.broadcasts = BulkLane(mesh), Broadcasts(mesh, executor)
        self.checker, self.read_throttle = (
            Checker(config.node.checking_processes, START_AFTER_SIGNATURES),
            ReadThrottle(),
        )
        inbox, self.evidence, self.waiters = Inbox(), EvidenceQueue(key.public), CommitWaiters()
        vote_log = VoteLogWriter(resources.stores.promises, partial(metrics.synced, "promise"))
        self.mempool, self.replica = make_mempool(config, resources), make_replica(config, resources)

        # These parts run consensus, from a peer's message to a committed block.
        self.freshness = Freshness(
            key=key,
            is_validator=is_validator,
            executor=executor,
            replica=self.replica,
            outlet=mesh,
            peer_capabilities=mesh.about_peer,
            has_vote_log=lambda: self.restart.remembers,
            clock_ms=clock.host_ms,
            test_ahead_ms=resources.test_ahead_ms,
            staleness_max_ms=config.custodian.release_staleness_max_ms,
            hold_reason=lambda: self.forks.problem or self.recovery.hold(),
        )
        clock.follow(self.freshness.time.now_ms)
        self.synchroniser = Synchroniser(
            peers=self.peers,
            context=lambda: executor.context,
            deliver=inbox.deliver,
            find_batch=self.mempool.batch,
            observer=key.public if config.node.role == "observer" else None,
        )
        self.driver = Driver(
            replica=self.replica,
            executor=executor,
            mempool=self.mempool,
            vote_log=vote_log,
            outlet=self.broadcasts,
            clock=lambda: Now(int(loop.time() * 1000), clock()),
            inbox=inbox,
            synchroniser=self.synchroniser,
            evidence=self.evidence,
            on_commit=on_commit,
            seal_delay_s=config.mempool.batch_delay_ms / 1000,
        )
        self.forks = ForkWatch(
            executor=executor,
            replica=self.replica,
            sender=mesh,
            capabilities_of=mesh.about_peer,
            names=members.all_names,
            settled_ms=resources.fork_settled_ms,
        )
        self.router = Router(
            inbox=inbox,
            driver=self.driver,
            executor=executor,
            mempool=self.mempool,
            synchroniser=self.synchroniser,
            peers=self.peers,
            read_throttle=self.read_throttle,
            checker=self.checker,
            forks=self.forks,
        )
        self._build_participation(resources, metrics, inbox, vote_log, is_validator=is_validator)
        self._build_recovery(config, resources, members, on_broken, is_validator=is_validator)

    def _build_participation(
        self,
        resources: NodeResources,
        metrics: Metrics,
        inbox: Inbox,
        vote_log: VoteLogWriter,
        *,
        is_validator: bool,
    ) -> None:
        """Build the parts that submit transactions, and those that decide when this validator may vote."""
        executor, store, clock, key = (
            resources.executor,
            resources.executor.store,
            resources.clock,
            resources.key,
        )
        self.submissions = Submissions(
            executor=executor,
            mempool=self.mempool,
            driver=self.driver,
            checker=self.checker,
            waiters=self.waiters,
            metrics=metrics,
        )
        self.submitter: Submitter | None = None
        self.reporter: EvidenceReporter | None = None
        self.joining: Joining | None = None
        if resources.wallet is not None:
            self.submitter = Submitter(
                resources.wallet, store.chain_id, self.submissions, lambda: store.tip.time_ms, clock
            )
            self.reporter = EvidenceReporter(key.public, self.evidence, self.submitter, executor)

        self.restart: Restart = Restart(
            key=key.public,
            validates=is_validator,
            vote_log=resources.promise,
            executor=executor,
            replica=self.replica,
            sender=self.mesh,
            inbox=inbox,
            synchroniser=self.synchroniser,
            persister=vote_log,
            submitter=self.submitter,
        )
        self.rule_watch = RuleWatch(
            key=key.public,
            rulebook=plugins.rulebook(),
            state=lambda: store.state,
            tip_ms=lambda: store.tip.time_ms,
            validators=lambda: executor.context.validators,
            submitter=self.submitter if is_validator else None,
            stop_voting=lambda: inbox.vote_from(NEVER),
        )
        if self.submitter is not None and is_validator:
            self.joining = Joining(key, self.submitter, executor, self.synchroniser, self.restart)

    def _build_recovery(
        self,
        config: Config,
        resources: NodeResources,
        members: Members,
        on_broken: Callable[[InvariantBroken], None],
        *,
        is_validator: bool,
    ) -> None:
        """Build the parts that recover from a lost quorum, and from blocks that peers have pruned."""
        executor, clock, key, mesh = resources.executor, resources.clock, resources.key, self.mesh
        self.coordinator: RecoveryCoordinator = GuardedCoordinator(
            data_dir=config.data_dir,
            key=key,
            validates=is_validator,
            state=resources.recovery,
            store=RecoveryFile(config.data_dir),
            executor=executor,
            replica=self.replica,
            restart=self.restart,
            sender=mesh,
            capabilities_of=mesh.about_peer,
            clock_ms=clock,
        )
        self.recovery: RecoveryService = GuardedRecoveryService(
            self.coordinator,
            executor,
            key=key.public,
            data_dir=config.data_dir,
            names=members.all_names,
            peer_tips=lambda: {peer: self.forks.peer_heights.get(peer, 0) for peer in mesh.connected()},
            silent_peers=lambda: (
                {peer.key for peer in mesh.peers()} - (mesh.connected() & self.forks.peer_heights.keys())
            ),
            unknown_caller=lambda: mesh.unknown_caller,
        )
        self.snapshots = Snapshots(
            settings=snapshot_settings(config),
            folder=staging_folder(config),
            rules=plugins.rulebook(),
            genesis_contracts=plugins.registry(),
            genesis=resources.genesis,
            executor=executor,
            synchroniser=self.synchroniser,
            peers=self.peers,
            on_broken=on_broken,
            read_throttle=self.read_throttle,
        )
