"""TCP proxies that simulate partitions and latency between the nodes of a test cluster.

Each directed pair of nodes gets a listening socket that forwards bytes to the target. A cut link resets its
connections and rejects new ones. A delayed link delivers bytes late, in order. Backpressure keeps memory bounded.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Iterable, Mapping, Sequence
from typing import Final

from consilium.config.loader import write_peers
from consilium.config.sections.node import Peer
from consilium.runtime.net.ports import LOOPBACK
from consilium.testkit.cluster.folder import NodeFolder

CONNECT_TIMEOUT_S: Final = 2.0
LINK_BUFFER_BYTES: Final = 256 * 1024
LATE_BYTES_MAX: Final = 16 * 1024 * 1024
"""The most bytes in flight on a delayed link, in each direction."""


class _ConnectionEnd(asyncio.Protocol):
    """One end of a forwarded connection. `other` receives its bytes."""

    def __init__(self, link: Link) -> None:
        self._link = link
        self.transport: asyncio.Transport | None = None
        self.other: _ConnectionEnd | None = None
        self._delayed_chunks: deque[tuple[float, bytes]] = deque()
        """The delayed chunks, each with its arrival time."""
        self._delayed_bytes = 0
        self._blocked = False
        self._arrival: asyncio.TimerHandle | None = None

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        if not isinstance(transport, asyncio.Transport):
            raise TypeError("a link requires a stream transport")
        self.transport = transport
        transport.set_write_buffer_limits(high=LINK_BUFFER_BYTES)
        self._link.adopt(self)

    def data_received(self, data: bytes) -> None:
        if self._link.delay_s <= 0 and not self._delayed_chunks:
            self._forward_chunk(data)
            return
        self._delayed_chunks.append((asyncio.get_running_loop().time() + self._link.delay_s, data))
        self._delayed_bytes += len(data)
        if self._delayed_bytes > LATE_BYTES_MAX:
            self.read(blocked=self._blocked)
        if self._arrival is None:
            self._await_arrival()

    def _await_arrival(self) -> None:
        self._arrival = asyncio.get_running_loop().call_at(self._delayed_chunks[0][0], self._arrive)

    def _arrive(self) -> None:
        self._arrival = None
        now_s, was_full = asyncio.get_running_loop().time(), self._delayed_bytes > LATE_BYTES_MAX
        while self._delayed_chunks and self._delayed_chunks[0][0] <= now_s:
            _, data = self._delayed_chunks.popleft()
            self._delayed_bytes -= len(data)
            self._forward_chunk(data)
        if self._delayed_chunks:
            self._await_arrival()
        if was_full:
            self.read(blocked=self._blocked)

    def _forward_chunk(self, data: bytes) -> None:
        if self.other is not None and self.other.transport is not None:
            self.other.transport.write(data)

    def pause_writing(self) -> None:
        if self.other is not None:
            self.other.read(blocked=True)

    def resume_writing(self) -> None:
        if self.other is not None:
            self.other.read(blocked=False)

    def read(self, *, blocked: bool) -> None:
        """Resume reading, unless the receiver is `blocked` or too many bytes are in flight."""
        self._blocked = blocked
        if self.transport is None:
            return
        if blocked or self._delayed_bytes > LATE_BYTES_MAX:
            self.transport.pause_reading()
        else:
            self.transport.resume_reading()

    def connection_lost(self, error: Exception | None) -> None:
        self._link.lose(self)
        if self._arrival is not None:
            self._arrival.cancel()
        if self.other is not None:
            self.other.end()

    def end(self) -> None:
        """Abort the connection."""
        if self.transport is not None:
            self.transport.abort()


class Link:
    """A proxy from one node to another. `start` returns the port to dial instead of the target's."""

    def __init__(self, target_port: int) -> None:
        self._target_port = target_port
        self._server: asyncio.Server | None = None
        self._ends: set[_ConnectionEnd] = set()
        self._dials: set[asyncio.Task[None]] = set()
        self.is_cut = False
        self.delay_s = 0.0
        """The one-way delay. A change does not affect bytes that are already in flight."""

    async def start(self) -> int:
        """Start the proxy's listener on loopback, and return its port."""
        loop = asyncio.get_running_loop()
        self._server = await loop.create_server(lambda: _AcceptedEnd(self), LOOPBACK, 0)
        return int(self._server.sockets[0].getsockname()[1])

    def cut(self) -> None:
        """Reset all connections and reject new ones."""
        self.is_cut = True
        self._hang_up()

    def heal(self) -> None:
        """Accept new connections again."""
        self.is_cut = False

    def stop(self) -> None:
        """Close the link permanently."""
        self.cut()
        if self._server is not None:
            self._server.close()
            self._server = None

    def adopt(self, end: _ConnectionEnd) -> None:
        """Register a new connection end."""
        self._ends.add(end)

    def lose(self, end: _ConnectionEnd) -> None:
        """Unregister a closed connection end."""
        self._ends.discard(end)

    def forward(self, accepted_end: _ConnectionEnd) -> None:
        """Connect an accepted end with the target."""
        task = asyncio.get_running_loop().create_task(self._forward(accepted_end))
        self._dials.add(task)
        task.add_done_callback(self._dials.discard)

    async def _forward(self, accepted_end: _ConnectionEnd) -> None:
        loop = asyncio.get_running_loop()
        try:
            async with asyncio.timeout(CONNECT_TIMEOUT_S):
                _, target_end = await loop.create_connection(
                    lambda: _ConnectionEnd(self), LOOPBACK, self._target_port
                )
        except OSError:  # TimeoutError is also an OSError.
            accepted_end.end()
            return
        transport = accepted_end.transport
        if self.is_cut or transport is None or transport.is_closing():
            accepted_end.end()
            target_end.end()
            return
        accepted_end.other, target_end.other = target_end, accepted_end
        transport.resume_reading()

    def _hang_up(self) -> None:
        for task in list(self._dials):
            task.cancel()
        for end in list(self._ends):
            end.end()


