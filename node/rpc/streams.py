"""What is too large for one JSON value: backups and large envelopes, over plain HTTP, in pieces.

    GET /backup           the node's backup (docs/guides/operators/backup.md)
    PUT /vault/{digest}   an envelope of any length; 201 with its digest and length once it is durable
    GET /vault/{digest}   an envelope; 404 where it is not here
    GET /vault            what an envelope may have, and what the disk has room for, in bytes, as JSON
    GET /vault/{digest}/received   how much of it is here, and whether that is all, as JSON

A PUT with `Content-Range: bytes N-M/SIZE` that is cut off is kept for a day, and the next one goes on from what is
here. What is too long, or does not fit on the disk, is refused by SIZE before anything is taken.

For the bearer of the node's token only; the RPC's server has checked that, and host and origin, before a handler
here runs. Pieces are made in a thread and written one by one, each within its time: a client that stops reading holds
one piece and is then cut off. What ends early ends with a broken connection, never with a good one.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import Awaitable, Callable, Iterator, Mapping
from typing import Final, NamedTuple

import structlog
from aiohttp import hdrs, web

from consilium.client.crypto.envelope import HEAD_LENGTH_BYTES, parse_head
from consilium.client.crypto.record_streams import head_length
from consilium.ledger.errors import InvariantBroken, Refused
from consilium.runtime.net.abort import cut
from consilium.runtime.threads import InThread, entered, in_vault_thread
from consilium.storage.vault.port import STREAM_BYTES_MAX, EnvelopeStore, Incoming

PIECE_TIMEOUT_S: Final = 60.0
BACKUP_PATH: Final = "/backup"
BACKUPS_AT_ONCE: Final = 1
VAULT_PATH: Final = "/vault/{digest:[0-9a-f]{64}}"
STREAMS_AT_ONCE: Final = 16
BUFFER_BYTES: Final = 1024 * 1024
FREE_BYTES_MIN: Final = 256 * 1024 * 1024
"""What an envelope leaves free on the vault's disk: the chain goes on growing."""
_CONTENT_RANGE: Final = re.compile(r"bytes ([0-9]{1,15})-([0-9]{1,15})/([0-9]{1,15})")
BYTES: Final = {"Content-Type": "application/octet-stream"}
_STATUSES: Final = {
    "documents.unknown": 404,
    "documents.withdrawn": 410,
    "vault.unknown": 404,
    "vault.behind": 503,
    "vault.deleted": 410,
    "vault.no_room": 507,
    "vault.oversized": 413,
    "vault.unavailable": 503,
    "rpc.busy": 503,
    "rpc.timeout": 408,
    "rpc.internal": 500,
}

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
_log = structlog.get_logger("consilium.streams")


class Route(NamedTuple):
    """A path beside the RPC, for the bearer of the token unless it is public."""

    method: str
    path: str
    handler: Handler
    is_public: bool = False


class BackupStream:
    """Hands out backups, one at a time."""

    def __init__(
        self, make: Callable[[], Iterator[bytes]], on_broken: Callable[[InvariantBroken], None]
    ) -> None:
        self._make = make
        self._on_broken = on_broken
        self._free = asyncio.Semaphore(BACKUPS_AT_ONCE)

    @property
    def routes(self) -> tuple[Route, ...]:
        """What the RPC's server serves."""
        return (Route("GET", BACKUP_PATH, self._get),)

    async def _get(self, request: web.Request) -> web.StreamResponse:
        async with self._free:
            # Whoever has the token can fetch all of it: the log says when somebody did.
            _log.warning("backup.handed_out", by=request.remote)
            return await send(request, self._make(), self._on_broken)


