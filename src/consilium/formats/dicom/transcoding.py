"""Convert a file to the default transfer syntax, Explicit VR Little Endian. Source: DICOM PS3.18, section 8.7.3.4."""

from __future__ import annotations

import io
from typing import Any, Final

import pydicom
from pydicom.pixels import get_decoder
from pydicom.uid import UID

from consilium.formats.dicom.layout import EXPLICIT_BIG_ENDIAN, EXPLICIT_LITTLE_ENDIAN, IndexedInstance
from consilium.ledger.errors import Refused

CONVERTED_BYTES_MAX: Final = 64 * 1024 * 1024
"""The limit for a file, and for its pixels after decompression."""
_SAMPLES_MAX: Final = 3


def can_convert(entry: IndexedInstance) -> bool:
    """Return whether a file is small enough, and has a decoder. The retired big-endian syntax has none."""
    syntax = UID(entry.transfer_syntax)
    if entry.size > CONVERTED_BYTES_MAX or not syntax.is_transfer_syntax or syntax == EXPLICIT_BIG_ENDIAN:
        return False
    if not (syntax.is_compressed and entry.frames):
        return True
    pixel_count = entry.frames * (entry.rows or 0) * (entry.columns or 0)
    try:
        is_decodable = get_decoder(syntax).is_available
    except NotImplementedError:
        return False
    return is_decodable and pixel_count * (entry.bits or 0) // 8 <= CONVERTED_BYTES_MAX


def to_default_syntax(file: bytes) -> bytes:
    """Convert a file for which `can_convert` holds, and keep its UID. This blocks.

    Raises:
        Refused: `dicom.not_acceptable`.
    """
    try:
        dataset: Any = pydicom.dcmread(io.BytesIO(file))
        if dataset.file_meta.TransferSyntaxUID.is_compressed and "PixelData" in dataset:
            if dataset.SamplesPerPixel > _SAMPLES_MAX:
                raise ValueError("the image has too many samples")
            dataset.decompress(generate_instance_uid=False)
        dataset.file_meta.TransferSyntaxUID = EXPLICIT_LITTLE_ENDIAN
        pydicom.dcmwrite(output := io.BytesIO(), dataset, enforce_file_format=True)
    except Exception as error:  # Each codec has its own errors.
        raise Refused("dicom.not_acceptable", "the gateway cannot convert one of the files") from error
    return output.getvalue()
