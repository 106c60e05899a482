"""The signaling part of the node's API (`node.rpc.api`)."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol


class SignalingRequest(NamedTuple):
    """A signed, timestamped request from one participant in a channel.

    `state_key` is the channel's state key, and `passed_on` is whether another node relayed the request.
    """

    state_key: bytes
    key: bytes
    time_ms: int
    signature: bytes
    passed_on: bool = False


class SignalingMessage(NamedTuple):
    """A signaling message, with its sender's timestamp and signature."""

    time_ms: int
    text: bytes
    signature: bytes


class PollResult(NamedTuple):
    """Signaling messages in time order, and the delay in milliseconds before polling again."""

    texts: Sequence[SignalingMessage]
    again_ms: int


class Relays(NamedTuple):
    """TURN server URLs with their credentials and expiry. `only` forbids direct connections."""

    urls: Sequence[str]
    username: str
    credential: str
    until_ms: int
    only: bool


class SignalingApi(Protocol):
    """The signaling service. All methods raise Refused `rooms.*`, `rpc.busy`."""

    async def say(self, asked: SignalingRequest, text: bytes) -> int | None:
        """Store a message for the other participant.

        Resending is idempotent. If the sender has a newer message, this one is dropped and the newer one's time is
        returned.
        """
        ...

    async def hear(self, asked: SignalingRequest, after_ms: int) -> PollResult:
        """Long-poll for the other participant's messages after `after_ms`. Relayed requests return immediately."""
        ...

    async def relays(self, asked: SignalingRequest) -> Relays:
        """Return the TURN servers for participants that cannot connect directly."""
        ...
