"""The private data part of the node's API (`node.rpc.api`)."""

from __future__ import annotations

from typing import NamedTuple, Protocol

from consilium.node.services.private_data.peer_messages import LetterRequest


class FetchResult(NamedTuple):
    """Private data encrypted for the requester.

    After a wrong passcode, `sealed` is None and `tries_left` gives the remaining attempts at this node.
    """

    sealed: bytes | None
    tries_left: int | None = None


class PrivateDataApi(Protocol):
    """The private data service. Both methods raise Refused `letters.*`, `identity.*` and `vault.*`."""

    async def leave(self, request: LetterRequest, letter: bytes) -> None:
        """Durably store private data that the request's state object references."""
        ...

    async def fetch(self, request: LetterRequest, reply_to: bytes) -> FetchResult:
        """Return private data, encrypted for the X25519 key that the request's signature covers.

        Also raises `custodian.stale`.
        """
        ...
