"""A real cluster for integration tests, with real processes, TLS, consensus and disks.

    async with LocalCluster(nodes=4) as cluster:
        session = cluster.session(0, cluster.institution(0))
        await cluster.kill(2)
        await cluster.commit(0)
        await cluster.restart(2)
        await cluster.wait_height(await cluster.height(0), nodes=[2])

On exit, the cluster stops its nodes and kills any that remain. If the test process is killed, the nodes exit when
their standard input closes. A node that exits unexpectedly fails the test at the end.
"""

from __future__ import annotations

import asyncio
import contextlib
import shutil
import signal
import subprocess
import tempfile
from collections.abc import Callable, Iterable, Mapping, Sequence
from datetime import timedelta
from pathlib import Path
from types import TracebackType
from typing import Any, Final

from consilium.client.operations.records import records
from consilium.client.rpc import Committed, RpcClient
from consilium.client.rpc.local_client import LocalClient
from consilium.client.rpc.loopback import is_loopback
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.config.addresses import own_tls
from consilium.config.simulated_clock import CLOCK_FILE, clock_environment, on_loopback, reach
from consilium.contracts.people import choices
from consilium.ledger.errors import Refused
from consilium.ledger.genesis import Genesis
from consilium.node.membership.genesis import terms
from consilium.node.membership.genesis.ceremony import NodeEndpoints
from consilium.runtime.clock import ForwardClock, stopwatch_s, wall_ms
from consilium.runtime.net.ports import Reservation
from consilium.runtime.retry import Retry
from consilium.testkit.cluster import folder as cluster, processes, readiness
from consilium.testkit.cluster.folder import START_TIMEOUT_S, NodeFolder
from consilium.testkit.cluster.links import Network, dial_through
from consilium.testkit.cluster.observers import add_observers
from consilium.testkit.cluster.processes import Child

WAIT_TIMEOUT_S: Final = 30.0
END_TIMEOUT_S: Final = 10.0
HEIGHT_POLL: Final = Retry(first_s=0.05, max_s=0.2)
"""Heights are polled, because the nodes are separate processes."""


