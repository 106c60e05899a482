"""The mesh, which keeps a node connected to all other members.

The host supplies members, addresses and a handler. The mesh dials, accepts, backs off, scores and disconnects peers.
It guarantees the following:

- `handler(key, kind, body)` is awaited for each message in order, one at a time per peer and channel. A slow handler
  applies backpressure to that channel only.
- PeerFault from the handler lowers the peer's score and may ban it. Refused counts as a minor fault, because a peer's
  bytes must not stop the node. Any other exception is a bug: the mesh stops, and `run` raises it.
- `send` never blocks. It queues the message or returns False, and queues nothing for a disconnected peer.
- Delivery is at most once. A message may be lost with its connection.
- Delivery is rate-limited, so a flood from one peer cannot starve the rest of the node.

Either end may dial, so only one needs a reachable address. The lower key dials immediately, and the other dials if the
channel is still unconnected after `grace_s`. If both succeed, the lower key's link wins (`Peer.adopt`).
"""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import Awaitable, Callable, Collection, Mapping
from functools import partial
from typing import Final

import structlog

from consilium.ledger.crypto import KEY_BYTES, SigningKey
from consilium.ledger.errors import PeerFault, Refused
from consilium.p2p.connection import ABOUT_CHARS_MAX, Connection, sanitise_about
from consilium.p2p.dialer import Dialer
from consilium.p2p.frame import GARBAGE_WEIGHT, KIND_MAX, Lane, Message, check_limits
from consilium.p2p.handshake import Verdict, evaluate_hello, read_hello, welcome
from consilium.p2p.invitees import Attend, InviteeGate
from consilium.p2p.listener import Host, Listener, Serve
from consilium.p2p.metrics import MeshMetrics, PeerStatus
from consilium.p2p.outage_log import OutageLog
from consilium.p2p.peer import Channel, Link, Peer
from consilium.p2p.policy import Address, MeshPolicy
from consilium.p2p.tls import Credentials

__all__ = ["Address", "Lane", "Mesh", "MeshPolicy", "PeerStatus"]

CHAIN_ID_BYTES: Final = 32
REFUSED_WEIGHT: Final = 5
MESSAGES_PER_TURN_MAX: Final = 16
"""The number of messages that a channel handles before yielding to the event loop."""

Handler = Callable[[bytes, int, bytes], Awaitable[None]]

_log = structlog.get_logger("consilium.p2p")


