"""Decode one frame, and render it for a screen.

Sources: DICOM PS3.3, C.7.6.3 and C.11; PS3.18, section 8.3.5.
"""

from __future__ import annotations

import io
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from dataclasses import dataclass
from typing import Any, Final

import numpy as np
from PIL import Image, ImageOps
from pydicom import Dataset, FileMetaDataset
from pydicom.encaps import encapsulate
from pydicom.pixels import apply_color_lut, apply_modality_lut, apply_voi, get_decoder

from consilium.formats.dicom.attributes import FRAME_COUNT, PIXEL_TAGS, items_of
from consilium.formats.dicom.layout import Details
from consilium.ledger.errors import Refused

_SHARED_GROUPS, _FRAME_GROUPS = "52009229", "52009230"
_DISPLAY_GROUPS: Final = ("00289132", "00289145")
"""The functional groups in which an enhanced image has its window and its rescaling."""
_WHITE: Final = 255


@dataclass(frozen=True, slots=True)
class Frame:
    """A frame's stored bytes. `position` counts from 0."""

    details: Details
    transfer_syntax: str
    position: int
    content: bytes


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
        image = _cropped(Image.fromarray(pixels.astype(np.uint8)), *options.region)
        if options.viewport:
            image = ImageOps.contain(image, options.viewport)
        output = io.BytesIO()
        image.save(output, options.media_type.removeprefix("image/"), quality=options.quality)
        return output.getvalue()


@contextmanager
def _decoding(frame: Frame) -> Iterator[None]:
    try:
        yield
    except Exception as error:  # Each codec has its own errors.
        reason = f"the gateway cannot decode or render this image, whose transfer syntax is {frame.transfer_syntax}"
        raise Refused("dicom.not_acceptable", reason) from error


def _dataset(frame: Frame) -> Any:
    """Build a data set that has only this frame."""
    attributes = dict(frame.details.attributes)
    own_groups = items_of(attributes, _FRAME_GROUPS)[frame.position : frame.position + 1]
    for groups in (*items_of(attributes, _SHARED_GROUPS), *own_groups):
        for tag in _DISPLAY_GROUPS:
            attributes.update(*items_of(groups, tag)[:1])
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
    if window is None:
        if dataset.get("VOILUTSequence"):
            levels = apply_voi(levels.astype(np.int32), dataset).astype(np.float32)
        lowest, highest = float(levels.min()), float(levels.max())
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


def _cropped(image: Any, left: int, top: int, width: int, height: int) -> Any:
    right = min(image.width, abs(left) + abs(width or image.width))
    bottom = min(image.height, abs(top) + abs(height or image.height))
    image = image.crop((abs(left), abs(top), right, bottom))
    image = ImageOps.mirror(image) if width < 0 else image
    return ImageOps.flip(image) if height < 0 else image
