"""Read an EPCIS document in JSON or XML, in UTF-8 or UTF-16, optionally compressed with gzip.

    for event in read(raw): …

If any event is invalid, the whole document is rejected.
"""

from __future__ import annotations

import gzip
import io
import re
import zlib
from collections.abc import Iterator, Mapping, Sequence
from contextlib import contextmanager
from pathlib import Path
from typing import Final, NamedTuple

from consilium.applications.supply.errors import BAD_DOCUMENT, BAD_LOGGER_FILE
from consilium.applications.supply.formats import epcis_json, epcis_xml, product_names
from consilium.applications.supply.formats.event_bodies import EventBody, encode, json_ld
from consilium.applications.supply.formats.event_kinds import events_of
from consilium.applications.supply.formats.logger_files import EXPORT_ADVICE
from consilium.applications.supply.formats.problems import Faults
from consilium.applications.supply.model.events import ErrorDeclaration, Event, subject_of
from consilium.formats import as_utf8, read_json, recognition
from consilium.ledger.api import Refused

DOCUMENT_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum size of a document after decompression."""
VALUES_MAX: Final = 2_000_000
DEPTH_MAX: Final = 64
HEAD_BYTES: Final = 4_096

_GZIP: Final = b"\x1f\x8b"
_LOGGER_WORDS: Final = re.compile(
    rb"(?i)\btemp(erat|\b)|celsius|fahrenheit|\xb0 ?[CF]|fridge-tag|q-tag|logger"
)
_ENCODING_DECLARATION: Final = re.compile(rb"""<\?xml[^>]*?\bencoding\s*=\s*["']([A-Za-z0-9._-]+)["']""")


def read(raw: bytes) -> tuple[Event | ErrorDeclaration, ...]:
    """Return a document's events in order.

    Raises NotValid (`supply.bad_document`) with the event and element of every fault, and `bundle.*` for malformed
    JSON or XML.
    """
    faults = Faults()
    events = events_of(parse(raw, faults), faults)
    faults.require_none()
    return tuple(events)


class Contents(NamedTuple):
    """A document's events, their bodies for the event log, and the names in its master data by GTIN or GLN."""

    events: Sequence[Event | ErrorDeclaration]
    bodies: Sequence[EventBody]
    names: Mapping[str, str]


def read_contents(raw: bytes) -> Contents:
    """Return a document's events, event bodies and master data names. Raises the same errors as `read`."""
    faults = Faults()
    parsed = parse(raw, faults)
    events = events_of(parsed, faults)
    faults.require_none()
    bodies = []
    for event, (_, fields), prefixes in zip(events, parsed.events, parsed.prefixes, strict=True):
        labels = subject_of(event).labels if parsed.master_data else ()
        bodies.append(EventBody(encode(json_ld(fields, prefixes)), labels))
    return Contents(events, bodies, product_names.from_master_data(parsed.master_data))


@contextmanager
def errors_with_path(path: Path) -> Iterator[None]:
    """Prefix the file's path to the message of any document error that the block raises."""
    try:
        yield
    except Refused as refusal:
        if refusal.code not in (BAD_DOCUMENT.code, BAD_LOGGER_FILE.code) and not refusal.code.startswith(
            "bundle."
        ):
            raise
        raise Refused(refusal.code, f"{path}: {refusal.detail}", refusal.entry) from None


def parse(raw: bytes, faults: Faults) -> epcis_json.Parsed:
    """Parse a document without classifying its events. Raises Refused `bundle.*`, `supply.bad_document`."""
    decompressed = _decompress(raw)
    utf8_document = as_utf8(decompressed)
    head = utf8_document[:HEAD_BYTES].lstrip(b"\xef\xbb\xbf \t\r\n")
    if not head.startswith((b"{", b"[", b"<", b"%")) and _LOGGER_WORDS.search(head):
        raise BAD_LOGGER_FILE(f"this seems to be a temperature logger's file and not EPCIS: {EXPORT_ADVICE}")
    recognition.refuse_other_formats(decompressed, ("epcis",), "EPCIS 1.2 and 2.0")
    if utf8_document.lstrip()[:1] != b"<":
        return epcis_json.parse(read_json(utf8_document, DEPTH_MAX, VALUES_MAX), faults)
    xml = _recode_xml(utf8_document.lstrip()) if utf8_document is decompressed else utf8_document.lstrip()
    return epcis_xml.parse(xml, VALUES_MAX, DEPTH_MAX, faults)


def head_of(first_bytes: bytes, bytes_max: int) -> bytes:
    """Return the ASCII characters at the start of a file that may be compressed or in UTF-16."""
    if first_bytes.startswith(_GZIP):
        try:
            first_bytes = zlib.decompressobj(zlib.MAX_WBITS | 16).decompress(first_bytes, bytes_max)
        except zlib.error:
            return b""
    return first_bytes.replace(b"\0", b"")


def _decompress(raw: bytes) -> bytes:
    if raw.startswith(_GZIP):
        try:
            with gzip.GzipFile(fileobj=io.BytesIO(raw)) as gzip_file:
                raw = gzip_file.read(DOCUMENT_BYTES_MAX + 1)
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise BAD_DOCUMENT(f"the document's gzip data is damaged: {error}") from None
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise BAD_DOCUMENT(
            f"the document has more than {DOCUMENT_BYTES_MAX} bytes: send its events in several documents"
        )
    return raw


def _recode_xml(xml_bytes: bytes) -> bytes:
    """Convert XML from its declared encoding to UTF-8."""
    declaration = _ENCODING_DECLARATION.match(xml_bytes)
    if declaration is None or declaration[1].lower() in (b"utf-8", b"utf8", b"us-ascii"):
        return xml_bytes
    try:
        return xml_bytes.decode(declaration[1].decode()).encode()
    except LookupError, UnicodeError:
        raise BAD_DOCUMENT(
            f"the document cannot be decoded in its declared encoding, {declaration[1].decode()}"
        ) from None
