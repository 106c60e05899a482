"""Dial a peer's address and complete the handshake."""

from __future__ import annotations

import asyncio
import errno
import os
import socket
import ssl
from collections.abc import Sequence
from contextvars import ContextVar
from typing import Final, NoReturn

import aiohttp
from yarl import URL

from consilium.ledger.errors import PeerFault
from consilium.p2p import tls
from consilium.p2p.connection import ABOUT_HEADER, Connection
from consilium.p2p.frame import FRAME_BYTES_MAX, GARBAGE_WEIGHT, Lane
from consilium.p2p.handshake import Verdict, hello, read_welcome
from consilium.p2p.outage_log import DIAL_FAILED, OutageLog
from consilium.p2p.policy import PROTOCOL_VERSION, Address, MeshPolicy

PATH: Final = "/"
OTHER_NODE: Final = "another node answers there"
MALFORMED_HOST: Final = "this is not a valid host name or IP address"
SHUT_OUT: Final = "the peer closed the connection, which it does if it does not know this node's key"
_UPGRADED: Final[ContextVar[aiohttp.ClientResponse | None]] = ContextVar("upgraded", default=None)


class Dialer:
    """An HTTP client that opens WebSockets to peers with known keys."""

    def __init__(
        self,
        chain_id: bytes,
        policy: MeshPolicy,
        capabilities: str = "",
        outage_log: OutageLog | None = None,
        traces: Sequence[aiohttp.TraceConfig] = (),
    ) -> None:
        """`outage_log` receives dial failures, and `traces` observe the requests."""
        self._chain_id = chain_id
        self._policy = policy
        self._headers = {ABOUT_HEADER: capabilities} if capabilities else {}
        self._outage_log = outage_log or OutageLog()
        self.duplicates = 0
        """The number of times that a peer rejected this node as already connected."""
        self.refused_by: set[bytes] = set()
        """The peers that showed another key at the last dial, or hung up as if they did not know this node."""
        tracing = aiohttp.TraceConfig()
        tracing.on_request_redirect.append(_refuse_redirect)
        tracing.on_request_end.append(_note_upgrade)
        self._session = aiohttp.ClientSession(
            connector=aiohttp.TCPConnector(
                limit=len(Lane) * policy.peers_max, force_close=True, use_dns_cache=False
            ),
            cookie_jar=aiohttp.DummyCookieJar(),
            timeout=aiohttp.ClientTimeout(total=None, connect=policy.dial_timeout_s),
            max_line_size=1_024,
            max_field_size=1_024,
            trust_env=False,
            trace_configs=[tracing, *traces],
        )

    async def close(self) -> None:
        """Close all of the dialler's connections."""
        await self._session.close()

    async def dial(
        self, peer_key: bytes, address: Address, context: ssl.SSLContext, lane: Lane
    ) -> Connection | None:
        """Connect, verify the peer's key, and handshake. Return None if the peer is unreachable or declines.

        Raises PeerFault if the authenticated peer violates the protocol.
        """
        connection: Connection | None = None
        is_welcomed = False
        self.refused_by.discard(peer_key)
        try:
            async with asyncio.timeout(self._policy.dial_timeout_s):
                websocket = await self._connect(address, context)
                upgrade_response = _UPGRADED.get()
                if upgrade_response is None:
                    raise RuntimeError("`_note_upgrade` did not run during the WebSocket upgrade")
                connection = Connection(
                    websocket, upgrade_response.headers.get(ABOUT_HEADER, ""), upgrade_response.close
                )
                if tls.peer_key(websocket.get_extra_info("ssl_object")) != peer_key:
                    self._outage_log.unreached(
                        "p2p.wrong_key", peer_key, address=str(address), expected=peer_key.hex()
                    )
                    return None
                is_welcomed = await self._greet(connection, peer_key, lane)
                return connection if is_welcomed else None
        except TimeoutError:
            self._outage_log.unreached(DIAL_FAILED, peer_key, address=str(address), error="timeout")
        except (OSError, aiohttp.ClientError) as error:
            if not isinstance(error, aiohttp.ClientConnectorError) or _failure_reason(error) == OTHER_NODE:
                self.refused_by.add(peer_key)
            self._outage_log.unreached(
                DIAL_FAILED, peer_key, address=str(address), error=_failure_reason(error)
            )
        except ValueError:  # The URL parser or the resolver rejects the host, such as `lake..example`.
            self._outage_log.unreached(DIAL_FAILED, peer_key, address=str(address), error=MALFORMED_HOST)
        finally:
            if connection is not None and not is_welcomed:
                connection.hang_up(reset=True)
                await connection.finish(self._policy.close_timeout_s)
        return None

    async def _connect(
        self, address: Address, context: ssl.SSLContext
    ) -> aiohttp.ClientWebSocketResponse[bool]:
        return await self._session.ws_connect(
            URL.build(scheme="wss", host=address.host, port=address.port, path=PATH),
            ssl=context,
            headers=self._headers,
            autoping=False,
            compress=0,
            max_msg_size=FRAME_BYTES_MAX + 1,  # aiohttp's limit is exclusive.
            decode_text=False,
            timeout=aiohttp.ClientWSTimeout(ws_close=self._policy.close_timeout_s),
        )

    async def _greet(self, connection: Connection, peer_key: bytes, lane: Lane) -> bool:
        await connection.send(hello(self._chain_id, lane))
        raw = await connection.receive()
        if raw is None:
            raise PeerFault("the peer sent a heartbeat before its welcome", GARBAGE_WEIGHT)
        welcome_message = read_welcome(raw)
        if welcome_message.verdict == Verdict.ACCEPTED:
            if welcome_message.version != PROTOCOL_VERSION or welcome_message.chain_id != self._chain_id:
                raise PeerFault("the peer's welcome names another chain or protocol version", GARBAGE_WEIGHT)
            return True
        if welcome_message.verdict == Verdict.DUPLICATE:
            self.duplicates += 1
        else:
            self._outage_log.unreached(
                "p2p.not_welcome",
                peer_key,
                verdict=welcome_message.verdict,
                version=welcome_message.version,
                chain=welcome_message.chain_id.hex(),
            )
        return False


