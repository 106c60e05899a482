"""Host signaling channels, in which the two participants of a state object exchange short messages.

Messages are kept only in memory, so a client that gets no reply resends. The state object defines the participants'
keys and when the channel is open (`contracts.kernel.signaling_kinds`). Each message is delivered with its
signature, so the
node can drop messages but not change them.

Each participant's oldest messages are evicted at the limit. Closed or idle channels are evicted when space is
needed.
"""

from __future__ import annotations

import asyncio
from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from typing import Final

from consilium.client.rpc.signaling_calls import HEAR, RELAYS, SAY, TIME_BYTES, call_digest
from consilium.contracts.kernel.signaling_kinds import Room, RoomKind
from consilium.ledger.crypto import verify
from consilium.ledger.errors import Refused
from consilium.ledger.state import StateReader
from consilium.node.services.signaling import pairing
from consilium.node.services.signaling.api import PollResult, Relays, SignalingMessage, SignalingRequest
from consilium.node.services.signaling.relays import RelayServers
from consilium.runtime.clock import NodeClock
from consilium.runtime.threads import Bulkhead

CLOCK_MS_MAX: Final = 60_000
"""The allowed clock difference, which is also the replay window. Clients use the network's time."""
WAIT_S: Final = 20.0
"""The long-poll timeout."""
TEXTS_MAX: Final = 64
TEXTS_BYTES_MAX: Final = 40 * 1024
"""The limit of stored message bytes per participant."""
LISTENERS_MAX: Final = 4
"""The limit of concurrent polls per participant. A closed page's poll lingers for a while."""
AGAIN_MS: Final = 1_500
"""The retry delay for clients that cannot long-poll."""
LIVELY_AGAIN_MS: Final = 250
LIVELY_S: Final = 20.0
"""For this many seconds after a message, clients use the shorter delay LIVELY_AGAIN_MS."""
IDLE_S: Final = 600.0
"""The idle time after which a channel may be evicted."""
ROOMS: Final = "rooms"
"""The name of the thread pool for state checks."""


@dataclass(slots=True)
class _Side:
    """One participant's stored messages and waiting polls."""

    texts: deque[SignalingMessage] = field(default_factory=deque)
    size: int = 0
    listeners: deque[asyncio.Event] = field(default_factory=deque)

    def add(self, said: SignalingMessage) -> None:
        self.texts.append(said)
        self.size += len(said.text)
        while len(self.texts) > TEXTS_MAX or self.size > TEXTS_BYTES_MAX:
            self.size -= len(self.texts.popleft().text)

    def after(self, time_ms: int) -> list[SignalingMessage]:
        return [one for one in self.texts if one.time_ms > time_ms]

    def wake(self) -> None:
        for one in self.listeners:
            one.set()


@dataclass(slots=True)
class _Open:
    """A channel in memory. `entered_s` is the time of the last request, and `said_s` that of the last message."""

    until_ms: int
    entered_s: float
    said_s: float = -LIVELY_S
    sides: tuple[_Side, _Side] = field(default_factory=lambda: (_Side(), _Side()))

    @property
    def is_empty(self) -> bool:
        return not any(side.listeners for side in self.sides)


