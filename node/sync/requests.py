"""Send snapshot requests to peers and match their responses.

An unsolicited or duplicate response is a minor fault, and a late one is dropped without penalty. Responses may be
megabytes, so they are decoded in a thread.
"""

from __future__ import annotations

import asyncio
from collections.abc import Callable
from dataclasses import dataclass
from typing import Any, Final

from consilium.ledger import codec
from consilium.ledger.errors import PeerFault, Refused
from consilium.node.peers.messages import LIMITS, Kind, Send
from consilium.node.peers.snapshot_messages import (
    LeavesAnswer,
    LeavesRequest,
    PartAnswer,
    PartRequest,
    RunAnswer,
    RunRequest,
    SnapshotOffer,
    SnapshotRequest,
)
from consilium.runtime.threads import in_verification_thread

FAULT_WEIGHT: Final = 50
UNASKED_WEIGHT: Final = 5
LATE_MAX: Final = 1_024

Key = tuple[bytes, int, object]


@dataclass(frozen=True, slots=True)
class _ResponseFormat:
    """A response type, and a function that extracts the request that it answers."""

    type: Any
    request: Callable[[Any], object]


SHAPES: Final[dict[int, _ResponseFormat]] = {
    Kind.SNAPSHOT_OFFER: _ResponseFormat(SnapshotOffer, lambda answer: answer.asked),
    Kind.PART: _ResponseFormat(PartAnswer, lambda answer: (answer.height, answer.prefix)),
    Kind.RUN: _ResponseFormat(RunAnswer, lambda answer: answer.last),
    Kind.LEAVES: _ResponseFormat(LeavesAnswer, lambda answer: answer.last),
}
"""The response types by message kind."""


class Requests:
    """Tracks outstanding snapshot requests on one event loop. Callers bound their number."""

    def __init__(self, send: Send) -> None:
        self._send = send
        self._pending: dict[Key, asyncio.Future[Any]] = {}
        self._late_counts: dict[Key, int] = {}
        """The number of responses that may still arrive for each abandoned request."""

    async def offer(self, peer: bytes, height: int | None, timeout_s: float) -> SnapshotOffer | None:
        """Request a peer's snapshot manifest. Return None if it does not respond."""
        response: SnapshotOffer | None = await self._ask(
            (peer, Kind.SNAPSHOT_OFFER, height), Kind.SNAPSHOT_REQUEST, SnapshotRequest(height), timeout_s
        )
        return response

    async def part(self, peer: bytes, request: PartRequest, timeout_s: float) -> PartAnswer | None:
        """Request a part of the state. Return None if the peer does not respond."""
        key = (peer, Kind.PART, (request.height, request.prefix))
        response: PartAnswer | None = await self._ask(key, Kind.PART_REQUEST, request, timeout_s)
        return response

    async def run(self, peer: bytes, request: RunRequest, timeout_s: float) -> RunAnswer | None:
        """Request a range of consecutive blocks. Return None if the peer does not respond."""
        key = (peer, Kind.RUN, request.last)
        response: RunAnswer | None = await self._ask(key, Kind.RUN_REQUEST, request, timeout_s)
        return response

    async def leaves(self, peer: bytes, request: LeavesRequest, timeout_s: float) -> LeavesAnswer | None:
        """Request the receipt leaves of a range of heights. Return None if the peer does not respond."""
        key = (peer, Kind.LEAVES, request.last)
        response: LeavesAnswer | None = await self._ask(key, Kind.LEAVES_REQUEST, request, timeout_s)
        return response

    async def _ask(self, request_key: Key, message_kind: Kind, request: codec.Wire, timeout_s: float) -> Any:
        if request_key in self._pending:
            return None
        response_future = self._pending[request_key] = asyncio.get_running_loop().create_future()
        try:
            if not self._send(request_key[0], message_kind, codec.encode(request)):
                return None
            async with asyncio.timeout(timeout_s):
                return await response_future
        except TimeoutError:
            self._expect_late(request_key)
            return None
        except asyncio.CancelledError:
            self._expect_late(
                request_key
            )  # The caller was cancelled, so a late response is not the peer's fault.
            raise
        finally:
            del self._pending[request_key]

    def _expect_late(self, request_key: Key) -> None:
        if len(self._late_counts) >= LATE_MAX:
            self._late_counts.clear()
        self._late_counts[request_key] = self._late_counts.get(request_key, 0) + 1

    async def take(self, peer: bytes, message_kind: int, body: bytes) -> None:
        """Handle a response. Raises PeerFault if it is malformed or unsolicited."""
        response_format = SHAPES[message_kind]
        try:
            response = await in_verification_thread(
                codec.decode, body, response_format.type, LIMITS[message_kind]
            )
        except Refused as refusal:
            raise PeerFault(str(refusal), FAULT_WEIGHT) from None
        request_key = (peer, message_kind, response_format.request(response))
        response_future = self._pending.get(request_key)
        if response_future is not None and not response_future.done():
            response_future.set_result(response)
        elif response_future is not None and response_future.cancelled():
            pass  # The request has just timed out.
        elif self._late_counts.get(request_key):
            self._late_counts[request_key] -= 1
        else:
            raise PeerFault("the peer sent an unsolicited response", UNASKED_WEIGHT)
