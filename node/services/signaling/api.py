"""What a running node answers about rooms: the part of `node.rpc.api` that is theirs."""

from __future__ import annotations

from collections.abc import Sequence
from typing import NamedTuple, Protocol


class Asked(NamedTuple):
    """Who calls: a side of the thing under a state key, when by its clock, with its signature; and whether the call was
    passed on, sealed."""

    thing: bytes
    key: bytes
    time_ms: int
    signature: bytes
    passed_on: bool = False


class Said(NamedTuple):
    """A text, when its author said it by their own clock, and their signature."""

    time_ms: int
    text: bytes
    signature: bytes


class Heard(NamedTuple):
    """Texts in the order of their times, and after how long (ms) to ask for more."""

    texts: Sequence[Said]
    again_ms: int


class Relays(NamedTuple):
    """TURN servers, credentials for all of them, until when these hold, and whether only they are to be used."""

    urls: Sequence[str]
    username: str
    credential: str
    until_ms: int
    only: bool


class RoomDesk(Protocol):
    """All methods raise Refused `rooms.*`, `rpc.busy`."""

    async def say(self, asked: Asked, text: bytes) -> int | None:
        """Keep a text for the other side; the same again changes nothing. Where the same side has said something since,
        it is not kept: returns when that was."""
        ...

    async def hear(self, asked: Asked, after_ms: int) -> Heard:
        """What the other side said after this time of theirs, as soon as there is something, or nothing after a while;
        at once where the call was passed on."""
        ...

    async def relays(self, asked: Asked) -> Relays:
        """By which servers the two sides reach each other where they cannot directly."""
        ...
