"""The node's composition root, which connects its parts, starts them and stops them.

`kernel` builds the parts that commit blocks, `listeners` builds the RPC servers, and `services` builds the rest.
"""

from __future__ import annotations

import asyncio
from contextlib import ExitStack
from functools import partial
from typing import Any, Final

import msgspec
import structlog

from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config, load_config, with_ports, write_ports
from consilium.config.node_key_file import encrypt_if_configured
from consilium.config.reload import ConfigReloader
from consilium.config.sections import HISTORY_FILE
from consilium.config.strict import require_safe_node
from consilium.ledger.errors import InvariantBroken
from consilium.node.app.dispatch import build_mesh, dispatch
from consilium.node.app.kernel import Kernel
from consilium.node.app.listeners import build_listeners
from consilium.node.app.members import Members
from consilium.node.app.monitoring import (
    build_status,
    count_commit,
    register_metrics,
    sample_kernel,
    sample_loop_lag,
)
from consilium.node.app.services import Services
from consilium.node.app.startup import (
    NodeResources,
    open_parts,
)
from consilium.node.app.tasks import Tasks
from consilium.node.consensus.executor import Commit
from consilium.node.consensus.handover import HandoverCourier
from consilium.node.consensus.member_names import names_from_events
from consilium.node.consensus.membership import (
    may_change_members,
)
from consilium.node.membership.keys import node_key
from consilium.node.metrics.registry import Metrics
from consilium.node.rpc.history import HistoryFile
from consilium.node.stores.disk import OpenStores, open_stores
from consilium.node.stores.milestone import milestone_job
from consilium.p2p.mesh import Mesh
from consilium.runtime.failing_parts import FailingParts
from consilium.runtime.jobs import BackgroundJob, Service
from consilium.runtime.periodic import periodically

TICK_S: Final = 1.0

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
            await asyncio.to_thread(require_safe_node, config)
            resources = await asyncio.to_thread(open_parts, config, stores, stack)
            for key_path in (config.key_path, node_key.pending_key_path(config)):
                await asyncio.to_thread(encrypt_if_configured, config, resources.wallet, key_path)
            node = _Node(config, resources, mesh, reloads)
            config = await node.run(stop)
        if (height := node.key_switch_height) is not None:
            await asyncio.to_thread(node_key.begin, config, node.floor_for_next_key(height))
        if stop.is_set():
            return


