"""Chunked encryption of payloads of any size with libsodium's secretstream. Padmé padding hides the exact length.

The plaintext is `length:u64be || payload || zeros`, padded to Padmé's size for `8 + length` and at least
PADDED_BYTES_MIN. It is split into chunks of CHUNK_BYTES (the last may be shorter), all with the same associated
data. The secretstream detects dropped, repeated and reordered chunks, and its final tag detects truncation.
Decryption is strict: each payload has exactly one valid plaintext.

Both directions are iterators over pieces of any size, so an imaging study need not fit in memory. Decrypted output
is **provisional** until the iterator ends, because only then is the final tag verified. `StreamDecryptor` accepts
pieces from the network and can resume: re-encrypting the part already downloaded reproduces the ciphertext and
cipher state.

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
    """Return the Padmé padded size for `length` (at least 2).

    It adds at most 12 % and leaks O(log log length) bits.
    """
    exponent = length.bit_length() - 1
    free_bits = exponent - exponent.bit_length()
    mask = (1 << free_bits) - 1
    return (length + mask) & ~mask


def padded_size(payload_bytes: int) -> int:
    """Return the plaintext size of a payload, including length field and padding."""
    return max(PADDED_BYTES_MIN, padme(LENGTH_BYTES + payload_bytes))


def sealed_size(payload_bytes: int) -> int:
    """Return the encrypted size of a payload, including the stream header."""
    padded_bytes = padded_size(payload_bytes)
    chunk_count = -(-padded_bytes // CHUNK_BYTES)
    return STREAM_HEADER_BYTES + padded_bytes + chunk_count * CHUNK_OVERHEAD_BYTES


def seal_stream(key: bytes, associated_data: bytes, length: int, pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Encrypt a payload, yielding the 24-byte stream header and then the chunks. Never reuse the 32-byte `key`.

    Raises ValueError if the pieces do not total `length` bytes, and Refused `sealing.too_large` above
    PAYLOAD_BYTES_MAX.
    """
    if length > PAYLOAD_BYTES_MAX:
        raise Refused(
            "sealing.too_large", f"the payload has {length} bytes; the limit is {PAYLOAD_BYTES_MAX}"
        )
    state = bindings.crypto_secretstream_xchacha20poly1305_state()
    yield bindings.crypto_secretstream_xchacha20poly1305_init_push(state, key)
    yield from _encrypted_chunks(state, associated_data, length, pieces)


def rebuild_stream(
    key: bytes, associated_data: bytes, length: int, pieces: Iterable[bytes], header: bytes
) -> Iterator[bytes]:
    """Yield the stream that `seal_stream` produced for this payload, given its 24-byte `header`.

    Use the output only to compute a digest, because a different payload would reuse the nonces. Raises ValueError if
    the pieces do not total `length` bytes.
    """
    state = bindings.crypto_secretstream_xchacha20poly1305_state()
    bindings.crypto_secretstream_xchacha20poly1305_init_pull(state, header, key)
    yield header
    yield from _encrypted_chunks(state, associated_data, length, pieces)


def _encrypted_chunks(
    state: bindings.crypto_secretstream_xchacha20poly1305_state,
    associated_data: bytes,
    length: int,
    pieces: Iterable[bytes],
) -> Iterator[bytes]:
    for chunk, is_last in _split_chunks(_plaintext(length, pieces), CHUNK_BYTES):
        tag = _FINAL if is_last else _MESSAGE
        yield bindings.crypto_secretstream_xchacha20poly1305_push(state, chunk, associated_data, tag)


