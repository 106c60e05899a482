"""Fetching from a node what is too large for one JSON value, and handing it over: piece by piece, one in memory."""

from __future__ import annotations

import asyncio
import ssl
from collections.abc import AsyncIterable, AsyncIterator, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager
from typing import Final, NamedTuple, TypeVar
from urllib.parse import urlsplit, urlunsplit

import aiohttp
import msgspec

from consilium.client.rpc.transport import (
    CONNECT_TIMEOUT_S,
    bearer,
    open_session,
    printable,
)
from consilium.ledger import codec
from consilium.ledger.catalogue import CATALOGUE
from consilium.ledger.errors import Refused

PIECE_TIMEOUT_S: Final = 120.0
PIECE_BYTES: Final = 64 * 1024
NOTHING: Final[Mapping[str, str]] = {}
LARGE_PIECE_BYTES: Final = 1024 * 1024
REFUSAL_BYTES_MAX: Final = 64 * 1024
_T = TypeVar("_T")
SIGNATURE_HEADER: Final = "Consilium-Signature"
PARTIAL_HEADER: Final = "Consilium-Partial"


_DOWNLOADING: Final = aiohttp.ClientTimeout(
    total=None, sock_connect=CONNECT_TIMEOUT_S, sock_read=PIECE_TIMEOUT_S
)


@contextmanager
def _lines_told(address: str) -> Iterator[None]:
    """What a broken or silent line is called. Raises Refused `rpc.timeout`, `rpc.unreachable`."""
    try:
        yield
    except TimeoutError:
        raise Refused("rpc.timeout", f"{address}: no data for {PIECE_TIMEOUT_S:g} s") from None
    except (aiohttp.ClientError, OSError) as error:
        reason = printable(str(error)) or type(error).__name__
        raise Refused("rpc.unreachable", f"{address}: {reason}") from None


async def _require(response: aiohttp.ClientResponse, status: int, address: str) -> None:
    """Raises Refused as the node does, or `rpc.remote_error`, unless it answered with this status."""
    if response.status == 401:
        raise Refused("rpc.unauthorised", address)
    if response.status != status:
        raise _refusal(await response.content.read(REFUSAL_BYTES_MAX), address, response.status)


async def download(
    url: str, path: str, token: str | None, tls: ssl.SSLContext | None = None
) -> AsyncIterator[bytes]:
    """The pieces of what a node has under `path`; `url` is its RPC's.

    Raises Refused `rpc.unreachable` where the connection breaks (nothing that ends early ends well), `rpc.timeout`,
    `rpc.unauthorised`, `rpc.remote_error`.
    """
    address = stream_url(url, path)
    async with open_session(tls, streams=True) as session:
        with _lines_told(address):
            async with session.get(
                address, headers=bearer(token), allow_redirects=False, timeout=_DOWNLOADING
            ) as response:
                await _require(response, 200, address)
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
    headers: Mapping[str, str] = NOTHING,
) -> None:
    """Send pieces to be kept under `path`; returns once the node says that they are durable.

    Raises Refused: the node's own codes, `rpc.unreachable`, `rpc.timeout`, `rpc.unauthorised`, `rpc.remote_error`.
    """
    address = stream_url(url, path)
    loop = asyncio.get_running_loop()

    async def taken() -> AsyncIterator[bytes]:
        async for piece in pieces:
            yield piece
            if not patience.expired():
                patience.reschedule(loop.time() + PIECE_TIMEOUT_S)

    async with open_session(tls, streams=True) as session:
        with _lines_told(address):
            async with (
                asyncio.timeout(PIECE_TIMEOUT_S) as patience,
                session.put(
                    address, data=taken(), headers={**headers, **bearer(token)}, allow_redirects=False
                ) as response,
            ):
                await _require(response, 201, address)


async def put_envelope(
    url: str,
    digest: bytes,
    token: str | None,
    pieces: AsyncIterable[bytes],
    tls: ssl.SSLContext | None = None,
) -> None:
    """Keep an envelope of any length in a node's vault. Raises as `upload`."""
    await upload(url, f"/vault/{digest.hex()}", token, pieces, tls=tls)


class Received(msgspec.Struct, frozen=True):
    """How much of an envelope a vault has, and whether that is all of it."""

    bytes: int
    whole: bool


class Room(msgspec.Struct, frozen=True):
    """How long an envelope may be, and what a vault's disk has room for (bytes)."""

    envelope_bytes_max: int
    free: int