class Mesh:
    """A node's connections to all other members.

    On one event loop, call `start`, run `run` as a task, and then `stop`.
    """

    def __init__(
        self,
        *,
        key: SigningKey,
        chain_id: bytes,
        members: Mapping[bytes, Address | None],
        listen: Address,
        limits: Mapping[int, int],
        handler: Handler,
        policy: MeshPolicy | None = None,
        about: str = "",
    ) -> None:
        """Create a mesh. Raises ValueError for invalid arguments.

        `members` maps Ed25519 keys to their addresses, if known; this node's own key is ignored. `limits` gives the
        maximum body size of each message kind. `about` is the ASCII capability string that this node advertises.
        """
        if len(chain_id) != CHAIN_ID_BYTES:
            raise ValueError(f"a chain id must have {CHAIN_ID_BYTES} bytes, not {len(chain_id)}")
        if sanitise_about(about) != about:
            raise ValueError(
                f"the node description has {len(about)} characters; it must be at most {ABOUT_CHARS_MAX} of ASCII"
            )
        self.key = key.public
        self.about = about
        self.policy = policy or MeshPolicy()
        self.metrics = MeshMetrics()
        self._outage_log = OutageLog()
        self._invitees = InviteeGate()
        self.couriers = InviteeGate()
        """The gate for keys that are not secret. Like an invitee, their holder can only send one request."""
        self._chain_id = chain_id
        self._limits = check_limits(limits)
        self._handler = handler
        self._listen = listen
        self._credentials = Credentials(key)
        self._server_context: tuple[set[bytes], ssl.SSLContext] | None = None
        self._members = self._check_members(members)
        self._peers: dict[bytes, Peer] = {}
        self._tasks: dict[bytes, list[asyncio.Task[None]]] = {}
        self._changed = asyncio.Event()
        self._stopping = asyncio.Event()
        self._group: asyncio.TaskGroup | None = None
        self._listener: Listener | None = None
        self._dialer: Dialer | None = None
        self._main: asyncio.Task[None] | None = None

    # Lifecycle

    async def start(self) -> None:
        """Start listening and dialling. Raises OSError if the address cannot be bound."""
        if self._main is not None:
            raise RuntimeError("the mesh was already started")
        host = Host(
            authorize=self._admitted,
            greet=self._greet,
            fault=self.fault,
            is_anonymous=lambda key: key in self.couriers.keys,
        )
        self._listener = Listener(self._listen, self._context, host, self.policy, self.metrics, self.about)
        self._dialer = Dialer(self._chain_id, self.policy, self.about, self._outage_log)
        started = asyncio.Event()
        self._main = asyncio.create_task(
            self._run_main(self._listener, self._dialer, started), name="p2p.mesh"
        )
        start_waiter = asyncio.create_task(started.wait())
        await asyncio.wait({self._main, start_waiter}, return_when=asyncio.FIRST_COMPLETED)
        start_waiter.cancel()
        if self._main.done():
            await self._main

    async def run(self) -> None:
        """Return after `stop`, or raise the error that stopped the mesh or its handler."""
        if self._main is None:
            raise RuntimeError("the mesh was not started")
        await asyncio.shield(self._main)

    async def stop(self) -> None:
        """Close all connections and the listening socket. Only `run` raises the mesh's errors."""
        self._stopping.set()
        if self._main is not None:
            await asyncio.wait({self._main})

    @property
    def port(self) -> int:
        """The TCP port that the mesh listens on. The system chooses it if the configured port is 0."""
        if self._listener is None:
            raise RuntimeError("the mesh was not started")
        return self._listener.port

    async def _run_main(self, listener: Listener, dialer: Dialer, started: asyncio.Event) -> None:
        try:
            async with asyncio.TaskGroup() as group:
                self._group = group
                accept_task = group.create_task(listener.run(group), name="p2p.accept")
                self.set_members(self._members)
                started.set()
                await self._stopping.wait()
                accept_task.cancel()
                for key in list(self._peers):
                    self._remove(key, "stopping", reset=False)
                listener.cancel()
        finally:
            self._group = None
            self._peers.clear()
            self._notify()
            await dialer.close()
            await listener.close()

    # sending

    def send(self, peer_key: bytes, kind: int, body: bytes, lane: Lane) -> bool:
        """Queue a message for a peer. Return False if the channel is not connected or its bulk outbox is full.

        True does not guarantee delivery. Raises ValueError for an unknown kind or an oversized body.
        """
        message = self._message(kind, body)
        peer = self._peers.get(peer_key)
        return peer is not None and self._put(peer, message, lane)

    def broadcast(self, kind: int, body: bytes, lane: Lane) -> int:
        """Queue a message for every connected peer, and return the number of those peers. Raises ValueError like
        `send`.
        """
        message = self._message(kind, body)
        return sum(self._put(peer, message, lane) for peer in self._peers.values())

    def _message(self, kind: int, body: bytes) -> Message:
        limit = self._limits.get(kind)
        if limit is None or not 0 <= kind <= KIND_MAX:
            raise ValueError(f"message kind {kind} has no size limit configured in this mesh")
        if len(body) > limit:
            raise ValueError(f"a body of {len(body)} bytes; the limit of kind {kind} is {limit}")
        return Message(kind, body)

    @staticmethod
    def _put(peer: Peer, message: Message, lane: Lane) -> bool:
        channel = peer.channels[lane]
        return channel.link is not None and channel.outbox.put(message)

    # Status

    def connected(self) -> frozenset[bytes]:
        """The keys of the peers whose two channels are both open."""
        return frozenset(key for key, peer in self._peers.items() if peer.connected)

    def peers(self) -> list[PeerStatus]:
        """Return the status of every other member, sorted by key."""
        now_s = asyncio.get_running_loop().time()
        return [self._peers[key].status(now_s) for key in sorted(self._peers)]

    def refusing_peers(self) -> dict[bytes, Address]:
        """Return the addresses of the peers that refused this node at the last dial, or showed another key."""
        refused_by = () if self._dialer is None else self._dialer.refused_by
        return {
            key: peer.address
            for key, peer in self._peers.items()
            if key in refused_by and peer.address is not None and not peer.connected
        }

    def about_peer(self, key: bytes) -> str:
        """Return the capability string that a peer advertised, or an empty string."""
        peer = self._peers.get(key)
        return "" if peer is None else peer.about

    @property
    def displaced(self) -> int:
        """The number of reconnections and duplicate-connection rejections, which can indicate another node with this
        key.
        """
        return self.metrics.reconnects + (0 if self._dialer is None else self._dialer.duplicates)

    @property
    def unknown_caller(self) -> str:
        """The host from which a node with an unknown key has recently tried to connect, or an empty string."""
        return "" if self._listener is None else self._listener.unknown_caller

    async def until(self, condition: Callable[[], bool]) -> None:
        """Wait until the condition holds. It is rechecked whenever a peer connects, disconnects or is penalised."""
        while not condition():
            await self._changed.wait()

    def _notify(self) -> None:
        change_event, self._changed = self._changed, asyncio.Event()
        change_event.set()

    # Control

    def set_members(self, members: Mapping[bytes, Address | None]) -> None:
        """Replace the member list, and immediately disconnect removed members."""
        self._members = self._check_members(members)
        if self._group is None:
            return
        for key in [key for key in self._peers if key not in self._members]:
            self._remove(key, "no longer a member", reset=True)
        for key, address in self._members.items():
            peer = self._peers.get(key)
            if peer is None:
                peer = Peer(key, address, self.policy, self.metrics)
                peer.away_at_s = asyncio.get_running_loop().time()
                self._peers[key] = peer
                self._tasks[key] = [
                    self._group.create_task(coroutine)
                    for channel in peer.channels
                    for coroutine in (
                        self._deliver_messages(peer, channel),
                        self._keep_connected(peer, channel),
                    )
                ]
            elif peer.address != address:
                peer.address = address
                peer.wake()
        self._notify()

    def expect(self, invitee_keys: Collection[bytes], handler: Attend) -> None:
        """Allow holders of these one-time keys to send one request to `handler` and receive its response."""
        self._invitees.expect(invitee_keys, handler)

    def fault(self, key: bytes, fault: PeerFault) -> None:
        """Penalise a peer for a protocol violation, and ban it if its score reaches the limit."""
        peer = self._peers.get(key)
        if peer is None:
            return
        self.metrics.faults += 1
        _log.warning("p2p.fault", peer=key.hex(), reason=fault.reason, weight=fault.weight)
        if peer.score.fault(fault.weight, asyncio.get_running_loop().time()):
            self.metrics.bans += 1
            _log.warning("p2p.banned", peer=key.hex())
            peer.disconnect("banned", reset=True)
        self._notify()

    def _check_members(self, members: Mapping[bytes, Address | None]) -> dict[bytes, Address | None]:
        other_members = {key: address for key, address in members.items() if key != self.key}
        if len(other_members) > self.policy.peers_max:
            raise ValueError(f"{len(other_members)} peers; the limit is {self.policy.peers_max}")
        for key in other_members:
            if len(key) != KEY_BYTES:
                raise ValueError(f"a member's key must have {KEY_BYTES} bytes, not {len(key)}")
        return other_members

    def _remove(self, key: bytes, reason: str, *, reset: bool) -> None:
        peer = self._peers.pop(key)
        peer.disconnect(reason, reset=reset)
        for task in self._tasks.pop(key):
            task.cancel()

    # peers' tasks

    async def _deliver_messages(self, peer: Peer, channel: Channel) -> None:
        """Deliver one channel's messages to the handler, subject to its rate limit."""
        handled_count = 0
        while True:
            kind, body = await channel.inbox.get()
            if not self._authorized(peer.key):
                continue
            wait_s = channel.limiter.reserve()
            handled_count += 1
            if wait_s or handled_count % MESSAGES_PER_TURN_MAX == 0:
                await asyncio.sleep(wait_s)
            try:
                await self._handler(peer.key, kind, body)
            except PeerFault as fault:
                self.fault(peer.key, fault)
            except Refused as refusal:
                self.fault(
                    peer.key,
                    PeerFault(f"this node rejected the peer's message: {refusal.code}", REFUSED_WEIGHT),
                )

    async def _keep_connected(self, peer: Peer, channel: Channel) -> None:
        """Keep one channel connected by dialling the peer."""
        loop = asyncio.get_running_loop()
        redial, failures = self.policy.redial, 0
        context: ssl.SSLContext | None = None  # It is costly, and the end with the higher key rarely dials.
        grace_s = self.policy.grace_s if self.key > peer.key else 0.0
        while True:
            await channel.vacant.wait()
            channel.wake.clear()
            if peer.address is None:
                await channel.wake.wait()
                failures = 0
                continue
            wait_s = peer.score.banned_s(loop.time()) or grace_s
            if wait_s and (await _wait_for_wake(channel, wait_s) or not channel.vacant.is_set()):
                continue
            context = context or self._credentials.client_context(peer.key)
            began_s = loop.time()
            await self._dial(peer, channel, peer.address, context)
            if loop.time() - began_s > self.policy.stable_s:
                failures = 0
            failures += 1
            if await _wait_for_wake(channel, redial.delay_s(failures)):
                failures = 0

    async def _dial(self, peer: Peer, channel: Channel, address: Address, context: ssl.SSLContext) -> None:
        """Dial once and, on success, serve the link until it ends."""
        if self._dialer is None or not self._authorized(peer.key):
            return
        try:
            connection = await self._dialer.dial(peer.key, address, context, channel.lane)
        except PeerFault as fault:
            self.fault(peer.key, fault)
            connection = None
        if connection is None:
            self.metrics.dial_failures += 1
            return
        link = Link(connection, channel, initiator=self.key, limits=self._limits, policy=self.policy)
        if self._authorized(peer.key) and peer.adopt(link):
            peer.about = connection.about
            await self._serve(peer, link)
        else:
            connection.hang_up(reset=False)
            await connection.finish(self.policy.close_timeout_s)

    async def _greet(self, key: bytes, connection: Connection) -> Serve | None:
        """Respond to the hello of a peer that dialled this node with a known, authorised key."""
        raw = await connection.receive()
        if raw is None:
            raise PeerFault("the peer sent a heartbeat before its hello", GARBAGE_WEIGHT)
        hello = read_hello(raw)
        verdict = evaluate_hello(hello, self._chain_id)
        peer = self._peers.get(key)
        gate = self.couriers if key in self.couriers.keys else self._invitees
        if peer is None and key in gate.keys:
            await connection.send(welcome(self._chain_id, verdict))
            return partial(gate.receive, key, connection) if verdict is Verdict.ACCEPTED else None
        if peer is None or not self._authorized(key):
            return None
        channel = peer.channels[hello.lane]
        link = Link(connection, channel, initiator=key, limits=self._limits, policy=self.policy)
        if verdict is Verdict.ACCEPTED and not peer.adopt(link):
            verdict = Verdict.DUPLICATE
        try:
            await connection.send(welcome(self._chain_id, verdict))
        except BaseException:
            peer.release(link)
            raise
        if verdict is Verdict.ACCEPTED:
            peer.about = connection.about
            return partial(self._serve, peer, link)
        if verdict is not Verdict.DUPLICATE:
            _log.warning("p2p.unwelcome", peer=key.hex(), verdict=verdict.name, version=hello.version)
        return None

    async def _serve(self, peer: Peer, link: Link) -> None:
        """Run an adopted link until it ends."""
        loop = asyncio.get_running_loop()
        self.metrics.connects += 1
        self.metrics.reconnects += link.channel.links > 1
        if peer.connected and peer.connected_at_s is None:
            peer.connected_at_s = loop.time()
            self._outage_log.back(peer.key)
        self._notify()
        reason = "cancelled"
        try:
            reason = await link.run()
        except PeerFault as fault:
            reason = fault.reason
            self.fault(peer.key, fault)
        finally:
            self.metrics.disconnects += 1
            peer.release(link)
            if not peer.connected:
                if peer.connected_at_s is not None:
                    self._outage_log.gone(peer.key, link.channel.lane.name, reason)
                    peer.away_at_s = loop.time()
                peer.connected_at_s = None
            self._notify()

    def _authorized(self, key: bytes) -> bool:
        """Return whether this key belongs to a member that is not banned."""
        peer = self._peers.get(key)
        return peer is not None and not peer.score.banned_s(asyncio.get_running_loop().time())

    def _admitted(self, key: bytes) -> bool:
        """Return whether this key may connect, as a member, an invitee or a courier."""
        return key in self._invitees.keys or key in self.couriers.keys or self._authorized(key)

    def _context(self) -> ssl.SSLContext:
        """Return the current TLS context for incoming connections."""
        trusted_keys = {*self._members, *self._invitees.keys, *self.couriers.keys}
        if self._server_context is None or self._server_context[0] != trusted_keys:
            self._server_context = trusted_keys, self._credentials.server_context(trusted_keys)
        return self._server_context[1]


async def _wait_for_wake(channel: Channel, timeout_s: float) -> bool:
    """Wait up to the timeout, and return whether the channel was woken for an immediate redial."""
    try:
        async with asyncio.timeout(timeout_s):
            await channel.wake.wait()
    except TimeoutError:
        return False
    return True