def open_stream(key: bytes, associated_data: bytes, pieces: Iterable[bytes]) -> Iterator[bytes]:
    """Decrypt a stream, yielding payload pieces that are provisional until the iterator ends without raising.

    Raises Refused `sealing.damaged` for a wrong key or associated data, corruption, truncation, trailing bytes or a
    malformed plaintext.
    """
    unpadder = Unpadder()
    state: bindings.crypto_secretstream_xchacha20poly1305_state | None = None
    for chunk, is_last in _split_chunks(pieces, _SEALED_CHUNK_BYTES, STREAM_HEADER_BYTES):
        if state is None:
            state = bindings.crypto_secretstream_xchacha20poly1305_state()
            if len(chunk) < STREAM_HEADER_BYTES:
                break
            bindings.crypto_secretstream_xchacha20poly1305_init_pull(state, chunk, key)
            if is_last:
                break
            continue
        if len(chunk) < CHUNK_OVERHEAD_BYTES:
            break
        try:
            plaintext, tag = bindings.crypto_secretstream_xchacha20poly1305_pull(
                state, chunk, associated_data
            )
        except nacl_errors.RuntimeError:
            raise Refused("sealing.damaged", "a chunk's authentication tag does not match") from None
        if tag != (_FINAL if is_last else _MESSAGE):
            break
        payload = unpadder.feed(plaintext)
        if is_last:
            unpadder.finish()
        if payload:
            yield payload
        if is_last:
            return
    raise Refused("sealing.damaged", "the encrypted stream is truncated or has trailing data")


