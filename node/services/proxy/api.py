"""What a running node does with calls to institutions: the part of `node.rpc.api` that is theirs."""

from __future__ import annotations

from typing import Protocol


class CallDesk(Protocol):
    """Passes calls on."""

    async def ask(self, institution: bytes, sealed: bytes) -> bytes:
        """What an institution's node answers a sealed call, sealed to who made it. Raises Refused
        `institutions.unreached`, `rpc.busy`, and `sealing.*` where it is this one and the call is not sealed to it."""
        ...
