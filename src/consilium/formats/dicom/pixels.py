"""Decode one frame, and render it for a screen.

Sources: DICOM PS3.3, C.7.6.3 and C.11; PS3.18, section 8.3.5.
"""

from __future__ import annotations

import base64
import io
import re
from collections.abc import Iterable, Iterator, Mapping
from contextlib import contextmanager, suppress
from dataclasses import dataclass, field
from typing import Any, Final

import numpy as np
from PIL import Image, ImageOps
from pydicom import Dataset, FileMetaDataset
from pydicom.encaps import encapsulate
from pydicom.pixels import apply_color_lut, apply_modality_lut, apply_voi, get_decoder

from consilium.formats.dicom.attributes import FRAME_COUNT, PIXEL_TAGS, items_of, number_of, values_of
from consilium.formats.dicom.layout import Details
from consilium.ledger.errors import Refused

_SHARED_GROUPS, _FRAME_GROUPS = "52009229", "52009230"
_DISPLAY_GROUPS: Final = ("00289132", "00289145", "00289110")
"""The functional groups in which an enhanced image has its window, its rescaling and its pixel spacing."""
_SHAPE_TAGS: Final = ("00280030", "00181164", "00182010", "00280034")
"""The attributes that give a pixel's height and width, beginning with the most exact."""
STRETCH_MAX: Final = 16
STRETCHED_SIDE_MAX: Final = 8_192
_WHITE: Final = 255


@dataclass(frozen=True, slots=True)
class Frame:
    """A frame's stored bytes. `position` counts from 0, and `overlays` has the bulk data of `overlay_tags`."""

    details: Details
    transfer_syntax: str
    position: int
    content: bytes
    overlays: Mapping[str, bytes] = field(default_factory=dict)


@dataclass(frozen=True, slots=True)
class Rendering:
    """The options of a rendered image.

    `window` has a centre, a width and a function. `region` is the left, top, width and height of the source, where a
    size of 0 reaches the edge and a negative size mirrors the image.
    """

    media_type: str
    quality: int
    window: tuple[float, float, str] | None = None
    viewport: tuple[int, int] | None = None
    region: tuple[int, ...] = (0, 0, 0, 0)


def decompress(frame: Frame) -> bytes:
    """Return a frame's uncompressed pixels in little-endian order. Raises Refused `dicom.not_acceptable`."""
    with _decoding(frame):
        dataset = _dataset(frame)
        pixels, _ = get_decoder(frame.transfer_syntax).as_array(
            dataset, index=0, raw=not frame.details.fragments
        )
        if dataset.get("PlanarConfiguration") and pixels.ndim == 3:
            pixels = pixels.transpose(2, 0, 1)
        return bytes(pixels.astype(pixels.dtype.newbyteorder("<")).tobytes())


def render(frame: Frame, options: Rendering) -> bytes:
    """Return a frame as JPEG, PNG or GIF. Raises Refused `dicom.not_acceptable`."""
    with _decoding(frame):
        dataset = _dataset(frame)
        pixels, _ = get_decoder(frame.transfer_syntax).as_array(dataset, index=0)
        if dataset.PhotometricInterpretation == "PALETTE COLOR":
            pixels = apply_color_lut(pixels, dataset)[..., :3]
            pixels = pixels >> 8 if pixels.max() > _WHITE else pixels
        elif pixels.ndim == 3:
            pixels = pixels >> max(0, dataset.BitsStored - 8)
        else:
            pixels = _grey_levels(pixels, dataset, options.window)
        pixels = pixels.astype(np.uint8)
        for tag in overlay_tags(frame.details.attributes):
            _draw_overlay(pixels, frame, tag)
        image = _with_square_pixels(_cropped(Image.fromarray(pixels), *options.region), frame)
        if options.viewport:
            image = ImageOps.contain(image, options.viewport)
        output = io.BytesIO()
        image.save(output, options.media_type.removeprefix("image/"), quality=options.quality)
        return output.getvalue()


def overlay_tags(tags: Iterable[str]) -> list[str]:
    """Return those of the tags that hold an overlay's bits, such as a radiographer's side marker."""
    return [tag for tag in tags if re.fullmatch(r"60[01][02468ACE]3000", tag)]