class StreamDecryptor:
    """An incremental decryptor for a payload of known length, to which the caller pushes ciphertext.

    `header` is the 24-byte stream header. The output of `feed` is provisional until `is_complete` is true.
    """

    def __init__(self, key: bytes, associated_data: bytes, length: int, header: bytes) -> None:
        self._associated_data = associated_data
        self._length = length
        self._padded_bytes = padded_size(length)
        self._state = bindings.crypto_secretstream_xchacha20poly1305_state()
        bindings.crypto_secretstream_xchacha20poly1305_init_pull(self._state, header, key)
        self._unpadder = Unpadder()
        self._pending = bytearray()
        self._decrypted_bytes = 0
        self._error: Refused | None = None

    @property
    def is_complete(self) -> bool:
        """Whether the last chunk, with the final tag, has been decrypted."""
        return self._decrypted_bytes == self._padded_bytes

    @property
    def consumed_bytes(self) -> int:
        """The number of ciphertext bytes decrypted or replayed so far, including the stream header."""
        chunk_count = -(-self._decrypted_bytes // CHUNK_BYTES)
        return STREAM_HEADER_BYTES + self._decrypted_bytes + chunk_count * CHUNK_OVERHEAD_BYTES

    def discard_partial_chunk(self) -> None:
        """Discard an incomplete or corrupt chunk, so that it can be downloaded again from offset `consumed_bytes`."""
        self._pending.clear()
        self._error = None

    def feed(self, piece: bytes) -> tuple[bytes, bytes]:
        """Decrypt all complete chunks and return their payload and their ciphertext.

        Raises Refused `sealing.damaged`, but only after all valid data before the corruption has been returned.
        """
        self._pending += piece
        payload_chunks: list[bytes] = []
        ciphertext_chunks: list[bytes] = []
        while self._error is None and not self.is_complete:
            size = min(CHUNK_BYTES, self._padded_bytes - self._decrypted_bytes) + CHUNK_OVERHEAD_BYTES
            if len(self._pending) < size:
                break
            chunk = bytes(memoryview(self._pending)[:size])
            del self._pending[:size]
            try:
                payload_chunks.append(self._decrypt_chunk(chunk))
            except Refused as refusal:
                self._error = refusal
            else:
                ciphertext_chunks.append(chunk)
        if self.is_complete and self._pending:
            self._error = Refused("sealing.damaged", "the encrypted stream has trailing data")
        if self._error is not None and not payload_chunks:
            raise self._error
        return b"".join(payload_chunks), b"".join(ciphertext_chunks)

    def _decrypt_chunk(self, chunk: bytes) -> bytes:
        try:
            plaintext, tag = bindings.crypto_secretstream_xchacha20poly1305_pull(
                self._state, chunk, self._associated_data
            )
        except nacl_errors.RuntimeError:
            raise Refused("sealing.damaged", "a chunk's authentication tag does not match") from None
        is_last = self._decrypted_bytes + len(plaintext) == self._padded_bytes
        if tag != (_FINAL if is_last else _MESSAGE):
            raise Refused("sealing.damaged", "the encrypted stream does not end at its declared length")
        payload = self._unpadder.feed(plaintext)
        if self._unpadder.length != self._length:
            raise Refused(
                "sealing.damaged", "the payload length differs from the length in the signed header"
            )
        if is_last:
            self._unpadder.finish()
        self._decrypted_bytes += len(plaintext)
        return payload

    def replay(self, payload: bytes) -> bytes | None:
        """Re-encrypt the next `replay_bytes` of already downloaded payload and return the original ciphertext.

        Returns None if `payload` is too short. If the payload was altered, the next `feed` fails.
        """
        payload_bytes = self.replay_bytes
        if not payload_bytes or len(payload) < payload_bytes:
            return None
        prefix = b"" if self._decrypted_bytes else self._length.to_bytes(LENGTH_BYTES, "big")
        plaintext = prefix + payload[:payload_bytes]
        self._unpadder.feed(plaintext)
        self._decrypted_bytes += CHUNK_BYTES
        return bindings.crypto_secretstream_xchacha20poly1305_push(
            self._state, plaintext, self._associated_data, _MESSAGE
        )

    @property
    def replay_bytes(self) -> int:
        """The payload size of the next chunk, or 0 if that chunk is the last or contains padding."""
        size = CHUNK_BYTES if self._decrypted_bytes else CHUNK_BYTES - LENGTH_BYTES
        payload_offset = max(0, self._decrypted_bytes - LENGTH_BYTES)
        is_last = self._decrypted_bytes + CHUNK_BYTES >= self._padded_bytes
        return 0 if is_last or payload_offset + size > self._length else size


class Unpadder:
    """Strips and verifies the length field and padding of the plaintext as it arrives."""

    def __init__(self) -> None:
        self._prefix = b""
        self._length = 0
        self._received_bytes = 0

    @property
    def length(self) -> int:
        """The payload length that the plaintext declares, available after the first chunk."""
        return self._length

    def feed(self, plaintext: bytes) -> bytes:
        if not self._prefix:
            # the first chunk holds the whole length: it is the last one, or CHUNK_BYTES long
            if len(plaintext) < LENGTH_BYTES:
                raise Refused("sealing.damaged", "the plaintext is shorter than its length field")
            self._prefix, plaintext = plaintext[:LENGTH_BYTES], plaintext[LENGTH_BYTES:]
            self._length = int.from_bytes(self._prefix, "big")
        remaining_bytes = max(0, self._length - self._received_bytes)
        self._received_bytes += len(plaintext)
        padding = plaintext[remaining_bytes:]
        if padding != bytes(len(padding)):
            raise Refused("sealing.damaged", "the padding is not zero")
        return plaintext[:remaining_bytes]

    def finish(self) -> None:
        if self._length > PAYLOAD_BYTES_MAX or LENGTH_BYTES + self._received_bytes != padded_size(
            self._length
        ):
            raise Refused("sealing.damaged", "the plaintext has the wrong amount of padding for its length")


def _plaintext(length: int, pieces: Iterable[bytes]) -> Iterator[bytes]:
    yield length.to_bytes(LENGTH_BYTES, "big")
    received_bytes = 0
    for piece in pieces:
        received_bytes += len(piece)
        yield piece
    if received_bytes != length:
        raise ValueError(f"received {received_bytes} bytes, but {length} were declared")
    padding_bytes = padded_size(length) - LENGTH_BYTES - length
    while padding_bytes:
        yield bytes(min(padding_bytes, CHUNK_BYTES))
        padding_bytes -= min(padding_bytes, CHUNK_BYTES)


def _split_chunks(
    pieces: Iterable[bytes], size: int, first_size: int | None = None
) -> Iterator[tuple[bytes, bool]]:
    """Split the input into chunks of `size` bytes (`first_size` for the first), each with a flag for the last one."""
    pending = bytearray()
    chunk_size = size if first_size is None else first_size
    for piece in pieces:
        pending += piece
        # Yield a chunk only if more data follows, so that the last chunk is identifiable and never empty.
        while len(pending) > chunk_size:
            yield bytes(memoryview(pending)[:chunk_size]), False
            del pending[:chunk_size]
            chunk_size = size
    yield bytes(pending), True
