"""Split a file into HL7 v2 messages.

Files may use MLLP frames, batch headers and trailers, and CR, LF or CRLF line endings. The pieces add up to the
whole file: bytes between two messages belong to the earlier one.

Sources: HL7 v2.5.1 chapter 2 (2.10.3, batch protocol); MLLP release 1.
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import IO, Final

from consilium.ingest.readers.content import CHUNK_BYTES
from consilium.ingest.readers.original import ORIGINAL_BYTES_MAX
from consilium.ledger.errors import Refused

MESSAGE_BYTES_MAX: Final = ORIGINAL_BYTES_MAX

LINES_MAX: Final = 250_000
"""The limit for one message. Senders may wrap an embedded file at 76 characters."""

_START: Final = re.compile(rb"(?:(?<=[\r\n\x1c])|\A[\s\xef\xbb\xbf]*)\x0b?(?:\xef\xbb\xbf)?MSH(?=[^\w\s])")
_START_BYTES: Final = 9
"""The number of bytes needed to recognise a message's start, including the preceding byte."""
_LINE: Final = re.compile(rb"[^\r\n]+")
_NAME: Final = re.compile(rb"[A-Z][A-Z0-9]{2}")
_HEADER: Final = b"MSH"
_FIELDS_MIN: Final = {
    b"MSH": 11,
    b"PID": 5,
    b"PV1": 2,
    b"OBR": 4,
    b"OBX": 6,
    b"AL1": 3,
    b"DG1": 3,
    b"TXA": 17,
    b"RXA": 6,
}
"""The last field that each complete segment must have.

Commonly omitted trailing fields are not required, but a result's value is, because a truncated value would be
wrong.
"""
_SEGMENTS_MIN: Final = {b"ADT": b"PID", b"ORU": b"OBX", b"MDM": b"TXA", b"VXU": b"RXA"}
_BATCH_SEGMENTS: Final = frozenset({b"FHS", b"BHS", b"BTS", b"FTS"})
_EMPTY: Final = frozenset(
    {
        b"EVN",
        b"PD1",
        b"NK1",
        b"PV1",
        b"PV2",
        b"ORC",
        b"NTE",
        b"AL1",
        b"DG1",
        b"IN1",
        b"IN2",
        b"GT1",
        b"RGS",
        b"OBR",
        b"OBX",
        b"PID",
    }
)
"""The segments that senders write without any field. Another line of three capitals, such as `HIV`, is text."""
_BATCH_HEADER_BYTES_MAX: Final = 4_096
_FRAME_START, _FRAME_END = b"\x0b", b"\x1c"


@dataclass(frozen=True, slots=True)
class Message:
    """One message: its raw bytes including framing, its first line number, and its segments."""

    raw: bytes = field(repr=False)
    line: int
    segments: tuple[bytes, ...] = field(repr=False)
    batch_segments: tuple[bytes, ...] = field(default=(), repr=False)
    """Batch headers and trailers, with `MSH` marking the message's position among them."""
    joined_lines: int = 0
    """The number of non-segment lines that were appended to the previous segment."""
    headers: tuple[bytes, ...] = field(default=(), repr=False)
    """The file and batch headers that apply to the message."""

    @property
    def is_cut(self) -> bool:
        """Whether the message has an MLLP start character but no end character."""
        return _FRAME_START in self.raw and _FRAME_END not in self.raw

    @property
    def is_terminated(self) -> bool:
        """Whether the last segment is terminated."""
        return self.raw.endswith((b"\r", b"\n", _FRAME_END))

    @property
    def is_truncated(self) -> bool:
        """Whether the message is truncated: unterminated and also incomplete.

        Editors may strip only the last line ending.
        """
        if self.is_terminated or not self.segments or len(self.segments[0]) < len(b"MSH|"):
            return False
        separator = self.segments[0][3:4]
        last_fields = self.segments[-1].split(separator, max(_FIELDS_MIN.values()) + 1)
        message_type = (self.segments[0].split(separator, 9) + [b""] * 9)[8][:3]
        segment_names = {segment[:3] for segment in self.segments}
        return (
            len(last_fields) <= _FIELDS_MIN.get(last_fields[0], 1)
            or _SEGMENTS_MIN.get(message_type, b"MSH") not in segment_names
        )