class _AcceptedEnd(_ConnectionEnd):
    """The end that a node dialled; it is not read from until the target is connected."""

    def connection_made(self, transport: asyncio.BaseTransport) -> None:
        super().connection_made(transport)
        if self._link.is_cut:
            self.end()
            return
        if self.transport is not None:
            self.transport.pause_reading()
        self._link.forward(self)


class Network:
    """The links of every pair of nodes. `ports[i][j]` is where node i dials node j."""

    def __init__(self, p2p_ports: Iterable[int]) -> None:
        target_ports = tuple(p2p_ports)
        self.size = len(target_ports)
        self._links = {
            (source, target): Link(port)
            for target, port in enumerate(target_ports)
            for source in range(self.size)
            if source != target
        }
        self.ports: dict[tuple[int, int], int] = {}

    async def start(self) -> None:
        """Start a proxy for every pair of nodes."""
        for pair, link in self._links.items():
            self.ports[pair] = await link.start()

    def partition(self, *groups: Iterable[int]) -> None:
        """Connect only nodes that are in the same group. A node that is in no group is isolated."""
        group_by_node = {node: group_index for group_index, group in enumerate(groups) for node in group}
        for (source, target), link in self._links.items():
            if group_by_node.get(source, -1 - source) == group_by_node.get(target, -1 - target):
                link.heal()
            else:
                link.cut()

    def delay(self, one_way_s: float) -> None:
        """Set the one-way delay of every link."""
        for link in self._links.values():
            link.delay_s = one_way_s

    def heal(self) -> None:
        """Reconnect all nodes."""
        for link in self._links.values():
            link.heal()

    def stop(self) -> None:
        """Stop all proxies."""
        for link in self._links.values():
            link.stop()


def dial_through(nodes: Sequence[NodeFolder], ports: Mapping[tuple[int, int], int]) -> None:
    """Configure each node to dial its peers at `ports[own index, peer index]`, from its next start."""
    descriptors = [node.card() for node in nodes]
    for node in nodes:
        peers = [
            Peer(
                key=descriptor.node_key,
                address=f"{LOOPBACK}:{ports[node.index, target]}",
                name=descriptor.name,
            )
            for target, descriptor in enumerate(descriptors)
            if target != node.index
        ]
        write_peers(node.config().peers_path, peers)
