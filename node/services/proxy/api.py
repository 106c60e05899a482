"""The call forwarding part of the node's API (`node.rpc.api`)."""

from __future__ import annotations

from typing import Protocol


class CallForwarder(Protocol):
    """Forwards encrypted calls to institutions."""

    async def ask(self, institution: bytes, sealed: bytes) -> bytes:
        """Send an encrypted call to an institution's node, and return its response, encrypted for the caller.

        Raises Refused `institutions.unreached`, `rpc.busy`, or `sealing.*` if the call is for this node and cannot
        be decrypted.
        """
        ...