def messages(stream: IO[bytes]) -> Iterator[Message]:
    """Yield the messages in a stream. Raises Refused `bundle.oversized` if one is too large."""
    line_number = 1
    headers: dict[bytes, bytes] = {}
    for raw in _pieces(stream):
        line_count = raw.count(b"\r") + raw.count(b"\n") - raw.count(b"\r\n")
        if line_count > LINES_MAX:
            raise Refused(
                "bundle.oversized", f"line {line_number}: a message has more than {LINES_MAX} lines"
            )
        yield _message(raw, line_number, headers)
        line_number += line_count


def _pieces(stream: IO[bytes]) -> Iterator[bytes]:
    """Yield the raw bytes of each message. The first piece includes any leading bytes."""
    buffer = bytearray()
    search_start = 0
    is_first = True
    while True:
        chunk = stream.read(CHUNK_BYTES)
        buffer += chunk
        message_start = 0
        for match in _START.finditer(buffer, search_start):
            if is_first:
                is_first = False
            elif match.start() > message_start:
                yield _bounded(bytes(buffer[message_start : match.start()]))
                message_start = match.start()
        if not chunk:
            yield _bounded(bytes(buffer[message_start:]))
            return
        del buffer[:message_start]
        _check_size(len(buffer))
        # Resume the search at the end, with enough overlap for a split start marker.
        search_start = max(len(buffer) - _START_BYTES, 1)


def _bounded(raw: bytes) -> bytes:
    _check_size(len(raw))
    return raw


def _check_size(size: int) -> None:
    if size > MESSAGE_BYTES_MAX:
        raise Refused("bundle.oversized", f"a message has more than {MESSAGE_BYTES_MAX} bytes")


def _message(raw: bytes, line_number: int, headers: dict[bytes, bytes]) -> Message:
    """Split a message into segments. `headers` holds the open file and batch headers, and is updated."""
    batch_segments: list[bytes] = []
    segments: list[bytes] = []
    continuations: dict[int, bytearray] = {}
    applicable_headers: tuple[bytes, ...] = ()
    joined_lines = 0
    for raw_line in _lines(raw):
        stripped_line = raw_line.lstrip(b" \t\xef\xbb\xbf")
        name = stripped_line[:3]
        if name in _BATCH_SEGMENTS and not stripped_line[3:4].isalnum() and stripped_line[3:4] != b" ":
            batch_segments.append(stripped_line)
            headers[name[:1]] = stripped_line[:_BATCH_HEADER_BYTES_MAX] if name.endswith(b"HS") else b""
        elif not segments:
            segments.append(raw_line[max(raw_line.find(_HEADER), 0) :])
            batch_segments.append(_HEADER)
            applicable_headers = tuple(filter(None, headers.values()))
        elif (_NAME.fullmatch(name) and stripped_line[3:4] == segments[0][3:4]) or raw_line in _EMPTY:
            segments.append(stripped_line)
        else:
            # This continues a text whose line breaks the sender did not escape.
            continuations.setdefault(len(segments) - 1, bytearray()).extend(b"\n" + raw_line)
            joined_lines += 1
    for position, continuation in continuations.items():
        segments[position] += continuation
    return Message(raw, line_number, tuple(segments), tuple(batch_segments), joined_lines, applicable_headers)


def _lines(raw: bytes) -> Iterator[bytes]:
    """Yield the non-empty lines without MLLP framing, accepting any line ending."""
    for match in _LINE.finditer(raw):
        stripped_line = match[0].strip(b"\x0b\x1c\x1a")
        if stripped_line and not stripped_line.isspace():
            yield stripped_line
