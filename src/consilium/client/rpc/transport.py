"""The JSON-RPC 2.0 client transport, which encodes requests, decodes responses and converts errors to `Refused`.

A node's output is untrusted input. Responses are size-limited and type-checked, and messages are stripped of
control characters before they can reach a terminal.

Source: JSON-RPC 2.0 specification, www.jsonrpc.org/specification.
"""

from __future__ import annotations

import asyncio
import io
import itertools
import ssl
from collections.abc import Callable, Sequence
from functools import partial
from typing import TYPE_CHECKING, Any, Final, Literal, TypeAlias
from urllib.parse import urlsplit, urlunsplit

import msgspec

from consilium import __version__
from consilium.client.rpc.loopback import LoopbackConnections, NotConnected, Response
from consilium.client.rpc.values import (
    ErrorData,
    decode_json,
    encode_json,
)
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.runtime.lazy_exports import lazy_module
from consilium.runtime.net.keepalive import KEEPALIVE, keepalive_socket

if TYPE_CHECKING:
    import aiohttp
else:
    aiohttp = lazy_module("aiohttp")

ANSWER_BYTES_MAX: Final = 96 * 1024 * 1024
INLINE_BYTES_MAX: Final = 512 * 1024
"""A larger request body is written in pieces, so that it does not block the event loop."""
CONNECT_TIMEOUT_S: Final = 5.0
CONNECTIONS_MAX: Final = 64
ACK_TIMEOUT: Final = {"TCP_USER_TIMEOUT": 10_000}
"""The time in milliseconds for the peer to acknowledge sent data.

Streams omit it, because they may wait for a slow disk.
"""
HEARTBEAT_S: Final = 20.0
IN_FLIGHT_MAX: Final = 32
RPC_PATH: Final = "/rpc"

Socket: TypeAlias = "aiohttp.ClientWebSocketResponse[Literal[False]]"
"""A WebSocket that returns text frames as bytes."""
Connections: TypeAlias = "aiohttp.ClientSession | LoopbackConnections"
"""A connection pool that `post` can use."""


class RemoteRefusal(Refused):
    """An error returned by a node, with its catalogue code. `retry_after_ms` is set if a later retry may succeed."""

    def __init__(self, code: str, detail: str, retry_after_ms: int | None = None) -> None:
        super().__init__(code, detail)
        self.retry_after_ms = retry_after_ms


class ConnectionLost(Exception):
    """The node was unreachable or disconnected before responding.

    `sent` means that it may have received the request.
    """

    def __init__(self, url: str, reason: str, *, sent: bool) -> None:
        self.url = url
        self.reason = reason
        self.sent = sent
        super().__init__(url, reason, sent)


class _Error(msgspec.Struct, frozen=True):
    code: int = 0
    message: str = ""
    data: ErrorData | None = None


class Answer(msgspec.Struct, frozen=True):
    """A JSON-RPC response, or a notification if `method` is set."""

    jsonrpc: str = ""
    id: str | int | None = None
    result: msgspec.Raw = msgspec.Raw()
    error: _Error | None = None
    method: str | None = None
    params: msgspec.Raw = msgspec.Raw()


_Answers: Any = list[Answer] | Answer

_request_ids = itertools.count(1)


def request(method: str, params: dict[str, Any]) -> tuple[int, bytes]:
    """Encode a JSON-RPC request and return its id and bytes."""
    request_id = next(_request_ids)
    return request_id, encode_json({"jsonrpc": "2.0", "id": request_id, "method": method, "params": params})


def decode_answer(raw: bytes, url: str) -> Answer:
    """Decode a JSON-RPC message from a node. Raises Refused `rpc.remote_error`."""
    try:
        return decode_json(raw, Answer)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise Refused("rpc.remote_error", f"{url}: the response is not valid JSON-RPC") from None


def decode_answers(raw: bytes, url: str) -> list[Answer]:
    """Decode a batch response, which has a single element if the whole batch was rejected.

    Raises like `decode_answer`.
    """
    try:
        decoded_message = decode_json(raw, _Answers)
    except msgspec.DecodeError, UnicodeDecodeError, RecursionError:
        raise Refused("rpc.remote_error", f"{url}: the response is not valid JSON-RPC") from None
    return decoded_message if isinstance(decoded_message, list) else [decoded_message]


def results_of[T](
    responses: Sequence[Answer], request_ids: Sequence[int], result_type: type[T], url: str
) -> list[T]:
    """Return a batch's results in the order of the request ids `request_ids`. Raises the first error like
    `result_of`.
    """
    first_error = next((response.error for response in responses if response.error is not None), None)
    if first_error is not None:
        raise refusal_of(first_error)
    responses_by_id = {response.id: response for response in responses}
    return [
        result_of(responses_by_id.get(request_id, Answer()), request_id, result_type, url)
        for request_id in request_ids
    ]


