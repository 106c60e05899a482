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

INVITEES_MAX: Final = 64
VISIT_S: Final = 10.0
"""The time limit from the welcome to the response."""

Attend = Callable[[bytes, bytes], Awaitable[bytes]]
"""Answers the request of the invitee with this key. Raises Refused or PeerFault to send no response."""


class InviteeGate:
    """The accepted invitee keys and their request handler."""

    def __init__(self) -> None:
        self.keys: frozenset[bytes] = frozenset()
        self._handler: Attend | None = None
        self._active_keys: set[bytes] = set()

    def expect(self, keys: Collection[bytes], handler: Attend) -> None:
        """Replace the accepted invitee keys. Raises ValueError for too many keys or a malformed one."""
        if len(keys) > INVITEES_MAX or any(len(key) != KEY_BYTES for key in keys):
            raise ValueError(
                f"got {len(keys)} invitee keys; expected at most {INVITEES_MAX}, each of {KEY_BYTES} bytes"
            )
        self.keys = frozenset(keys)
        self._handler = handler

    async def receive(self, key: bytes, connection: Connection) -> None:
        """Serve one request from an accepted invitee, with at most one at a time per key."""
        handler = self._handler
        if handler is None or key in self._active_keys or key not in self.keys:
            connection.hang_up(reset=False)
            return
        self._active_keys.add(key)
        try:
            async with asyncio.timeout(VISIT_S):
                await connection.send(await handler(key, await _receive_frame(connection)))
                await connection.close()
        except TimeoutError, OSError, aiohttp.ClientError, PeerFault, Refused:
            connection.hang_up(reset=False)
        finally:
            self._active_keys.discard(key)


class InviteeRequestFailed(Exception):
    """The node rejected the invitee or did not respond. `event` is the log event, and `fields` holds its fields."""

    def __init__(self, event: str, fields: dict[str, Any]) -> None:
        super().__init__(str(fields.get("error") or fields.get("reason") or event))
        self.event = event
        self.fields = fields


async def visit(key: SigningKey, chain_id: bytes, host_key: bytes, address: Address, frame: bytes) -> bytes:
    """Send `frame` as the invitee with this key to the node with the key `host_key`, and return its response.

    Raises InviteeRequestFailed.
    """
    if len(frame) > FRAME_BYTES_MAX:
        raise ValueError(f"a frame of {len(frame)} bytes; the limit is {FRAME_BYTES_MAX}")
    policy, dial_failure = MeshPolicy(), DialFailure()
    dialer = Dialer(chain_id, policy, outage_log=dial_failure)
    try:
        connection = await dialer.dial(
            host_key, address, Credentials(key).client_context(host_key), Lane.BULK
        )
        if connection is None:
            raise InviteeRequestFailed(dial_failure.event, dial_failure.fields)
        try:
            async with asyncio.timeout(VISIT_S):
                await connection.send(frame)
                return await _receive_frame(connection)
        finally:
            connection.hang_up(reset=False)
            await connection.finish(policy.close_timeout_s)
    except PeerFault as fault:
        raise InviteeRequestFailed("p2p.fault", {"reason": fault.reason}) from None
    except (TimeoutError, OSError, aiohttp.ClientError) as error:
        raise InviteeRequestFailed("p2p.no_answer", {"error": str(error) or "no answer in time"}) from None
    finally:
        await dialer.close()


async def _receive_frame(connection: Connection) -> bytes:
    while (raw := await connection.receive()) is None:
        pass  # Skip heartbeats.
    return raw
