"""The node's composition root, which builds all objects and runs their tasks. `institution` builds the institution
services.

If a consensus task fails, the node halts with the reason, because an inconsistent validator is worse than an absent
one. The supervisor restarts all other tasks.
"""

from __future__ import annotations

import asyncio
import shutil
import sys
from collections.abc import Awaitable, Callable, Mapping
from contextlib import ExitStack
from functools import partial
from typing import Any, Final, Protocol

import msgspec
import structlog

from consilium.appkit import contract_digests, plugins
from consilium.config import gateway_address
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config, with_ports, write_ports
from consilium.config.reload import ConfigReloader
from consilium.config.sections import HISTORY_FILE
from consilium.consensus.generations import attempt
from consilium.consensus.io import Now
from consilium.consensus.restart import NEVER
from consilium.contracts.network.ballot import newest_key
from consilium.contracts.registry import Registry
from consilium.ledger import codec
from consilium.ledger.errors import Contradicted, InvariantBroken, PeerFault, Refused, sole_error
from consilium.node.app.institution import Institution
from consilium.node.app.router import Router
from consilium.node.app.startup import NodeResources, make_mempool, make_replica, open_parts
from consilium.node.app.supervision import Supervisor, is_contradiction
from consilium.node.backup.service import BackupService
from consilium.node.consensus.block_time import block_time_status
from consilium.node.consensus.broadcast import Broadcasts
from consilium.node.consensus.driver import Driver
from consilium.node.consensus.duplicate_key import DuplicateKeyWatch
from consilium.node.consensus.evidence_reporter import EvidenceQueue, EvidenceReporter
from consilium.node.consensus.executor import Commit
from consilium.node.consensus.freshness import ASKABLE, KINDS as FRESHNESS_KINDS, Freshness
from consilium.node.consensus.inbox import Inbox
from consilium.node.consensus.joining import Joining
from consilium.node.consensus.key_grace import ReplacedKeyGrace
from consilium.node.consensus.member_names import voted_ever, voted_now
from consilium.node.consensus.membership import (
    MEMBERS_MAX,
    connected_validator_count,
    describe_absent_validators,
    may_change_members,
    members,
)
from consilium.node.consensus.quorum_watch import QuorumWatch
from consilium.node.consensus.restart import KINDS as RESTART_KINDS, Restart
from consilium.node.consensus.rule_watch import RuleWatch
from consilium.node.consensus.validator_status import ValidatorStatusTracker
from consilium.node.custody.custody import KINDS as ENVELOPE_KINDS
from consilium.node.custody.envelope_transfer import ANSWERS_HOLDINGS
from consilium.node.membership.invitations.admission_poller import AdmissionPoller
from consilium.node.membership.invitations.handler import InvitationHandler
from consilium.node.membership.invitations.progress import Ledger
from consilium.node.membership.keys import node_key
from consilium.node.membership.keys.expiry import ExpiryWatch
from consilium.node.membership.licences import LicenceWatch
from consilium.node.mempool.signatures import Checker
from consilium.node.metrics.registry import Metrics
from consilium.node.peers.messages import LIMITS, Kind, Tip
from consilium.node.peers.port import BulkLane
from consilium.node.portal.listener import portal_listener, portal_methods
from consilium.node.portal.pages import Pages, shown_at
from consilium.node.recovery.coordinator import (
    CAPABILITY as RECOVERS,
    KINDS as RECOVERY_KINDS,
    RecoveryCoordinator,
)
from consilium.node.recovery.service import RecoveryService
from consilium.node.recovery.state import RecoveryFile
from consilium.node.rpc.accountant import Accountant
from consilium.node.rpc.commit_waiters import CommitWaiters
from consilium.node.rpc.documents import DocumentRoutes
from consilium.node.rpc.history import HistoryFile
from consilium.node.rpc.institutions import EncryptedCallHandler
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.released_files import ReleasedFiles
from consilium.node.rpc.server import RpcServer
from consilium.node.rpc.service import Service
from consilium.node.rpc.status import NodeIdentity, NodeStatus
from consilium.node.rpc.streams import BackupStream, VaultStreams
from consilium.node.rpc.submissions import Submissions
from consilium.node.services.private_data.forwarding import KINDS as LETTER_KINDS, PASSES_ON as LETTERS
from consilium.node.services.proxy.forwarding import KINDS as CALL_KINDS, PASSES_ON as CALLS, InstitutionCalls
from consilium.node.services.relay.service import RelayService
from consilium.node.services.signaling.relays import RelayServers
from consilium.node.services.signaling.service import SignalingService
from consilium.node.services.submitter import Submitter
from consilium.node.stores.backup import backup
from consilium.node.stores.disk import OpenStores, note_contradiction, open_stores
from consilium.node.stores.housekeeping import Housekeeper
from consilium.node.stores.promises import VoteLogWriter
from consilium.node.stores.state_scan import search
from consilium.node.sync.read_throttle import ReadThrottle
from consilium.node.sync.snapshots import KINDS as SNAPSHOT_KINDS, Snapshots
from consilium.node.sync.synchroniser import Synchroniser
from consilium.node.witnessing.publisher import Publisher
from consilium.node.witnessing.routes import CheckpointRoutes
from consilium.p2p.mesh import Address, Mesh, MeshPolicy
from consilium.runtime.logging.setup import log_state, register_log_names
from consilium.runtime.threads import AGREEMENT, own_threads

