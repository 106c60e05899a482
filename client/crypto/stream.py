"""A payload of any length as libsodium's secretstream, in chunks, with its length hidden up to Padmé's grain.

Plaintext: `length:u64be || payload || zeros`, as long as Padmé makes `8 + length`, and never below PADDED_BYTES_MIN.
It is cut into chunks of CHUNK_BYTES, the last one shorter or equal; each is sealed with the same associated data. The
secretstream's own chaining refuses chunks that are dropped, repeated or out of order; its final tag, on the last
chunk and nowhere else, refuses truncation. Opening is strict: one payload has one plaintext.

Both directions are iterators over pieces of any size, so that an imaging study need not sit in memory. What the
opening iterator has yielded is **provisional** until it is exhausted: only then has the final tag been seen.
`StreamOpening` takes pieces as they come over a network, and can go on where an earlier attempt was cut off: sealing
the part of the payload that is there once more gives the bytes that came, and the state that they left.

Sources: libsodium's documentation of secretstream; Nikitin et al., "Reducing Metadata Leakage from Encrypted Files
and Communication with PURBs", PoPETs 2019, algorithm 1 (Padmé).
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator
from typing import Final

from nacl import bindings, exceptions as nacl_errors

from consilium.ledger.errors import Refused

CHUNK_BYTES: Final = 64 * 1024
CHUNK_OVERHEAD_BYTES: Final = bindings.crypto_secretstream_xchacha20poly1305_ABYTES
STREAM_HEADER_BYTES: Final = bindings.crypto_secretstream_xchacha20poly1305_HEADERBYTES
LENGTH_BYTES: Final = 8
PADDED_BYTES_MIN: Final = 256
PAYLOAD_BYTES_MAX: Final = 2**48

_SEALED_CHUNK_BYTES: Final = CHUNK_BYTES + CHUNK_OVERHEAD_BYTES
_FINAL: Final = bindings.crypto_secretstream_xchacha20poly1305_TAG_FINAL
_MESSAGE: Final = bindings.crypto_secretstream_xchacha20poly1305_TAG_MESSAGE


def padme(length: int) -> int:
    """The padded size of `length` (at least 2) bytes: at most 12 % more, and O(log log length) bits of it show."""
    exponent = length.bit_length() - 1
    free_bits = exponent - exponent.bit_length()
    mask = (1 << free_bits) - 1
    return (length + mask) & ~mask


def padded_size(payload_bytes: int) -> int:
    """How long the plaintext of a payload is."""
    return max(PADDED_BYTES_MIN, padme(LENGTH_BYTES + payload_bytes))


def sealed_size(payload_bytes: int) -> int:
    """How long the sealed stream of a payload is, its header included."""
    padded = padded_size(payload_bytes)
    chunks = -(-padded // CHUNK_BYTES)
    return STREAM_HEADER_BYTES + padded + chunks * CHUNK_OVERHEAD_BYTES


def seal_stream(key: bytes, associated: bytes, length: int, pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the stream's header (24 bytes), then its sealed chunks.

    `key` (32 bytes) seals this one stream in its life. Raises ValueError when the pieces together are not `length`
    bytes, Refused `sealing.too_large` beyond PAYLOAD_BYTES_MAX.
    """
    if length > PAYLOAD_BYTES_MAX:
        raise Refused("sealing.too_large", f"{length} bytes; the limit is {PAYLOAD_BYTES_MAX}")
    state = bindings.crypto_secretstream_xchacha20poly1305_state()
    yield bindings.crypto_secretstream_xchacha20poly1305_init_push(state, key)
    for chunk, last in _cut(_plaintext(length, pieces), CHUNK_BYTES):
        tag = _FINAL if last else _MESSAGE
        yield bindings.crypto_secretstream_xchacha20poly1305_push(state, chunk, associated, tag)


