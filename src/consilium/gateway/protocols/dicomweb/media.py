"""Negotiate media types, and read and write multipart bodies as streams.

aiohttp's own reader refuses Orthanc's boundary, which has more than the 70 characters that RFC 2046 allows.

Sources: DICOM PS3.18, sections 8.6 and 8.7; RFC 2046, section 5.1.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import aclosing
from typing import Final, NamedTuple

from aiohttp import hdrs, web

from consilium.gateway.protocols.rest.addresses import ROOT, base_of
from consilium.gateway.protocols.rest.files import StreamedDownload
from consilium.ledger.errors import Refused

DICOM: Final = "application/dicom"
DICOM_JSON: Final = "application/dicom+json"
MULTIPART: Final = "multipart/related"
OCTETS: Final = "application/octet-stream"
HEADERS_BYTES_MAX: Final = 16 * 1024
_PARAMETER: Final = re.compile(r';\s*([\w-]+)\s*=\s*(?:"([^"]*)"|([^;\s]*))')
_WEIGHT: Final = re.compile(r"[01](?:\.[0-9]*)?")


class MediaRange(NamedTuple):
    """A media type that the client accepts. For a multipart body, `name` is the type of its parts."""

    name: str
    is_multipart: bool
    transfer_syntax: str

    def covers(self, media_type: str) -> bool:
        """Return whether a media type is in this range."""
        return self.name in ("*/*", media_type, f"{media_type.partition('/')[0]}/*")


def url_of(request: web.Request, *uids: str) -> str:
    """Return the URL of a study, a series or an instance."""
    path = "".join(
        f"/{level}/{uid}" for level, uid in zip(("studies", "series", "instances"), uids, strict=False)
    )
    return f"{base_of(request).removesuffix(ROOT)}/dicomweb{path}"


def parse_type(header: str) -> tuple[str, dict[str, str]]:
    """Return a media type and its parameters. Many DICOM clients omit the quotes that a value with a slash needs."""
    parameters = {name.lower(): quoted or bare for name, quoted, bare in _PARAMETER.findall(header)}
    return header.partition(";")[0].strip().lower(), parameters


def accepted(request: web.Request) -> list[MediaRange]:
    """Return what the client accepts, with its preference first."""
    weighted_ranges = []
    for text in (
        request.query.get("accept") or ",".join(request.headers.getall(hdrs.ACCEPT, ())) or "*/*"
    ).split(","):
        name, parameters = parse_type(text)
        is_multipart = name in (MULTIPART, "multipart/*")
        name = parameters.get("type", "*/*").lower() if is_multipart else name
        if weight := float(parameters["q"]) if _WEIGHT.fullmatch(parameters.get("q", "")) else 1.0:
            weighted_ranges.append(
                (weight, MediaRange(name, is_multipart, parameters.get("transfer-syntax", "")))
            )
    return [media_range for _, media_range in sorted(weighted_ranges, key=lambda pair: -pair[0])]


def choose(request: web.Request, *media_types: str) -> str:
    """Return the one of these media types that the client prefers. Raises Refused `dicom.not_acceptable`."""
    for media_range in accepted(request):
        if media_type := next(filter(media_range.covers, media_types), ""):
            return media_type
    raise Refused("dicom.not_acceptable", f"this resource is available as {' or '.join(media_types)}")


def json_type(request: web.Request) -> str:
    """Return the media type of a JSON response. Raises Refused `dicom.not_acceptable`."""
    return choose(request, DICOM_JSON, "application/json")


class MultipartReader:
    """Splits a stream into parts. Its methods raise Refused `gateway.bad_request` if the stream is malformed."""

    def __init__(self, pieces: AsyncIterator[bytes], boundary: str) -> None:
        self._pieces = pieces
        self._delimiter = f"\r\n--{boundary}".encode(errors="replace")
        self._buffer = b"\r\n"

    async def parts(self) -> AsyncIterator[AsyncIterator[bytes]]:
        """Yield each part's content, which the caller must read to its end."""
        await self._skip(self._delimiter)
        while True:
            while len(self._buffer) < len(b"--"):
                await self._fill()
            if self._buffer.startswith(b"--"):
                return
            await self._skip(b"\r\n\r\n")
            yield self._until(self._delimiter)

    async def _skip(self, marker: bytes) -> None:
        skipped_bytes = 0
        async for piece in self._until(marker):
            if (skipped_bytes := skipped_bytes + len(piece)) > HEADERS_BYTES_MAX:
                raise Refused(
                    "gateway.bad_request", "the multipart body lacks its boundary, or a part's headers"
                )

    async def _until(self, marker: bytes) -> AsyncIterator[bytes]:
        while (position := self._buffer.find(marker)) < 0:
            yield self._buffer[: -len(marker)]
            self._buffer = self._buffer[-len(marker) :]
            await self._fill()
        yield self._buffer[:position]
        self._buffer = self._buffer[position + len(marker) :]

    async def _fill(self) -> None:
        if (piece := await anext(self._pieces, None)) is None:
            raise Refused(
                "gateway.bad_request", "the multipart body has no closing boundary, so nothing was stored"
            )
        self._buffer += piece


class PartStart(NamedTuple):
    """The headers of the part whose bytes follow in a stream."""

    media_type: str
    size_bytes: int
    url: str


def multipart_response(part_type: str, pieces: AsyncGenerator[PartStart | bytes]) -> web.StreamResponse:
    """Return a response that streams parts."""
    boundary = secrets.token_hex(16)

    async def body() -> AsyncGenerator[bytes]:
        separator = ""
        async with aclosing(pieces):
            async for piece in pieces:
                if isinstance(piece, PartStart):
                    yield (
                        f"{separator}--{boundary}\r\nContent-Type: {piece.media_type}\r\n"
                        f"Content-Length: {piece.size_bytes}\r\nContent-Location: {piece.url}\r\n\r\n"
                    ).encode()
                    separator = "\r\n"
                else:
                    yield piece
        yield f"{separator}--{boundary}--\r\n".encode()

    return StreamedDownload(
        body(), {hdrs.CONTENT_TYPE: f'{MULTIPART}; type="{part_type}"; boundary={boundary}'}
    )


def single_response(media_type: str, pieces: AsyncGenerator[PartStart | bytes]) -> web.StreamResponse:
    """Return a response that streams one part's content without a multipart body."""

    async def body() -> AsyncGenerator[bytes]:
        async with aclosing(pieces):
            async for piece in pieces:
                if not isinstance(piece, PartStart):
                    yield piece

    return StreamedDownload(body(), {hdrs.CONTENT_TYPE: media_type})
