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
_AROUND: Final = frozenset({b"FHS", b"BHS", b"BTS", b"FTS"})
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
    around: tuple[bytes, ...] = field(default=(), repr=False)
    """Batch headers and trailers, with `MSH` marking the message's position among them."""
    joined: int = 0
    """The number of non-segment lines that were appended to the previous segment."""
    headers: tuple[bytes, ...] = field(default=(), repr=False)
    """The file and batch headers that apply to the message."""

    @property
    def is_cut(self) -> bool:
        """Whether the message has an MLLP start character but no end character."""
        return _FRAME_START in self.raw and _FRAME_END not in self.raw

    @property
    def ends(self) -> bool:
        """Whether the last segment is terminated."""
        return self.raw.endswith((b"\r", b"\n", _FRAME_END))

    @property
    def breaks_off(self) -> bool:
        """Whether the message is truncated: unterminated and also incomplete.

        Editors may strip only the last line ending.
        """
        if self.ends or not self.segments or len(self.segments[0]) < len(b"MSH|"):
            return False
        separator = self.segments[0][3:4]
        last = self.segments[-1].split(separator, max(_FIELDS_MIN.values()) + 1)
        kind = (self.segments[0].split(separator, 9) + [b""] * 9)[8][:3]
        names = {one[:3] for one in self.segments}
        return len(last) <= _FIELDS_MIN.get(last[0], 1) or _SEGMENTS_MIN.get(kind, b"MSH") not in names


def messages(text: IO[bytes]) -> Iterator[Message]:
    """Yield the messages in a stream. Raises Refused `bundle.oversized` if one is too large."""
    line = 1
    headers: dict[bytes, bytes] = {}
    for raw in _pieces(text):
        lines = raw.count(b"\r") + raw.count(b"\n") - raw.count(b"\r\n")
        if lines > LINES_MAX:
            raise Refused("bundle.oversized", f"line {line}: a message has more than {LINES_MAX} lines")
        yield _message(raw, line, headers)
        line += lines


def _pieces(text: IO[bytes]) -> Iterator[bytes]:
    """Yield the raw bytes of each message. The first piece includes any leading bytes."""
    buffer = bytearray()
    searched = 0
    is_first = True
    while True:
        chunk = text.read(CHUNK_BYTES)
        buffer += chunk
        begins = 0
        for found in _START.finditer(buffer, searched):
            if is_first:
                is_first = False
            elif found.start() > begins:
                yield _bounded(bytes(buffer[begins : found.start()]))
                begins = found.start()
        if not chunk:
            yield _bounded(bytes(buffer[begins:]))
            return
        del buffer[:begins]
        _bound(len(buffer))
        # Resume the search at the end, with enough overlap for a split start marker.
        searched = max(len(buffer) - _START_BYTES, 1)


def _bounded(raw: bytes) -> bytes:
    _bound(len(raw))
    return raw


def _bound(size: int) -> None:
    if size > MESSAGE_BYTES_MAX:
        raise Refused("bundle.oversized", f"a message has more than {MESSAGE_BYTES_MAX} bytes")


def _message(raw: bytes, line: int, headers: dict[bytes, bytes]) -> Message:
    """Split a message into segments. `headers` holds the open file and batch headers, and is updated."""
    around: list[bytes] = []
    segments: list[bytes] = []
    continued: dict[int, bytearray] = {}
    own: tuple[bytes, ...] = ()
    joined = 0
    for one in _lines(raw):
        plain = one.lstrip(b" \t\xef\xbb\xbf")
        name = plain[:3]
        if name in _AROUND and not plain[3:4].isalnum() and plain[3:4] != b" ":
            around.append(plain)
            headers[name[:1]] = plain[:_BATCH_HEADER_BYTES_MAX] if name.endswith(b"HS") else b""
        elif not segments:
            segments.append(one[max(one.find(_HEADER), 0) :])
            around.append(_HEADER)
            own = tuple(filter(None, headers.values()))
        elif (_NAME.fullmatch(name) and plain[3:4] == segments[0][3:4]) or one in _EMPTY:
            segments.append(plain)
        else:
            # This continues a text whose line breaks the sender did not escape.
            continued.setdefault(len(segments) - 1, bytearray()).extend(b"\n" + one)
            joined += 1
    for position, more in continued.items():
        segments[position] += more
    return Message(raw, line, tuple(segments), tuple(around), joined, own)


def _lines(raw: bytes) -> Iterator[bytes]:
    """Yield the non-empty lines without MLLP framing, accepting any line ending."""
    for found in _LINE.finditer(raw):
        plain = found[0].strip(b"\x0b\x1c\x1a")
        if plain and not plain.isspace():
            yield plain
