"""Stream backups and large envelopes over plain HTTP, because they are too large for a JSON value.

    GET /backup                    the node's backup (docs/guides/operators/backup.md)
    PUT /vault/{digest}            upload an envelope; 201 with its digest and length once it is durable
    GET /vault/{digest}            download an envelope; 404 if it is not stored. With `Range`, at most 8 MiB of it
    GET /vault                     the envelope size limit and the free space in bytes, as JSON
    GET /vault/{digest}/received   the bytes received so far and whether the upload is complete, as JSON

An interrupted PUT with `Content-Range: bytes N-M/SIZE` is kept for a day and can be resumed. An upload that is too
large or does not fit on the disk is rejected from SIZE before any data is read.

The RPC server checks the bearer token, host and origin first. Chunks are produced in a thread and written with a
timeout, so a stalled client holds one chunk and is then disconnected. An incomplete response always aborts the
connection, so that it cannot look complete.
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
from consilium.runtime.net.abort import abort_transport
from consilium.runtime.threads import InThread, entered, in_vault_thread
from consilium.storage.vault.port import PIECE_BYTES, STREAM_BYTES_MAX, EnvelopeStore, Incoming

PIECE_TIMEOUT_S: Final = 60.0
BACKUP_PATH: Final = "/backup"
BACKUPS_AT_ONCE: Final = 1
VAULT_PATH: Final = "/vault/{digest:[0-9a-f]{64}}"
STREAMS_AT_ONCE: Final = 16
RANGE_BYTES_MAX: Final = 8 * 1024 * 1024
BUFFER_BYTES: Final = 1024 * 1024
FREE_BYTES_MIN: Final = 256 * 1024 * 1024
"""The disk space that uploads must leave free, because the chain keeps growing."""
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
    "witness.not_published": 404,
    "rpc.busy": 503,
    "rpc.timeout": 408,
    "rpc.internal": 500,
}

Handler = Callable[[web.Request], Awaitable[web.StreamResponse]]
_log = structlog.get_logger("consilium.streams")


class Route(NamedTuple):
    """An HTTP route outside JSON-RPC. It requires the bearer token unless it is public."""

    method: str
    path: str
    handler: Handler
    is_public: bool = False


class BackupStream:
    """The HTTP route that streams backups, one at a time."""

    def __init__(
        self, make_backup: Callable[[], Iterator[bytes]], on_broken: Callable[[InvariantBroken], None]
    ) -> None:
        self._make_backup = make_backup
        self._on_broken = on_broken
        self._slots = asyncio.Semaphore(BACKUPS_AT_ONCE)

    @property
    def routes(self) -> tuple[Route, ...]:
        """The routes to add to the RPC server."""
        return (Route("GET", BACKUP_PATH, self._get),)

    async def _get(self, request: web.Request) -> web.StreamResponse:
        async with self._slots:
            # A backup exposes all of the node's data, so log every download.
            _log.warning("backup.handed_out", by=request.remote)
            return await send(request, self._make_backup(), self._on_broken)


class VaultStreams:
    """The HTTP routes that upload and download envelopes, holding at most two chunks of each in memory."""

    def __init__(
        self,
        vault: EnvelopeStore,
        on_broken: Callable[[InvariantBroken], None],
        free_bytes: Callable[[], int] = lambda: STREAM_BYTES_MAX,
    ) -> None:
        """`free_bytes` returns the free space on the vault's disk."""
        self._vault = vault
        self._on_broken = on_broken
        self._free_bytes = free_bytes
        self._slots = asyncio.Semaphore(STREAMS_AT_ONCE)
        self._download_slots = asyncio.Semaphore(STREAMS_AT_ONCE)

    @property
    def routes(self) -> tuple[Route, ...]:
        """The routes to add to the RPC server."""
        return (
            Route("PUT", VAULT_PATH, self._put),
            Route("GET", VAULT_PATH, self._get),
            Route("GET", f"{VAULT_PATH}/received", self._received),
            Route("GET", "/vault", self._capacity),
        )

    async def _capacity(self, request: web.Request) -> web.StreamResponse:
        free_bytes = await asyncio.to_thread(self._free_bytes)
        return web.json_response(
            {"envelope_bytes_max": STREAM_BYTES_MAX, "free": max(0, free_bytes - FREE_BYTES_MIN)}
        )

    async def _received(self, request: web.Request) -> web.StreamResponse:
        digest = bytes.fromhex(request.match_info["digest"])
        size = await in_vault_thread(self._vault.size, digest)
        received_bytes = await in_vault_thread(self._vault.received, digest) if size is None else size
        return web.json_response({"bytes": received_bytes, "whole": size is not None})

    async def _get(self, request: web.Request) -> web.StreamResponse:
        digest = bytes.fromhex(request.match_info["digest"])
        async with self._download_slots:
            try:
                if hdrs.RANGE in request.headers:
                    return await self._get_range(request, digest)
                chunks = await in_vault_thread(self._vault.read, digest)
            except Refused as refusal:
                return refused(refusal)
            if chunks is None:
                return refused(Refused("vault.unknown", digest.hex()))
            _log.info("vault.handed_out", digest=digest.hex(), by=request.remote)
            return await send(request, chunks, self._on_broken, thread=in_vault_thread)

    async def _get_range(self, request: web.Request, digest: bytes) -> web.StreamResponse:
        size = await in_vault_thread(self._vault.size, digest)
        if size is None:
            raise Refused("vault.unknown", digest.hex())
        start, end = requested_range(request, size)
        end = min(end, start + RANGE_BYTES_MAX)
        if not start:
            _log.info("vault.handed_out", digest=digest.hex(), by=request.remote)
        headers = {
            **BYTES,
            hdrs.CONTENT_LENGTH: str(end - start),
            hdrs.CONTENT_RANGE: f"bytes {start}-{end - 1}/{size}",
        }
        chunks = part_of(self._vault, digest, start, end)
        return await send(request, chunks, self._on_broken, headers, in_vault_thread, 206)

    async def _put(self, request: web.Request) -> web.StreamResponse:
        digest = bytes.fromhex(request.match_info["digest"])
        async with self._slots:
            try:
                size = await self._receive(request, digest)
            except Refused as refusal:
                return refused(refusal)
            except TimeoutError:
                return refused(Refused("rpc.timeout", f"no data within {PIECE_TIMEOUT_S:g} s"))
            except ConnectionError:
                # The client disconnected mid-upload. Do not log a stack trace.
                return web.Response(status=400)
            except InvariantBroken as error:
                self._on_broken(error)
                return refused(Refused("rpc.internal", "the disk failed"))
        return web.json_response({"digest": digest.hex(), "bytes": size}, status=201)

    async def _receive(self, request: web.Request, digest: bytes) -> int:
        upload_range = _parse_upload_range(request)
        if upload_range is None:
            return await self._store_upload(request, digest, self._vault.receive)
        if upload_range.size > STREAM_BYTES_MAX:
            raise Refused("vault.oversized", f"{upload_range.size} bytes; the limit is {STREAM_BYTES_MAX}")
        free_bytes = max(0, await asyncio.to_thread(self._free_bytes) - FREE_BYTES_MIN)
        if upload_range.size - upload_range.start > free_bytes:
            raise Refused(
                "vault.no_room",
                f"{upload_range.size - upload_range.start} bytes are needed, but {free_bytes} are free",
            )
        return await self._store_upload(request, digest, self._vault.resume, upload_range.start)

    async def _store_upload(
        self, request: web.Request, digest: bytes, begin: Callable[[bytes], Incoming], start: int = 0
    ) -> int:
        buffer = bytearray()
        async with entered(lambda: begin(digest), in_vault_thread) as incoming_envelope:
            if incoming_envelope.size != start:
                raise Refused(
                    "rpc.invalid_params",
                    f"Content-Range: {incoming_envelope.size} bytes have been received so far",
                )
            is_head_valid = start > 0
            while True:
                async with asyncio.timeout(PIECE_TIMEOUT_S):
                    chunk = await request.content.readany()
                buffer += chunk
                if not is_head_valid:
                    is_head_valid = _is_envelope(buffer)
                if chunk and (not is_head_valid or len(buffer) < BUFFER_BYTES):
                    continue
                if not is_head_valid:
                    raise Refused("sealing.damaged", "the envelope ends before its head does")
                await in_vault_thread(incoming_envelope.write, bytes(buffer))
                buffer.clear()
                if not chunk:
                    return await in_vault_thread(incoming_envelope.finish)


