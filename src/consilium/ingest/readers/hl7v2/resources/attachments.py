"""Convert encapsulated data (ED) and text to Attachments."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

from consilium.formats import file_types
from consilium.ingest.classification.file_text import plain_text
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.resources.observations import mark_repeated
from consilium.ingest.readers.hl7v2.syntax.datatypes import without_empty
from consilium.ingest.readers.hl7v2.syntax.segments import Segment

_MEDIA_TYPES: Final = {
    **{
        name: f"application/{name}" for name in ("pdf", "rtf", "xml", "json", "dicom", "msword", "postscript")
    },
    **{name: f"image/{name}" for name in ("jpeg", "png", "gif", "tiff", "bmp")},
    **{name: f"text/{name}" for name in ("html", "plain", "csv")},
    "jpg": "image/jpeg",
    "tif": "image/tiff",
}
_ENCODINGS: Final = ("base64", "hex", "a")
_BASE64: Final = re.compile(r"[A-Za-z0-9+/]+={0,2}")


class _Piece(NamedTuple):
    obx: Segment
    types: list[str]
    encoding: str
    data: str


def text_attachment(text: str) -> Json | None:
    """Return text as an Attachment, or None if it is blank."""
    if not text.strip():
        return None
    media_type = file_types.media_type_of(text[: file_types.HEAD_BYTES].encode())
    if content := file_types.decoded_file(text):
        media_type = file_types.media_type_of(content)
    elif (
        media_type == file_types.RTF and text.count(file_types.RTF_START) == 1 and text.rstrip().endswith("}")
    ):
        content = file_types.rtf_bytes(text)
    elif media_type == file_types.HTML:
        media_type, content = "text/html; charset=UTF-8", text.encode()
    else:
        media_type, content = "text/plain; charset=UTF-8", plain_text(text).encode()
    return {"contentType": media_type, "data": base64.b64encode(content).decode()}


def attachments(results: Sequence[Segment]) -> list[Json]:
    """Convert the OBX segments of type ED, joining a file that is split over several of them.

    A segment whose data is missing or cannot be decoded is reported.
    """
    files: list[list[_Piece]] = []
    for obx in results:
        for piece in _pieces(obx, may_continue=bool(files)):
            if files and _continues(files[-1][0], piece):
                files[-1].append(piece)
                if obx is not files[-1][0].obx:
                    mark_repeated(files[-1][0].obx, obx)
            else:
                files.append([piece])
    return [attachment for pieces in files if (attachment := _attachment(pieces))]


def _pieces(obx: Segment, *, may_continue: bool) -> Iterator[_Piece]:
    separator = obx.conventions.delimiters.component
    for repetition in obx.repetitions(5) or (1,):
        # The encoding is component 4, but senders often omit the first component.
        for position in (4, 3):
            encoding = obx.peek(5, position, repetition)[:8].lower()
            if encoding in _ENCODINGS:
                *leading_components, encoded_data = obx.whole(5, repetition).split(separator, position)
                if len(leading_components) == position and encoded_data:
                    yield _Piece(
                        obx,
                        [type_name.lower() for type_name in leading_components[-3:-1]],
                        encoding,
                        encoded_data,
                    )
                    break
        else:
            *description, content = obx.whole(5, repetition).split(separator, 4)
            types = [type_name.lower() for type_name in ("", "", *description[1:3])[-2:]]
            if content.startswith(file_types.RTF_START):
                yield _Piece(obx, types, "a", content)
            elif file_types.is_encoded_file(content) or (
                may_continue and description and _BASE64.fullmatch(content)
            ):
                yield _Piece(obx, types, "base64", content)
            else:
                obx.drop("it holds no data in a known encoding (Base64, Hex or A)")


def _is_start(piece: _Piece) -> bool:
    return piece.data.startswith(file_types.RTF_START) or file_types.is_encoded_file(piece.data)


def _continues(first: _Piece, piece: _Piece) -> bool:
    return (
        _is_start(first)
        and not _is_start(piece)
        and (first.obx.source(3), first.types, first.encoding)
        == (piece.obx.source(3), piece.types, piece.encoding)
    )


def _attachment(pieces: Sequence[_Piece]) -> Json | None:
    first_piece = pieces[0]
    try:
        content = _decode([piece.data for piece in pieces], first_piece.encoding)
    except ValueError:
        for piece in pieces:
            piece.obx.drop("its data is not valid in the declared encoding")
        return None
    first_piece.obx.use(2)
    declared_type = _MEDIA_TYPES.get(first_piece.types[-1].rpartition("/")[2])
    fallback_type = (
        "text/plain" if first_piece.types[0].startswith(("text", "tx")) else "application/octet-stream"
    )
    return without_empty(
        contentType=file_types.media_type_of(content) or declared_type or fallback_type,
        data=base64.b64encode(content).decode(),
        title=first_piece.obx.text(3, 2) or first_piece.obx.text(3),
    )


def _decode(pieces: Sequence[str], encoding: str) -> bytes:
    if encoding == "a":
        text = "".join(pieces)
        return file_types.rtf_bytes(text) if text.startswith(file_types.RTF_START) else text.encode()
    if encoding == "hex":
        return bytes.fromhex("".join(pieces))
    # Senders either encode each piece separately, or cut the encoded text anywhere.
    encoded = "".join(pieces).encode("ascii").translate(None, b" \t\r\n").rstrip(b"^")
    if not re.fullmatch(rb"[A-Za-z0-9+/=]+", encoded) or encoded.count(b"=") > 2 * len(pieces):
        raise ValueError("not Base64")
    return b"".join(base64.b64decode(chunk + b"==") for chunk in encoded.split(b"=") if chunk)
