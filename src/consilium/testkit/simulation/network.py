"""The simulated institutions, each with a node, a gateway, a database and a folder."""

from __future__ import annotations

import asyncio
import json
import traceback
from collections.abc import Callable, Coroutine, Iterable, Iterator
from contextlib import AsyncExitStack, contextmanager
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from random import Random
from typing import Any, Final
from unittest.mock import patch

from aiohttp import ClientSession

from consilium.client.rpc import RpcClient
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.editor import change_config
from consilium.config.institution_wallet import InstitutionWallet
from consilium.config.layout import CONFIG_FILE
from consilium.config.loader import Config
from consilium.config.reload import ENDPOINT, ConfigReloader
from consilium.config.simulated_clock import reach
from consilium.contracts.kernel.switches import POWERS_VERSION_MIN
from consilium.contracts.people import choices
from consilium.contracts.registry import SHARED
from consilium.gateway.app.endpoint_process import run_endpoint
from consilium.gateway.app.sidecar import SidecarConfig
from consilium.ledger.errors import Refused, StoreFailed
from consilium.node.app.wiring import run_node
from consilium.node.membership.genesis import ceremony
from consilium.runtime.clock import wall_ms
from consilium.runtime.retry import Retry
from consilium.testkit.cluster.folder import NodeFolder, cluster_genesis, create_cluster
from consilium.testkit.simulation.commands import run_command
from consilium.testkit.simulation.declarations import DRAINED, Violation
from consilium.testkit.simulation.disks import Disk, Space
from consilium.testkit.simulation.facts import wait_for_rivals
from consilium.testkit.simulation.loop import Process, simulated_loop
from consilium.testkit.simulation.mesh import Switch
from consilium.testkit.simulation.replacements import SETTINGS
from consilium.testkit.simulation.transport import HOST

NAMES: Final = ("North", "South", "East", "West")
"""The institutions in the order of their nodes. East and West issue credentials, and West is the authority."""
NEWCOMER: Final = "Central"
"""The institution that may join later."""
NEWEST_PROTOCOL: Final = max(SHARED)
FIRST_PORT: Final = 7_000
GATEWAY_PORT: Final = 8_000
MLLP_PORT: Final = 2_575
RECORD_NUMBERS: Final = "https://{}.example/mrn"
START_POLL: Final = Retry(first_s=0.01, max_s=0.2, within_s=120.0)
SETTLE_POLL: Final = Retry(first_s=0.01, max_s=0.5, within_s=120.0)
HEALTH_POLL: Final = Retry(first_s=0.1, max_s=2.0, within_s=300.0)
MEMPOOL_WAIT_S: Final = 120.0
"""How long healing waits for timed-out transactions, which could otherwise take effect after a later step.

A batch whose author has restarted can stay in a peer's mempool until it expires, so a longer wait is no failure.
"""
FAULT_PAUSE_S: Final = 0.2
CATCH_UP_S: Final = 1.5
"""A node that has started serves no records until its peers have announced their heights, once a second."""
RELOAD_S: Final = 5
"""The time in which nodes and gateways notice a new wallet, or a change of the validators."""
JUMP_TIMEOUT_S: Final = 300.0


@dataclass(frozen=True, slots=True)
class _NodeAddress:
    url: str
    token: str

    def client(self) -> RpcClient:
        return RpcClient(self.url, self.token)


