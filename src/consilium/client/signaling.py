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
from typing import Any, Final

from consilium.client.rpc import RpcClient, signaling_calls as rpc
from consilium.client.rpc.institutions import ask_institution
from consilium.client.rpc.signaling_calls import TIME_BYTES, RelaysValue, SaidValue, SignalingParticipant
from consilium.contracts.people import identity
from consilium.ledger.crypto import SigningKey, verify
from consilium.ledger.errors import Refused
from consilium.runtime.clock import monotonic_s, wall_ms

TEXT_BYTES_MAX: Final = 64 * 1024
"""The size limit of a message in UTF-8, before compression."""
SEND_ATTEMPTS_MAX: Final = 5
"""The number of send attempts if another tab of the same participant keeps sending newer messages."""
RAW_DEFLATE_WBITS: Final = -zlib.MAX_WBITS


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
        self._participant = SignalingParticipant(chain_id, thing, key)
        self._peer_key = other
        self._host_institution = at
        self._encryption_key: bytes | None = None
        self._clock_offset_ms: int | None = None
        self._last_sent_ms = self._last_received_ms = 0
        self._poll_delay_s = 0.0

    async def say(self, text: str) -> None:
        """Send a message to the peer. Raises Refused `rooms.*`, `institutions.unreached` or `rpc.*`."""
        raw = packed(text)
        for _ in range(SEND_ATTEMPTS_MAX):
            self._last_sent_ms = max(await self._now_ms(), self._last_sent_ms + 1)
            authentication = self._participant.call(rpc.SAY, self._last_sent_ms, raw)
            response = await self._call_host(rpc.SAY, {"call": authentication, "text": raw}, rpc.SayValue)
            if response.later_ms is None:
                return
            self._last_sent_ms = response.later_ms
        raise Refused("rpc.busy", "the same participant keeps sending messages from another page")

    async def hear(self) -> list[str]:
        """Long-poll for the peer's new messages. Returns an empty list on timeout, and raises like `say`."""
        await asyncio.sleep(self._poll_delay_s)
        payload = self._last_received_ms.to_bytes(TIME_BYTES, "big")
        authentication = self._participant.call(rpc.HEAR, await self._now_ms(), payload)
        response = await self._call_host(
            rpc.HEAR, {"call": authentication, "after_ms": self._last_received_ms}, rpc.HeardValue
        )
        self._poll_delay_s = response.again_ms / 1000
        return [self._verify_and_decode(message) for message in response.texts]

    async def relays(self) -> RelaysValue:
        """Return the institution's TURN servers and credentials. Raises like `say`."""
        authentication = self._participant.call(rpc.RELAYS, await self._now_ms())
        return await self._call_host(rpc.RELAYS, {"call": authentication}, RelaysValue)

    def _verify_and_decode(self, message: SaidValue) -> str:
        participant = self._participant
        digest = rpc.call_digest(
            participant.chain_id,
            rpc.SAY,
            participant.state_key,
            self._peer_key,
            message.time_ms,
            message.text,
        )
        if message.time_ms <= self._last_received_ms or not verify(
            self._peer_key, digest, bytes(message.signature)
        ):
            raise Refused(
                "rooms.bad_signature", "the signaling message is not signed by the peer, or is a replay"
            )
        self._last_received_ms = message.time_ms
        return unpacked(message.text)

    async def _call_host[T](self, method: str, params: dict[str, Any], result_type: type[T]) -> T:
        if self._host_institution is None:
            return await self._client.ask(method, params, result_type)
        if self._encryption_key is None:
            raw, _ = await self._client.state(identity.IDENTITIES.key(self._host_institution))
            if raw is None:
                raise Refused("identity.unknown", self._host_institution.hex())
            self._encryption_key = identity.IDENTITIES.decode(raw).encryption_key
        return await ask_institution(
            self._client, self._host_institution, self._encryption_key, method, params, result_type
        )

    async def _now_ms(self) -> int:
        """Return the network's time, because the local clock may be off by more than nodes tolerate."""
        monotonic_ms = int(monotonic_s() * 1000)
        if self._clock_offset_ms is None:
            status = await self._client.status()
            self._clock_offset_ms = (
                int((status.get("clock") or {}).get("time_ms") or wall_ms()) - monotonic_ms
            )
        return monotonic_ms + self._clock_offset_ms


def packed(text: str) -> bytes:
    """Encode a message as UTF-8 and compress it (RFC 1951). Raises Refused `rooms.too_long`."""
    raw = text.encode()
    compressor = zlib.compressobj(wbits=RAW_DEFLATE_WBITS)
    compressed = compressor.compress(raw) + compressor.flush()
    if len(raw) > TEXT_BYTES_MAX or len(compressed) > rpc.TEXT_BYTES_MAX:
        raise Refused("rooms.too_long", f"the message has {len(raw)} bytes ({len(compressed)} compressed)")
    return compressed


def unpacked(compressed: bytes) -> str:
    """Decompress and decode a message. Raises Refused `codec.malformed` or `rooms.too_long`."""
    decompressor = zlib.decompressobj(RAW_DEFLATE_WBITS)
    try:
        raw = decompressor.decompress(compressed, TEXT_BYTES_MAX + 1)
        if len(raw) > TEXT_BYTES_MAX:
            raise Refused("rooms.too_long", f"the message has more than {TEXT_BYTES_MAX} bytes")
        return raw.decode()
    except (zlib.error, UnicodeDecodeError) as error:
        raise Refused(
            "codec.malformed", f"the signaling message is not valid compressed text: {error}"
        ) from None
