"""A mesh whose messages travel over the consensus simulator's links."""

from __future__ import annotations

import asyncio
from collections import Counter, defaultdict, deque
from collections.abc import Callable, Mapping
from functools import partial
from random import Random
from typing import Any, ClassVar, Final

from consilium.ledger.errors import PeerFault, Refused
from consilium.p2p.mesh import REFUSED_WEIGHT, Address, Lane, Mesh, PeerStatus
from consilium.testkit.simulation import links
from consilium.testkit.simulation.loop import Process, current_process, simulated_loop

INBOX_MESSAGES_MAX: Final = 10_000
WEATHER: Final = links.Weather(delay_min_ms=1, delay_max_ms=3)


class Switch:
    """The links between all nodes. They delay messages, but keep each channel in order, as TCP does."""

    def __init__(self, node_count: int, rng: Random, on_fault: Callable[[str], None]) -> None:
        self.rng = rng
        self.on_fault = on_fault
        self.meshes: dict[int, MemoryMesh] = {}
        self.sent_counts: Counter[tuple[int, int, int]] = Counter()
        """The number of messages in the current traffic check, by source, target and kind."""
        self._start_counts = [0] * node_count
        self._in_flight: dict[tuple[int, ...], deque[tuple[int, bytes]]] = defaultdict(deque)
        self.links = links.Network(self, node_count, self._start_counts.__getitem__)
        self.links.weather = WEATHER
        self.links.deliver = [partial(self._deliver, target) for target in range(node_count)]

    def mesh_type(self, index: int) -> type[Mesh]:
        """Return the class that node `index` passes to `run_node`."""
        return type("MemoryMesh", (MemoryMesh,), {"switch": self, "index": index})

    def after(self, delay_ms: int, action: Callable[..., object], *arguments: Any) -> None:
        """Run an action after a delay."""
        asyncio.get_running_loop().call_later(delay_ms / 1_000, action, *arguments)

    def plug_in(self, mesh: MemoryMesh) -> None:
        """Connect a node that has started."""
        self._start_counts[mesh.index] += 1
        self.meshes[mesh.index] = mesh

    def send(self, source: int, target: int, lane: Lane, kind: int, body: bytes) -> None:
        """Send a message. Each packet on the link delivers the oldest message of its channel."""
        channel = (source, target, self._start_counts[source], self._start_counts[target], lane)
        simulated_loop().trace(channel, body)
        self._in_flight[channel].append((kind, body))
        self.sent_counts[source, target, kind] += 1
        self.links.send(source, target, lane)

    def _deliver(self, target: int, source: int, source_life: int, target_life: int, lane: Lane) -> None:
        kind, body = self._in_flight[source, target, source_life, target_life, lane].popleft()
        lives = self._start_counts[source], self._start_counts[target]
        if lives == (source_life, target_life) and self.meshes[target].reaches(self.meshes[source]):
            self.meshes[target].receive(self.meshes[source].key, lane, kind, body)


class MemoryMesh(Mesh):
    """One node's connections. Two running members are connected unless their link is cut in either direction."""

    switch: ClassVar[Switch]
    index: ClassVar[int]
    _process: Process | None = None

    async def start(self) -> None:
        self._process = current_process.get()
        self._inboxes: dict[tuple[bytes, Lane], asyncio.Queue[tuple[int, bytes]]] = {}
        self._last_seen_s: dict[bytes, float] = {}
        self._started_s = asyncio.get_running_loop().time()
        self._main = asyncio.create_task(self._serve_channels(), name="p2p.mesh")
        self.switch.plug_in(self)

    async def _serve_channels(self) -> None:
        try:
            async with asyncio.TaskGroup() as self._group:
                await self._stopping.wait()
                for tasks in self._tasks.values():
                    for task in tasks:
                        task.cancel()
        finally:
            self._group = None

    @property
    def port(self) -> int:
        return self._listen.port

    @property
    def is_up(self) -> bool:
        """Whether this mesh sends and receives."""
        is_alive = self._process is not None and not self._process.is_killed
        return is_alive and self._group is not None and not self._stopping.is_set()

    def reaches(self, other: MemoryMesh) -> bool:
        """Return whether this mesh is connected to another."""
        if (cut := self.switch.links.cut) and {
            (self.index, other.index),
            (other.index, self.index),
        } & cut.keys():
            return False
        return other.key in self._members and self.key in other._members and self.is_up and other.is_up

    def receive(self, peer: bytes, lane: Lane, kind: int, body: bytes) -> None:
        """Queue a message for the node's handler."""
        if (peer, lane) not in self._inboxes and self._group is not None and self._process is not None:
            inbox = self._inboxes[peer, lane] = asyncio.Queue(INBOX_MESSAGES_MAX)
            task = self._group.create_task(self._handle(peer, inbox), context=self._process.context.copy())
            self._tasks.setdefault(peer, []).append(task)
        self._last_seen_s[peer] = asyncio.get_running_loop().time()
        self._inboxes[peer, lane].put_nowait((kind, body))

    async def _handle(self, peer: bytes, inbox: asyncio.Queue[tuple[int, bytes]]) -> None:
        while True:
            kind, body = await inbox.get()
            try:
                await self._handler(peer, kind, body)
            except PeerFault as fault:
                self.fault(peer, fault)
            except Refused as refusal:
                self.fault(peer, PeerFault(f"message kind {kind}: {refusal.code}", REFUSED_WEIGHT))

    def _connections(self) -> dict[bytes, MemoryMesh]:
        return {mesh.key: mesh for mesh in self.switch.meshes.values() if self.reaches(mesh)}

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool:
        self._message(kind, body)
        for peer in self.switch.meshes.values():
            if peer.key == peer_key and self.reaches(peer):
                self.switch.send(self.index, peer.index, lane, kind, body)
                return True
        return False

    def broadcast(self, kind: int, body: bytes, lane: Lane) -> int:
        self._message(kind, body)
        peers = self._connections().values()
        for peer in peers:
            self.switch.send(self.index, peer.index, lane, kind, body)
        return len(peers)

    def connected(self) -> frozenset[bytes]:
        return frozenset(self._connections())

    def about_peer(self, key: bytes) -> str:
        return next((mesh.about for mesh in self.switch.meshes.values() if mesh.key == key), "")

    def peers(self) -> list[PeerStatus]:
        now_s, connected_keys = asyncio.get_running_loop().time(), self.connected()
        return [
            PeerStatus(
                key=key,
                address=address,
                connected=key in connected_keys,
                about=self.about_peer(key),
                connected_s=now_s - self._started_s if key in connected_keys else 0,
                away_s=0 if key in connected_keys else now_s - self._last_seen_s.get(key, self._started_s),
                score=0,
                banned_s=0,
                bytes_in=0,
                bytes_out=0,
                outbox_bytes=0,
                reconnects=0,
            )
            for key, address in sorted(self._members.items())
        ]

    def set_members(self, members: Mapping[bytes, Address | None]) -> None:
        self._members = self._check_members(members)

    def fault(self, key: bytes, fault: PeerFault) -> None:
        """Report the penalty instead of applying it, because every simulated peer is honest."""
        self.switch.on_fault(f"node {self.index} penalised an honest peer: {fault.reason}")