TICK_S: Final = 1.0
NAMES_EVERY_S: Final = 3_600.0
"""The interval between state scans for member names.

Live votes are seen immediately, but those in a snapshot need a scan.
"""
LAG_SAMPLE_S: Final = 0.25
RECONNECT_MAX_S: Final = 1.0
"""The maximum reconnect backoff, kept short so that commits resume as soon as a quorum is back.

An unanswered dial sends its last packet after 3 s (RFC 6298) and times out after 5 s, so the next attempt follows
within 3 s.
"""
MEANT_FOR_PEERS: Final = (PeerFault, Refused, InvariantBroken)
"""The exceptions that a message handler passes on to the mesh or the node."""

_log = structlog.get_logger("consilium.node")


async def run_node(
    config: Config,
    stop: asyncio.Event,
    stores: OpenStores = open_stores,
    mesh: type[Mesh] = Mesh,
    reloads: ConfigReloader | None = None,
) -> None:
    """Run a node until `stop` is set, using the stores that `stores` opens and the transport `mesh`.

    After a snapshot, a key switch or a recovery, the node restarts in the same process on the same ports. `reloads`
    signals configuration reloads. Raises Refused if it cannot start, and InvariantBroken if it must halt.
    """
    while True:
        with ExitStack() as stack:
            parts = await asyncio.to_thread(open_parts, config, stores, stack)
            node = _Node(config, parts, mesh, reloads)
            config = await node.run(stop)
        if (height := node.another_key_from) is not None:
            await asyncio.to_thread(node_key.begin, config, height)
        if stop.is_set():
            return


class _Part(Protocol):
    """A background task that runs for the node's lifetime."""

    async def run(self) -> None: ...


async def _for_agreement(run: Callable[[], Awaitable[None]]) -> None:
    """Run a consensus task with its dedicated thread pool."""
    with own_threads(AGREEMENT):
        await run()


