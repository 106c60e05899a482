"""WADO-RS: retrieve frames, bulk data and rendered images.

Source: DICOM PS3.18, sections 8.3.5, 8.7.3 and 10.4.
"""

from __future__ import annotations

import asyncio
import re
from collections.abc import AsyncGenerator, Callable, Sequence
from contextlib import aclosing
from functools import partial
from typing import Final

from aiohttp import web

from consilium.formats.dicom.attributes import PIXEL_TAGS
from consilium.formats.dicom.layout import EXPLICIT_BIG_ENDIAN, EXPLICIT_LITTLE_ENDIAN, Details
from consilium.formats.dicom.pixels import Frame, Rendering, decompress, overlay_tags, render
from consilium.gateway.protocols.dicomweb import media
from consilium.gateway.protocols.dicomweb.batches import LOADED_BYTES_MAX, Extent, StoredInstance
from consilium.gateway.protocols.dicomweb.media import PartStart
from consilium.gateway.protocols.dicomweb.studies import Studies
from consilium.gateway.protocols.dicomweb.wado import instance_url, requested_instances
from consilium.gateway.protocols.rest.responses import PRIVATE
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused

DECODERS_MAX: Final = 2
PIXELS_MAX: Final = 40_000_000
"""The largest frame that is decoded. A mammogram has up to 30 million pixels."""
VIEWPORT_PIXELS_MAX: Final = 4_096
THUMBNAIL_VIEWPORT: Final = "128,128"
DEFAULT_QUALITY: Final = "90"
_COMPRESSED_TYPES: Final = {
    f"1.2.840.10008.1.2.{suffix}": media_type
    for media_type, suffixes in {
        "image/jpeg": "4.50 4.51 4.57 4.70",
        "image/jls": "4.80 4.81",
        "image/jp2": "4.90 4.91",
        "image/jpx": "4.92 4.93",
        "image/jxl": "4.110 4.111 4.112",
        "image/jphc": "4.201 4.202 4.203",
        "image/dicom-rle": "5",
        "video/mpeg": "4.100 4.101",
        "video/mp4": "4.102 4.103 4.104 4.105 4.106",
    }.items()
    for suffix in suffixes.split()
}
_DECIMAL: Final = r"[0-9]{1,12}(?:\.[0-9]{0,20})?"
_WINDOW: Final = re.compile(rf"(-?{_DECIMAL}),({_DECIMAL})(?:,(linear|linear-exact|sigmoid))?")
_VIEWPORT: Final = re.compile(r"[1-9][0-9]{0,5},[1-9][0-9]{0,5}(?:,(?:-?[0-9]{1,6})?){0,4}")


