"""RPC types and call signatures for WebRTC signaling channels.

Each call is timestamped and signed by a participant's key, which authenticates it and prevents replay. A message's
signature is forwarded to the peer, so nodes cannot alter or inject messages.
"""

from __future__ import annotations

from dataclasses import dataclass
from typing import Annotated, Any, Final

import msgspec

from consilium.client.rpc.values import Hex32, Hex64, HexKey
from consilium.ledger import codec
from consilium.ledger.crypto import Digest, SigningKey, Tag

SAY: Final = "rooms.say"
HEAR: Final = "rooms.hear"
RELAYS: Final = "rooms.relays"
TEXT_BYTES_MAX: Final = 10 * 1024
"""The size limit of a compressed message, which must fit in a relayed call."""
TIME_BYTES: Final = 8

Time = Annotated[int, msgspec.Meta(ge=0, le=codec.UINT_MAX)]
Text = Annotated[bytes, msgspec.Meta(min_length=1, max_length=TEXT_BYTES_MAX)]

_CALL: Final = Tag("consilium/room/1")


class RoomCall(msgspec.Struct, frozen=True, forbid_unknown_fields=True):
    """The authentication of a signaling call: the channel's state key, a participant's key, a timestamp and a
    signature over `call_digest`.
    """

    thing: HexKey
    key: Hex32
    time_ms: Time
    signature: Hex64


class SayValue(msgspec.Struct, frozen=True):
    """The result of `rooms.say`.

    If the same participant has sent a newer message, perhaps from another tab, this one is dropped and must be
    resent with a time after `later_ms`.
    """

    later_ms: Time | None


class SaidValue(msgspec.Struct, frozen=True):
    """A signaling message from the peer, with the peer's timestamp and signature."""

    time_ms: Time
    text: Text
    signature: Hex64


class HeardValue(msgspec.Struct, frozen=True):
    """The result of `rooms.hear`: the peer's messages in time order, and the delay before the next poll."""

    texts: list[SaidValue]
    again_ms: int


class RelaysValue(msgspec.Struct, frozen=True):
    """The result of `rooms.relays`: TURN server URLs (possibly none) with credentials valid until `until_ms`.

    `only` means that the participants must connect through these relays.
    """

    urls: list[str]
    username: str
    credential: str
    until_ms: int
    only: bool


@dataclass(frozen=True, slots=True)
class SignalingParticipant:
    """A participant in a signaling channel: the channel's state key and the participant's signing key."""

    chain_id: bytes
    state_key: bytes
    signing: SigningKey

    def call(self, method: str, time_ms: int, payload: bytes = b"") -> dict[str, Any]:
        """Build the signed authentication of a signaling call as JSON."""
        key = self.signing.public
        digest = call_digest(self.chain_id, method, self.state_key, key, time_ms, payload)
        return {
            "thing": self.state_key.hex(),
            "key": key.hex(),
            "time_ms": time_ms,
            "signature": self.signing.sign(digest).hex(),
        }


def call_digest(
    chain_id: bytes, method: str, state_key: bytes, key: bytes, time_ms: int, payload: bytes
) -> Digest:
    """Return the digest that a signaling call signs.

    `payload` is the message, the poll's start time (TIME_BYTES), or empty.
    """
    return _CALL.digest(codec.encode((chain_id, method, state_key, key, time_ms, payload)))