class Institution:
    """One member. `rpc` has its node's token, and `public_rpc` has none."""

    def __init__(self, network: Network, folder: NodeFolder, rng: Random) -> None:
        self._network = network
        self._node_folder = folder
        self.index, self.name, self.folder = folder.index, (*NAMES, NEWCOMER)[folder.index], folder.path
        self.wallet = folder.institution()
        self.identity = self.wallet.identity
        self.disk = Disk(rng)
        self.database_space = Space()
        self.node: Process | None = None
        self.gateway: Process | None = None
        self.has_left = False
        self.rpc_port = FIRST_PORT + 2 * self.index + 1
        self.gateway_port, self.mllp_port = GATEWAY_PORT + self.index, MLLP_PORT + self.index
        self.gateway_url = f"http://localhost:{self.gateway_port}"
        self.record_numbers = RECORD_NUMBERS.format(self.name.lower())
        self._address = _NodeAddress(f"http://{HOST}:{self.rpc_port}", folder.token())
        self.rpc, self.public_rpc = self._address.client(), RpcClient(self._address.url)
        self.configure({"gateway.port": str(self.gateway_port), "gateway.mllp_port": str(self.mllp_port)})

    @property
    def session(self) -> Session:
        """A session with the institution's wallet and the node's token."""
        return Session(self.rpc, self._network.genesis, self.wallet, clock_ms=wall_ms)

    @property
    def has_node(self) -> bool:
        """Whether the node is running."""
        return self.node is not None and self.node.is_running

    @property
    def has_gateway(self) -> bool:
        """Whether the gateway is running."""
        return self.gateway is not None and self.gateway.is_running

    @property
    def has_full_disk(self) -> bool:
        """Whether the disk of the node or of the database is full or about to fill up."""
        return (
            self.disk.space.remaining_writes is not None or self.database_space.remaining_writes is not None
        )

    def config(self) -> Config:
        """Load the configuration from the institution's folder."""
        return self._node_folder.config()

    def configure(self, changes: dict[str, Any]) -> None:
        """Change settings such as `gateway.deny_unassigned`. A process reads them when it starts."""
        change_config(self.folder / CONFIG_FILE, changes, {})

    def reload_wallet(self) -> None:
        """Open the institution's wallet again after a command has changed it."""
        self.wallet = self._node_folder.institution()

    async def command(self, *words: str) -> Any:
        """Run `consilium WORDS --node FOLDER --json`, and return its output."""
        return await run_command([*words, "--node", str(self.folder)])

    async def connect(self, stack: AsyncExitStack) -> None:
        """Open the RPC clients. Closing `stack` closes them, and ends the processes."""
        await stack.enter_async_context(self.rpc)
        await stack.enter_async_context(self.public_rpc)
        stack.push_async_callback(self.kill)

    async def start_node(self) -> None:
        """Start the node, and wait until it listens."""
        config, mesh = self.config(), self._network.switch.mesh_type(self.index)
        self.node = self._start("node", lambda stop: run_node(config, stop, self.disk.open, mesh))
        await self._wait_for_port(self.node, self.rpc_port)

    async def start_gateway(self) -> None:
        """Start the gateway unless it is running, and wait until it listens. A story starts only those that it uses."""
        if self.has_gateway:
            return
        config, network = self.config(), self._network
        names = {member.identity: member.name for member in network.institutions.values()}
        sidecar = SidecarConfig(
            config, network.genesis, InstitutionWallet.of(config), self._address, (), (), names
        )

        async def main(stop: asyncio.Event) -> None:
            await run_endpoint(sidecar, None, lambda fields: None, stop, ConfigReloader(config, ENDPOINT))

        self.gateway = self._start("gateway", main)
        await self._wait_for_port(self.gateway, self.gateway_port)

    async def restart_gateway(self) -> None:
        """Stop the gateway in good order, and start it again. This is no fault, so no answer may change."""
        if self.gateway is not None:
            await self.gateway.stop()
        await self.start_gateway()

    async def stop(self) -> None:
        """Stop the gateway and then the node in good order."""
        for process in (self.gateway, self.node):
            if process is not None:
                await process.stop()

    async def kill(self) -> None:
        """Kill the node and the gateway at the same moment, as a power failure does."""
        await asyncio.gather(
            *(process.kill() for process in (self.gateway, self.node) if process is not None)
        )

    def _start(self, kind: str, main: Callable[[asyncio.Event], Coroutine[Any, Any, None]]) -> Process:
        process = Process(f"{self.name}'s {kind}", main)
        process.main.add_done_callback(partial(self._report_exit, process))
        return process

    def _report_exit(self, process: Process, task: asyncio.Task[None]) -> None:
        if not task.cancelled() and (error := task.exception()) is not None and not process.is_killed:
            code = error.code if isinstance(error, Refused | StoreFailed) else ""
            if code == "store.full" and self.disk.failed_stores:
                return
            self._network.on_error(f"{process.name} exited:\n{''.join(traceback.format_exception(error))}")

    @staticmethod
    async def _wait_for_port(process: Process, port: int) -> None:
        async for _ in START_POLL.schedule():
            if port in simulated_loop().ports:
                return
            if not process.is_running:
                break
        raise RuntimeError(f"{process.name} did not start")


