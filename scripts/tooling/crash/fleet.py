"""Run the crash suite's nodes, either as the product or with fault injection."""

from __future__ import annotations

import asyncio
import signal
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import Final

import msgspec

from consilium.ledger.errors import Refused
from consilium.testkit.cluster import folder as clusters, processes
from consilium.testkit.cluster.processes import ProcessMark
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.crash.runner import fork_node
from scripts.tooling.crash.strike import STRIKE_FILE, Strike

START_TIMEOUT_S: Final = 900.0
"""The timeout is long because a node that lost its store must fetch the whole chain on a busy machine."""
END_TIMEOUT_S: Final = 15.0


class Fleet:
    """Starts nodes, injects faults into them and waits for them. `cluster` has already started them normally."""

    def __init__(self, cluster: LocalCluster) -> None:
        self.cluster = cluster
        self._processes: dict[int, tuple[BaseProcess, ProcessMark]] = {}
        self._stopped_nodes: set[int] = set()

    def up(self) -> list[int]:
        """Return the nodes that are expected to be running."""
        return [index for index in range(self.cluster.size) if index not in self._stopped_nodes]

    def has_fault_injection(self, index: int) -> bool:
        """Return whether this node runs with fault injection."""
        return index in self._processes

    def folder(self, index: int) -> Path:
        """Return a node's folder."""
        return self.cluster.nodes[index].path

    def log_since(self, index: int, offset: int) -> str:
        """Return a node's log output after an offset."""
        with (self.folder(index) / processes.LOG_FILE).open("rb") as file:
            file.seek(offset)
            return file.read().decode("utf-8", "replace")

    def log_size(self, index: int) -> int:
        """Return the current size of a node's log."""
        return (self.folder(index) / processes.LOG_FILE).stat().st_size

    async def kill(self, index: int) -> None:
        """Kill a node with SIGKILL, and wait until its process has exited."""
        self._stopped_nodes.add(index)
        if index not in self._processes:
            await self.cluster.kill(index)
            return
        process, _ = self._processes.pop(index)
        await self._reap(index, process)

    async def arm(self, index: int, fault: Strike) -> None:
        """Arm a fault in a node that runs with fault injection."""
        (self.folder(index) / STRIKE_FILE).write_bytes(msgspec.json.encode(fault))
        self._processes[index][1].send(signal.SIGUSR1)

    async def wait_death(self, index: int, timeout_s: float) -> int | None:
        """Wait for a node with an injected fault to exit. Return its status (negative for a signal), or None on
        timeout.
        """
        process, _ = self._processes[index]
        await asyncio.to_thread(process.join, timeout_s)
        if process.exitcode is None:
            return None
        self._stopped_nodes.add(index)
        del self._processes[index]
        await self._reap(index, process)
        return process.exitcode

    async def start_product(self, index: int) -> None:
        """Start a node as `consilium node start` does; wait until it is healthy."""
        await self.cluster.restart(index, START_TIMEOUT_S)
        self._stopped_nodes.discard(index)

    def launch(self, index: int, fault: Strike | None = None) -> None:
        """Start a node with fault injection. If a fault is given, it is armed from the start."""
        node = self.cluster.nodes[index]
        clusters.forget_ports(node.config())
        if fault is not None:
            (node.path / STRIKE_FILE).write_bytes(msgspec.json.encode(fault))
        process = fork_node(node.path, armed=fault is not None)
        self._processes[index] = process, processes.mark_of(process.pid or 0)

    async def wait_healthy(self, index: int) -> None:
        """Wait until a launched node is healthy. Raises Refused `cluster.node_died` or TimeoutError."""
        async with asyncio.timeout(START_TIMEOUT_S):
            await clusters.wait_healthy(self.cluster.nodes[index], self._processes[index][1])
        self._stopped_nodes.discard(index)

    async def stop(self, index: int) -> None:
        """Stop a fault-injection node gracefully, as an operator would."""
        self._stopped_nodes.add(index)
        process, _ = self._processes.pop(index)
        process.terminate()
        await asyncio.to_thread(process.join, END_TIMEOUT_S)
        await self._reap(index, process)

    async def end(self) -> None:
        """Stop all nodes that run with fault injection."""
        for index in list(self._processes):
            await self.stop(index)

    async def head(self) -> int:
        """Return the greatest block height among the running nodes that respond."""
        heights = await asyncio.gather(*(self._height(index) for index in self.up()))
        return max(heights, default=0)

    async def _height(self, index: int) -> int:
        try:
            return await self.cluster.height(index)
        except Refused:
            return 0

    async def _reap(self, index: int, process: BaseProcess) -> None:
        if process.exitcode is None:
            process.kill()
            await asyncio.to_thread(process.join, END_TIMEOUT_S)
        processes.forget(self.folder(index))
