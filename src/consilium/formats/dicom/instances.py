"""Validate a DICOM file of any size, and find its attributes, large values and frames without loading its pixels.

Sources: DICOM PS3.10, section 7; PS3.5, section 8 and annex A.
"""

from __future__ import annotations

import base64
import io
import json
import logging
import re
import struct
import warnings
import zlib
from itertools import pairwise
from typing import Any, BinaryIO, Final, NamedTuple

import msgspec
import pydicom
from pydicom.datadict import dictionary_has_tag, dictionary_VR, tag_for_keyword
from pydicom.filereader import read_dataset
from pydicom.uid import UID, DeflatedExplicitVRLittleEndian, MPEGTransferSyntaxes

from consilium.formats.dicom import attributes as tags, geometry
from consilium.formats.dicom.attributes import number_of, text_of
from consilium.formats.dicom.layout import UID_PATTERN, Details, Elements, IndexedInstance, Span
from consilium.formats.dicom.object_count import has_too_many_objects
from consilium.formats.dicom.rejection_notes import rejected_uids
from consilium.ledger.errors import Refused

LOADED_BYTES_MAX: Final = 64 * 1024 * 1024
"""The limit for the attributes that the parser loads, and for a deflated file after decompression."""
READS_MAX: Final = 1_000_000
"""The parser reads twice for each attribute, so this limits the number of its objects."""
DEFERRED_BYTES_MIN: Final = 2 * 1024 * 1024
"""A larger value, other than a sequence, is not loaded and becomes bulk data."""
BULK_BYTES_MIN: Final = 1024
"""A larger binary value becomes bulk data, unless the renderer needs it."""
CONVERTED_BYTES_MAX: Final = 4 * 1024 * 1024
"""Beyond this many bytes of attributes, large values stay undecoded."""
DEPTH_MAX: Final = 32
CACHED_ELEMENTS_MAX: Final = 4096
_INFLATED_PIECE_BYTES: Final = 1024 * 1024
_PREAMBLE_BYTES: Final = 128
_UNDEFINED_LENGTH: Final = 0xFFFFFFFF
_ITEM: Final = struct.Struct("<4sI")
_ITEM_TAG, _END_TAG = b"\xfe\xff\x00\xe0", b"\xfe\xff\xdd\xe0"
_FRAME_STARTS: Final = (b"\xff\xd8\xff", b"\xff\x4f\xff\x51", b"\x00\x00\x00\x0cjP")
_BINARY_REPRESENTATIONS: Final = ("OB", "OD", "OF", "OL", "OV", "OW", "UN")
_IMAGE_GROUP: Final = 0x0028
_REQUIRED_UIDS: Final = {
    tags.SOP_CLASS: "SOP Class UID",
    tags.INSTANCE_UID: "SOP Instance UID",
    tags.SERIES_UID: "Series Instance UID",
    tags.STUDY_UID: "Study Instance UID",
}

# pydicom's warnings quote the values of attributes, which must not reach a log.
warnings.filterwarnings("ignore", module=r"pydicom(\.|$)")
logging.getLogger("pydicom").propagate = False
pydicom.config.settings.reading_validation_mode = pydicom.config.IGNORE


class Instance(NamedTuple):
    """A valid file. For a deflated one, `inflated` must be stored right after it, because `details` points there."""

    entry: IndexedInstance
    details: Details
    inflated: bytes


def tag_of(keyword: str) -> str | None:
    """Return the tag that a keyword or eight hexadecimal digits name, or None."""
    if re.fullmatch(r"[0-9A-Fa-f]{8}", keyword):
        return keyword.upper()
    return None if (tag := tag_for_keyword(keyword)) is None else f"{tag:08X}"