def open_stream(key: bytes, associated: bytes, pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Yield the payload in pieces, provisional until the iterator ends without raising.

    Raises Refused `sealing.damaged`: wrong key or associated data, a flipped byte, truncation, trailing bytes, or a
    plaintext that no honest author makes.
    """
    received = Unpadded()
    state: bindings.crypto_secretstream_xchacha20poly1305_state | None = None
    for chunk, last in _cut(pieces, _SEALED_CHUNK_BYTES, STREAM_HEADER_BYTES):
        if state is None:
            state = bindings.crypto_secretstream_xchacha20poly1305_state()
            if len(chunk) < STREAM_HEADER_BYTES:
                break
            bindings.crypto_secretstream_xchacha20poly1305_init_pull(state, chunk, key)
            if last:
                break
            continue
        if len(chunk) < CHUNK_OVERHEAD_BYTES:
            break
        try:
            plain, tag = bindings.crypto_secretstream_xchacha20poly1305_pull(state, chunk, associated)
        except nacl_errors.RuntimeError:
            raise Refused("sealing.damaged", "a chunk's authentication tag does not match") from None
        if tag != (_FINAL if last else _MESSAGE):
            break
        payload = received.take(plain)
        if last:
            received.finish()
        if payload:
            yield payload
        if last:
            return
    raise Refused("sealing.damaged", "the stream is truncated, or goes on after its end")


class StreamOpening:
    """`open_stream` for a payload of known length whose sealed bytes are handed over piece by piece.

    `header` is the stream's own (24 bytes). What `take` returns is provisional until `is_whole`.
    """

    def __init__(self, key: bytes, associated: bytes, length: int, header: bytes) -> None:
        self._associated = associated
        self._length = length
        self._padded = padded_size(length)
        self._state = bindings.crypto_secretstream_xchacha20poly1305_state()
        bindings.crypto_secretstream_xchacha20poly1305_init_pull(self._state, header, key)
        self._received = Unpadded()
        self._pending = bytearray()
        self._opened = 0
        self._problem: Refused | None = None

    @property
    def is_whole(self) -> bool:
        """Whether the last chunk was opened, with the final tag."""
        return self._opened == self._padded

    @property
    def taken(self) -> int:
        """How many sealed bytes, the stream's header included, were opened or sealed again."""
        chunks = -(-self._opened // CHUNK_BYTES)
        return STREAM_HEADER_BYTES + self._opened + chunks * CHUNK_OVERHEAD_BYTES

    def cut_off(self) -> None:
        """Forget what came of a chunk that is not complete, or not right: it comes again, from `taken` on."""
        self._pending.clear()
        self._problem = None

    def take(self, piece: bytes) -> tuple[bytes, bytes]:
        """The payload of all chunks that are complete, and these chunks. Raises Refused `sealing.damaged` once all that
        was right before the damage is given."""
        self._pending += piece
        opened: list[bytes] = []
        sealed: list[bytes] = []
        while self._problem is None and not self.is_whole:
            size = min(CHUNK_BYTES, self._padded - self._opened) + CHUNK_OVERHEAD_BYTES
            if len(self._pending) < size:
                break
            chunk = bytes(memoryview(self._pending)[:size])
            del self._pending[:size]
            try:
                opened.append(self._open(chunk))
            except Refused as refusal:
                self._problem = refusal
            else:
                sealed.append(chunk)
        if self.is_whole and self._pending:
            self._problem = Refused("sealing.damaged", "the stream goes on after its end")
        if self._problem is not None and not opened:
            raise self._problem
        return b"".join(opened), b"".join(sealed)

    def _open(self, chunk: bytes) -> bytes:
        try:
            plain, tag = bindings.crypto_secretstream_xchacha20poly1305_pull(
                self._state, chunk, self._associated
            )
        except nacl_errors.RuntimeError:
            raise Refused("sealing.damaged", "a chunk's authentication tag does not match") from None
        is_last = self._opened + len(plain) == self._padded
        if tag != (_FINAL if is_last else _MESSAGE):
            raise Refused("sealing.damaged", "the stream does not end where its length demands")
        payload = self._received.take(plain)
        if self._received.length != self._length:
            raise Refused("sealing.damaged", "the payload is not as long as its author's header says")
        if is_last:
            self._received.finish()
        self._opened += len(plain)
        return payload

    def again(self, payload: bytes) -> bytes | None:
        """Seal the next part of the payload as its author did: the bytes that came for it. None unless it is at least
        `again_bytes` long, which is as much as it takes. A payload that is not the author's shows with the next
        `take`."""
        wanted = self.again_bytes
        if not wanted or len(payload) < wanted:
            return None
        prefix = b"" if self._opened else self._length.to_bytes(LENGTH_BYTES, "big")
        plain = prefix + payload[:wanted]
        self._received.take(plain)
        self._opened += CHUNK_BYTES
        return bindings.crypto_secretstream_xchacha20poly1305_push(
            self._state, plain, self._associated, _MESSAGE
        )

    @property
    def again_bytes(self) -> int:
        """How much payload the next chunk has; 0 where that is the last one, or has padding."""
        size = CHUNK_BYTES if self._opened else CHUNK_BYTES - LENGTH_BYTES
        begun = max(0, self._opened - LENGTH_BYTES)
        is_last = self._opened + CHUNK_BYTES >= self._padded
        return 0 if is_last or begun + size > self._length else size


class Unpadded:
    """What has come of the plaintext: strips the length and the padding, and checks both."""

    def __init__(self) -> None:
        self._prefix = b""
        self._length = 0
        self._seen = 0

    @property
    def length(self) -> int:
        """What the plaintext says of the payload's length, once anything came."""
        return self._length

    def take(self, plain: bytes) -> bytes:
        if not self._prefix:
            # the first chunk holds the whole length: it is the last one, or CHUNK_BYTES long
            if len(plain) < LENGTH_BYTES:
                raise Refused("sealing.damaged", "the plaintext is shorter than its length field")
            self._prefix, plain = plain[:LENGTH_BYTES], plain[LENGTH_BYTES:]
            self._length = int.from_bytes(self._prefix, "big")
        wanted = max(0, self._length - self._seen)
        self._seen += len(plain)
        if any(plain[wanted:]):
            raise Refused("sealing.damaged", "the padding is not zero")
        return plain[:wanted]

    def finish(self) -> None:
        if self._length > PAYLOAD_BYTES_MAX or LENGTH_BYTES + self._seen != padded_size(self._length):
            raise Refused("sealing.damaged", "the plaintext is not padded as its length demands")


def _plaintext(length: int, pieces: Iterable[bytes]) -> Iterator[bytes]:
    yield length.to_bytes(LENGTH_BYTES, "big")
    seen = 0
    for piece in pieces:
        seen += len(piece)
        yield piece
    if seen != length:
        raise ValueError(f"{seen} bytes came where {length} were announced")
    missing = padded_size(length) - LENGTH_BYTES - length
    while missing:
        yield bytes(min(missing, CHUNK_BYTES))
        missing -= min(missing, CHUNK_BYTES)


def _cut(pieces: Iterable[bytes], size: int, first_size: int | None = None) -> Iterator[tuple[bytes, bool]]:
    """Cut into chunks of `size` bytes (the first of `first_size`), each with whether it is the last."""
    pending = bytearray()
    wanted = size if first_size is None else first_size
    for piece in pieces:
        pending += piece
        # a chunk leaves only when more follows it, so that the last one is known, and never empty
        while len(pending) > wanted:
            yield bytes(memoryview(pending)[:wanted]), False
            del pending[:wanted]
            wanted = size
    yield bytes(pending), True