class LocalCluster:
    """An async context manager that runs a network of node processes.

    The last institution is an authority, and the last two issue credentials.

    Args:
        folder: A new or empty folder. It is deleted at the end unless `keep` is true.
        cuttable: Route peer traffic through proxies on this event loop, for `cut_off` and `partition`.
        settings: Extra configuration keys for every node, by section. `custodian.repair` is off unless it is set.
        program: Returns the command that runs a node, such as a Byzantine validator or a node in a network
            namespace.
        waits_for: Returns whether to wait for a node's health. Other nodes start first and only have to respond.
        places: The addresses and settings of each node, if they are not on loopback.
        decided: Network settings (`contracts.kernel.settings`), by name.
        sharing: `opt-in` or `opt-out`, with every institution as a provider. None leaves it to a vote.
        names: The institutions' names.
        observers: The number of observers to create. `join_observer` starts them.
        prepare: Called to change the folders before any node starts.
        begins_ms: The genesis time in Unix milliseconds. The default is now.
    """

    def __init__(
        self,
        nodes: int = 4,
        folder: Path | None = None,
        *,
        keep: bool = False,
        cuttable: bool = False,
        settings: Mapping[str, Mapping[str, Any]] | None = None,
        program: Callable[[NodeFolder], Sequence[str]] = lambda node: processes.PROGRAM,
        waits_for: Callable[[NodeFolder], bool] = lambda node: True,
        places: Sequence[NodeEndpoints] | None = None,
        decided: Mapping[str, Any] = terms.NO_CHANGES,
        sharing: choices.Default | None = None,
        names: Sequence[str] = (),
        observers: int = 0,
        observer_settings: Mapping[str, Mapping[str, Any]] | None = None,
        prepare: Callable[[LocalCluster], None] = lambda cluster: None,
        begins_ms: int | None = None,
    ) -> None:
        if places is not None and (cuttable or settings or len(places) != nodes):
            raise ValueError(
                "places needs one entry for each node, and cannot be combined with cuttable or settings"
            )
        self.size = nodes
        self.clients: list[RpcClient] = []
        """One RPC client for each node, with that node's token."""
        self.nodes: list[NodeFolder] = []
        self.observers: list[NodeFolder] = []
        """The observers that `join_observer` has not started yet."""
        self._keep = keep
        self._cuttable = cuttable
        # A repair would change a test's custodians at an unpredictable moment, so a test must ask for it.
        custodian = {"repair": False, **(settings or {}).get("custodian", {})}
        self._settings = {**(settings or {}), "custodian": custodian}
        self._network_settings = decided
        self._sharing = sharing
        self._names = names
        self._program = program
        self._waits_for = waits_for
        self._endpoints = places
        self._temporary_folder = None if folder is not None else Path(tempfile.mkdtemp(prefix="consilium-"))
        self.folder = (
            folder
            if folder is not None
            else self._temporary_folder / "cluster"
            if self._temporary_folder
            else Path()
        )
        self._children: dict[int, Child] = {}
        self._paused: set[int] = set()
        self._groups: list[set[int]] | None = None
        """The groups of connected nodes during a partition."""
        self._exit_messages: dict[int, str] = {}
        self._observers = observers
        self._observer_settings = observer_settings
        self._prepare = prepare
        self._begins_ms = begins_ms
        self._reservation: Reservation | None = None
        self._network: Network | None = None
        self._genesis: Genesis | None = None
        self._clock: Callable[[], int] = wall_ms

    async def __aenter__(self) -> LocalCluster:
        try:
            port_count = 2 * self.size + 2 * self._observers
            self._reservation = Reservation(0 if self._endpoints else port_count)
            self.nodes = await asyncio.to_thread(
                cluster.create_cluster,
                self.folder,
                self.size,
                settings=self._settings,
                ports=self._reservation.ports,
                places=self._endpoints,
                decided=self._network_settings,
                sharing=self._sharing,
                begins_ms=self._begins_ms,
                names=self._names,
            )
            self._genesis = cluster.cluster_genesis(self.folder)
            self._clock = ForwardClock(self.folder / CLOCK_FILE, self._genesis.chain_id)
            ports = self._reservation.ports[2 * self.size :]
            self.observers = await asyncio.to_thread(
                add_observers, self.folder, self.nodes, ports, self._observer_settings
            )
            await asyncio.to_thread(self._prepare, self)
            if self._cuttable:
                await self._link(self._reservation.ports[::2])
            self._reservation.yield_to_nodes()
            for is_awaited in (False, True):
                starting_nodes = [node for node in self.nodes if self._waits_for(node) is is_awaited]
                for node in starting_nodes:
                    self._start(node)
                await self._wait_all_healthy(starting_nodes)
            for node in self.nodes:
                self.clients.append(await self._client(node))
            await self._wait_connected([node.index for node in self.nodes if self._waits_for(node)])
        except BaseException as error:
            await self._end(error)
            raise
        return self

    async def __aexit__(
        self, _kind: type[BaseException] | None, error: BaseException | None, _trace: TracebackType | None
    ) -> None:
        await self._end(error)

    @property
    def genesis(self) -> Genesis:
        """The network's genesis document."""
        if self._genesis is None:
            raise RuntimeError(
                "LocalCluster is an async context manager: `async with LocalCluster() as cluster`"
            )
        return self._genesis

    @property
    def genesis_path(self) -> Path:
        """The genesis document's file, for offline verification."""
        return self.folder / cluster.GENESIS_FILE

    def institution(self, index: int) -> Wallet:
        """Return the wallet of the institution that runs a node."""
        return self.nodes[index].institution()

    def session(self, index: int, wallet: Wallet | None = None) -> Session:
        """Return a session with a node, by default with the wallet of that node's institution."""
        return Session(
            self.clients[index], self.genesis, wallet or self.institution(index), clock_ms=self._clock
        )

    def log(self, index: int, lines: int = processes.LOG_TAIL_LINES) -> str:
        """Return the last lines that a node logged."""
        return processes.log_tail(self.nodes[index].path, lines)

    def pid(self, index: int) -> int | None:
        """Return a node's process ID, or None if it is not running."""
        child = self._children.get(index)
        return child.process.pid if child is not None and child.process.poll() is None else None

    # --- Faults and restarts ------------------------------------------------------------------------------------------

    async def kill(self, index: int) -> None:
        """Kill a node with SIGKILL. Data that it has passed to the operating system is kept."""
        child = self._children.pop(index)
        self._paused.discard(index)
        self._note_death(index, child)
        child.mark.send(signal.SIGKILL)
        await asyncio.to_thread(child.wait, END_TIMEOUT_S)
        processes.forget(self.nodes[index].path)

    async def stop_node(self, index: int) -> None:
        """Stop a node with SIGTERM and wait for it to exit. Raises TimeoutError if it does not."""
        child = self._children.pop(index)
        await self.resume(index)
        self._note_death(index, child)
        child.mark.send(signal.SIGTERM)
        try:
            await asyncio.to_thread(child.wait, END_TIMEOUT_S)
        except subprocess.TimeoutExpired:
            self._children[index] = child
            raise TimeoutError(f"node-{index} did not stop within {END_TIMEOUT_S:g} s") from None
        processes.forget(self.nodes[index].path)

    async def pause(self, index: int) -> None:
        """Freeze a node (SIGSTOP): it holds its connections and answers nothing."""
        self._children[index].mark.send(signal.SIGSTOP)
        self._paused.add(index)

    async def resume(self, index: int) -> None:
        """Resume a paused node."""
        if index in self._paused:
            self._paused.discard(index)
            child = self._children.get(index)
            if child is not None:
                child.mark.send(signal.SIGCONT)

    async def restart(self, index: int, timeout_s: float = START_TIMEOUT_S) -> None:
        """Stop a node if it is running, start it on the same folder, and wait until it is healthy."""
        if index in self._children:
            await self.stop_node(index)
        self._start(self.nodes[index])
        await self._wait_all_healthy([self.nodes[index]], timeout_s)

    async def join_observer(self, timeout_s: float = START_TIMEOUT_S) -> int:
        """Start the next observer, and wait until it is healthy. Returns its index."""
        node = self.observers.pop(0)
        self.nodes.append(node)
        self._start(node)
        await self._wait_all_healthy([node], timeout_s)
        self.clients.append(await self._client(node))
        return node.index

    def cut_off(self, *indexes: int) -> None:
        """Cut these nodes off from every other node; their RPC still answers. The rest reach each other."""
        all_indexes = range(self.size + self._observers)
        self.partition([index for index in all_indexes if index not in indexes])

    def partition(self, *groups: Iterable[int]) -> None:
        """Connect only nodes that are in the same group. A node that is in no group is isolated."""
        if self._network is None:
            raise RuntimeError("only a LocalCluster(cuttable=True) has links that can be cut")
        self._groups = [set(group) for group in groups]
        self._network.partition(*self._groups)

    def heal(self) -> None:
        """Reconnect all nodes."""
        self._groups = None
        if self._network is not None:
            self._network.heal()

    async def pass_time(
        self,
        *,
        days: float = 0,
        hours: float = 0,
        minutes: float = 0,
        seconds: float = 0,
        nodes: Sequence[int] | None = None,
        timeout_s: float = WAIT_TIMEOUT_S,
    ) -> int:
        """Advance the clock of all nodes and sessions, including nodes that start later.

        Wait until `nodes` (by default all that are running and not paused) have a block with the new time. Return
        that time in Unix milliseconds.

        Raises:
            TimeoutError: No such block was committed. The clock has still advanced.
        """
        clock = self._clock
        if not isinstance(clock, ForwardClock) or not all(on_loopback(node.config()) for node in self.nodes):
            raise RuntimeError("pass_time needs a started LocalCluster on loopback")
        step = timedelta(days=days, hours=hours, minutes=minutes, seconds=seconds)
        now_ms = await asyncio.to_thread(clock.forward, step // timedelta(milliseconds=1))
        sessions = [self.session(index) for index in (self._active_indexes() if nodes is None else nodes)]
        try:
            async with asyncio.timeout(timeout_s):
                await reach(sessions, now_ms)
        except TimeoutError:
            raise TimeoutError(
                f"{step} have passed, but no block was committed within {timeout_s:g} s"
            ) from None
        return now_ms

    # --- waiting ----------------------------------------------------------------------------------------------------

    async def height(self, index: int) -> int:
        """Return the height of a node's newest block."""
        return int((await self.clients[index].status())["height"])

    async def wait_height(
        self, height: int, nodes: Sequence[int] | None = None, timeout_s: float = WAIT_TIMEOUT_S
    ) -> None:
        """Wait until the nodes (default: all that run and are not paused) have reached a height.

        Raises TimeoutError, which lists the height of each node.
        """
        indexes = list(nodes) if nodes is not None else self._active_indexes()
        heights_by_index: dict[int, int] = {}
        try:
            async with asyncio.timeout(timeout_s):
                await asyncio.gather(
                    *(self._poll_height(index, height, heights_by_index) for index in indexes)
                )
        except TimeoutError:
            summary = ", ".join(f"node-{index} {heights_by_index.get(index, 'unknown')}" for index in indexes)
            raise TimeoutError(f"height {height} was not reached in {timeout_s:g} s: {summary}") from None

    async def wait_progress(
        self, blocks: int = 1, nodes: Sequence[int] | None = None, timeout_s: float = WAIT_TIMEOUT_S
    ) -> None:
        """Wait until the nodes are `blocks` above their current maximum height.

        An idle chain grows only by heartbeat blocks. Call `commit` to produce a block immediately.
        """
        indexes = list(nodes) if nodes is not None else self._active_indexes()
        max_height = max([await self.height(index) for index in indexes])
        await self.wait_height(max_height + blocks, indexes, timeout_s)

    async def wait_level(self, timeout_s: float = WAIT_TIMEOUT_S) -> None:
        """Wait until every running, unpaused node has connected to and caught up with all nodes that it can reach.

        If these nodes are a quorum, their certified state then includes every committed transaction. Call this
        between a write through one client and a read through another, because nodes commit a block at slightly
        different times and certify it one block later.

        Raises:
            TimeoutError: A node did not catch up.
            Refused: A node did not report its height.
        """
        active_indexes = {
            index for index in self._active_indexes() if index < len(self.clients) and self.pid(index)
        }
        for group in [active_indexes] if self._groups is None else self._groups:
            if reachable_indexes := sorted(group & active_indexes):
                clients = [self.clients[index] for index in reachable_indexes]
                statuses = await self._wait_connected(reachable_indexes)
                height = await readiness.level_height(clients, statuses)
                lagging_indexes = [
                    index
                    for index, status in zip(reachable_indexes, statuses, strict=True)
                    if status["height"] < height
                ]
                await self.wait_height(height, lagging_indexes, timeout_s)

    async def commit(self, index: int = 0, timeout_s: float = WAIT_TIMEOUT_S) -> Committed:
        """Commit a harmless transaction through a node: its institution enrols an unused application identity.

        Raises TimeoutError if the transaction is not committed in time.
        """
        newcomer = Wallet.create("application", "application")
        session = self.session(index)
        async with asyncio.timeout(timeout_s):
            return await session.submit([records.enrolment(session, "application", newcomer)])

    # --- Internals ----------------------------------------------------------------------------------------------------

    async def _client(self, node: NodeFolder) -> RpcClient:
        url, token = node.url(), node.token()
        if is_loopback(url):
            return await LocalClient(url, token).__aenter__()
        return await RpcClient(url, token, tls=own_tls(node.config())).__aenter__()

    async def _link(self, p2p_ports: Sequence[int]) -> None:
        """Route all peer connections through proxies, including those of observers that have not started."""
        self._network = Network(p2p_ports)
        await self._network.start()
        dial_through([*self.nodes, *self.observers], self._network.ports)

    def _start(self, node: NodeFolder) -> None:
        program, config = self._program(node), node.config()
        cluster.forget_ports(config)
        environment = clock_environment(self.folder, config)
        self._children[node.index] = processes.start_node(
            node.path, owned=True, program=program, environment=environment
        )

    async def _wait_all_healthy(
        self, nodes: Sequence[NodeFolder], timeout_s: float = START_TIMEOUT_S
    ) -> None:
        try:
            async with asyncio.timeout(timeout_s):
                await asyncio.gather(*(self._wait_healthy(node) for node in nodes))
        except TimeoutError:
            tails = "\n".join(f"{node.name}:\n{self.log(node.index)}" for node in nodes)
            raise TimeoutError(f"not healthy after {timeout_s:g} s\n{tails}") from None

    async def _wait_healthy(self, node: NodeFolder) -> None:
        process = self._children[node.index].mark
        await cluster.wait_healthy(node, process, only_answering=not self._waits_for(node))

    async def _wait_connected(self, indexes: Sequence[int]) -> Sequence[readiness.Status]:
        async def statuses() -> Sequence[readiness.Status]:
            return [await self.clients[index].status() for index in indexes]

        return await readiness.wait_connected(statuses)

    async def _poll_height(self, index: int, height: int, heights_by_index: dict[int, int]) -> None:
        async for _ in HEIGHT_POLL.schedule():
            with contextlib.suppress(Refused):
                heights_by_index[index] = await self.height(index)
            if heights_by_index.get(index, -1) >= height:
                return

    def _active_indexes(self) -> list[int]:
        return [index for index in sorted(self._children) if index not in self._paused]

    def _note_death(self, index: int, child: Child) -> None:
        status = child.process.poll()
        if status is not None:
            self._exit_messages[index] = (
                f"node-{index} exited unexpectedly with status {status}:\n{self.log(index)}"
            )

    async def _end(self, failure: BaseException | None) -> None:
        for index, child in self._children.items():
            self._note_death(index, child)
        try:
            for client in self.clients:
                await client.__aexit__(None, None, None)
            await asyncio.shield(asyncio.to_thread(self._end_processes, END_TIMEOUT_S))
        finally:
            # If the wait above was cancelled, kill the nodes immediately.
            self._end_processes(0.0)
            if self._network is not None:
                self._network.stop()
            if self._reservation is not None:
                self._reservation.release()
            if not self._keep:
                shutil.rmtree(self._temporary_folder or self.folder, ignore_errors=True)
        if self._exit_messages:
            message = "\n".join(self._exit_messages.values())
            if failure is None:
                raise RuntimeError(message)
            failure.add_note(message)

    def _end_processes(self, timeout_s: float) -> None:
        children = list(self._children.values())
        for child in children:
            child.mark.send(signal.SIGCONT)
            child.mark.send(signal.SIGTERM)
        deadline = stopwatch_s() + timeout_s
        for child in children:
            try:
                child.wait(max(0.0, deadline - stopwatch_s()))
            except subprocess.TimeoutExpired:
                child.mark.send(signal.SIGKILL)
                child.wait(END_TIMEOUT_S)