class _LimitedFile:
    """A file that refuses to give the parser more than the limits allow."""

    def __init__(self, file: BinaryIO, size_bytes: int) -> None:
        self.seek, self.tell, self._read = file.seek, file.tell, file.read
        self._size_bytes, self._loaded_bytes, self._read_count = size_bytes, 0, 0

    def read(self, size_bytes: int = -1) -> bytes:
        size_bytes = size_bytes if 0 <= size_bytes <= self._size_bytes else self._size_bytes
        self._loaded_bytes += size_bytes
        self._read_count += 1
        if self._loaded_bytes > LOADED_BYTES_MAX or self._read_count > READS_MAX:
            raise _invalid("its attributes are too large or too many")
        return self._read(size_bytes)


class InstanceReader:
    """Reads the files of one upload. Their attributes mostly repeat, so it converts each distinct one only once."""

    def __init__(self) -> None:
        self._cache: dict[object, dict[str, Any]] = {}
        self._converted_bytes = 0

    def read(self, file: BinaryIO, size_bytes: int) -> Instance:
        """Read a Part 10 file. This blocks. Raises Refused `dicom.invalid`."""
        if len(self._cache) > CACHED_ELEMENTS_MAX:
            self._cache.clear()
        self._converted_bytes = 0
        try:
            return self._read(file, size_bytes)
        except Refused:
            raise
        except (
            Exception
        ) as error:  # pydicom raises many types, and their messages may quote a patient's data.
            raise _invalid("its attributes are damaged or cut short") from error

    def _read(self, file: BinaryIO, size_bytes: int) -> Instance:
        syntax = _transfer_syntax(_LimitedFile(file, size_bytes))
        inflated, end, shift = b"", size_bytes, 0
        if syntax == DeflatedExplicitVRLittleEndian:
            inflated = _inflate(file)
            file, end, shift = io.BytesIO(inflated), len(inflated), size_bytes
        source = _LimitedFile(file, end)
        is_implicit, is_little_endian = syntax == "1.2.840.10008.1.2", syntax != "1.2.840.10008.1.2.2"
        if has_too_many_objects(file, is_implicit, is_little_endian):
            raise _invalid("its attributes are too large or too many")
        dataset = read_dataset(source, is_implicit, is_little_endian, defer_size=DEFERRED_BYTES_MIN)
        _load_sequences(dataset, source)
        attributes, bulk = _take_bulk(dataset, end)
        attributes = dict(sorted((attributes | self._convert(dataset, 0)).items()))
        for tag, name in _REQUIRED_UIDS.items():
            if not re.fullmatch(UID_PATTERN, text_of(attributes, tag)):
                raise _invalid(f"it has no valid {name}, or it is cut short")
        frame_count, frame_bits, fragments = _frames(source, attributes, bulk, syntax)
        entry = IndexedInstance(
            series=text_of(attributes, tags.SERIES_UID),
            uid=text_of(attributes, tags.INSTANCE_UID),
            sop_class=text_of(attributes, tags.SOP_CLASS),
            transfer_syntax=syntax,
            number=number_of(attributes, tags.INSTANCE_NUMBER),
            frames=frame_count,
            rows=number_of(attributes, tags.ROWS),
            columns=number_of(attributes, tags.COLUMNS),
            bits=number_of(attributes, tags.BITS_ALLOCATED),
            size=size_bytes,
            position=geometry.position_of(attributes),
            orientation=geometry.orientation_of(attributes),
            laterality=geometry.laterality_of(attributes),
            rejects=rejected_uids(attributes),
        )
        bulk = {tag: (offset + shift, min(size, end - offset)) for tag, (offset, size) in bulk.items()}
        return Instance(entry, Details(attributes, bulk, fragments, frame_bits), inflated)

    def _convert(self, dataset: Any, depth: int) -> Elements:
        if depth > DEPTH_MAX:
            raise _invalid(f"its sequences have more than {DEPTH_MAX} levels")
        encoding = str(dataset.original_character_set)
        attributes = {}
        for tag, raw in list(dataset.items()):
            if tag.element == 0:  # The JSON model has no group lengths.
                continue
            is_plain = raw.is_raw and raw.length < BULK_BYTES_MIN and _representation(raw) not in ("SQ", "UN")
            key = (int(tag), raw.VR, raw.value, raw.is_little_endian, encoding) if is_plain else None
            converted = self._cache.get(key) or self._convert_element(dataset, raw, depth)
            if is_plain:
                self._cache[key] = converted
            attributes[f"{tag:08X}"] = converted
        if "00080005" in attributes:  # JSON is always in UTF-8.
            attributes["00080005"] = tags.element("CS", "ISO_IR 192")
        return attributes

    def _convert_element(self, dataset: Any, raw: Any, depth: int) -> dict[str, Any]:
        """Convert an attribute. A value that cannot be decoded keeps its bytes, with the representation UN."""
        content = (raw.value or b"") if raw.is_raw else b""
        self._converted_bytes += len(content)
        is_large = len(content) > BULK_BYTES_MIN and _representation(raw) != "SQ"
        if is_large and self._converted_bytes > CONVERTED_BYTES_MAX:
            return _undecoded(content)
        try:
            element = dataset[raw.tag]
            if element.VR != "SQ":
                # The round trip replaces pydicom's own types. An undecided "OB or OW" becomes "OW".
                encoded = json.dumps({**element.to_json_dict(None, 0), "vr": element.VR[-2:]})
                return msgspec.json.decode(encoded, type=dict[str, Any])
        except ValueError, TypeError, LookupError, AttributeError, pydicom.errors.BytesLengthException:
            return _undecoded(content)
        self._converted_bytes -= len(content)
        return tags.element("SQ", *(self._convert(child, depth + 1) for child in element.value))