def result_of[T](response: Answer, request_id: int, result_type: type[T], url: str) -> T:
    """Decode a call's result. Raises Refused with the node's code, or `rpc.remote_error`."""
    if response.error is not None:
        raise refusal_of(response.error)
    if response.id != request_id or not bytes(response.result):
        raise Refused("rpc.remote_error", f"{url}: the response does not match any request that was sent")
    try:
        return decode_json(response.result, result_type)
    except (msgspec.DecodeError, UnicodeDecodeError, RecursionError) as error:
        raise Refused("rpc.remote_error", f"{url}: {printable(str(error))}") from None


def refusal_of(error: _Error) -> RemoteRefusal:
    """Convert a JSON-RPC error object to an exception. Unknown codes become `rpc.remote_error`."""
    error_data = error.data
    if error_data is None or error_data.code not in CATALOGUE:
        code_prefix = f"{error_data.code}: " if error_data is not None else ""
        return RemoteRefusal("rpc.remote_error", printable(f"{code_prefix}{error.message} ({error.code})"))
    return RemoteRefusal(error_data.code, printable(error_data.detail), error_data.retry_after_ms)


def printable(text: str) -> str:
    """Truncate untrusted text and replace its control characters, so that it is safe to print on a terminal."""
    return "".join(
        character if character.isprintable() else "\N{REPLACEMENT CHARACTER}" for character in text[:2_000]
    )


def rpc_url(address: str) -> str:
    """Normalise `host:port` or a URL without a path to `http(s)://host:port/rpc`. Raises Refused `rpc.unreachable`."""
    try:
        parts = urlsplit(address if "://" in address else f"http://{address}")
        is_valid = parts.scheme in ("http", "https") and bool(parts.hostname) and parts.port != 0
    except ValueError:
        is_valid = False
    if not is_valid or parts.query or parts.fragment or parts.username is not None:
        raise Refused(
            "rpc.unreachable", f"{printable(address)} is not a valid node address; use http://host:port"
        )
    path = parts.path if parts.path.strip("/") else RPC_PATH
    return urlunsplit((parts.scheme, parts.netloc, path, "", ""))


def open_session(
    tls: ssl.SSLContext | None, *, keep_alive: bool = True, streams: bool = False
) -> aiohttp.ClientSession:
    """Create an aiohttp session without cookies, compression or environment proxies.

    Set `streams` for large transfers. If `keep_alive` is false, each connection closes after its call.
    """
    return aiohttp.ClientSession(
        connector=aiohttp.TCPConnector(
            limit=CONNECTIONS_MAX,
            ssl=tls if tls is not None else True,
            force_close=not keep_alive,
            socket_factory=partial(
                keepalive_socket, options=KEEPALIVE if streams else KEEPALIVE | ACK_TIMEOUT
            ),
        ),
        cookie_jar=aiohttp.DummyCookieJar(),
        auto_decompress=False,
        timeout=aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S),
        headers={"Accept-Encoding": "identity", "User-Agent": f"consilium/{__version__}"},
    )


def bearer(token: str | None) -> dict[str, str]:
    """Return the Authorization header for a token, or no headers."""
    return {} if token is None else {"Authorization": f"Bearer {token}"}


async def post(
    session: Connections,
    url: str,
    body: bytes,
    token: str | None,
    on_data: Callable[[], None] = lambda: None,
) -> bytes:
    """POST a request and return the response body, calling `on_data` whenever data arrives.

    Raises ConnectionLost, or Refused if the response is too large or not JSON.
    """
    headers = {"Content-Type": "application/json", **bearer(token)}
    if isinstance(session, LoopbackConnections):
        try:
            response = await session.post(body, headers, ANSWER_BYTES_MAX, on_data)
        except OSError as error:
            reason = printable(str(error)) or type(error).__name__
            raise ConnectionLost(url, reason, sent=not isinstance(error, NotConnected)) from None
    else:
        response = await _post_with_aiohttp(session, url, body, headers, on_data)
    if response.body is None:
        raise Refused("rpc.remote_error", f"{url}: the response exceeds {ANSWER_BYTES_MAX} bytes")
    if response.content_type != "application/json":
        if response.status >= 500:
            raise ConnectionLost(url, f"HTTP {response.status}", sent=False)
        if response.status == 413:  # A reverse proxy has its own limit.
            raise Refused("rpc.request_too_large", f"{url}: HTTP 413")
        raise Refused("rpc.remote_error", f"{url}: HTTP {response.status}, not JSON")
    return response.body


async def _post_with_aiohttp(
    session: aiohttp.ClientSession,
    url: str,
    body: bytes,
    headers: dict[str, str],
    on_data: Callable[[], None],
) -> Response:
    request_body = body if len(body) <= INLINE_BYTES_MAX else io.BytesIO(body)
    try:
        async with session.post(url, data=request_body, headers=headers, allow_redirects=False) as response:
            return Response(response.status, response.content_type, await _read_limited(response, on_data))
    except aiohttp.ClientConnectorError as error:
        raise ConnectionLost(url, printable(str(error.os_error)), sent=False) from None
    except (aiohttp.ClientError, OSError) as error:
        reason = printable(str(error)) or type(error).__name__
        raise ConnectionLost(url, reason, sent=True) from None


