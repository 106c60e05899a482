"""Let invitees, who are not mesh members, send one request to a node and receive one response.

A joining node has no key that the network knows, so the inviting node accepts a one-time key. The invitee completes
the normal handshake, sends one frame and receives one. It sees no other traffic, and its request reaches only the
invitation handler.
"""

from __future__ import annotations

import asyncio
from collections.abc import Awaitable, Callable, Collection
from typing import Any, Final

import aiohttp

from consilium.ledger.crypto import KEY_BYTES, SigningKey
from consilium.ledger.errors import PeerFault, Refused
from consilium.p2p.connection import Connection
from consilium.p2p.dialer import Dialer
from consilium.p2p.frame import FRAME_BYTES_MAX, Lane
from consilium.p2p.outage_log import DialFailure
from consilium.p2p.policy import Address, MeshPolicy
from consilium.p2p.tls import Credentials

VISITORS_MAX: Final = 64
VISIT_S: Final = 10.0
"""The time limit from the welcome to the response."""

Attend = Callable[[bytes, bytes], Awaitable[bytes]]
"""Answers the request of the invitee with this key. Raises Refused or PeerFault to send no response."""


class InviteeGate:
    """The accepted invitee keys and their request handler."""

    def __init__(self) -> None:
        self.keys: frozenset[bytes] = frozenset()
        self._attend: Attend | None = None
        self._here: set[bytes] = set()

    def expect(self, keys: Collection[bytes], attend: Attend) -> None:
        """Replace the accepted invitee keys. Raises ValueError for too many keys or a malformed one."""
        if len(keys) > VISITORS_MAX or any(len(key) != KEY_BYTES for key in keys):
            raise ValueError(
                f"got {len(keys)} invitee keys; expected at most {VISITORS_MAX}, each of {KEY_BYTES} bytes"
            )
        self.keys = frozenset(keys)
        self._attend = attend

    async def receive(self, key: bytes, connection: Connection) -> None:
        """Serve one request from an accepted invitee, with at most one at a time per key."""
        attend = self._attend
        if attend is None or key in self._here or key not in self.keys:
            connection.hang_up(reset=False)
            return
        self._here.add(key)
        try:
            async with asyncio.timeout(VISIT_S):
                await connection.send(await attend(key, await _frame(connection)))
                await connection.close()
        except (TimeoutError, OSError, aiohttp.ClientError, PeerFault, Refused):
            connection.hang_up(reset=False)
        finally:
            self._here.discard(key)


class InviteeRequestFailed(Exception):
    """The node rejected the invitee or did not respond. `event` is the log event, and `said` holds its fields."""

    def __init__(self, event: str, said: dict[str, Any]) -> None:
        super().__init__(str(said.get("error") or said.get("reason") or event))
        self.event = event
        self.said = said


async def visit(key: SigningKey, chain_id: bytes, host: bytes, address: Address, frame: bytes) -> bytes:
    """Send `frame` as the invitee with this key to the node with the key `host`, and return its response.

    Raises InviteeRequestFailed.
    """
    if len(frame) > FRAME_BYTES_MAX:
        raise ValueError(f"a frame of {len(frame)} bytes; the limit is {FRAME_BYTES_MAX}")
    policy, reason = MeshPolicy(), DialFailure()
    dialer = Dialer(chain_id, policy, absences=reason)
    try:
        connection = await dialer.dial(host, address, Credentials(key).client_context(host), Lane.BULK)
        if connection is None:
            raise InviteeRequestFailed(reason.event, reason.said)
        try:
            async with asyncio.timeout(VISIT_S):
                await connection.send(frame)
                return await _frame(connection)
        finally:
            connection.hang_up(reset=False)
            await connection.finish(policy.close_timeout_s)
    except PeerFault as fault:
        raise InviteeRequestFailed("p2p.fault", {"reason": fault.reason}) from None
    except (TimeoutError, OSError, aiohttp.ClientError) as error:
        raise InviteeRequestFailed("p2p.no_answer", {"error": str(error) or "no answer in time"}) from None
    finally:
        await dialer.close()


async def _frame(connection: Connection) -> bytes:
    while (raw := await connection.receive()) is None:
        pass  # Skip heartbeats.
    return raw
