"""Where messages begin and end in what a connection brings: `<VT> message <FS> <CR>`.

Packets know nothing of messages: several come in one, and one in many. Systems leave out the last CR, or write LF, and
text processors leave a VT in texts. What stands between frames is skipped, up to a limit.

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
"""So much may stand before a frame."""
START: Final = b"\x0b"
END: Final = b"\x1c"
_LINE_ENDS: Final = b"\r\n"
_LIMIT: Final = re.compile(rb"\x1c|\x0b(?=MSH|BHS|FHS)")
_LIMIT_BYTES: Final = 4


def framed(message: bytes) -> bytes:
    """A message in its frame; nothing where it is empty."""
    return b"".join((START, message, END, b"\r")) if message else b""


@dataclass(frozen=True, slots=True)
class Frame:
    """What stood in a frame. `is_cut`: the next one began before it ended."""

    content: bytes = field(repr=False)
    is_cut: bool = False


class Frames:
    """Takes bytes in as they come, and gives the frames that are whole."""

    def __init__(self) -> None:
        self._buffer = bytearray()
        self._searched = 0
        self._noise = 0
        self.is_inside = False
        """A frame has begun, and not ended yet."""

    @property
    def begun(self) -> bytes:
        """What is there of the frame that has begun."""
        return bytes(self._buffer) if self.is_inside else b""

    @property
    def is_waiting(self) -> bool:
        """Whether the sender owes the rest of something."""
        return self.is_inside or self._noise > 0

    @property
    def size(self) -> int:
        """So many bytes are kept."""
        return len(self._buffer)

    def feed(self, data: bytes) -> Iterator[Frame]:
        """Take in what came. Raises Refused `mllp.too_large`, `mllp.not_framed`: nothing more can be read then."""
        self._buffer += data
        while (found := self._next()) is not None:
            yield found

    def _next(self) -> Frame | None:
        if not self.is_inside and not self._begin():
            return None
        limit = _LIMIT.search(self._buffer, self._searched)
        if limit is None:
            self._searched = max(len(self._buffer) - _LIMIT_BYTES, 0)
            if len(self._buffer) > MESSAGE_BYTES_MAX:
                raise Refused("mllp.too_large", f"more than {MESSAGE_BYTES_MAX} bytes without an end")
            return None
        is_cut = limit[0] == START
        content = bytes(self._buffer[: limit.start()])
        del self._buffer[: limit.start() + (0 if is_cut else 1)]
        self.is_inside, self._searched, self._noise = False, 0, 0
        return Frame(content, is_cut)

    def _begin(self) -> bool:
        start = self._buffer.find(START)
        before = self._buffer if start < 0 else self._buffer[:start]
        self._noise += len(before.translate(None, _LINE_ENDS))
        if self._noise > NOISE_BYTES_MAX:
            raise Refused("mllp.not_framed", f"{NOISE_BYTES_MAX} bytes without the beginning of a frame (VT)")
        if start < 0:
            self._buffer.clear()
            return False
        del self._buffer[: start + 1]
        self.is_inside = True
        return True