class _Node:
    """The parts of one node, built in dependency order.

    Lower parts call higher ones through this class's methods. None is called before `run`, when all parts exist.
    """

    def __init__(
        self, config: Config, resources: NodeResources, mesh_type: type[Mesh], reloads: ConfigReloader | None
    ) -> None:
        self._config = config
        self._resources = resources
        self._reloads = reloads
        self._failing_parts = FailingParts()
        self._tasks = Tasks(config, resources, self._failing_parts)
        self._metrics = metrics = Metrics()
        self._members = members = Members(config, resources)
        mesh = build_mesh(mesh_type, config, resources, members, self._receive)
        self._kernel = kernel = Kernel(
            config,
            resources,
            mesh,
            members,
            metrics,
            on_commit=self._on_commit,
            on_broken=self._tasks.on_broken,
        )
        self._services = services = Services(
            resources,
            kernel,
            members,
            metrics,
            current_config=lambda: self._config,
            reload_peers=self._reload_peers,
            answer_call=self._answer_call,
        )
        self._status = build_status(
            config,
            resources,
            kernel,
            services,
            members,
            self._failing_parts,
            self._rpc_status,
            self._tasks.status,
        )
        self._listeners = build_listeners(
            config, resources, kernel, services, self._status, metrics, self._tasks.on_broken
        )
        register_metrics(metrics, kernel, services, self._status)

    @property
    def key_switch_height(self) -> int | None:
        """The height from which the ledger replaces this node's key with its pending key."""
        return self._services.key_watch.due_height

    def floor_for_next_key(self, first_height: int) -> int | None:
        """Return the height from which the pending key may vote, or None if its vote log must count as lost."""
        return self._kernel.restart.floor_for_next_key(first_height)

    async def run(self, stop: asyncio.Event) -> Config:
        """Run until `stop` is set or the node must restart. Return the configuration with the ports that it used."""
        mesh, rpc, portal = self._kernel.mesh, self._listeners.rpc, self._listeners.portal
        await mesh.start()
        try:
            rpc_port = await rpc.start()
            if portal is not None:
                await portal.start()
            await asyncio.to_thread(write_ports, self._config, {"p2p": mesh.port, "rpc": rpc_port})
            _log.info(
                "node.started",
                node=self._resources.key.public.hex(),
                height=self._resources.executor.store.tip.height,
                p2p=mesh.port,
                rpc=rpc_port,
            )
            if self._resources.test_clock is not None:
                _log.warning("node.test_clock", ahead_ms=self._resources.test_clock.ahead_ms)
            await self._tasks.run(self._kernel, self._services, self._tick, self._jobs(), stop)
            # Backups may have been set up since the start, and a restart without them would stop the journal.
            config = msgspec.structs.replace(self._config, backup=self._services.backups.settings)
            return with_ports(config, mesh.port, rpc_port)
        finally:
            self._kernel.snapshots.close()
            self._kernel.waiters.close("rpc.shutting_down")
            await asyncio.gather(*(listener.stop() for listener in (rpc, portal) if listener is not None))
            await mesh.stop()

    def _jobs(self) -> list[BackgroundJob]:
        """Declare the jobs that run outside consensus."""
        kernel, executor = self._kernel, self._resources.executor
        jobs = [
            *self._services.jobs(),
            self._status.history_job(HistoryFile(self._config.data_dir / HISTORY_FILE)),
            milestone_job(self._config.folder, executor),
            Service("handovers", HandoverCourier(executor, kernel.mesh, kernel.forks).run),
            Service("event loop monitor", partial(sample_loop_lag, self._metrics)),
        ]
        if self._reloads is not None:
            jobs.append(Service("configuration reload", partial(self._reloads.run, self._reload)))
        return jobs

    # Calls from lower parts to higher ones

    async def _receive(self, peer: bytes, kind: int, body: bytes) -> None:
        await dispatch(self._kernel, self._services, self._failing_parts, peer, kind, body)

    async def _answer_call(self, encrypted_call: bytes) -> bytes | None:
        handler = self._listeners.encrypted_calls
        return None if handler is None else await handler.answer(encrypted_call)

    def _rpc_status(self) -> Any:
        return self._listeners.rpc.status()

    def _on_commit(self, commit: Commit) -> None:
        """Notify the node's parts of a committed block."""
        kernel, services = self._kernel, self._services
        isolate = partial(self._failing_parts.isolate, propagated=(InvariantBroken,))
        with isolate("commit notification"):
            kernel.submissions.committed(commit)
        if may_change_members(commit):
            self._members.admit(kernel.mesh)
            self._members.update_names(
                names_from_events(commit.outcome.events, self._resources.executor.store.state)
            )
            services.key_watch.members_changed()
            services.validator_status.refresh()
            if kernel.joining is not None:
                kernel.joining.members_changed()
        with isolate("snapshot creation"):
            kernel.snapshots.committed(commit)
        kernel.broadcasts.committed()
        with isolate("metrics"):
            kernel.freshness.committed()
            count_commit(self._metrics, commit)

    async def _tick(self) -> None:
        async def tick() -> None:
            self._kernel.driver.tick()
            self._kernel.broadcasts.announce_tip()
            self._members.expire_replaced_keys(self._kernel.mesh)
            with self._failing_parts.isolate("metrics"):
                sample_kernel(self._metrics, self._kernel, self._services)

        await periodically(TICK_S, tick, wait_first=True)

    # Configuration reloads

    async def _reload(self, new_config: Config) -> None:
        """Apply the reloadable settings (`reloading.NODE`) of a new configuration."""
        self._config = msgspec.structs.replace(self._config, rpc=new_config.rpc)
        self._apply_peers(new_config)
        await self._listeners.rpc.take(new_config.rpc)
        if self._listeners.portal is not None:
            await self._listeners.portal.take(new_config.rpc)

    async def _reload_peers(self) -> Config:
        """Reload the peer addresses from the configuration file."""
        new_config = await asyncio.to_thread(load_config, self._config.folder / CONFIG_FILE)
        self._apply_peers(new_config)
        return new_config

    def _apply_peers(self, new_config: Config) -> None:
        p2p = msgspec.structs.replace(self._config.p2p, peers=new_config.p2p.peers)
        self._config = msgspec.structs.replace(self._config, p2p=p2p)
        self._members.configure(new_config.p2p.peers)
        self._members.admit(self._kernel.mesh)