class Network:
    """Four institutions in a new folder. `on_error` receives a description of each unexpected failure.

    `sharing` is the founders' default for sharing, which needs protocol version 10.
    """

    def __init__(
        self,
        folder: Path,
        rng: Random,
        on_error: Callable[[str], None],
        protocol: int,
        http: ClientSession,
        sharing: choices.Default | None = None,
    ) -> None:
        self.folder = folder
        self.http = http
        self.on_error = on_error
        ports = range(FIRST_PORT, FIRST_PORT + 2 * len(NAMES))
        self.protocol = protocol
        self.is_healing = self.has_starting_node = False
        self.needs_traffic_check = False
        self.isolated_member = ""
        """The only member that is cut off, if every record had its copies when that happened."""
        self.events: set[str] = set()
        """Labels for the report, such as `after a restore`."""
        with patch.object(ceremony, "SHARED", range(protocol + 1)):
            nodes = create_cluster(
                folder / "cluster", len(NAMES), settings=SETTINGS, ports=ports, names=NAMES, sharing=sharing
            )
        self.genesis = cluster_genesis(folder / "cluster")
        self.switch = Switch(len(NAMES) + 1, rng, on_error)
        self.institutions = {NAMES[node.index]: Institution(self, node, rng) for node in nodes}

    @property
    def is_on_old_protocol(self) -> bool:
        """Whether the protocol still lacks offline keys, operators and the limits on one member's powers."""
        return self.protocol < POWERS_VERSION_MIN

    @property
    def members(self) -> list[Institution]:
        """The institutions that have not left."""
        return [institution for institution in self.institutions.values() if not institution.has_left]

    @property
    def faults(self) -> list[str]:
        """The kinds of fault that are in effect."""
        conditions = {
            "partition": bool(self.switch.links.cut),
            "full disk": any(member.has_full_disk for member in self.members),
            "node starting": self.has_starting_node,
            "node down": not all(member.has_node for member in self.members),
            "gateway down": any(member.gateway and not member.has_gateway for member in self.members),
        }
        return [name for name, is_active in conditions.items() if is_active]

    def session(self, institution: Institution, wallet: Wallet, sender: bytes | None = None) -> Session:
        """Return a session at an institution's node that does not have the node's token."""
        return Session(institution.public_rpc, self.genesis, wallet, clock_ms=wall_ms, sender=sender)

    async def start(self, stack: AsyncExitStack) -> None:
        """Start the nodes. Closing `stack` ends every process."""
        for institution in self.members:
            await institution.connect(stack)
        await self.heal()

    async def add_newcomer(self, folder: Path, stack: AsyncExitStack) -> Institution:
        """Make the node in a folder the fifth member. `heal` starts it."""
        newcomer = Institution(self, NodeFolder(len(NAMES), folder), self.switch.rng)
        for section, settings in SETTINGS.items():
            newcomer.configure({f"{section}.{key}": json.dumps(value) for key, value in settings.items()})
        self.institutions[NEWCOMER] = newcomer
        await newcomer.connect(stack)
        return newcomer

    @contextmanager
    def expecting_progress(self) -> Iterator[None]:
        """Keep the runner from skipping time, which it does if a step waits during a fault."""
        self.is_healing = True
        try:
            yield
        finally:
            self.is_healing = False

    def partition(self, isolated: Iterable[Institution]) -> None:
        """Cut the links between some nodes and all others. Clients still reach every node."""
        self.isolated_member = ""
        indexes = {institution.index for institution in isolated}
        for inside in indexes:
            for outside in set(range(len(self.institutions))) - indexes:
                self.switch.links.change_link(inside, outside, 1)
                self.switch.links.change_link(outside, inside, 1)

    async def heal(self) -> None:
        """Restore all links, free all disks, start all stopped processes, and wait until all of them are healthy."""
        self.is_healing, self.isolated_member = True, ""
        self.switch.links.cut.clear()
        for member in self.members:
            member.disk.space.remaining_writes = member.database_space.remaining_writes = None
        for member in self.members:
            if member.node is not None and (member.disk.failed_stores or not member.has_node):
                await member.node.stop()
        stopped_members = [member for member in self.members if not member.has_node]
        await asyncio.gather(*(member.start_node() for member in stopped_members))
        if stopped_members or self.has_starting_node:
            await self.pause(CATCH_UP_S)
        self.has_starting_node = False
        find_problem = partial(self._health_problem, simulated_loop().time() + MEMPOOL_WAIT_S)
        if problem := await HEALTH_POLL.poll(find_problem, lambda problem: not problem):
            raise Violation(DRAINED, f"the nodes did not become healthy: {problem}")
        await asyncio.gather(
            *(member.start_gateway() for member in self.members if member.gateway is not None)
        )
        await self._wait_for_gateways()
        self.is_healing, self.needs_traffic_check = False, True

    async def settle(self) -> None:
        """Wait until every node has certified every committed transaction. During a fault, wait briefly instead."""
        if self.faults:
            await asyncio.sleep(0 if self.has_starting_node else FAULT_PAUSE_S)
        elif not await SETTLE_POLL.poll(self._is_level):
            raise TimeoutError(
                f"the nodes stay at the heights {[member.disk.height for member in self.members]}"
            )

    async def pause(self, seconds: float) -> None:
        """Let the processes' background work run for a while."""
        await simulated_loop().hurry(seconds)
        if seconds > RELOAD_S:
            await self._wait_for_gateways()

    async def jump(self, seconds: float) -> None:
        """Advance the clocks. If no fault is in effect, wait until every node has a block with the new time."""
        await wait_for_rivals()
        simulated_loop().jump(seconds)
        time_ms = wall_ms()
        await asyncio.sleep(FAULT_PAUSE_S)
        if not self.faults:
            async with asyncio.timeout(JUMP_TIMEOUT_S):
                await reach([member.session for member in self.members], time_ms)
            await self._wait_for_gateways()

    async def _is_level(self) -> bool:
        if self.faults:
            return True
        heights = {member.disk.height for member in self.members}
        return len(heights) == 1 and not (await self.members[0].rpc.block(heights.pop())).transactions

    async def _health_problem(self, mempool_deadline_s: float) -> str:
        for member in self.members:
            try:
                status = await member.rpc.status()
            except Refused as refusal:
                return f"{member.name}: {refusal.code}"
            if not status["healthy"]:
                return f"{member.name}: {status['reason']}"
            if status["mempool"]["transactions"] and simulated_loop().time() < mempool_deadline_s:
                return f"{member.name}: a transaction still waits in the mempool"
        return ""

    async def _wait_for_gateways(self) -> None:
        """Wait until every gateway is healthy, unless a fault begins.

        A partition or a jump can fail a gateway's check of the network. Until its next check, the gateway withholds
        other institutions' records.
        """
        if problem := await HEALTH_POLL.poll(self._gateway_problem, lambda problem: not problem):
            raise Violation(DRAINED, f"the gateways did not become healthy: {problem}")

    async def _gateway_problem(self) -> str:
        for member in self.members:
            if member.has_gateway and not self.faults:
                async with self.http.get(f"{member.gateway_url}/health") as response:
                    if not response.ok:
                        return f"{member.name}: {await response.text()}"
        return ""