class _Node:
    """All objects and tasks of one node, built in dependency order.

    `_receive` and `_committed` dispatch messages and blocks to higher layers. Neither is called before `run`, when
    all objects exist.
    """

    def __init__(
        self, config: Config, parts: NodeResources, mesh: type[Mesh], reloads: ConfigReloader | None
    ) -> None:
        self._config = config
        self._reloads = reloads
        self._supervisor = Supervisor()
        self._parts = parts
        self._names = {bytes(one.key): one.name for one in config.p2p.peers}
        self._know_names()
        self._clock = parts.clock
        self._loop = asyncio.get_running_loop()
        self._broken: asyncio.Future[None] = self._loop.create_future()
        self._metrics = Metrics()
        self._checker = Checker(config.node.checking_processes)
        self._read_throttle = ReadThrottle()
        first = members(parts.executor, config.p2p.peers)
        self._parting = ReplacedKeyGrace(first)
        self._mesh = mesh(
            key=parts.key,
            chain_id=parts.genesis.chain_id,
            members=first,
            listen=Address(config.p2p.host, config.p2p.port),
            limits=LIMITS,
            handler=self._receive,
            policy=MeshPolicy(backoff_max_s=RECONNECT_MAX_S, peers_max=MEMBERS_MAX),
            about=f"{contract_digests.about()} {ASKABLE} {RECOVERS} {ANSWERS_HOLDINGS} {LETTERS} {CALLS}",
        )
        self._peers = BulkLane(self._mesh)
        self._build_agreement()
        self._build_submissions()
        self._build_recovery()
        self._build_joining()
        self._build_stores()
        self._build_rpc()

    def _build_agreement(self) -> None:
        """Build the path from peer messages to committed blocks."""
        config, parts, executor = self._config, self._parts, self._parts.executor
        self._mempool = make_mempool(config, parts)
        self._replica = make_replica(config, parts)
        self._freshness = Freshness(
            key=parts.key,
            validates=config.node.role == "validator",
            executor=executor,
            replica=self._replica,
            outlet=self._mesh,
            about=self._mesh.about_peer,
            remembers=lambda: self._restart.remembers,
            clock_ms=self._clock.host_ms,
            test_ahead_ms=self._test_ahead_ms,
            staleness_max_ms=config.custodian.release_staleness_max_ms,
            hold=lambda: self._recovery.hold(),
        )
        self._clock.follow(self._freshness.time.now_ms)
        self._promises = VoteLogWriter(parts.stores.promises, partial(self._metrics.synced, "promise"))
        self._broadcasts = Broadcasts(self._mesh, executor)
        self._quorum_watch = QuorumWatch(
            lambda: connected_validator_count(executor, parts.key.public, self._mesh.connected()),
            lambda: describe_absent_validators(
                executor, parts.key.public, self._mesh.connected(), self._names
            ),
            lambda: executor.context.validators,
            validates=config.node.role == "validator",
        )
        self._twin_watch = DuplicateKeyWatch()
        self._inbox = Inbox()
        self._evidence = EvidenceQueue(parts.key.public)
        self._synchroniser = Synchroniser(
            peers=self._peers,
            context=lambda: executor.context,
            deliver=self._inbox.deliver,
            held=self._mempool.batch,
            observer=parts.key.public if config.node.role == "observer" else None,
        )
        self._driver = Driver(
            replica=self._replica,
            executor=executor,
            mempool=self._mempool,
            keeper=self._promises,
            outlet=self._broadcasts,
            clock=self._now,
            inbox=self._inbox,
            synchroniser=self._synchroniser,
            evidence=self._evidence,
            on_commit=self._committed,
            seal_delay_s=config.mempool.batch_delay_ms / 1000,
        )
        self._router = Router(
            inbox=self._inbox,
            driver=self._driver,
            executor=executor,
            mempool=self._mempool,
            synchroniser=self._synchroniser,
            peers=self._peers,
            read_throttle=self._read_throttle,
            checker=self._checker,
        )

    def _build_submissions(self) -> None:
        """Build transaction submission for clients and for the node's own operations."""
        parts, executor = self._parts, self._parts.executor
        key, store = parts.key.public, executor.store
        validates = self._config.node.role == "validator"
        self._waiters = CommitWaiters()
        self._submissions = Submissions(
            executor=executor,
            mempool=self._mempool,
            driver=self._driver,
            checker=self._checker,
            waiters=self._waiters,
            metrics=self._metrics,
        )
        self._submitter: Submitter | None = None
        if parts.wallet is not None:
            self._submitter = Submitter(
                parts.wallet, store.chain_id, self._submissions, lambda: store.tip.time_ms, self._clock
            )
        self._key_watch = node_key.KeyWatch(self._config, key, executor)
        self._restart = Restart(
            key=key,
            validates=validates,
            promise=parts.promise,
            executor=executor,
            replica=self._replica,
            outlet=self._mesh,
            inbox=self._inbox,
            synchroniser=self._synchroniser,
            keeper=self._promises,
            submitter=self._submitter,
        )
        self._rule_watch = RuleWatch(
            key=key,
            book=plugins.rulebook(),
            state=lambda: store.state,
            tip_ms=lambda: store.tip.time_ms,
            validators=lambda: executor.context.validators,
            submitter=self._submitter if validates else None,
            stop_voting=lambda: self._inbox.vote_from(NEVER),
        )
        self._reporter: EvidenceReporter | None = None
        self._joining: Joining | None = None
        if self._submitter is not None:
            self._reporter = EvidenceReporter(key, self._evidence, self._submitter, executor)
            if validates:
                self._joining = Joining(
                    parts.key, self._submitter, executor, self._synchroniser, self._restart
                )

    def _build_recovery(self) -> None:
        """Build the recovery from a lost quorum."""
        config, parts = self._config, self._parts
        self._coordinator = RecoveryCoordinator(
            key=parts.key,
            validates=config.node.role == "validator",
            state=parts.recovery,
            store=RecoveryFile(config.data_dir),
            executor=parts.executor,
            replica=self._replica,
            restart=self._restart,
            outlet=self._mesh,
            about=self._mesh.about_peer,
            clock_ms=self._clock,
        )
        self._recovery = RecoveryService(
            self._coordinator,
            parts.executor,
            key=parts.key.public,
            data_dir=config.data_dir,
            names=self._all_names,
            peer_tips=lambda: {key: self._synchroniser.tip_of(key) for key in self._mesh.connected()},
        )

    def _build_joining(self) -> None:
        """Build invitation handling, both as inviter and as invitee."""
        parts, executor = self._parts, self._parts.executor
        self._reception = InvitationHandler(
            config=self._config,
            chain_id=parts.genesis.chain_id,
            ledger=lambda: Ledger(
                executor.store.state,
                executor.store.tip.time_ms,
                executor.context.validators,
                {**self._names, parts.key.public: self._config.node.name},
            ),
            submitter=self._submitter,
            expect=self._mesh.expect,
            reload=self._read_peers,
        )
        self._on_the_way = AdmissionPoller(self._config, parts.wallet)
        self._standing = ValidatorStatusTracker(
            parts.key.public, executor, validates=self._config.node.role == "validator"
        )
        self._standing.look()

    def _whether_apart(self) -> dict[str, Any]:
        """Return why this node does not vote, if it does not. A joining node prefers the status from its inviter."""
        standing = self._standing
        if self._twin_watch.told:
            return {"removed": False, "doubled": True, "reason": self._twin_watch.told}
        told = self._on_the_way.status() or standing.told if standing.told else self._on_the_way.open()
        reason = standing.told if standing.is_removed else told
        return {"removed": standing.is_removed, "doubled": False, "reason": reason}

    def _build_stores(self) -> None:
        """Build the institution services, the snapshot service and storage maintenance."""
        config, parts, executor = self._config, self._parts, self._parts.executor
        store = executor.store
        self._institution = Institution(
            config,
            parts,
            peers=self._peers,
            submitter=self._submitter,
            freshness=self._freshness,
            metrics=self._metrics,
            next_block=lambda: self._waiters.next_block,
            about=self._mesh.about_peer,
        )
        self._custody = self._institution.custody
        self._backups = BackupService(config, parts.stores, self._institution.database)
        self._snapshots = Snapshots(
            config=config,
            genesis=parts.genesis,
            executor=executor,
            synchroniser=self._synchroniser,
            peers=self._peers,
            broken=self._break,
            read_throttle=self._read_throttle,
        )
        self._housekeeper = Housekeeper(
            store,
            parts.stores.chain,
            config.data_dir,
            config.storage.keep_blocks,
            lambda: parts.vault_disk.failure or parts.shares_disk.failure,
            config.storage.write_buffer_bytes,
        )

    def _build_rpc(self) -> None:
        """Build the RPC server, the status report and the metrics."""
        config, parts, store = self._config, self._parts, self._parts.executor.store
        self._ending = ExpiryWatch(
            lambda: self._config,
            store,
            lambda: parts.executor.context.validators,
            None if parts.wallet is None else parts.wallet.identity,
        )
        self._licences = LicenceWatch(store, lambda: parts.executor.context.validators, self._all_names)
        self._checkpoints = Publisher(config, store, self._clock)
        self._status = status = NodeStatus(
            node=NodeIdentity(config.node.name, config.node.role, parts.key.public, parts.genesis),
            executor=parts.executor,
            replica=self._replica,
            mempool=self._mempool,
            mesh=self._mesh,
            synchroniser=self._synchroniser,
            custody=self._custody,
            sections={
                "storage": lambda: self._housekeeper.usage,
                "sync": self._snapshots.status,
                "emergencies": self._institution.oversight.status,
                "own_readings": self._institution.own_readings,
                "key": self._key_watch.status,
                "ending": self._ending.status,
                "wallet": lambda: {} if parts.wallet is None else parts.wallet.status(),
                "replication": self._custody.durability.status,
                "repair": self._custody.repair_status,
                "letters": self._institution.letters_kept,
                "evidence": lambda: self._evidence.seen,
                "voting": self._restart.status,
                "recovery": self._recovery.status,
                "backup": self._backups.status,
                "licences": self._licences.status,
                "witnesses": self._checkpoints.status,
                "applications": self._institution.jobs.status,
                "block_time": lambda: block_time_status(store.tip.time_ms, self._clock()),
                "rules": self._rule_watch.status,
                "rpc": lambda: self._rpc.status(),
                "log": lambda: {"dropped": log_state().dropped, "problem": log_state().problem},
                "failing": self._supervisor.status,
                "clock": self._freshness.status,
                "invitations": self._reception.status,
                "joining": self._on_the_way.status,
                "standing": self._whether_apart,
                "portal": shown_at(config),
            },
            clock_ms=self._clock,
            names=self._names,
            clock_ahead_ms=self._test_ahead_ms,
        )
        self._calls = InstitutionCalls(
            parts.key.public,
            None if parts.wallet is None else parts.wallet.identity,
            self._answer_sealed,
            self._peers,
            self._mesh.about_peer,
            lambda: parts.executor.context.validators.validators,
        )
        carrying = RelayService(
            config.carrying,
            wallet=parts.wallet,
            executor=parts.executor,
            rules=self._rules,
            ledger=self._submissions,
            clock_ms=self._clock,
        )
        rooms = SignalingService(
            own=None if parts.wallet is None else parts.wallet.identity,
            is_first=lambda: self._calls.is_first,
            chain_id=store.chain_id,
            state=lambda: store.state,
            kinds=lambda: [kind for one in self._rules().contracts for kind in one.rooms],
            clock=self._clock,
            relays=RelayServers(config.rooms, config.folder),
            rooms_max=config.rooms.rooms_max,
        )
        service = Service(
            genesis=parts.genesis,
            store=store,
            submissions=self._submissions,
            waiters=self._waiters,
            custody=self._custody,
            accountant=Accountant(store.chain_id, store, self._clock),
            desk=self._institution.oversight,
            patients=self._institution.patients,
            letters=self._institution.letters,
            calls=self._calls,
            carrying=carrying,
            rooms=rooms,
            status=status,
            own_records=self._institution.own_records,
            patient_data=self._institution.patient_data,
            patient_requests=self._institution.patient_requests,
            staff=self._institution.staff,
        )
        at_portal = portal_methods(self._clock)
        self._sealed_answers = (
            None
            if (wallet := parts.wallet) is None
            else EncryptedCallHandler(
                lambda: wallet.encryption,
                service,
                METHODS,
                metrics=self._metrics,
                on_broken=self._break,
                portal_methods=at_portal,
            )
        )
        backups = BackupStream(
            lambda: backup(parts.stores, parts.genesis, parts.key, self._clock()), self._break
        )
        routes = (
            *backups.routes,
            *self._backups.routes,
            *VaultStreams(self._custody.vault, self._break, self._vault_room).routes,
            *ReleasedFiles(service.release_file, self._custody.vault, self._break).routes,
            *DocumentRoutes(store, self._break).routes,
            *CheckpointRoutes(self._checkpoints.archive, store).routes,
            *Pages(
                parts.genesis, endpoint=partial(gateway_address.read, config.data_dir, config.gateway.url)
            ).routes,
        )
        self._rpc = RpcServer(
            service, config.rpc, parts.token, metrics=self._metrics, on_broken=self._break, streams=routes
        )
        self._portal = portal_listener(service, config.rpc, at_portal, routes, self._metrics, self._break)
        self._metrics.at(store.tip.height)
        self._metrics.watch(self._mesh.metrics, lambda: self._driver.view_changes)
        self._metrics.syncing(self._snapshots.status)
        self._metrics.disks(lambda: self._housekeeper.usage)
        self._metrics.ending(lambda: self._ending.soon, self._ending.left_s)
        self._metrics.checking(self._checker)
        self._metrics.rules(self._rule_watch)
        self._metrics.beside(lambda: len(status.failing()), lambda: log_state().dropped)
        self._metrics.backups(self._backups.ages_s, self._backups.lacks_target)
        self._metrics.sections(status.sections)
        self._metrics.clock(self._freshness.status)

    @property
    def another_key_from(self) -> int | None:
        """The height from which the ledger replaces this node's key with its pending key."""
        return self._key_watch.due_height

    async def _answer_sealed(self, sealed: bytes) -> bytes | None:
        """Answer an encrypted call to this node's institution."""
        return None if self._sealed_answers is None else await self._sealed_answers.answer(sealed)

    def _all_names(self) -> dict[bytes, str]:
        """Return the names of this node and its peers by key."""
        return {**self._names, self._parts.key.public: self._config.node.name}

    def _rules(self) -> Registry:
        """Return the currently active contracts."""
        store = self._parts.executor.store
        return plugins.rulebook().at(store.state, store.tip.time_ms)

    def _vault_room(self) -> int:
        """Return the vault's free space. An object store counts as unlimited, because it enforces its own limits."""
        free = shutil.disk_usage(self._config.data_dir).free
        return sys.maxsize if self._custody.vault.remote else free

    async def run(self, stop: asyncio.Event) -> Config:
        """Start everything; run until `stop`, or until a new start is due. Returns the configuration with its ports."""
        await self._mesh.start()
        try:
            rpc_port = await self._rpc.start()
            if self._portal is not None:
                await self._portal.start()
            await asyncio.to_thread(write_ports, self._config, {"p2p": self._mesh.port, "rpc": rpc_port})
            _log.info(
                "node.started",
                node=self._parts.key.public.hex(),
                height=self._parts.executor.store.tip.height,
                p2p=self._mesh.port,
                rpc=rpc_port,
            )
            if self._parts.test_clock is not None:
                _log.warning("node.test_clock", ahead_ms=self._parts.test_clock.ahead_ms)
            await self._run_tasks(stop)
            return with_ports(self._config, self._mesh.port, rpc_port)
        finally:
            self._snapshots.close()
            self._waiters.close("rpc.shutting_down")
            await asyncio.gather(*(one.stop() for one in (self._rpc, self._portal) if one is not None))
            await self._mesh.stop()

    async def _run_tasks(self, stop: asyncio.Event) -> None:
        agreement: dict[str, Callable[[], Awaitable[None]]] = {
            "driver": self._driver.run,
            "synchroniser": self._synchroniser.run,
            "mesh": self._mesh.run,
            "restart": self._restart.run,
            "freshness": self._freshness.run,
            "tick": self._tick,
            "broken": self._until_broken,
        }
        keep = self._supervisor.keep
        restarts = [
            asyncio.create_task(keep("snapshots", self._snapshots.run, halts=True, ends=True)),
            asyncio.create_task(keep("node's key", self._key_watch.run, ends=True)),
            asyncio.create_task(keep("recovery", self._coordinator.run, halts=True, ends=True)),
        ]
        tasks = [
            *restarts,
            *(asyncio.create_task(_for_agreement(run), name=name) for name, run in agreement.items()),
            # It scans the chain store for corruption, which must halt consensus.
            asyncio.create_task(keep("housekeeper", self._housekeeper.run, halts=True)),
            *(asyncio.create_task(keep(part, run)) for part, run in self._beside().items()),
            asyncio.create_task(stop.wait(), name="stop"),
        ]
        try:
            await asyncio.wait(tasks, return_when=asyncio.FIRST_COMPLETED)
        finally:
            self._parts.custody.vault.interrupt()
            for task in tasks:
                task.cancel()
            await asyncio.gather(*tasks, return_exceptions=True)
        # Check in list order, because tasks that wait on the driver do not know why it ended.
        for task in tasks:
            if not task.cancelled() and (failed := task.exception()) is not None:
                error = sole_error(failed)
                if isinstance(error, Contradicted):
                    note_contradiction(self._config, str(error))
                _log.critical("node.halted", reason=str(error), height=self._parts.executor.store.tip.height)
                raise error
        if not stop.is_set() and all(one.cancelled() for one in restarts):
            raise InvariantBroken("a task of the node stopped unexpectedly")

    def _beside(self) -> dict[str, Callable[[], Awaitable[None]]]:
        """Return the supervised tasks that run outside consensus."""
        parts: dict[str, _Part | None] = {
            "institution's wallet": self._parts.wallet,
            "expiry watch": self._ending,
            "licence watch": self._licences,
            "checker": self._checker,
            "rule watch": self._rule_watch,
            "evidence reporter": self._reporter,
            "joining": self._joining,
            "invitation handler": self._reception,
            "admission poller": self._on_the_way,
            "recovery requests": self._recovery,
            "checkpoint publisher": self._checkpoints if self._checkpoints.is_enabled else None,
        }
        beside: dict[str, Callable[[], Awaitable[None]]] = {
            name: part.run for name, part in parts.items() if part is not None
        }
        beside |= self._institution.parts()
        beside["backup journal"] = self._backups.ship_journal
        beside["erasures after a restore"] = partial(
            self._backups.finish_restore, lambda: self._custody.current, self._reapply_erasures
        )
        beside["backup status"] = self._backups.watch_status
        beside["member names"] = self._read_names
        beside["call forwarding"] = self._calls.run
        beside["status history"] = partial(
            self._status.keep_history, HistoryFile(self._config.data_dir / HISTORY_FILE)
        )
        beside["event loop monitor"] = self._sample_lag
        if self._reloads is not None:
            beside["configuration reload"] = partial(self._reloads.run, self._reload)
        return beside

    def _reapply_erasures(self) -> None:
        from consilium.node.app.erasures import reapply_erasures  # It imports the database's libraries.

        database, wallet = self._institution.database, self._parts.wallet
        if database is not None and wallet is not None:
            reapply_erasures(database(), self._parts.executor.store, wallet.identity)

    async def _read_names(self) -> None:
        """Periodically read from state the names of members that are not in the configuration."""
        while True:
            self._know_names(await self._voted_names())
            await asyncio.sleep(NAMES_EVERY_S)

    async def _voted_names(self) -> dict[bytes, str]:
        executor = self._parts.executor
        known = await asyncio.to_thread(members, executor, self._config.p2p.peers)
        others = known.keys() - {self._parts.key.public}
        if all(self._names.get(key) for key in others):
            return {}  # This is the usual case, and avoids scanning the whole state.
        return dict(await search(executor.store, lambda rows: voted_ever(rows).items()))

    def _know_names(self, voted: Mapping[bytes, str] | None = None) -> None:
        """Update node names, following key rotations. Configured names take precedence over names from votes."""
        state = self._parts.executor.store.state
        self._names.update({key: name for key, name in (voted or {}).items() if not self._names.get(key)})
        self._names.update({newest_key(state, key): name for key, name in self._names.items()})
        register_log_names({**self._names, self._parts.key.public: self._config.node.name})

    async def _reload(self, fresh: Config) -> None:
        """Apply the reloadable settings (`reloading.NODE`) of a new configuration."""
        self._config = msgspec.structs.replace(self._config, rpc=fresh.rpc)
        self._take_peers(fresh)
        await self._rpc.take(fresh.rpc)
        if self._portal is not None:
            await self._portal.take(fresh.rpc)

    def _take_peers(self, fresh: Config) -> None:
        """Apply the peer addresses and names of a new configuration."""
        p2p = msgspec.structs.replace(self._config.p2p, peers=fresh.p2p.peers)
        self._config = msgspec.structs.replace(self._config, p2p=p2p)
        self._names.update({bytes(one.key): one.name for one in fresh.p2p.peers})
        self._know_names()
        self._admit_members()

    def _admit_members(self) -> None:
        executor = self._parts.executor
        known = members(executor, self._config.p2p.peers)
        self._mesh.set_members(self._parting.admitted(known, executor.store.state, self._loop.time()))

    async def _read_peers(self) -> Config:
        """Reload the peer addresses from the configuration file."""
        fresh = await asyncio.to_thread(load_config, self._config.folder / CONFIG_FILE)
        self._take_peers(fresh)
        return fresh

    # Incoming messages, commits and time

    async def _receive(self, peer: bytes, kind: int, body: bytes) -> None:
        """Dispatch a message from the mesh. Raises PeerFault or Refused if the peer is at fault."""
        if kind in FRESHNESS_KINDS:
            await self._freshness.handle(peer, kind, body)
        elif kind in RESTART_KINDS:
            if kind == Kind.STATUS and self._freshness.take_status(peer, body):
                return
            with own_threads(AGREEMENT):
                await self._restart.handle(peer, kind, body)
        elif kind in RECOVERY_KINDS:
            with own_threads(AGREEMENT):
                await self._coordinator.handle(peer, kind, body)
        elif kind in ENVELOPE_KINDS:
            with self._supervisor.apart("envelope serving", MEANT_FOR_PEERS):
                await self._custody.handle(peer, kind, body)
        elif kind in LETTER_KINDS:
            with self._supervisor.apart("private data requests from peers", MEANT_FOR_PEERS):
                self._institution.letters.handle(peer, kind, body)
        elif kind in CALL_KINDS:
            with self._supervisor.apart("calls from peers", MEANT_FOR_PEERS):
                self._calls.handle(peer, kind, body)
        elif kind in SNAPSHOT_KINDS:
            with self._supervisor.apart("snapshot serving", MEANT_FOR_PEERS), own_threads("snapshots"):
                await self._snapshots.handle(peer, kind, body)
        else:
            if kind == Kind.TIP:
                self._custody.tip_claimed(peer, codec.decode(body, Tip, LIMITS[Kind.TIP]).height)
            with own_threads(AGREEMENT):
                await self._router.handle(peer, kind, body)

    def _break(self, broken: InvariantBroken) -> None:
        """Handle a fault raised while serving a request. Only an inconsistency halts the node."""
        if not is_contradiction(broken):
            self._supervisor.failed("chain reads", broken)
        elif not self._broken.done():
            self._broken.set_exception(broken)

    async def _until_broken(self) -> None:
        await self._broken

    def _test_ahead_ms(self) -> int:
        """How far a test network's clock is ahead of this machine's."""
        return 0 if self._parts.test_clock is None else self._parts.test_clock.ahead_ms

    def _now(self) -> Now:
        return Now(int(self._loop.time() * 1000), self._clock())

    def _committed(self, commit: Commit) -> None:
        """Notify the node's components of a committed block."""
        apart = partial(self._supervisor.apart, passes=(InvariantBroken,))
        with apart("commit notification"):
            self._submissions.committed(commit)
        if may_change_members(commit):
            self._admit_members()
            self._know_names(voted_now(commit.outcome.events, self._parts.executor.store.state))
            self._key_watch.members_changed()
            self._standing.look()
            if self._joining is not None:
                self._joining.members_changed()
        with apart("snapshot creation"):
            self._snapshots.committed(commit)
        self._broadcasts.committed()
        with apart("metrics"):
            self._count(commit)

    def _count(self, commit: Commit) -> None:
        self._freshness.committed()
        metrics = self._metrics
        executed = len(commit.outcome.transactions)
        metrics.committed(commit.block.height, {"executed": executed, "skipped": len(commit.outcome.skipped)})
        metrics.executed(commit.execute_s)
        metrics.emergencies.committed(commit.outcome.events)
        metrics.synced("chain", commit.store_s)
        metrics.view(0)

    async def _tick(self) -> None:
        while True:
            await asyncio.sleep(TICK_S)
            self._driver.tick()
            self._broadcasts.say_tip()
            if self._parting.is_due(self._loop.time()):
                self._admit_members()
            with self._supervisor.apart("metrics"):
                self._quorum_watch.look()
                self._twin_watch.look(self._mesh.displaced, len(self._mesh.peers()))
                self._metrics.peers(len(self._mesh.connected()))
                self._metrics.mempool(self._mempool.transaction_count, self._mempool.bytes_held)
                self._metrics.view(attempt(self._replica.view))

    async def _sample_lag(self) -> None:
        while True:
            start_s = self._loop.time()
            await asyncio.sleep(LAG_SAMPLE_S)
            self._metrics.loop_lag(max(0.0, self._loop.time() - start_s - LAG_SAMPLE_S))
