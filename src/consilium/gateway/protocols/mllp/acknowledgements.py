"""Build HL7 v2 acknowledgements: MSH, MSA, and ERR segments with the location and cause of errors and warnings.

Error texts never quote values from the message, because senders log acknowledgements.

Source: HL7 v2.5.1 chapter 2 (2.9, MSA, ERR); HL7 tables 0008, 0155, 0357 and 0516.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.gateway.protocols.mllp.header import ACCEPT, APPLICATION, Header
from consilium.ingest.review import items
from consilium.ingest.review.items import Finding
from consilium.ingest.validation.problems import BundleRefused
from consilium.ledger.errors import Refused
from consilium.runtime.clock import utc_now

_ERRORS: Final = {
    0: "Message accepted",
    100: "Segment sequence error",
    101: "Required field missing",
    102: "Data type error",
    200: "Unsupported message type",
    202: "Unsupported processing id",
    203: "Unsupported version id",
    204: "Unknown key identifier",
    207: "Application internal error",
}
_ERROR_LOCATIONS: Final = {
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
    "review.full": "The message needs review, and the review queue is full. Send it again later.",
}
"""Replacements for catalogue texts that refer to files instead of messages."""
_UNSUPPORTED: Final = frozenset({"mllp.other_kind", "mllp.other_version", "mllp.not_production"})
"""The errors in MSH-9, MSH-11 and MSH-12, which are the only ones that the enhanced mode answers with CR."""
_WARNINGS: Final = {
    items.IDENTITY_CONFLICT: (204, "PID-3", "The patient is uncertain. The message is held for review."),
    items.MERGE: (0, "MSH-9", "No chart was changed. The message is held for review."),
    items.UNKNOWN_CONTENT: (
        200,
        "MSH-9",
        "This message type is not converted. The message is held for review.",
    ),
    items.PARTLY_CONVERTED: (102, "MSH", "This content was not converted. It is held for review."),
}
"""Maps each kind of review item to its HL7 table 0357 code, its default location and its text."""
_LOCATION: Final = re.compile(r"\b([A-Z][A-Z0-9]{2})(?:\[(\d{1,6})\])?(?:-(\d{1,3}))?(?![\w\[-])")
_FIELD: Final = re.compile(r"[A-Z][A-Z0-9]{2}(?:\[\d{1,6}\])?-\d{1,3}\b")
_ENCODED_SINCE: Final = (2, 5)
"""The version from which ERR has separate fields for location and cause. Earlier versions combine them."""
ERRORS_MAX: Final = 10
"""The maximum number of error locations in one acknowledgement."""
TEXT_CHARS_MAX: Final = 80
"""The length of MSA-3."""


class _Error(NamedTuple):
    """The content of an ERR segment. `location` has the form `OBX[2]-5`, and `severity` is E or W."""

    number: int
    location: str
    severity: str
    code: str
    text: str


def accepted(header: Header, findings: Sequence[Finding] = (), *, send_both: bool = False) -> list[bytes]:
    """Return the acknowledgements that the sender wants for a durably stored message: CA, AA or none.

    AA follows CA only if `send_both` is set, because a sender that reads one answer would take it for the next
    message's. Each finding becomes a warning in the last acknowledgement.
    """
    levels = {ACCEPT: "CA", APPLICATION: "AA"}
    codes = [code for level, code in levels.items() if header.wants(level, is_success=True)][
        : 2 if send_both else 1
    ]
    warnings = list(dict.fromkeys(warning for finding in findings for warning in _warnings(finding)))
    return [_message(header, code, warnings if code == codes[-1] else ()) for code in codes]


def refused(header: Header, refusal: Refused) -> list[bytes]:
    """Return the negative acknowledgement for a message that was not stored, unless the sender wants none.

    A message that gets CE or CR never reaches the application, so no application acknowledgement follows. At the
    application level, AE means that the message is at fault, and AR that it is unsupported or may be sent again.
    """
    if header.is_answer:
        return []
    if header.wants(ACCEPT, is_success=False):
        code = "CR" if refusal.code in _UNSUPPORTED else "CE"
    elif header.wants(APPLICATION, is_success=False):
        is_fault = refusal.code in _ERROR_LOCATIONS or refusal.code.startswith("bundle.")
        code = "AE" if is_fault and refusal.code not in _UNSUPPORTED else "AR"
    else:
        return []
    return [_message(header, code, _errors(refusal))]


def batch(acknowledgements: list[bytes]) -> bytes:
    """Wrap acknowledgements in an HL7 batch."""
    return b"".join((b"BHS|^~\\&\r", *acknowledgements, b"BTS|%d\r" % len(acknowledgements)))


def _warnings(finding: Finding) -> list[_Error]:
    hl7_code, default_location, text = _WARNINGS.get(
        finding.kind, (207, "MSH", "The message is held for review.")
    )
    if finding.code == "consent.not_applied" or any(
        detail.location.startswith(("CON", "ARV"))
        for detail in finding.details
        if finding.kind == items.PARTLY_CONVERTED
    ):
        text = (
            "The message was recorded, but its choice about sharing was not applied and is held for review."
        )
    has_locations = finding.kind == items.PARTLY_CONVERTED
    locations = [
        detail.location for detail in finding.details if has_locations and _LOCATION.search(detail.location)
    ]
    return [
        _Error(hl7_code, location, "W", finding.code or finding.kind, text)
        for location in locations or [default_location]
    ]


def _errors(refusal: Refused) -> list[_Error]:
    is_content_error = refusal.code.startswith("bundle.")
    hl7_code, default_location = _ERROR_LOCATIONS.get(
        refusal.code, (102, "MSH") if is_content_error else _INTERNAL
    )
    problems = refusal.problems if isinstance(refusal, BundleRefused) else ()
    locations = [problem.path for problem in problems if _LOCATION.fullmatch(problem.path)]
    if not locations and is_content_error and (field_match := _FIELD.match(refusal.detail)):
        locations = [field_match[0]]
    text = _CAUSES.get(refusal.code, refusal.entry.cause)
    if refusal.code == "bundle.oversized" and problems and locations:
        # The reader states the limit, and quotes nothing from the message.
        text = f"The message exceeds a limit, because {problems[0].reason}."
    return [
        _Error(hl7_code, location, "E", refusal.code, text)
        for location in dict.fromkeys(locations or [default_location])
    ]


def _message(header: Header, ack_code: str, errors: Sequence[_Error]) -> bytes:
    field_separator, errors = header.separator, errors[:ERRORS_MAX]
    now = utc_now().strftime("%Y%m%d%H%M%S+0000").encode()
    event = header.text(9, 2).encode("ascii", "replace")[:3]
    message_type = header.separators[:1].join((b"ACK", event, b"ACK") if event else (b"ACK",))
    control_id = secrets.token_hex(8).encode()
    routing_fields = (header.raw(5), header.raw(6), header.raw(3), header.raw(4))
    msh = [
        b"MSH",
        header.separators,
        *routing_fields,
        now,
        b"",
        message_type,
        control_id,
        header.raw(11) or b"P",
        header.raw(12) or b"2.5.1",
    ]
    if header.is_enhanced and ack_code.startswith("A"):
        msh += [
            b"",
            b"",
            b"NE",
            b"NE",
        ]  # This message starts a new exchange, and needs no acknowledgement itself.
    segments = [msh, [b"MSA", ack_code.encode(), header.raw(10)]]
    if _version(header) >= _ENCODED_SINCE:
        segments += [_segment(header, error) for error in errors]
    elif errors:
        if (
            errors[0].severity == "W"
        ):  # These versions have no severity, so the text says that it is a warning.
            segments[1].append(_escaped(header, f"Warning: {errors[0].text}"[:TEXT_CHARS_MAX]))
        segments.append([b"ERR", header.separators[1:2].join(_repetition(header, error) for error in errors)])
    return b"".join(field_separator.join(segment) + b"\r" for segment in segments)


def _segment(header: Header, error: _Error) -> list[bytes]:
    component_separator = header.separators[:1]
    application_code = component_separator.join((error.code.encode(), b"", b"L"))
    location, hl7_code = _location(header, error), component_separator.join(_coded(error))
    return [
        b"ERR",
        b"",
        location,
        hl7_code,
        error.severity.encode(),
        application_code,
        b"",
        b"",
        _escaped(header, error.text),
    ]


def _repetition(header: Header, error: _Error) -> bytes:
    """Return an error as one repetition of ERR-1."""
    subcomponent_separator = header.separators[3:4] or b"&"
    return header.separators[:1].join((_location(header, error), subcomponent_separator.join(_coded(error))))


def _location(header: Header, error: _Error) -> bytes:
    segment, sequence, field = (
        match.groups("") if (match := _LOCATION.search(error.location)) else ("MSH", "", "")
    )
    return header.separators[:1].join(component.encode() for component in (segment, sequence or "1", field))


def _coded(error: _Error) -> tuple[bytes, ...]:
    return str(error.number).encode(), _ERRORS[error.number].encode(), b"HL70357"


def _escaped(header: Header, text: str) -> bytes:
    """Encode text as ASCII, replacing the message's separators with HL7 escape sequences."""
    escape_letters = (b"S", b"R", b"E", b"T")
    letters_by_separator = {
        header.separator: b"F",
        **dict(zip(map(bytes, zip(header.separators)), escape_letters, strict=False)),
    }
    escape = header.separators[2:3] or b"\\"
    characters = (bytes([byte_value]) for byte_value in text.encode("ascii", "replace"))
    return b"".join(
        escape + letters_by_separator[character] + escape if character in letters_by_separator else character
        for character in characters
    )


def _version(header: Header) -> tuple[int, ...]:
    parts = (header.text(12) or "2.5.1").split(".")[:2]
    return tuple(int(part) for part in parts if part.isdigit())
