"""Convert encapsulated data (ED) and text to Attachments."""

from __future__ import annotations

import base64
import re
from collections.abc import Iterator, Sequence
from typing import Final, NamedTuple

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
_PDF: Final = "JVBERi"
"""The beginning of a PDF file in Base64."""


class _Piece(NamedTuple):
    obx: Segment
    types: list[str]
    encoding: str
    data: str


def text_attachment(text: str) -> Json | None:
    """Return text as an Attachment, or None if it is blank."""
    if not text.strip():
        return None
    return {"contentType": "text/plain; charset=UTF-8", "data": base64.b64encode(text.encode()).decode()}


def attachments(results: Sequence[Segment]) -> list[Json]:
    """Convert the OBX segments of type ED, joining a PDF file that is split over several of them.

    A segment whose data is missing or cannot be decoded is reported.
    """
    files: list[list[_Piece]] = []
    for obx in results:
        for piece in _pieces(obx):
            if files and _continues(files[-1][0], piece):
                files[-1].append(piece)
                if obx is not files[-1][0].obx:
                    mark_repeated(files[-1][0].obx, obx)
            else:
                files.append([piece])
    return [attachment for pieces in files if (attachment := _attachment(pieces))]


def _pieces(obx: Segment) -> Iterator[_Piece]:
    for repetition in obx.repetitions(5) or (1,):
        # The encoding is component 4, but senders often omit the first component.
        for position in (4, 3):
            encoding = obx.peek(5, position, repetition)[:8].lower()
            if encoding in _ENCODINGS:
                separator = obx.conventions.delimiters.component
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
            obx.drop("it holds no data in a known encoding (Base64, Hex or A)")


def _continues(first: _Piece, piece: _Piece) -> bool:
    return (
        first.data.startswith(_PDF)
        and not piece.data.startswith(_PDF)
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
        contentType=declared_type or ("application/pdf" if content.startswith(b"%PDF") else fallback_type),
        data=base64.b64encode(content).decode(),
        title=first_piece.obx.text(3, 2) or first_piece.obx.text(3),
    )


def _decode(pieces: Sequence[str], encoding: str) -> bytes:
    if encoding == "a":
        return "".join(pieces).encode()
    if encoding == "hex":
        return bytes.fromhex("".join(pieces))
    # Senders either encode each piece separately, or cut the encoded text anywhere.
    text = "".join(pieces).encode("ascii").translate(None, b" \t\r\n").rstrip(b"^")
    if not re.fullmatch(rb"[A-Za-z0-9+/=]+", text) or text.count(b"=") > 2 * len(pieces):
        raise ValueError("not Base64")
    return b"".join(base64.b64decode(chunk + b"==") for chunk in text.split(b"=") if chunk)