class _UploadRange(NamedTuple):
    """An upload's starting offset and the envelope's total size."""

    start: int
    size: int


def _parse_upload_range(request: web.Request) -> _UploadRange | None:
    """Parse the Content-Range header, or return None if it is absent. Raises Refused `rpc.invalid_params`."""
    header_value = request.headers.get(hdrs.CONTENT_RANGE)
    if header_value is None:
        return None
    match = _CONTENT_RANGE.fullmatch(header_value)
    if match is None or not int(match[1]) <= int(match[2]) == int(match[3]) - 1:
        raise Refused("rpc.invalid_params", "Content-Range must be bytes N-M/SIZE, with M = SIZE - 1")
    return _UploadRange(int(match[1]), int(match[3]))


def _is_envelope(prefix: bytearray) -> bool:
    """Return True if the data starts with a valid envelope head, or False if it is too short to tell.

    Raises Refused `sealing.*`, `codec.*`.
    """
    head_end = head_length(bytes(prefix[:HEAD_LENGTH_BYTES]))
    if head_end is None or len(prefix) < head_end:
        return False
    parse_head(bytes(prefix[HEAD_LENGTH_BYTES:head_end]))
    return True


def refused(refusal: Refused) -> web.Response:
    """Return an error as JSON with the matching HTTP status."""
    status = _STATUSES.get(refusal.code, 400)
    entry = refusal.entry
    error_body = {
        "code": refusal.code,
        "detail": refusal.detail,
        "cause": entry.cause,
        "remedy": entry.remedy,
    }
    return web.json_response({"error": error_body}, status=status)


