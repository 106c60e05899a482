"""Rooms: where the two sides of a thing, such as a visit, tell each other how they can talk without anybody between.

    room = Room(client, chain_id, contract.ROOM.key(visit), slip, other=visit.desk, at=visit.clinic)
    await room.say("an offer")
    for text in await room.hear(): ...

Each side has a signing key, which the thing in state names, and no identity is needed. The institution's node keeps the
texts for a while, in memory. Each is signed by its author: no node can change one, and one that was heard does not come
again. A text can be lost: whoever gets no answer says it again.
"""

from __future__ import annotations

import asyncio
import zlib
from typing import Any, Final, TypeVar

from consilium.client.rpc import RpcClient, rooms as rpc
from consilium.client.rpc.institutions import ask_institution
from consilium.client.rpc.rooms import TIME_BYTES, RelaysValue, SaidValue, Speaker
from consilium.contracts.people import identity
from consilium.ledger.crypto import SigningKey, verify
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_ms

TEXT_BYTES_MAX: Final = 64 * 1024
"""Of a text in UTF-8. It travels compressed."""
SAID_MAX: Final = 5
"""So often a text is said again where another page of the same side was faster."""
RAW: Final = -zlib.MAX_WBITS

_T = TypeVar("_T")


class Room:
    """One side's way into a room. `key` speaks for this side, and `other` is the public key of the other one. `at` is
    the institution whose node has the room; without it, the client's own node is asked, which lets a listener wait."""

    def __init__(
        self,
        client: RpcClient,
        chain_id: bytes,
        thing: bytes,
        key: SigningKey,
        *,
        other: bytes,
        at: bytes | None = None,
    ) -> None:
        self._client = client
        self._speaker = Speaker(chain_id, thing, key)
        self._other = other
        self._at = at
        self._encryption_key: bytes | None = None
        self._ahead_ms: int | None = None
        self._said_ms = self._heard_ms = 0
        self._again_s = 0.0

    async def say(self, text: str) -> None:
        """Say something to the other side. Raises Refused `rooms.*`, `institutions.unreached`, `rpc.*`."""
        raw = packed(text)
        for _ in range(SAID_MAX):
            self._said_ms = max(await self._now_ms(), self._said_ms + 1)
            call = self._speaker.call(rpc.SAY, self._said_ms, raw)
            done = await self._ask(rpc.SAY, {"call": call, "text": raw}, rpc.SayValue)
            if done.later_ms is None:
                return
            self._said_ms = done.later_ms
        raise Refused("rpc.busy", "the same side speaks from other pages all the time")

    async def hear(self) -> list[str]:
        """What the other side said since, as soon as there is something; nothing after a while. Raises as `say`."""
        await asyncio.sleep(self._again_s)
        payload = self._heard_ms.to_bytes(TIME_BYTES, "big")
        call = self._speaker.call(rpc.HEAR, await self._now_ms(), payload)
        found = await self._ask(rpc.HEAR, {"call": call, "after_ms": self._heard_ms}, rpc.HeardValue)
        self._again_s = found.again_ms / 1000
        return [self._opened(one) for one in found.texts]

    async def relays(self) -> RelaysValue:
        """The institution's TURN servers. Raises as `say`."""
        call = self._speaker.call(rpc.RELAYS, await self._now_ms())
        return await self._ask(rpc.RELAYS, {"call": call}, RelaysValue)

    def _opened(self, said: SaidValue) -> str:
        speaker = self._speaker
        signed = rpc.call_digest(
            speaker.chain_id, rpc.SAY, speaker.thing, self._other, said.time_ms, said.text
        )
        if said.time_ms <= self._heard_ms or not verify(self._other, signed, bytes(said.signature)):
            raise Refused("rooms.bad_signature", "the other side did not say this, or said it before")
        self._heard_ms = said.time_ms
        return unpacked(said.text)

    async def _ask(self, method: str, params: dict[str, Any], kind: type[_T]) -> _T:
        if self._at is None:
            return await self._client.ask(method, params, kind)
        if self._encryption_key is None:
            raw, _ = await self._client.state(identity.IDENTITIES.key(self._at))
            if raw is None:
                raise Refused("identity.unknown", self._at.hex())
            self._encryption_key = identity.IDENTITIES.decode(raw).encryption_key
        return await ask_institution(self._client, self._at, self._encryption_key, method, params, kind)

    async def _now_ms(self) -> int:
        """The network's time: this computer's may be wrong by more than a node lets pass."""
        here_ms = int(monotonic_s() * 1000)
        if self._ahead_ms is None:
            status = await self._client.status()
            self._ahead_ms = int((status.get("clock") or {}).get("time_ms") or wall_ms()) - here_ms
        return here_ms + self._ahead_ms


def packed(text: str) -> bytes:
    """A text as it is said: UTF-8, by RFC 1951. Raises Refused `rooms.too_long`."""
    raw = text.encode()
    deflate = zlib.compressobj(wbits=RAW)
    said = deflate.compress(raw) + deflate.flush()
    if len(raw) > TEXT_BYTES_MAX or len(said) > rpc.TEXT_BYTES_MAX:
        raise Refused("rooms.too_long", f"{len(raw)} bytes, compressed {len(said)}")
    return said


def unpacked(said: bytes) -> str:
    """The text. Raises Refused `codec.malformed`, `rooms.too_long`."""
    inflate = zlib.decompressobj(RAW)
    try:
        raw = inflate.decompress(said, TEXT_BYTES_MAX + 1)
        if len(raw) > TEXT_BYTES_MAX:
            raise Refused("rooms.too_long", f"more than {TEXT_BYTES_MAX} bytes")
        return raw.decode()
    except (zlib.error, UnicodeDecodeError) as error:
        raise Refused("codec.malformed", f"no text: {error}") from None
