"""Signaling channels, through which two participants of a state object, such as a visit, set up a peer-to-peer call.

    room = Room(client, chain_id, contract.ROOM.key(visit), slip, other=visit.desk, at=visit.clinic)
    await room.say("an offer")
    for text in await room.hear(): ...

The state object names each participant's signing key, so no identity is needed. The institution's node holds
messages briefly in memory. Messages are signed, so a node cannot alter or replay them. They can be lost, so a
sender that gets no reply must resend.
"""

from __future__ import annotations

import asyncio
import zlib
from typing import Any, Final, TypeVar

from consilium.client.rpc import RpcClient, signaling_calls as rpc
from consilium.client.rpc.institutions import ask_institution
from consilium.client.rpc.signaling_calls import TIME_BYTES, RelaysValue, SaidValue, SignalingParticipant
from consilium.contracts.people import identity
from consilium.ledger.crypto import SigningKey, verify
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_ms

TEXT_BYTES_MAX: Final = 64 * 1024
"""The size limit of a message in UTF-8, before compression."""
SAID_MAX: Final = 5
"""The number of send attempts if another tab of the same participant keeps sending newer messages."""
RAW: Final = -zlib.MAX_WBITS

_T = TypeVar("_T")


class Room:
    """One participant's end of a signaling channel. `key` is its signing key, and `other` is the peer's public key.

    `at` is the institution whose node hosts the channel. Without it, the client's own node is used, which allows
    long polling.
    """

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
        self._speaker = SignalingParticipant(chain_id, thing, key)
        self._other = other
        self._at = at
        self._encryption_key: bytes | None = None
        self._ahead_ms: int | None = None
        self._said_ms = self._heard_ms = 0
        self._again_s = 0.0

    async def say(self, text: str) -> None:
        """Send a message to the peer. Raises Refused `rooms.*`, `institutions.unreached` or `rpc.*`."""
        raw = packed(text)
        for _ in range(SAID_MAX):
            self._said_ms = max(await self._now_ms(), self._said_ms + 1)
            call = self._speaker.call(rpc.SAY, self._said_ms, raw)
            done = await self._ask(rpc.SAY, {"call": call, "text": raw}, rpc.SayValue)
            if done.later_ms is None:
                return
            self._said_ms = done.later_ms
        raise Refused("rpc.busy", "the same participant keeps sending messages from another page")

    async def hear(self) -> list[str]:
        """Long-poll for the peer's new messages. Returns an empty list on timeout, and raises like `say`."""
        await asyncio.sleep(self._again_s)
        payload = self._heard_ms.to_bytes(TIME_BYTES, "big")
        call = self._speaker.call(rpc.HEAR, await self._now_ms(), payload)
        found = await self._ask(rpc.HEAR, {"call": call, "after_ms": self._heard_ms}, rpc.HeardValue)
        self._again_s = found.again_ms / 1000
        return [self._opened(one) for one in found.texts]

    async def relays(self) -> RelaysValue:
        """Return the institution's TURN servers and credentials. Raises like `say`."""
        call = self._speaker.call(rpc.RELAYS, await self._now_ms())
        return await self._ask(rpc.RELAYS, {"call": call}, RelaysValue)

    def _opened(self, said: SaidValue) -> str:
        speaker = self._speaker
        signed = rpc.call_digest(
            speaker.chain_id, rpc.SAY, speaker.thing, self._other, said.time_ms, said.text
        )
        if said.time_ms <= self._heard_ms or not verify(self._other, signed, bytes(said.signature)):
            raise Refused(
                "rooms.bad_signature", "the signaling message is not signed by the peer, or is a replay"
            )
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
        """Return the network's time, because the local clock may be off by more than nodes tolerate."""
        here_ms = int(monotonic_s() * 1000)
        if self._ahead_ms is None:
            status = await self._client.status()
            self._ahead_ms = int((status.get("clock") or {}).get("time_ms") or wall_ms()) - here_ms
        return here_ms + self._ahead_ms


def packed(text: str) -> bytes:
    """Encode a message as UTF-8 and compress it (RFC 1951). Raises Refused `rooms.too_long`."""
    raw = text.encode()
    deflate = zlib.compressobj(wbits=RAW)
    said = deflate.compress(raw) + deflate.flush()
    if len(raw) > TEXT_BYTES_MAX or len(said) > rpc.TEXT_BYTES_MAX:
        raise Refused("rooms.too_long", f"the message has {len(raw)} bytes ({len(said)} compressed)")
    return said


def unpacked(said: bytes) -> str:
    """Decompress and decode a message. Raises Refused `codec.malformed` or `rooms.too_long`."""
    inflate = zlib.decompressobj(RAW)
    try:
        raw = inflate.decompress(said, TEXT_BYTES_MAX + 1)
        if len(raw) > TEXT_BYTES_MAX:
            raise Refused("rooms.too_long", f"the message has more than {TEXT_BYTES_MAX} bytes")
        return raw.decode()
    except (zlib.error, UnicodeDecodeError) as error:
        raise Refused(
            "codec.malformed", f"the signaling message is not valid compressed text: {error}"
        ) from None
