"""Write the HL7 v2.5.1 acknowledgment of a VXU message.

Source: HL7 v2.5.1 chapter 2 with its tables 0008, 0357 and 0516.
"""

from __future__ import annotations

import re
import secrets
from collections.abc import Sequence
from typing import Final, Literal, NamedTuple

from consilium.appkit import utc_now

MEDIA_TYPE: Final = "x-application/hl7-v2+er7"
TEXT_CHARS_MAX: Final = 250
SEGMENT_SEQUENCE: Final = 100
MISSING: Final = 101
DATA_TYPE: Final = 102
TABLE_VALUE: Final = 103
UNSUPPORTED_TYPE: Final = 200
UNSUPPORTED_PROCESSING: Final = 202
UNKNOWN_KEY: Final = 204
DUPLICATE_KEY: Final = 205
APPLICATION_ERROR: Final = 207

_NAMES: Final = {
    0: "Message accepted",
    SEGMENT_SEQUENCE: "Segment sequence error",
    MISSING: "Required field missing",
    DATA_TYPE: "Data type error",
    TABLE_VALUE: "Table value not found",
    UNSUPPORTED_TYPE: "Unsupported message type",
    UNSUPPORTED_PROCESSING: "Unsupported processing id",
    UNKNOWN_KEY: "Unknown key identifier",
    DUPLICATE_KEY: "Duplicate key identifier",
    APPLICATION_ERROR: "Application internal error",
}
_DEFAULT_HEADER: Final = "MSH|^~\\&"
_DELIMITERS: Final = re.compile(r"MSH([!-/:-@\[-`{-~]{5})")


Code = Literal["AA", "AE", "AR"]


class Issue(NamedTuple):
    """The content of an ERR segment.

    `location` names a segment or field, such as `RXA-20`, and `sequence` says which occurrence of that segment is
    meant.
    """

    severity: Literal["E", "W", "I"]
    number: int
    location: str
    code: str
    text: str
    sequence: int = 1


def write(message: str, code: Code, issues: Sequence[Issue]) -> str:
    """Return the acknowledgment of a message, with its delimiters. The message may be empty or damaged."""
    delimiter_match = _DELIMITERS.match(message)
    header = (
        message.partition("\r")[0]
        if delimiter_match and len(set(delimiter_match[1])) == len(delimiter_match[1])
        else _DEFAULT_HEADER
    )
    delimiters = header[3:8]
    separator, component_separator = delimiters[0], delimiters[1]
    fields = dict(enumerate(header.split(separator), start=1))
    addresses = (fields.get(number, "") for number in (5, 6, 3, 4))
    message_type, now = (
        component_separator.join(("ACK", "V04", "ACK")),
        utc_now().strftime("%Y%m%d%H%M%S+0000"),
    )
    routing = [*addresses, now, "", message_type, secrets.token_hex(8), fields.get(11) or "P", "2.5.1"]
    segments = [
        ["MSH", delimiters[1:], *routing, "", "", "NE", "NE", "", "UNICODE UTF-8"],
        ["MSA", code, fields.get(10, "")],
        *(_err_segment(issue, delimiters) for issue in issues),
    ]
    return "".join(separator.join(segment) + "\r" for segment in segments)


def _err_segment(issue: Issue, delimiters: str) -> list[str]:
    component_separator, escape = delimiters[1], delimiters[3]
    escapes = {
        ord(delimiter): f"{escape}{name}{escape}" for delimiter, name in zip(delimiters, "FSRET", strict=True)
    }
    segment, _, field = issue.location.partition("-")
    location = (
        component_separator.join(filter(None, (segment, str(issue.sequence), field))) if segment else ""
    )
    hl7_code = component_separator.join((str(issue.number), _NAMES[issue.number], "HL70357"))
    local_code = component_separator.join((issue.code.translate(escapes), "", "L"))
    text = " ".join(issue.text.split())[:TEXT_CHARS_MAX].translate(escapes)
    return ["ERR", "", location, hl7_code, issue.severity, local_code, "", "", text]
