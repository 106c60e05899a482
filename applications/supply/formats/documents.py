"""Read an EPCIS document in JSON or XML, in UTF-8 or UTF-16, optionally compressed with gzip.

    for event in read(raw): …

If any event is invalid, the whole document is rejected.
"""

from __future__ import annotations

import gzip
import io
import re
import zlib
from typing import Final

from consilium.applications.supply.errors import BAD_DOCUMENT
from consilium.applications.supply.formats import epcis_json, epcis_xml
from consilium.applications.supply.formats.event_kinds import event_of
from consilium.applications.supply.formats.problems import Faults
from consilium.applications.supply.model.events import ErrorDeclaration, Event
from consilium.formats import as_utf8, read_json

DOCUMENT_BYTES_MAX: Final = 64 * 1024 * 1024
"""The maximum size of a document after decompression."""
VALUES_MAX: Final = 2_000_000
DEPTH_MAX: Final = 64

_GZIP: Final = b"\x1f\x8b"
_DECLARED: Final = re.compile(rb"""<\?xml[^>]*?\bencoding\s*=\s*["']([A-Za-z0-9._-]+)["']""")


def read(raw: bytes) -> tuple[Event | ErrorDeclaration, ...]:
    """Return a document's events in order.

    Raises NotValid (`supply.bad_document`) with the event and element of every fault, and `bundle.*` for malformed
    JSON or XML.
    """
    unpacked = _unpacked(raw)
    text = as_utf8(unpacked)
    faults = Faults()
    if text.lstrip()[:1] == b"<":
        written = epcis_xml.events_in(
            _declared(text.lstrip()) if text is unpacked else text.lstrip(), VALUES_MAX, DEPTH_MAX, faults
        )
    else:
        written = epcis_json.events_in(read_json(text, DEPTH_MAX, VALUES_MAX), faults)
    events = [event_of(event, number, place, faults) for number, (place, event) in enumerate(written)]
    faults.require_none()
    return tuple(one for one in events if one is not None)


def _unpacked(raw: bytes) -> bytes:
    if raw.startswith(_GZIP):
        try:
            with gzip.GzipFile(fileobj=io.BytesIO(raw)) as packed:
                raw = packed.read(DOCUMENT_BYTES_MAX + 1)
        except (EOFError, zlib.error, gzip.BadGzipFile) as error:
            raise BAD_DOCUMENT(f"its gzip data is damaged: {error}") from None
    if len(raw) > DOCUMENT_BYTES_MAX:
        raise BAD_DOCUMENT(
            f"it has more than {DOCUMENT_BYTES_MAX} bytes: send its events in several documents"
        )
    return raw


def _declared(text: bytes) -> bytes:
    """Convert XML from its declared encoding to UTF-8."""
    declared = _DECLARED.match(text)
    if declared is None or declared[1].lower() in (b"utf-8", b"utf8", b"us-ascii"):
        return text
    try:
        return text.decode(declared[1].decode()).encode()
    except (LookupError, UnicodeError):
        raise BAD_DOCUMENT(f"it cannot be decoded in its declared encoding, {declared[1].decode()}") from None
