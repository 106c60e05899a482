"""Split messages into frames and reassemble them, without I/O or a clock.

A message is a kind (0 to 255) and a body. It is sent as frames of at most FRAME_BYTES_MAX, each in one binary WebSocket
message. Small frames keep a channel responsive, and large WebSocket messages are slower.

    frame = kind:u8 | flags:u8 | index:u16be | number:u32be | chunk

`number` counts a channel's messages, `index` counts a message's chunks, and bit 0 of `flags` marks the last chunk. The
split is canonical: every chunk but the last is full, and the last is empty only if the body is. A peer therefore cannot
trickle tiny frames, and any frame other than the expected one is a fault.

A channel carries one message at a time. The receiver holds at most one incomplete message per channel, within the limit
of its kind, and allocates only for bytes that have arrived.
"""

from __future__ import annotations

import enum
import struct
from collections.abc import Iterator, Mapping
from typing import Final, NamedTuple

from consilium.ledger.errors import PeerFault

FRAME_BYTES_MAX: Final = 64 * 1024
KIND_MAX: Final = 255
LAST: Final = 0x01
GARBAGE_WEIGHT: Final = 30
"""The score penalty for a malformed frame, which also closes the channel."""

_HEADER: Final = struct.Struct(">BBHI")
HEADER_BYTES: Final = _HEADER.size
CHUNK_BYTES_MAX: Final = FRAME_BYTES_MAX - HEADER_BYTES
CHUNKS_MAX: Final = 1 << 16
MESSAGE_BYTES_MAX: Final = CHUNKS_MAX * CHUNK_BYTES_MAX
"""The highest possible limit of any kind, set by the 16-bit chunk index."""
_NUMBERS: Final = 1 << 32


class Lane(enum.IntEnum):
    """A channel to a peer. Each peer has two WebSockets, so that votes never wait behind bulk data."""

    VOTES = 0
    BULK = 1


class Message(NamedTuple):
    """A complete message, before it is split into frames or after it is reassembled."""

    kind: int
    body: bytes


class Chunker:
    """Splits messages into frames. Use one per channel and connection, because messages are numbered."""

    def __init__(self) -> None:
        self._message_number = 0

    def frames(self, kind: int, body: bytes) -> Iterator[bytes]:
        """Yield the frames of one message in order. The caller must consume them all before the next message."""
        message_number = self._message_number
        self._message_number = (message_number + 1) % _NUMBERS
        view = memoryview(body)
        chunk_count = max(1, -(-len(body) // CHUNK_BYTES_MAX))
        for index in range(chunk_count):
            flags = LAST if index == chunk_count - 1 else 0
            start = index * CHUNK_BYTES_MAX
            yield b"".join(
                (_HEADER.pack(kind, flags, index, message_number), view[start : start + CHUNK_BYTES_MAX])
            )


class Reassembler:
    """Reassembles frames for one channel and connection. After a PeerFault it is unusable, so close the channel."""

    def __init__(self, limits: Mapping[int, int]) -> None:
        self._limits = limits
        self._message_number = 0
        self._kind = 0
        self._chunks: list[bytes] = []
        self._bytes = 0

    @property
    def held_bytes(self) -> int:
        """The number of bytes received so far for the incomplete message."""
        return self._bytes

    def feed(self, frame: bytes) -> Message | None:
        """Add a frame, and return the message that it completes, if any. Raises PeerFault for an unexpected frame."""
        if not HEADER_BYTES <= len(frame) <= FRAME_BYTES_MAX:
            raise _garbage(f"the frame has {len(frame)} bytes; expected {HEADER_BYTES} to {FRAME_BYTES_MAX}")
        kind, flags, index, message_number = _HEADER.unpack_from(frame)
        limit = self._limits.get(kind)
        if limit is None:
            raise _garbage(f"the frame has the unknown kind {kind}")
        if flags & ~LAST:
            raise _garbage(f"the frame has the unknown flags {flags:#04x}")
        if (
            message_number != self._message_number
            or index != len(self._chunks)
            or (index and kind != self._kind)
        ):
            raise _garbage(
                f"an out-of-order frame: message {message_number} chunk {index} of kind {kind}, "
                f"where message {self._message_number} chunk {len(self._chunks)} was due"
            )
        chunk = frame[HEADER_BYTES:]
        is_last = bool(flags & LAST)
        if not is_last and len(chunk) != CHUNK_BYTES_MAX:
            raise _garbage(f"the chunk has {len(chunk)} bytes, but only the last chunk may be short")
        if index and not chunk:
            raise _garbage("the last chunk of a non-empty message is empty")
        # A chunk that is not the last implies at least one more byte.
        if self._bytes + len(chunk) + (not is_last) > limit:
            raise _garbage(f"a message of kind {kind} exceeds its limit of {limit} bytes")
        if not is_last:
            self._kind = kind
            self._chunks.append(chunk)
            self._bytes += len(chunk)
            return None
        body = b"".join((*self._chunks, chunk)) if self._chunks else chunk
        self._chunks.clear()
        self._bytes = 0
        self._message_number = (message_number + 1) % _NUMBERS
        return Message(kind, body)


def check_limits(limits: Mapping[int, int]) -> dict[int, int]:
    """Validate and copy the body size limits by message kind. Raises ValueError for an impossible one."""
    for kind, limit in limits.items():
        if not 0 <= kind <= KIND_MAX:
            raise ValueError(f"a message kind must be between 0 and {KIND_MAX}, not {kind}")
        if not 0 <= limit <= MESSAGE_BYTES_MAX:
            raise ValueError(
                f"the limit of kind {kind} is {limit} bytes; it must be 0 to {MESSAGE_BYTES_MAX}"
            )
    return dict(limits)


def _garbage(reason: str) -> PeerFault:
    return PeerFault(reason, GARBAGE_WEIGHT)
