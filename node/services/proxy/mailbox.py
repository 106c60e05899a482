"""Hold the encrypted calls to remote members until they fetch them.

An insurer without a node cannot be reached by any peer. Its gateway therefore keeps a request open at each of its
validators, takes the calls that arrive there, and returns the encrypted responses with its next request.
"""

from __future__ import annotations

import asyncio
import secrets
from contextlib import suppress
from dataclasses import dataclass, field
from typing import Final

from consilium.runtime.cache import ExpiringCache

MEMBERS_MAX: Final = 1_024
CALLS_PER_MEMBER_MAX: Final = 64
FETCH_S: Final = 10.0
"""How long a member's request waits for a call."""
PICK_UP_S: Final = 3.0
"""How long a call waits to be fetched, before the caller tries another validator."""
CALL_ID_BYTES: Final = 16


@dataclass(slots=True)
class _Box:
    """One member's calls by id: those that it has yet to fetch, and the responses that their callers await."""

    unfetched: dict[bytes, bytes] = field(default_factory=dict)
    responses: dict[bytes, asyncio.Future[bytes | None]] = field(default_factory=dict)
    has_calls: asyncio.Event = field(default_factory=asyncio.Event)


class Mailbox:
    """The calls to the members that have recently asked this node for theirs. Use it from one event loop."""

    def __init__(self) -> None:
        self._boxes: ExpiringCache[bytes, _Box] = ExpiringCache(MEMBERS_MAX, FETCH_S + PICK_UP_S)

    async def ask(self, member: bytes, sealed: bytes, timeout_s: float) -> bytes | None:
        """Return a member's response to a call, or None if it does not fetch and answer the call in time."""
        box = self._boxes.get(member)
        if box is None or len(box.responses) >= CALLS_PER_MEMBER_MAX:
            return None
        call_id = secrets.token_bytes(CALL_ID_BYTES)
        response = box.responses[call_id] = asyncio.get_running_loop().create_future()
        box.unfetched[call_id] = sealed
        box.has_calls.set()
        try:
            await asyncio.wait([response], timeout=PICK_UP_S)
            if call_id not in box.unfetched:
                await asyncio.wait([response], timeout=timeout_s - PICK_UP_S)
            return response.result() if response.done() else None
        finally:
            box.unfetched.pop(call_id, None)
            del box.responses[call_id]

    async def fetch(self, member: bytes) -> dict[bytes, bytes]:
        """Return a member's new calls by id, and wait up to FETCH_S for the first."""
        box = self._boxes[member] = self._boxes.get(member) or _Box()
        if not box.unfetched:
            box.has_calls.clear()
            with suppress(TimeoutError):
                await asyncio.wait_for(box.has_calls.wait(), FETCH_S)
        calls, box.unfetched = box.unfetched, {}
        return calls

    def answer(self, member: bytes, call_id: bytes, sealed: bytes | None) -> None:
        """Hand a member's response to the caller, if that caller still waits."""
        box = self._boxes.get(member)
        if box is not None and (response := box.responses.get(call_id)) is not None and not response.done():
            response.set_result(sealed)