async def _read_limited(response: aiohttp.ClientResponse, on_data: Callable[[], None]) -> bytes | None:
    chunks: list[bytes] = []
    size = 0
    async for chunk in response.content.iter_any():
        on_data()
        size += len(chunk)
        if size > ANSWER_BYTES_MAX:
            response.close()
            return None
        chunks.append(chunk)
    return b"".join(chunks)


async def open_socket(
    session: aiohttp.ClientSession, url: str, token: str | None, timeout_s: float = 2 * CONNECT_TIMEOUT_S
) -> Socket:
    """Open a WebSocket to a node. Raises ConnectionLost, or Refused if the node rejects the upgrade."""
    try:
        async with asyncio.timeout(timeout_s):
            return await session.ws_connect(
                url,
                headers=bearer(token),
                heartbeat=HEARTBEAT_S,
                max_msg_size=ANSWER_BYTES_MAX,
                compress=0,
                decode_text=False,
            )
    except aiohttp.WSServerHandshakeError as error:
        if error.status >= 500:
            raise ConnectionLost(url, f"HTTP {error.status}", sent=False) from None
        if error.status == 401:
            raise Refused("rpc.unauthorised", url) from None
        raise Refused(
            "rpc.remote_error", f"{url}: the WebSocket upgrade failed with HTTP {error.status}"
        ) from None
    except (aiohttp.ClientError, OSError, TimeoutError) as error:
        reason = printable(str(error)) or type(error).__name__
        raise ConnectionLost(url, reason, sent=False) from None


class RpcSocket:
    """Concurrent calls over one WebSocket, for bulk submission. Use it as an async context manager.

    It does not reconnect: if the connection is lost, pending calls raise ConnectionLost.
    """

    def __init__(self, session: aiohttp.ClientSession, url: str, token: str | None) -> None:
        self._session = session
        self._url = url
        self._token = token
        self._socket: Socket | None = None
        self._reader: asyncio.Task[None] | None = None
        self._pending_responses: dict[int, asyncio.Future[list[Answer]]] = {}
        """The pending response of each message, keyed by the id of its first request."""
        self._semaphore = asyncio.Semaphore(IN_FLIGHT_MAX)

    async def __aenter__(self) -> RpcSocket:
        self._socket = await open_socket(self._session, self._url, self._token)
        self._reader = asyncio.create_task(self._read(self._socket))
        return self

    async def __aexit__(self, *_: object) -> None:
        if self._socket is not None:
            await self._socket.close()
        if self._reader is not None:
            self._reader.cancel()
            await asyncio.gather(self._reader, return_exceptions=True)

    async def call[T](self, method: str, params: dict[str, Any], kind: type[T], timeout_s: float) -> T:
        """Make one call. Raises Refused (including `rpc.timeout`) or ConnectionLost."""
        request_id, body = request(method, params)
        (response,) = await self._exchange(method, request_id, body, timeout_s)
        return result_of(response, request_id, kind, self._url)

    async def batch[T](
        self, method: str, params: Sequence[dict[str, Any]], kind: type[T], timeout_s: float
    ) -> list[T]:
        """Call one method many times in a batch. The first error fails the whole batch. Raises like `call`."""
        request_ids, bodies = zip(*(request(method, call_params) for call_params in params), strict=True)
        responses = await self._exchange(method, request_ids[0], b"[" + b",".join(bodies) + b"]", timeout_s)
        return results_of(responses, request_ids, kind, self._url)

    async def _exchange(self, method: str, first_id: int, body: bytes, timeout_s: float) -> list[Answer]:
        if self._socket is None or self._reader is None or self._reader.done():
            raise ConnectionLost(self._url, "the socket is not open", sent=False)
        async with self._semaphore:
            response_future: asyncio.Future[list[Answer]] = asyncio.get_running_loop().create_future()
            self._pending_responses[first_id] = response_future
            try:
                async with asyncio.timeout(timeout_s):
                    await self._socket.send_frame(body, aiohttp.WSMsgType.TEXT)
                    return await response_future
            except TimeoutError:
                raise Refused(
                    "rpc.timeout", f"no response to {method} at {self._url} within {timeout_s:g} s"
                ) from None
            except ConnectionError as error:
                raise ConnectionLost(self._url, printable(str(error)), sent=True) from None
            finally:
                del self._pending_responses[first_id]

    async def _read(self, socket: Socket) -> None:
        reason = "the connection was closed"
        try:
            async for message in socket:
                if message.type is not aiohttp.WSMsgType.TEXT:
                    continue
                responses = decode_answers(message.data, self._url)
                for response in responses:
                    future = (
                        self._pending_responses.get(response.id) if isinstance(response.id, int) else None
                    )
                    if future is not None and not future.done():
                        future.set_result(responses)
        except Refused as refusal:
            reason = str(refusal)
            await socket.close()
        except ConnectionError as error:  # The answer to a ping could not be written.
            reason = printable(str(error))
        finally:
            for future in self._pending_responses.values():
                if not future.done():
                    future.set_exception(ConnectionLost(self._url, reason, sent=True))