def _failure_reason(error: Exception) -> str:
    """Return a readable reason for a failed connection. aiohttp's messages contain object addresses, and TLS errors do
    not explain key-based identity.
    """
    if _hung_up(error):
        return SHUT_OUT
    cause = error.os_error if isinstance(error, aiohttp.ClientConnectorError) else error
    if isinstance(
        error, aiohttp.ClientConnectorCertificateError | ssl.SSLCertVerificationError
    ) or isinstance(cause, ssl.SSLCertVerificationError):
        return OTHER_NODE
    error_number = cause.errno if isinstance(cause, OSError) else None
    if isinstance(cause, socket.gaierror) or error_number is None or error_number <= 0:
        return (cause.strerror if isinstance(cause, OSError) else None) or str(cause)
    return os.strerror(error_number)


def _hung_up(error: Exception) -> bool:
    """Return whether the peer closed an established connection.

    The error type depends on whether the request was in flight.
    """
    if isinstance(error, aiohttp.ClientConnectorError):
        return False
    return isinstance(error, aiohttp.ServerDisconnectedError | ConnectionError) or (
        isinstance(error, aiohttp.ClientOSError) and error.errno in (errno.ECONNRESET, errno.EPIPE)
    )


async def _note_upgrade(_: object, __: object, request_end: aiohttp.TraceRequestEndParams) -> None:
    """Capture the upgrade response, which aiohttp's WebSocket does not expose. This runs in the dialling task."""
    _UPGRADED.set(request_end.response)


async def _refuse_redirect(*_: object) -> NoReturn:
    """Reject HTTP redirects, so that a peer cannot make this node send requests to another address."""
    raise aiohttp.ClientPayloadError("a peer answered with a redirect")