class SignalingService:
    """The signaling service.

    `own` is this node's institution, and `is_first` is whether this node hosts that institution's channels. `kinds`
    returns the contracts' channel types.
    """

    def __init__(
        self,
        *,
        own: bytes | None,
        is_first: Callable[[], bool],
        chain_id: bytes,
        state: Callable[[], StateReader],
        kinds: Callable[[], Sequence[RoomKind]],
        clock: NodeClock,
        relays: RelayServers,
        rooms_max: int,
    ) -> None:
        self._own = own
        self._is_first = is_first
        self._chain_id = chain_id
        self._state = state
        self._kinds = kinds
        self._clock = clock
        self._relays = relays
        self._rooms_max = rooms_max
        self._rooms: dict[bytes, _Open] = {}
        self._pairings = pairing.Pairings(lambda: _Open(0, 0.0))
        self._threads = Bulkhead(ROOMS, "rpc.busy")

    async def say(self, asked: SignalingRequest, text: bytes) -> int | None:
        """See `api.SignalingApi`."""
        here, side = await self._enter(asked, SAY, text)
        own, said = here.sides[side], SignalingMessage(asked.time_ms, text, asked.signature)
        if said in own.texts:
            return None
        if own.texts and said.time_ms <= own.texts[-1].time_ms:
            return own.texts[-1].time_ms
        own.add(said)
        here.said_s = here.entered_s
        here.sides[1 - side].wake()
        return None

    async def hear(self, asked: SignalingRequest, after_ms: int) -> PollResult:
        """See `api.SignalingApi`."""
        payload = after_ms.to_bytes(TIME_BYTES, "big")
        here, side = await self._enter(asked, HEAR, payload)
        own, other = here.sides[side], here.sides[1 - side]
        # A relayed request occupies a slot at the forwarding node, so it must not long-poll.
        is_through = not asked.passed_on and not other.after(after_ms) and await _waited(own.listeners)
        found = other.after(after_ms)
        if found or is_through:
            return PollResult(found, 0)
        is_lively = asyncio.get_running_loop().time() - here.said_s < LIVELY_S
        return PollResult([], LIVELY_AGAIN_MS if is_lively else AGAIN_MS)

    async def relays(self, asked: SignalingRequest) -> Relays:
        """See `api.SignalingApi`."""
        room, _ = await self._threads.run(self._entered, asked, RELAYS, b"")
        return await self._threads.run(self._relays.given, self._clock(), room.until_ms)

    async def _enter(self, asked: SignalingRequest, method: str, payload: bytes) -> tuple[_Open, int]:
        """Verify a request, and return its in-memory channel and participant index."""
        if asked.thing.startswith(pairing.PREFIX):
            opener = await self._threads.run(self._opener, asked, method, payload)
            return self._pairings.enter(asked.thing, asked.key, opener, self._clock())
        room, side = await self._threads.run(self._entered, asked, method, payload)
        return self._open(asked.thing, room), side

    def _opener(self, asked: SignalingRequest, method: str, payload: bytes) -> bytes | None:
        """Verify a request, and return the identity for which it may open a pairing channel. Blocks on disk I/O."""
        now_ms = self._verify(asked, method, payload)
        return pairing.host_of(self._state(), asked.key, now_ms) if method == SAY else None

    def _open(self, thing: bytes, room: Room) -> _Open:
        """Return the in-memory channel, creating it if there is space. Raises Refused `rooms.full`."""
        now_s = asyncio.get_running_loop().time()
        here = self._rooms.get(thing)
        if here is None:
            if len(self._rooms) >= self._rooms_max:
                self._clear(now_s)
            if len(self._rooms) >= self._rooms_max:
                raise Refused("rooms.full", f"{self._rooms_max} rooms are in use")
            here = self._rooms[thing] = _Open(room.until_ms, now_s)
        here.until_ms, here.entered_s = room.until_ms, now_s
        return here

    def _clear(self, now_s: float) -> None:
        now_ms = self._clock()
        over = [
            thing
            for thing, one in self._rooms.items()
            if one.is_empty and (one.until_ms <= now_ms or one.entered_s + IDLE_S <= now_s)
        ]
        for thing in over:
            del self._rooms[thing]

    def _verify(self, asked: SignalingRequest, method: str, payload: bytes) -> int:
        """Verify a request's time and signature, and return the current time."""
        now_ms = self._clock()
        if self._clock.apart_ms(asked.time_ms) > CLOCK_MS_MAX:
            raise Refused("rooms.wrong_time", f"sent at {asked.time_ms} ms; the time is {now_ms} ms")
        signed = call_digest(self._chain_id, method, asked.thing, asked.key, asked.time_ms, payload)
        if not verify(asked.key, signed, asked.signature):
            raise Refused("rooms.bad_signature", asked.key.hex())
        return now_ms

    def _entered(self, asked: SignalingRequest, method: str, payload: bytes) -> tuple[Room, int]:
        """Verify a request, and return its channel and participant index. Blocks on disk I/O."""
        now_ms = self._verify(asked, method, payload)
        room = self._room(asked.thing)
        if room is None:
            raise Refused("rooms.unknown", asked.thing.hex())
        side = room.side(asked.key)
        if side is None:
            raise Refused("rooms.not_yours", asked.key.hex())
        if room.keeper is not None and not (
            room.keeper == self._own and (asked.passed_on or self._is_first())
        ):
            raise Refused("rooms.elsewhere", f"it is at institution {room.keeper.hex()}")
        if not room.is_open(now_ms):
            raise Refused("rooms.closed", f"it is open from {room.opens_ms} to {room.until_ms} ms")
        return room, side

    def _room(self, thing: bytes) -> Room | None:
        state = self._state()
        for kind in self._kinds():
            prefix = kind.slot.prefix
            if thing.startswith(prefix) and (room := kind.find(state, thing[len(prefix) :])) is not None:
                return room
        return None


async def _waited(listeners: deque[asyncio.Event]) -> bool:
    """Wait for a message, and return whether the wait timed out."""
    if len(listeners) >= LISTENERS_MAX:
        listeners.popleft().set()  # The oldest poll has most likely been abandoned.
    listener = asyncio.Event()
    listeners.append(listener)
    try:
        async with asyncio.timeout(WAIT_S):
            await listener.wait()
    except TimeoutError:
        return True
    finally:
        if listener in listeners:
            listeners.remove(listener)
    return False