class VaultStreams:
    """Takes in and hands out envelopes in pieces: memory holds a piece or two of each, whatever their length."""

    def __init__(
        self,
        vault: EnvelopeStore,
        on_broken: Callable[[InvariantBroken], None],
        free_bytes: Callable[[], int] = lambda: STREAM_BYTES_MAX,
    ) -> None:
        """`free_bytes` says what the vault's disk has room for."""
        self._vault = vault
        self._on_broken = on_broken
        self._free_bytes = free_bytes
        self._free = asyncio.Semaphore(STREAMS_AT_ONCE)

    @property
    def routes(self) -> tuple[Route, ...]:
        """What the RPC's server serves."""
        return (
            Route("PUT", VAULT_PATH, self._put),
            Route("GET", VAULT_PATH, self._get),
            Route("GET", f"{VAULT_PATH}/received", self._received),
            Route("GET", "/vault", self._room),
        )

    async def _room(self, request: web.Request) -> web.StreamResponse:
        free = await asyncio.to_thread(self._free_bytes)
        return web.json_response(
            {"envelope_bytes_max": STREAM_BYTES_MAX, "free": max(0, free - FREE_BYTES_MIN)}
        )

    async def _received(self, request: web.Request) -> web.StreamResponse:
        digest = bytes.fromhex(request.match_info["digest"])
        size = await in_vault_thread(self._vault.size, digest)
        here = await in_vault_thread(self._vault.received, digest) if size is None else size
        return web.json_response({"bytes": here, "whole": size is not None})

    async def _get(self, request: web.Request) -> web.StreamResponse:
        digest = bytes.fromhex(request.match_info["digest"])
        async with self._free:
            try:
                pieces = await in_vault_thread(self._vault.read, digest)
            except Refused as refusal:
                return refused(refusal)
            if pieces is None:
                return refused(Refused("vault.unknown", digest.hex()))
            _log.info("vault.handed_out", digest=digest.hex(), by=request.remote)
            return await send(request, pieces, self._on_broken, thread=in_vault_thread)

    async def _put(self, request: web.Request) -> web.StreamResponse:
        digest = bytes.fromhex(request.match_info["digest"])
        async with self._free:
            try:
                size = await self._receive(request, digest)
            except Refused as refusal:
                return refused(refusal)
            except TimeoutError:
                return refused(Refused("rpc.timeout", f"no data within {PIECE_TIMEOUT_S:g} s"))
            except ConnectionError:
                # Whoever hangs up in the middle of an envelope gets no answer, and no stack trace in the log either.
                return web.Response(status=400)
            except InvariantBroken as broken:
                self._on_broken(broken)
                return refused(Refused("rpc.internal", "the disk failed"))
        return web.json_response({"digest": digest.hex(), "bytes": size}, status=201)

    async def _receive(self, request: web.Request, digest: bytes) -> int:
        part = _part(request)
        if part is None:
            return await self._take(request, digest, self._vault.receive)
        if part.size > STREAM_BYTES_MAX:
            raise Refused("vault.oversized", f"{part.size} bytes; the limit is {STREAM_BYTES_MAX}")
        free = max(0, await asyncio.to_thread(self._free_bytes) - FREE_BYTES_MIN)
        if part.size - part.start > free:
            raise Refused("vault.no_room", f"{part.size - part.start} bytes, and {free} are free")
        return await self._take(request, digest, self._vault.resume, part.start)

    async def _take(
        self, request: web.Request, digest: bytes, begin: Callable[[bytes], Incoming], start: int = 0
    ) -> int:
        buffer = bytearray()
        async with entered(lambda: begin(digest), in_vault_thread) as incoming:
            if incoming.size != start:
                raise Refused("rpc.invalid_params", f"Content-Range: {incoming.size} bytes are here")
            checked = start > 0
            while True:
                async with asyncio.timeout(PIECE_TIMEOUT_S):
                    piece = await request.content.readany()
                buffer += piece
                if not checked:
                    checked = _is_envelope(buffer)
                if piece and (not checked or len(buffer) < BUFFER_BYTES):
                    continue
                if not checked:
                    raise Refused("sealing.damaged", "the envelope ends before its head does")
                await in_vault_thread(incoming.write, bytes(buffer))
                buffer.clear()
                if not piece:
                    return await in_vault_thread(incoming.finish)


class _Part(NamedTuple):
    """Where the body of a request belongs in the envelope, and how long that is."""

    start: int
    size: int


def _part(request: web.Request) -> _Part | None:
    """What Content-Range says; None where there is none. Raises Refused `rpc.invalid_params`."""
    given = request.headers.get(hdrs.CONTENT_RANGE)
    if given is None:
        return None
    matched = _CONTENT_RANGE.fullmatch(given)
    if matched is None or not int(matched[1]) <= int(matched[2]) == int(matched[3]) - 1:
        raise Refused("rpc.invalid_params", "Content-Range: bytes N-M/SIZE, up to the end")
    return _Part(int(matched[1]), int(matched[3]))


def _is_envelope(beginning: bytearray) -> bool:
    """Whether the head is there, and one; False while it cannot be seen yet. Raises Refused `sealing.*`, `codec.*`."""
    end = head_length(bytes(beginning[:HEAD_LENGTH_BYTES]))
    if end is None or len(beginning) < end:
        return False
    parse_head(bytes(beginning[HEAD_LENGTH_BYTES:end]))
    return True


def refused(refusal: Refused) -> web.Response:
    """A refusal as JSON, with the HTTP status that fits it best."""
    status = _STATUSES.get(refusal.code, 400)
    entry = refusal.entry
    said = {"code": refusal.code, "detail": refusal.detail, "cause": entry.cause, "remedy": entry.remedy}
    return web.json_response({"error": said}, status=status)


async def send(
    request: web.Request,
    pieces: Iterator[bytes],
    on_broken: Callable[[InvariantBroken], None],
    headers: Mapping[str, str] = BYTES,
    thread: InThread = asyncio.to_thread,
    status: int = 200,
) -> web.StreamResponse:
    """Write pieces, each made in a `thread`, as one response."""
    response = web.StreamResponse(status=status, headers=headers)
    try:
        await response.prepare(request)
        while (piece := await thread(lambda: next(pieces, None))) is not None:
            async with asyncio.timeout(PIECE_TIMEOUT_S):
                await response.write(piece)
        async with asyncio.timeout(PIECE_TIMEOUT_S):
            await response.write_eof()
    except (TimeoutError, ConnectionError, Refused) as error:
        _log.warning("stream.cut", path=request.path, reason=type(error).__name__)
        cut(request.transport)
    except InvariantBroken as broken:
        cut(request.transport)
        on_broken(broken)
    finally:
        close = getattr(pieces, "close", None)
        if close is not None:
            await thread(close)
    return response