def _draw_overlay(pixels: Any, frame: Frame, tag: str) -> None:
    """Draw an overlay in white, or in black where the image is bright (PS3.3, C.9.2)."""
    attributes, group = frame.details.attributes, tag[:4]
    rows, columns, frame_count, first_frame = (
        number_of(attributes, group + element) or 0 for element in ("0010", "0011", "0015", "0051")
    )
    plane = frame.position - max(first_frame - 1, 0) if frame_count else 0
    content = frame.overlays.get(tag) or base64.b64decode(attributes[tag].get("InlineBinary", ""))
    start, end = plane * rows * columns, (plane + 1) * rows * columns
    if not 0 <= plane < max(frame_count, 1) or end > 8 * len(content):
        return
    bits = np.unpackbits(np.frombuffer(content[start // 8 : -(-end // 8)], np.uint8), bitorder="little")
    top, left = (int(number) - 1 for number in (*values_of(attributes, f"{group}0050"), 1, 1)[:2])
    is_set = bits[start % 8 :][: rows * columns].reshape(rows, columns)[max(-top, 0) :, max(-left, 0) :] > 0
    covered = pixels[max(top, 0) :, max(left, 0) :][: is_set.shape[0], : is_set.shape[1]]
    is_set = is_set[: covered.shape[0], : covered.shape[1]]
    covered[is_set] = np.where(covered[is_set] > 3 * _WHITE // 4, 0, _WHITE)


def _with_square_pixels(image: Any, frame: Frame) -> Any:
    attributes = _frame_attributes(frame)
    for sides in (values_of(attributes, tag) for tag in _SHAPE_TAGS):
        if len(sides) == 2 and all(isinstance(side, int | float) and side > 0 for side in sides):
            ratio = min(max(sides[0] / sides[1], 1 / STRETCH_MAX), STRETCH_MAX)
            size = image.width * max(1 / ratio, 1), image.height * max(ratio, 1)
            scale = min(max(STRETCHED_SIDE_MAX, *image.size) / max(size), 1)
            return image.resize([max(round(side * scale), 1) for side in size], Image.Resampling.BILINEAR)
    return image


@contextmanager
def _decoding(frame: Frame) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # Each codec has its own errors.
        reason = f"the gateway cannot decode or render this image, whose transfer syntax is {frame.transfer_syntax}"
        raise Refused("dicom.not_acceptable", reason) from error


def _frame_attributes(frame: Frame) -> dict[str, Any]:
    attributes = dict(frame.details.attributes)
    own_groups = items_of(attributes, _FRAME_GROUPS)[frame.position : frame.position + 1]
    for groups in (*items_of(attributes, _SHARED_GROUPS), *own_groups):
        for tag in _DISPLAY_GROUPS:
            attributes.update(*items_of(groups, tag)[:1])
    return attributes


def _dataset(frame: Frame) -> Any:
    """Build a data set that has only this frame."""
    attributes = _frame_attributes(frame)
    dataset = Dataset.from_json(
        {
            tag: element
            for tag, element in attributes.items()
            if tag.startswith("0028") and tag != FRAME_COUNT and element["vr"] != "UN" and len(element) > 1
        }
    )
    dataset.file_meta = FileMetaDataset()
    dataset.file_meta.TransferSyntaxUID = frame.transfer_syntax
    pixel_tag = next(tag for tag in PIXEL_TAGS if tag in frame.details.bulk)
    content = frame.content + bytes(len(frame.content) % 2)
    if frame.details.fragments:
        # A small compressed frame can claim a huge size.
        with suppress(OSError), Image.open(io.BytesIO(content), formats=("JPEG", "JPEG2000")) as image:
            if image.width * image.height > dataset.Rows * dataset.Columns:
                raise ValueError("the compressed frame is larger than its attributes say")
        content = encapsulate([content])
    dataset.add_new(pixel_tag, attributes[pixel_tag]["vr"], content)
    return dataset


def _grey_levels(pixels: Any, dataset: Any, window: tuple[float, float, str] | None) -> Any:
    """Apply the requested window, or else the image's own, or else show the whole range of its values."""
    levels = apply_modality_lut(pixels, dataset).astype(np.float32)
    if window is None and "WindowCenter" in dataset and dataset.get("WindowWidth"):
        centre, width = (float(np.ravel(value)[0]) for value in (dataset.WindowCenter, dataset.WindowWidth))
        window = (centre, width, str(dataset.get("VOILUTFunction", "linear")).lower())
    if window is None and dataset.get("VOILUTSequence"):
        levels = apply_voi(levels.astype(np.int32), dataset).astype(np.float32)
        highest = max(2 ** dataset.VOILUTSequence[0].LUTDescriptor[2] - 1, float(levels.max()))
        window = (highest / 2, highest, "linear-exact")
    if window is None:
        shown_levels = levels[~_is_padding(pixels, dataset)]
        lowest, highest = (
            (float(shown_levels.min()), float(shown_levels.max())) if shown_levels.size else (0, 1)
        )
        window = ((lowest + highest) / 2, highest - lowest, "linear-exact")
    centre, width, function = window
    if function == "linear":
        centre, width = centre - 0.5, width - 1
    levels -= centre
    levels /= max(width, 1e-6)
    levels = np.tanh(2 * levels) / 2 if function == "sigmoid" else levels.clip(-0.5, 0.5, out=levels)
    levels *= -_WHITE if dataset.PhotometricInterpretation == "MONOCHROME1" else _WHITE
    levels += _WHITE / 2
    return levels.round(out=levels)


def _is_padding(pixels: Any, dataset: Any) -> Any:
    """Return which pixels only fill the space around the image (PS3.3, C.7.5.1.1.2)."""
    limits = [dataset.get(name) for name in ("PixelPaddingValue", "PixelPaddingRangeLimit")]
    # Devices often write a negative value as unsigned.
    values = [int(np.array(limit).astype(pixels.dtype)) for limit in limits if isinstance(limit, int)]
    return (pixels >= min(values)) & (pixels <= max(values)) if values else np.zeros(pixels.shape, bool)


def _cropped(image: Any, left: int, top: int, width: int, height: int) -> Any:
    right = min(image.width, abs(left) + abs(width or image.width))
    bottom = min(image.height, abs(top) + abs(height or image.height))
    image = image.crop((abs(left), abs(top), right, bottom))
    image = ImageOps.mirror(image) if width < 0 else image
    return ImageOps.flip(image) if height < 0 else image