async def vault_room(url: str, token: str | None, tls: ssl.SSLContext | None = None) -> Room:
    """What a node's vault takes. Raises as `download`."""
    return await _json(url, "/vault", token, Room, tls)


async def received_of(
    url: str, digest: bytes, token: str | None, tls: ssl.SSLContext | None = None
) -> Received:
    """What a node's vault has of an envelope. Raises as `download`."""
    return await _json(url, f"/vault/{digest.hex()}/received", token, Received, tls)


async def put_rest(
    url: str,
    digest: bytes,
    token: str | None,
    pieces: AsyncIterable[bytes],
    start: int,
    size: int,
    tls: ssl.SSLContext | None = None,
) -> None:
    """Keep an envelope of `size` bytes of which a node's vault has those below `start`. Raises as `upload`."""
    headers = {"Content-Range": f"bytes {start}-{size - 1}/{size}"}
    await upload(url, f"/vault/{digest.hex()}", token, pieces, tls=tls, headers=headers)


async def _json(url: str, path: str, token: str | None, kind: type[_T], tls: ssl.SSLContext | None) -> _T:
    raw = bytearray()
    async for piece in download(url, path, token, tls):
        raw += piece
        if len(raw) > REFUSAL_BYTES_MAX:
            break
    try:
        with codec.reading_types:
            return msgspec.json.decode(raw, type=kind)
    except (msgspec.DecodeError, UnicodeDecodeError):
        raise Refused("rpc.remote_error", f"{stream_url(url, path)}: not what was asked for") from None


def get_envelope(
    url: str, digest: bytes, token: str | None, tls: ssl.SSLContext | None = None
) -> AsyncIterator[bytes]:
    """An envelope of any length from a node's vault, in pieces. Raises as `download`; `vault.unknown`."""
    return download(url, f"/vault/{digest.hex()}", token, tls)


class ReleasedRecord(NamedTuple):
    """What a custodian hands out of one record: its sealed partial, the envelope's length, and the pieces."""

    sealed_partials: bytes
    size: int
    pieces: AsyncIterator[bytes]


@asynccontextmanager
async def released_record(
    url: str,
    transaction: bytes,
    operation: int,
    record: bytes,
    signature: bytes,
    start: int = 0,
    end: int | None = None,
    tls: ssl.SSLContext | None = None,
) -> AsyncIterator[ReleasedRecord]:
    """Ask a custodian for a record that a committed *allow* names: its envelope from `start` on, below `end`.

    `signature` is that of `RpcClient.release`. Raises as `download`, and Refused as the custodian does.
    """
    path = f"/release/{transaction.hex()}/{operation}/{record.hex()}"
    address = stream_url(url, path)
    headers = {SIGNATURE_HEADER: signature.hex(), "Range": f"bytes={start}-{'' if end is None else end - 1}"}
    async with open_session(tls) as session:
        with _lines_told(address):
            async with session.get(
                address, headers=headers, allow_redirects=False, timeout=_DOWNLOADING
            ) as response:
                await _require(response, 206, address)
                yield _released(response, address)


def _released(response: aiohttp.ClientResponse, address: str) -> ReleasedRecord:
    try:
        partials = bytes.fromhex(response.headers[PARTIAL_HEADER])
        size = int(response.headers["Content-Range"].rpartition("/")[2])
    except (KeyError, ValueError):
        raise Refused("rpc.remote_error", f"{address}: no partial, or no length") from None
    return ReleasedRecord(partials, size, _pieces(response))


async def _pieces(response: aiohttp.ClientResponse) -> AsyncIterator[bytes]:
    """Pieces of LARGE_PIECE_BYTES: each costs a turn of a thread."""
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


def _refusal(raw: bytes, address: str, status: int) -> Refused:
    """The refusal in an error's body; a code that is unknown here becomes `rpc.remote_error`."""
    try:
        with codec.reading_types:
            said = msgspec.json.decode(raw, type=_Refusals).error
    except (msgspec.DecodeError, UnicodeDecodeError):
        return Refused("rpc.remote_error", f"{address}: HTTP {status}")
    if said.code not in CATALOGUE:
        return Refused("rpc.remote_error", f"{address}: {printable(said.detail)}")
    return Refused(said.code, printable(said.detail))


class _Said(msgspec.Struct, frozen=True):
    code: str
    detail: str = ""


class _Refusals(msgspec.Struct, frozen=True):
    error: _Said


def stream_url(url: str, path: str) -> str:
    """Another path of the server that an RPC's URL names."""
    parts = urlsplit(url)
    return urlunsplit((parts.scheme, parts.netloc, path, "", ""))
