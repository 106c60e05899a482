"""Stream downloads and uploads that are too large for one JSON value, holding one piece in memory at a time."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterable, AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from typing import TYPE_CHECKING, Final, NamedTuple
from urllib.parse import urlsplit, urlunsplit

import msgspec

from consilium.client.rpc.transport import (
    CONNECT_TIMEOUT_S,
    bearer,
    open_session,
    printable,
)
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused
from consilium.runtime.lazy_exports import lazy_module

if TYPE_CHECKING:
    import aiohttp
else:
    aiohttp = lazy_module("aiohttp")

PIECE_TIMEOUT_S: Final = 120.0
PIECE_BYTES: Final = 64 * 1024
NO_HEADERS: Final[Mapping[str, str]] = {}
LARGE_PIECE_BYTES: Final = 1024 * 1024
REFUSAL_BYTES_MAX: Final = 64 * 1024
SIGNATURE_HEADER: Final = "Consilium-Signature"
PARTIAL_HEADER: Final = "Consilium-Partial"


def _download_timeout() -> aiohttp.ClientTimeout:
    return aiohttp.ClientTimeout(total=None, sock_connect=CONNECT_TIMEOUT_S, sock_read=PIECE_TIMEOUT_S)


@contextmanager
def _translate_connection_errors(address: str) -> Iterator[None]:
    """Convert connection errors and timeouts to Refused `rpc.unreachable` and `rpc.timeout`."""
    try:
        yield
    except TimeoutError:
        raise Refused("rpc.timeout", f"{address}: no data for {PIECE_TIMEOUT_S:g} s") from None
    except (aiohttp.ClientError, OSError) as error:
        reason = printable(str(error)) or type(error).__name__
        raise Refused("rpc.unreachable", f"{address}: {reason}") from None


async def _require_status(response: aiohttp.ClientResponse, status: int, address: str) -> None:
    """Check a response's HTTP status. Raises the node's Refused, or `rpc.remote_error`."""
    if response.status == 401:
        raise Refused("rpc.unauthorised", address)
    if response.status != status:
        raise _parse_error(await response.content.read(REFUSAL_BYTES_MAX), address, response.status)


async def download(
    url: str, path: str, token: str | None, tls: ssl.SSLContext | None = None, *, method: str = "GET"
) -> AsyncIterator[bytes]:
    """Yield the pieces of the resource at `path` on the node whose RPC is at `url`.

    Raises:
        Refused: `rpc.unreachable` if the connection breaks or the download is truncated, `rpc.timeout`,
            `rpc.unauthorised`, `rpc.remote_error`.
    """
    address = stream_url(url, path)
    async with open_session(tls, streams=True) as session:
        with _translate_connection_errors(address):
            async with session.request(
                method, address, headers=bearer(token), allow_redirects=False, timeout=_download_timeout()
            ) as response:
                await _require_status(response, 200, address)
                while True:
                    async with asyncio.timeout(PIECE_TIMEOUT_S):
                        piece = await response.content.read(PIECE_BYTES)
                    if not piece:
                        return
                    yield piece


async def upload(
    url: str,
    path: str,
    token: str | None,
    pieces: AsyncIterable[bytes],
    tls: ssl.SSLContext | None = None,
    headers: Mapping[str, str] = NO_HEADERS,
) -> None:
    """Upload pieces to `path`, and return once the node confirms that they are durable.

    Raises:
        Refused: the node's errors, `rpc.unreachable`, `rpc.timeout`, `rpc.unauthorised`, `rpc.remote_error`.
    """
    address = stream_url(url, path)
    loop = asyncio.get_running_loop()

    async def timed_pieces() -> AsyncIterator[bytes]:
        async for piece in pieces:
            yield piece
            if not idle_timeout.expired():
                idle_timeout.reschedule(loop.time() + PIECE_TIMEOUT_S)

    async with open_session(tls, streams=True) as session:
        with _translate_connection_errors(address):
            async with (
                asyncio.timeout(PIECE_TIMEOUT_S) as idle_timeout,
                session.put(
                    address, data=timed_pieces(), headers={**headers, **bearer(token)}, allow_redirects=False
                ) as response,
            ):
                await _require_status(response, 201, address)


async def put_envelope(
    url: str,
    digest: bytes,
    token: str | None,
    pieces: AsyncIterable[bytes],
    tls: ssl.SSLContext | None = None,
) -> None:
    """Upload an envelope of any size to a node's vault. Raises like `upload`."""
    await upload(url, f"/vault/{digest.hex()}", token, pieces, tls=tls)


class Received(msgspec.Struct, frozen=True):
    """The number of bytes of an envelope that a vault has received, and whether it is complete."""

    bytes: int
    whole: bool


class Room(msgspec.Struct, frozen=True):
    """A vault's maximum envelope size and free disk space, in bytes."""

    envelope_bytes_max: int
    free: int


async def vault_room(url: str, token: str | None, tls: ssl.SSLContext | None = None) -> Room:
    """Return the size limit and free space of a node's vault. Raises like `download`."""
    return await _download_json(url, "/vault", token, Room, tls)


async def received_of(
    url: str, digest: bytes, token: str | None, tls: ssl.SSLContext | None = None
) -> Received:
    """Return how much of an envelope a node's vault has received. Raises like `download`."""
    return await _download_json(url, f"/vault/{digest.hex()}/received", token, Received, tls)