async def send(
    request: web.Request,
    chunks: Iterator[bytes],
    on_broken: Callable[[InvariantBroken], None],
    headers: Mapping[str, str] = BYTES,
    thread: InThread = asyncio.to_thread,
    status: int = 200,
) -> web.StreamResponse:
    """Stream chunks as one response, producing each in a `thread`."""
    response = web.StreamResponse(status=status, headers=headers)
    try:
        await response.prepare(request)
        while (chunk := await thread(lambda: next(chunks, None))) is not None:
            async with asyncio.timeout(PIECE_TIMEOUT_S):
                await response.write(chunk)
        async with asyncio.timeout(PIECE_TIMEOUT_S):
            await response.write_eof()
    except (TimeoutError, ConnectionError, Refused) as error:
        _log.warning("stream.cut", path=request.path, reason=type(error).__name__)
        abort_transport(request.transport)
    except InvariantBroken as broken_invariant:
        abort_transport(request.transport)
        on_broken(broken_invariant)
    finally:
        close = getattr(chunks, "close", None)
        if close is not None:
            await thread(close)
    return response


def part_of(vault: EnvelopeStore, envelope_digest: bytes, start: int, end: int) -> Iterator[bytes]:
    """Yield a byte range of an envelope without verifying it. The reader verifies each chunk's tag and the anchor.

    Raises Refused if the envelope is erased during the download, which aborts the connection.
    """
    while start < end:
        chunk_index, offset = divmod(start, PIECE_BYTES)
        chunk = (vault.piece(envelope_digest, chunk_index) or b"")[offset : offset + end - start]
        if not chunk:
            raise Refused("vault.deleted", envelope_digest.hex())
        yield chunk
        start += len(chunk)


def requested_range(request: web.Request, size: int) -> tuple[int, int]:
    """Return the requested byte range. Raises Refused `rpc.invalid_params` if it is outside the envelope."""
    try:
        byte_range = request.http_range
    except ValueError:
        byte_range = slice(-1, None)
    start, end = byte_range.start or 0, min(size, byte_range.stop or size)
    if not 0 <= start < end:
        raise Refused("rpc.invalid_params", f"Range: not satisfiable for an envelope of {size} bytes")
    return start, end