def _undecoded(content: bytes) -> dict[str, Any]:
    return {"vr": "UN", "InlineBinary": base64.b64encode(content).decode()}


def _invalid(reason: str) -> Refused:
    return Refused("dicom.invalid", reason)


def _transfer_syntax(file: _LimitedFile) -> str:
    if file.read(_PREAMBLE_BYTES + 4)[_PREAMBLE_BYTES:] != b"DICM":
        raise _invalid("it does not begin with the preamble and the letters DICM")
    file_meta = read_dataset(file, False, True, stop_when=lambda tag, representation, length: tag >> 16 != 2)
    if not re.fullmatch(UID_PATTERN, syntax := "".join(file_meta.get("TransferSyntaxUID", "").split())):
        raise _invalid("it has no valid Transfer Syntax UID")
    return syntax


def _inflate(file: BinaryIO) -> bytes:
    """Decompress in pieces, because zlib would hold a large result twice."""
    decompressor, inflated = zlib.decompressobj(-zlib.MAX_WBITS), io.BytesIO()
    for _ in range(2 * LOADED_BYTES_MAX // _INFLATED_PIECE_BYTES):
        compressed = decompressor.unconsumed_tail or file.read(_INFLATED_PIECE_BYTES)
        inflated.write(decompressor.decompress(compressed, _INFLATED_PIECE_BYTES))
        if decompressor.eof or inflated.tell() > LOADED_BYTES_MAX:
            break
    if not decompressor.eof or inflated.tell() > LOADED_BYTES_MAX:
        raise _invalid(f"its deflated content is cut short, or has more than {LOADED_BYTES_MAX} bytes")
    return inflated.getvalue()


def _representation(raw: Any) -> str:
    """Return an undecoded attribute's value representation, or UN if it depends on other attributes."""
    representation = raw.VR or (dictionary_VR(raw.tag) if dictionary_has_tag(raw.tag) else "UN")
    return {"OB or OW": "OW"}.get(representation, str(representation) if len(representation) == 2 else "UN")


def _load_sequences(dataset: Any, source: _LimitedFile) -> None:
    """Load the sequences that the parser has deferred, because viewers need those of an enhanced image's frames."""
    for tag, raw in list(dataset.items()):
        if raw.is_raw and raw.value is None and raw.length and _representation(raw) == "SQ":
            source.seek(raw.value_tell)
            dataset[tag] = raw._replace(value=source.read(raw.length))


def _take_bulk(dataset: Any, end: int) -> tuple[Elements, dict[str, Span]]:
    """Remove the large values from a data set. Return their attributes without values, and their places."""
    attributes, bulk = {}, {}
    for tag, raw in list(dataset.items()):
        if not raw.is_raw:
            continue
        if raw.length != _UNDEFINED_LENGTH and raw.value_tell + raw.length > end:
            raise _invalid(f"it ends inside the attribute {tag}")
        name, representation = f"{tag:08X}", _representation(raw)
        is_binary = representation in _BINARY_REPRESENTATIONS
        is_large = is_binary and BULK_BYTES_MIN < raw.length < _UNDEFINED_LENGTH and tag.group != _IMAGE_GROUP
        if raw.length and (is_large or raw.value is None or name in tags.PIXEL_TAGS):
            attributes[name] = {"vr": representation}
            bulk[name] = (raw.value_tell, raw.length)
            del dataset[tag]
    return attributes, bulk


def _frames(
    file: _LimitedFile, attributes: Elements, bulk: dict[str, Span], syntax: str
) -> tuple[int, int, list[list[Span]]]:
    """Return the number of frames, the bits of an uncompressed frame, and the fragments of each compressed one."""
    pixels = next((bulk[tag] for tag in tags.PIXEL_TAGS if tag in bulk), None)
    if pixels is None:
        is_image = "Image Storage" in UID(text_of(attributes, tags.SOP_CLASS)).name
        if is_image and attributes.keys().isdisjoint(tags.PIXEL_TAGS):
            raise _invalid("it is an image without pixel data")
        return 0, 0, []
    rows, columns, bits = (
        number_of(attributes, tag) for tag in (tags.ROWS, tags.COLUMNS, tags.BITS_ALLOCATED)
    )
    if not (rows and columns and bits) or "InlineBinary" in attributes.get(tags.FRAME_COUNT, ()):
        raise _invalid("its Rows, Columns, Bits Allocated or Number of Frames are missing or invalid")
    frame_count = number_of(attributes, tags.FRAME_COUNT) or 1
    is_subsampled = text_of(attributes, "00280004").endswith("_422")
    frame_bits = rows * columns * bits * (2 if is_subsampled else number_of(attributes, "00280002") or 1)
    offset, size_bytes = pixels
    if size_bytes == _UNDEFINED_LENGTH:
        return (
            frame_count,
            frame_bits,
            _fragments(file, offset, 1 if syntax in MPEGTransferSyntaxes else frame_count),
        )
    if size_bytes * 8 < frame_count * frame_bits:
        raise _invalid("its pixel data is shorter than its frames")
    return frame_count, frame_bits, []


def _fragments(file: _LimitedFile, offset: int, frame_count: int) -> list[list[Span]]:
    """Group the fragments of compressed pixel data by frame. The offset table is optional, so it is not used."""
    spans: list[Span] = []
    first_fragments = []
    while True:
        file.seek(offset)
        beginning = file.read(2 * _ITEM.size)
        item_tag, size_bytes = _ITEM.unpack_from(beginning)
        if item_tag != _ITEM_TAG:
            break
        if spans and beginning.startswith(_FRAME_STARTS, _ITEM.size):
            first_fragments.append(len(spans))
        spans.append((offset + _ITEM.size, size_bytes))
        offset += _ITEM.size + size_bytes
    if frame_count in (1, len(spans) - 1):
        first_fragments = list(range(1, len(spans)))[:frame_count]
    if item_tag != _END_TAG or len(first_fragments) < frame_count:
        raise _invalid("its compressed pixel data lacks a frame, or is damaged")
    return [spans[start:end] for start, end in pairwise([*first_fragments, len(spans)])]
