"""Build HL7 v2 acknowledgements: MSH, MSA, and an ERR segment with the location and cause of an error.

Error texts never quote values from the message, because senders log acknowledgements.

Source: HL7 v2.5.1 chapter 2 (2.9, MSA, ERR); HL7 tables 0008, 0357 and 0516.
"""

from __future__ import annotations

import re
import secrets
from typing import Final

from consilium.gateway.mllp.header import Header
from consilium.ingest.validation.problems import BundleRefused
from consilium.ledger.errors import Refused
from consilium.runtime.clock import utc_now

_ERRORS: Final = {
    100: "Segment sequence error",
    101: "Required field missing",
    102: "Data type error",
    200: "Unsupported message type",
    202: "Unsupported processing id",
    203: "Unsupported version id",
    204: "Unknown key identifier",
    207: "Application internal error",
}
_PLACES: Final = {
    "mllp.other_kind": (200, "MSH-9"),
    "mllp.other_version": (203, "MSH-12"),
    "mllp.not_production": (202, "MSH-11"),
    "mllp.unnumbered": (101, "MSH-10"),
    "mllp.nobodys": (101, "PID-3"),
    "mllp.too_large": (102, "MSH"),
    "mllp.unfinished": (102, "MSH"),
    "bundle.bad_message": (102, "MSH"),
    "bundle.not_utf8": (102, "MSH-18"),
    "bundle.dangling_reference": (101, "TXA-12"),
    "bundle.no_patient": (100, "PID"),
    "bundle.several_patients": (100, "PID"),
    "bundle.person_differs": (204, "PID-3"),
    "bundle.person_unclear": (204, "PID-3"),
    "bundle.another_patient": (204, "PID-3"),
    "receiving.unknown_patient": (204, "PID-3"),
    "erasure.erased": (204, "PID-3"),
}
"""Maps each error code to its HL7 table 0357 code and the field at fault."""
_INTERNAL: Final = (207, "MSH")
_CAUSES: Final = {
    "bundle.bad_message": "The message is truncated or damaged, or its batch is incomplete.",
    "bundle.not_utf8": "MSH-18 names an unknown character set, or one that does not match the text.",
    "bundle.dangling_reference": "The message does not identify the document that it cancels.",
    "bundle.no_patient": "The message has no PID segment.",
    "bundle.several_patients": "The message is about several patients.",
    "bundle.person_differs": "The patient with this identifier is on record with a different name, birth date or sex.",
}
"""Replacements for catalogue texts that refer to files instead of messages."""
REJECTED: Final = frozenset({"mllp.other_kind", "mllp.other_version", "mllp.not_production"})
"""Errors for unsupported messages, which get a reject code (AR).

Receiver failures also get AR, so that the sender retries.
"""
_PLACE: Final = re.compile(r"([A-Z][A-Z0-9]{2})(?:-(\d{1,3}))?")
_ENCODED_SINCE: Final = (2, 5)
"""The version from which ERR has separate fields for location and cause. Earlier versions combine them."""


def accepted(header: Header) -> bytes:
    """Return the ACK for a durably stored message, or empty bytes if the sender wants none."""
    mode = header.mode(is_taken=True)
    return _message(header, f"{mode}A") if mode else b""


def refused(header: Header, refusal: Refused) -> bytes:
    """Return the negative acknowledgement for an error, or empty bytes if the sender wants none."""
    mode = header.mode(is_taken=False)
    if not mode:
        return b""
    is_fault = refusal.code in _PLACES or refusal.code.startswith("bundle.")
    code = "E" if is_fault and refusal.code not in REJECTED else "R"
    return _message(header, mode + code, refusal)


def batch(answers: list[bytes]) -> bytes:
    """Wrap acknowledgements in an HL7 batch."""
    return b"".join((b"BHS|^~\\&\r", *answers, b"BTS|%d\r" % len(answers)))


def _message(header: Header, code: str, refusal: Refused | None = None) -> bytes:
    mark = header.separator
    now = utc_now().strftime("%Y%m%d%H%M%S+0000").encode()
    event = header.text(9, 2).encode("ascii", "replace")[:3]
    kind = header.separators[:1].join((b"ACK", event, b"ACK") if event else (b"ACK",))
    own = secrets.token_hex(8).encode()
    sides = (header.raw(5), header.raw(6), header.raw(3), header.raw(4))
    version = header.raw(12) or b"2.5.1"
    processing = header.raw(11) or b"P"
    lines = [
        mark.join((b"MSH", header.separators, *sides, now, b"", kind, own, processing, version)),
        mark.join((b"MSA", code.encode(), header.raw(10))),
    ]
    if refusal is not None:
        lines.append(mark.join((b"ERR", *_error(header, refusal))))
    return b"".join(line + b"\r" for line in lines)


def _error(header: Header, refusal: Refused) -> list[bytes]:
    number, place = _PLACES.get(refusal.code, _INTERNAL)
    if isinstance(refusal, BundleRefused) and refusal.problems:
        place = refusal.problems[0].path if _PLACE.fullmatch(refusal.problems[0].path) else place
    found = _PLACE.fullmatch(place)
    segment, field = (found[1], found[2] or "") if found else ("MSH", "")
    cause = _escaped(header, _CAUSES.get(refusal.code, refusal.entry.cause))
    component, part = header.separators[:1], header.separators[3:4] or b"&"
    where = component.join((segment.encode(), b"1", field.encode()))
    said = (str(number).encode(), _ERRORS[number].encode(), b"HL70357")
    if _version(header) < _ENCODED_SINCE:
        return [component.join((where, part.join(said)))]
    own = component.join((refusal.code.encode(), b"", b"L"))
    return [b"", where, component.join(said), b"E", own, b"", b"", cause]


def _escaped(header: Header, text: str) -> bytes:
    """Encode text as ASCII, replacing the message's separators with HL7 escape sequences."""
    names = (b"S", b"R", b"E", b"T")
    marks = {header.separator: b"F", **dict(zip(map(bytes, zip(header.separators)), names, strict=False))}
    escape = header.separators[2:3] or b"\\"
    raw = (bytes([one]) for one in text.encode("ascii", "replace"))
    return b"".join(escape + marks[one] + escape if one in marks else one for one in raw)


def _version(header: Header) -> tuple[int, ...]:
    parts = (header.text(12) or "2.5.1").split(".")[:2]
    return tuple(int(part) for part in parts if part.isdigit())