async def put_rest(
    url: str,
    digest: bytes,
    token: str | None,
    pieces: AsyncIterable[bytes],
    start: int,
    size: int,
    tls: ssl.SSLContext | None = None,
) -> None:
    """Resume uploading an envelope of `size` bytes from offset `start`. Raises like `upload`."""
    headers = {"Content-Range": f"bytes {start}-{size - 1}/{size}"}
    await upload(url, f"/vault/{digest.hex()}", token, pieces, tls=tls, headers=headers)


async def _download_json[T](
    url: str, path: str, token: str | None, result_type: type[T], tls: ssl.SSLContext | None
) -> T:
    raw = bytearray()
    async for piece in download(url, path, token, tls):
        raw += piece
        if len(raw) > REFUSAL_BYTES_MAX:
            break
    try:
        return msgspec.json.decode(raw, type=result_type)
    except msgspec.DecodeError, UnicodeDecodeError:
        raise Refused(
            "rpc.remote_error", f"{stream_url(url, path)}: the response does not have the expected format"
        ) from None


def get_envelope(
    url: str, digest: bytes, token: str | None, tls: ssl.SSLContext | None = None
) -> AsyncIterator[bytes]:
    """Stream an envelope of any size from a node's vault. Raises `vault.unknown`, and like `download`."""
    return download(url, f"/vault/{digest.hex()}", token, tls)


async def get_range(
    session: aiohttp.ClientSession, url: str, digest: bytes, token: str | None, start: int, end: int
) -> bytes:
    """Return the bytes `start` to `end` (exclusive) of an envelope in a node's vault. Raises like `get_envelope`."""
    address = stream_url(url, f"/vault/{digest.hex()}")
    headers = {"Range": f"bytes={start}-{end - 1}", **bearer(token)}
    with _translate_connection_errors(address):
        async with session.get(
            address,
            headers=headers,
            allow_redirects=False,
            timeout=_download_timeout(),
            read_bufsize=LARGE_PIECE_BYTES,
        ) as response:
            await _require_status(response, 206, address)
            if not 0 < (response.content_length or 0) <= end - start:
                raise Refused("rpc.remote_error", f"{address}: the range has the wrong length")
            return await response.read()


class ReleasedRecord(NamedTuple):
    """A custodian's streamed release of one record: the encrypted partial decryption, the envelope's size and its
    pieces.
    """

    sealed_partials: bytes
    size: int
    pieces: AsyncIterator[bytes]


@asynccontextmanager
async def released_record(
    url: str,
    transaction_id: bytes,
    operation_index: int,
    record_id: bytes,
    signature: bytes,
    start: int = 0,
    end: int | None = None,
    tls: ssl.SSLContext | None = None,
    token: str | None = None,
) -> AsyncIterator[ReleasedRecord]:
    """Stream bytes `start` to `end` (exclusive) of a record's envelope from a custodian, under a committed access
    decision.

    `signature` is as in `RpcClient.release`. Raises the custodian's errors, and like `download`.
    """
    path = f"/release/{transaction_id.hex()}/{operation_index}/{record_id.hex()}"
    address = stream_url(url, path)
    headers = {SIGNATURE_HEADER: signature.hex(), "Range": f"bytes={start}-{'' if end is None else end - 1}"}
    async with open_session(tls) as session:
        with _translate_connection_errors(address):
            async with session.get(
                address, headers=headers | bearer(token), allow_redirects=False, timeout=_download_timeout()
            ) as response:
                await _require_status(response, 206, address)
                yield _released(response, address)


def _released(response: aiohttp.ClientResponse, address: str) -> ReleasedRecord:
    try:
        partials = bytes.fromhex(response.headers[PARTIAL_HEADER])
        size = int(response.headers["Content-Range"].rpartition("/")[2])
    except KeyError, ValueError:
        raise Refused(
            "rpc.remote_error",
            f"{address}: the response lacks the partial decryption or the envelope's length",
        ) from None
    return ReleasedRecord(partials, size, _pieces(response))


async def _pieces(response: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
    """Yield the body in pieces of LARGE_PIECE_BYTES, because each piece costs a thread switch."""
    buffer = bytearray()
    while True:
        async with asyncio.timeout(PIECE_TIMEOUT_S):
            piece = await response.content.read(LARGE_PIECE_BYTES - len(buffer))
        buffer += piece
        if not piece or len(buffer) == LARGE_PIECE_BYTES:
            if buffer:
                yield bytes(buffer)
            buffer.clear()
        if not piece:
            return


def _parse_error(raw: bytes, address: str, status: int) -> Refused:
    """Parse the error in an HTTP response body. Unknown codes become `rpc.remote_error`."""
    try:
        error_body = msgspec.json.decode(raw, type=_Refusals).error
    except msgspec.DecodeError, UnicodeDecodeError:
        code = "rpc.request_too_large" if status == 413 else "rpc.remote_error"
        return Refused(code, f"{address}: HTTP {status}")
    if error_body.code not in CATALOGUE:
        return Refused("rpc.remote_error", f"{address}: {printable(error_body.detail)}")
    return Refused(error_body.code, printable(error_body.detail))


class _ErrorBody(msgspec.Struct, frozen=True):
    code: str
    detail: str = ""


class _Refusals(msgspec.Struct, frozen=True):
    error: _ErrorBody


def stream_url(url: str, path: str) -> str:
    """Return the URL of `path` on the same server as an RPC URL."""
    parts = urlsplit(url)
    return urlunsplit((parts.scheme, parts.netloc, path, "", ""))
