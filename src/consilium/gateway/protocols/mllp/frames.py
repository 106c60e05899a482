"""Split a TCP stream into MLLP frames: `<VT> message <FS> <CR>`.

Frames are independent of packet boundaries. The parser tolerates a missing final CR, an LF in its place, and a VT
that a word processor left in a text. Bytes between frames are skipped, up to a limit, and so are frames without a
message: a doubled frame's outer part, a keep-alive, or the commit acknowledgement of MLLP release 2.

Source: MLLP release 1 (HL7 v2 transport specification).
"""

from __future__ import annotations

import re
from collections.abc import Iterator
from dataclasses import dataclass, field
from typing import Final

from consilium.ingest.readers.hl7v2.framing import MESSAGE_BYTES_MAX
from consilium.ledger.errors import Refused

NOISE_BYTES_MAX: Final = 64 * 1024
"""The maximum number of stray bytes before a frame."""
START: Final = b"\x0b"
END: Final = b"\x1c"
_FRAME_ENDS: Final = b"\x1c\r\n"
_BLANKS: Final = bytes(range(33))
_LIMIT: Final = re.compile(rb"\x1c|\x0b(?=MSH|BHS|FHS)")
_LIMIT_BYTES: Final = 4


def framed(message: bytes) -> bytes:
    """Wrap a message in an MLLP frame. An empty message gives empty bytes."""
    return b"".join((START, message, END, b"\r")) if message else b""


@dataclass(frozen=True, slots=True)
class Frame:
    """The content of an MLLP frame. `is_cut` means that the next frame started before this one ended.

    `host` is the sender's address.
    """

    content: bytes = field(repr=False)
    is_cut: bool = False
    host: str = ""


class FrameParser:
    """An incremental parser that turns received bytes into complete frames."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._search_offset = 0
        self._stray_bytes = 0
        self.is_inside = False
        """Whether a frame has started and not yet ended."""

    @property
    def partial_frame(self) -> bytes:
        """The bytes received so far of the current frame."""
        return bytes(self._buffer) if self.is_inside else b""

    @property
    def is_waiting(self) -> bool:
        """Whether an incomplete frame or stray bytes have been received."""
        return self.is_inside or self._stray_bytes > 0

    @property
    def size(self) -> int:
        """The number of buffered bytes."""
        return len(self._buffer)

    def feed(self, chunk: bytes) -> Iterator[Frame]:
        """Add received bytes and yield the completed frames.

        Raises:
            Refused: `mllp.too_large` or `mllp.not_framed`. The stream is then unusable.
        """
        self._buffer += chunk
        while (frame := self._next()) is not None:
            if frame.content.strip(_BLANKS):
                yield frame

    def _next(self) -> Frame | None:
        if not self.is_inside and not self._begin():
            return None
        boundary = _LIMIT.search(self._buffer, self._search_offset)
        if boundary is None:
            self._search_offset = max(len(self._buffer) - _LIMIT_BYTES, 0)
            if len(self._buffer) > MESSAGE_BYTES_MAX:
                raise Refused(
                    "mllp.too_large", f"more than {MESSAGE_BYTES_MAX} bytes without an end character"
                )
            return None
        is_cut = boundary[0] == START
        content = bytes(self._buffer[: boundary.start()])
        del self._buffer[: boundary.start() + (0 if is_cut else 1)]
        self.is_inside, self._search_offset, self._stray_bytes = False, 0, 0
        return Frame(content, is_cut)

    def _begin(self) -> bool:
        start = self._buffer.find(START)
        skipped_bytes = self._buffer if start < 0 else self._buffer[:start]
        self._stray_bytes += len(skipped_bytes.translate(None, _FRAME_ENDS))
        if self._stray_bytes > NOISE_BYTES_MAX:
            raise Refused("mllp.not_framed", f"{NOISE_BYTES_MAX} bytes without a start character (VT)")
        if start < 0:
            self._buffer.clear()
            return False
        del self._buffer[: start + 1]
        self.is_inside = True
        return True