class FrameRoutes:
    """The handlers that look inside instances."""

    def __init__(self, studies: Studies) -> None:
        self._studies = studies
        self._batches = studies.batches
        self._decoders = asyncio.Semaphore(DECODERS_MAX)

    async def frames(self, request: web.Request, requester: FhirRequester) -> web.StreamResponse:
        """Return frames as they are stored, or uncompressed if the client accepts nothing else."""
        (instance,) = await requested_instances(self._studies, request, requester)
        details = await self._batches.details(instance)
        return await self._frames(request, instance, details, _positions(request, instance))

    async def bulk_data(self, request: web.Request, requester: FhirRequester) -> web.StreamResponse:
        """Return one large value. Compressed pixel data has one part for each frame."""
        (instance,) = await requested_instances(self._studies, request, requester)
        details, tag = await self._batches.details(instance), request.match_info["tag"].upper()
        if tag not in details.bulk:
            raise Refused("gateway.not_found", f"the instance has no bulk data with the tag {tag}")
        if tag in PIXEL_TAGS and (details.fragments or instance.entry.transfer_syntax == EXPLICIT_BIG_ENDIAN):
            positions = range(len(details.fragments) or instance.entry.frames)
            return await self._frames(request, instance, details, positions, is_one_value=True)
        media.choose(request, media.OCTETS)
        url = f"{instance_url(request, instance)}/bulkdata/{tag}"
        return _response(
            request, media.OCTETS, self._part(media.OCTETS, url, [instance.extent(details.bulk[tag])]), 1
        )

    async def rendered(self, request: web.Request, requester: FhirRequester) -> web.StreamResponse:
        """Render the named frames, or else the first frame of each image."""
        is_thumbnail = request.path.rstrip("/").endswith("thumbnail")
        options = _rendering(request, THUMBNAIL_VIEWPORT if is_thumbnail else "")
        instances = await requested_instances(self._studies, request, requester)
        frames = [
            (image, position)
            for image in instances
            if image.entry.frames
            for position in _positions(request, image)
        ]
        if not frames:
            raise Refused("dicom.not_acceptable", "only images can be rendered")

        async def picture(instance: StoredInstance, position: int) -> bytes:
            details = await self._batches.details(instance)
            return await self._decode(instance, details, position, partial(render, options=options))

        first_picture = await picture(*frames[0])
        if is_thumbnail or (len(frames) == 1 and not media.accepted(request)[0].is_multipart):
            return web.Response(body=first_picture, content_type=options.media_type, headers=PRIVATE)

        async def parts() -> AsyncGenerator[PartStart | bytes]:
            for number, (instance, position) in enumerate(frames):
                content = await picture(instance, position) if number else first_picture
                url = f"{instance_url(request, instance)}/frames/{position + 1}/rendered"
                yield PartStart(options.media_type, len(content), url)
                yield content

        return media.multipart_response(options.media_type, parts())

    async def _frames(
        self,
        request: web.Request,
        instance: StoredInstance,
        details: Details,
        positions: Sequence[int],
        *,
        is_one_value: bool = False,
    ) -> web.StreamResponse:
        is_encoded = bool(details.fragments) or instance.entry.transfer_syntax == EXPLICIT_BIG_ENDIAN
        stored_syntax = instance.entry.transfer_syntax if is_encoded else EXPLICIT_LITTLE_ENDIAN
        media_type, syntax = _frame_format(request, stored_syntax)
        part_type, url = (
            f"{media_type}; transfer-syntax={syntax}",
            f"{instance_url(request, instance)}/frames",
        )
        convert = decompress if syntax != stored_syntax else lambda frame: frame.content
        _extents(instance, details, max(positions))

        async def stored_parts() -> AsyncGenerator[PartStart | bytes]:
            for position in positions:
                extents = _extents(instance, details, position)
                async with aclosing(self._part(part_type, f"{url}/{position + 1}", extents)) as pieces:
                    async for piece in pieces:
                        yield piece

        if syntax == stored_syntax and details.frame_bits % 8 == 0:
            return _response(request, media_type, stored_parts(), len(positions))
        first_frame = await self._decode(instance, details, positions[0], convert)
        frames_per_part = len(positions) if is_one_value and syntax != stored_syntax else 1

        async def converted_parts() -> AsyncGenerator[PartStart | bytes]:
            for number, position in enumerate(positions):
                content = await self._decode(instance, details, position, convert) if number else first_frame
                if number % frames_per_part == 0:
                    yield PartStart(part_type, len(content) * frames_per_part, f"{url}/{position + 1}")
                yield content

        return _response(request, media_type, converted_parts(), len(positions) // frames_per_part)

    async def _part(
        self, media_type: str, url: str, extents: Sequence[Extent]
    ) -> AsyncGenerator[PartStart | bytes]:
        yield PartStart(media_type, sum(extent.size_bytes for extent in extents), url)
        async with aclosing(self._batches.stream(extents)) as pieces:
            async for _, piece in pieces:
                yield piece

    async def _decode(
        self, instance: StoredInstance, details: Details, position: int, convert: Callable[[Frame], bytes]
    ) -> bytes:
        entry = instance.entry
        if (entry.rows or 0) * (entry.columns or 0) > PIXELS_MAX or details.frame_bits > 8 * LOADED_BYTES_MAX:
            raise Refused("dicom.not_acceptable", f"the gateway decodes frames of up to {PIXELS_MAX} pixels")
        async with self._decoders:
            content = await self._batches.load(_extents(instance, details, position))
            if (
                details.frame_bits % 8 and not details.fragments
            ):  # A frame with one bit per pixel can begin anywhere.
                bits = int.from_bytes(content, "little") >> (position * details.frame_bits % 8)
                content = (bits & ((1 << details.frame_bits) - 1)).to_bytes(
                    details.frame_bits // 8 + 1, "little"
                )
            overlays = {
                tag: await self._batches.load([instance.extent(details.bulk[tag])])
                for tag in overlay_tags(details.bulk)
            }
            frame = Frame(details, entry.transfer_syntax, position, content, overlays)
            return await asyncio.to_thread(convert, frame)


def _response(
    request: web.Request, media_type: str, parts: AsyncGenerator[PartStart | bytes], part_count: int
) -> web.StreamResponse:
    preferred = next(media_range for media_range in media.accepted(request) if media_range.covers(media_type))
    is_single = part_count == 1 and preferred.name == media_type and not preferred.is_multipart
    return (media.single_response if is_single else media.multipart_response)(media_type, parts)


def _positions(request: web.Request, instance: StoredInstance) -> list[int]:
    numbers = request.match_info.get("frames", "1").split(",")
    if not all(re.fullmatch(r"[1-9][0-9]{0,9}", number) for number in numbers):
        raise Refused("gateway.bad_request", "frames are numbered from 1, and separated by commas")
    if max(map(int, numbers)) > instance.entry.frames:
        raise Refused("gateway.not_found", f"the instance's number of frames is {instance.entry.frames}")
    return [int(number) - 1 for number in numbers]


def _extents(instance: StoredInstance, details: Details, position: int) -> list[Extent]:
    if position < len(details.fragments):
        return [instance.extent(span) for span in details.fragments[position]]
    offset = next((details.bulk[tag][0] for tag in PIXEL_TAGS if tag in details.bulk), None)
    if details.fragments or offset is None:
        raise Refused("dicom.not_acceptable", "the frames of a video cannot be separated")
    start, end = position * details.frame_bits // 8, -(-(position + 1) * details.frame_bits // 8)
    if instance.entry.transfer_syntax == EXPLICIT_BIG_ENDIAN:
        end += (end - start) % 2  # The last byte may have changed places with the padding.
    return [instance.extent((offset + start, end - start))]


def _frame_format(request: web.Request, stored_syntax: str) -> tuple[str, str]:
    """Choose the media type and the transfer syntax of frames."""
    stored_type = _COMPRESSED_TYPES.get(stored_syntax)
    for media_range in media.accepted(request):
        if (
            stored_type
            and media_range.covers(stored_type)
            and media_range.transfer_syntax in ("", "*", stored_syntax)
        ):
            return stored_type, stored_syntax
        if media_range.covers(media.OCTETS) and media_range.transfer_syntax in ("*", stored_syntax):
            return media.OCTETS, stored_syntax
        if media_range.covers(media.OCTETS) and media_range.transfer_syntax in ("", EXPLICIT_LITTLE_ENDIAN):
            return media.OCTETS, EXPLICIT_LITTLE_ENDIAN
    raise Refused("dicom.not_acceptable", f"the frames have the transfer syntax {stored_syntax}")


def _rendering(request: web.Request, default_viewport: str) -> Rendering:
    quality, viewport = (
        request.query.get("quality", DEFAULT_QUALITY),
        request.query.get("viewport", default_viewport),
    )
    window = _WINDOW.fullmatch(request.query.get("window", "").lower().replace("_", "-"))
    if not re.fullmatch(r"[1-9][0-9]?|100", quality):
        raise Refused("gateway.bad_request", "quality must be a number from 1 to 100")
    if "window" in request.query and not (window and float(window[2])):
        raise Refused(
            "gateway.bad_request", "window must be a centre, a positive width and a function: 40,400,linear"
        )
    if viewport and not _VIEWPORT.fullmatch(viewport):
        raise Refused("gateway.bad_request", "viewport must be a width and a height, and optionally a region")
    width, height, *region = (int(number or 0) for number in f"{viewport},,,,,".split(",")[:6])
    return Rendering(
        media.choose(request, "image/jpeg", "image/png", "image/gif"),
        int(quality),
        (float(window[1]), float(window[2]), window[3] or "linear") if window else None,
        (min(width, VIEWPORT_PIXELS_MAX), min(height, VIEWPORT_PIXELS_MAX)) if viewport else None,
        tuple(region),
    )
