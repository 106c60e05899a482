"""What a running node answers about sealed letters: the part of `node.rpc.api` that is theirs."""

from __future__ import annotations

from typing import NamedTuple, Protocol

from consilium.node.peers.messages import LetterRequest


class Given(NamedTuple):
    """A letter, sealed to whoever asked. None, where they need its answer and gave a wrong one: then `tries_left` says
    how many more this node takes."""

    sealed: bytes | None
    tries_left: int | None = None


class LetterDesk(Protocol):
    """Both methods raise Refused `letters.*`, `identity.*` and `vault.*`."""

    async def leave(self, request: LetterRequest, letter: bytes) -> None:
        """Keep a letter, which the thing that the request names has in state; durable on return."""
        ...

    async def fetch(self, request: LetterRequest, reply_to: bytes) -> Given:
        """A letter, sealed to an X25519 key that the request is signed with. Also raises `custodian.stale`."""
        ...
