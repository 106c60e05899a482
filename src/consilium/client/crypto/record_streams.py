"""Streaming encryption and decryption of payloads that do not fit in memory, such as imaging studies.

The formats are the same as for in-memory records; the digests are computed incrementally. Decrypted output is
**provisional** until its iterator ends without raising, because only then are the final tag, length and anchor
verified. Do not expose it before then. `ResumableDecryptor` accepts pushed pieces and can resume a partial download.
"""

from __future__ import annotations

from collections.abc import Callable, Iterable, Iterator
from dataclasses import dataclass, field
from typing import Final, NamedTuple

from consilium.client.crypto import envelope as layout, records, stream, wrapping
from consilium.client.crypto.envelope import (
    HEAD_BYTES_MAX,
    HEAD_LENGTH_BYTES,
    Context,
    EnvelopeHead,
    HeaderFields,
    Seals,
    SignedHeader,
)
from consilium.client.crypto.records import AuthorKeys
from consilium.ledger.errors import Refused

BEGINNING_BYTES: Final = HEAD_LENGTH_BYTES + HEAD_BYTES_MAX + stream.STREAM_HEADER_BYTES
"""The maximum combined size of an envelope's head and its stream header."""
PREVIEW_BYTES: Final = BEGINNING_BYTES + stream.CHUNK_BYTES + stream.CHUNK_OVERHEAD_BYTES
"""The number of an envelope's first bytes that always include its first chunk."""


class HeadAndRest(NamedTuple):
    """A streamed envelope: its decoded head and an iterator over its encrypted stream."""

    head: EnvelopeHead
    head_bytes: bytes
    rest: Iterator[bytes]


@dataclass(frozen=True, slots=True)
class Evidence:
    """The record's data key, and its envelope up to the first encrypted chunk, which link a plaintext to its anchor.

    The chunks follow from these two and the plaintext, so a holder needs no second copy of a large record.
    """

    data_key: bytes = field(repr=False)
    envelope_head: bytes


class DecryptedStream(NamedTuple):
    """A record's signed header and an iterator over its payload, which is unverified until the iterator ends."""

    header: SignedHeader
    pieces: Iterator[bytes]
    liars: tuple[int, ...] = ()


def head_length(first_bytes: bytes) -> int | None:
    """Return the size of an envelope's head with its length field, or None if too few bytes have arrived.

    Raises Refused `sealing.damaged`.
    """
    if len(first_bytes) < HEAD_LENGTH_BYTES:
        return None
    length = int.from_bytes(first_bytes[:HEAD_LENGTH_BYTES], "big")
    if not 0 < length <= HEAD_BYTES_MAX:
        raise Refused("sealing.damaged", f"the envelope declares an invalid head length of {length} bytes")
    return HEAD_LENGTH_BYTES + length


def split_head(pieces: Iterable[bytes]) -> HeadAndRest:
    """Read the head of a streamed envelope. Raises Refused `sealing.damaged`, `sealing.wrong_version` or `codec.*`."""
    source = iter(pieces)
    first_bytes = bytearray()
    for piece in source:
        first_bytes += piece
        end = head_length(bytes(first_bytes[:HEAD_LENGTH_BYTES]))
        if end is not None and len(first_bytes) >= end:
            head_bytes = bytes(first_bytes[HEAD_LENGTH_BYTES:end])
            return HeadAndRest(
                layout.parse_head(head_bytes), head_bytes, _chained(bytes(first_bytes[end:]), source)
            )
    raise Refused("sealing.damaged", "the envelope is truncated within its head")


def seal_pieces(
    pieces: Iterable[bytes],
    payload_bytes: int,
    context: Context,
    compartment_point: bytes,
    author: AuthorKeys,
    custodian_keys: Iterable[bytes],
    header: HeaderFields,
) -> tuple[Iterator[bytes], Callable[[], Seals]]:
    """Encrypt a streamed payload. Return the envelope's pieces and a function that returns its digest and anchor.

    Arguments and errors match `records.seal_stream`. The function raises ValueError until all pieces have been
    read.
    """
    sealed_stream = records.seal_stream(
        pieces, payload_bytes, context, compartment_point, author, custodian_keys, header
    )
    computed_digests: list[Seals] = []

    def read() -> Iterator[bytes]:
        envelope_hash, ciphertext_hash = layout.envelope_hasher(), layout.ciphertext_hasher()
        for index, piece in enumerate(sealed_stream.pieces):
            envelope_hash.update(piece)
            if index:  # the first piece is the head
                ciphertext_hash.update(piece)
            yield piece
        computed_digests.append(
            Seals(
                envelope_hash.digest(),
                layout.anchor_from(sealed_stream.head, ciphertext_hash.digest(), context),
            )
        )

    def seals() -> Seals:
        if not computed_digests:
            raise ValueError("the envelope has not been read to its end")
        return computed_digests[0]

    return read(), seals


def evidence_of(beginning: bytes, data_key: bytes) -> Evidence:
    """Return the data with which `verify_payload` checks a record. `beginning` must hold at least the first
    BEGINNING_BYTES of its envelope.
    """
    end = (head_length(beginning) or 0) + stream.STREAM_HEADER_BYTES
    return Evidence(data_key, beginning[:end])


def verify_payload(
    pieces: Iterable[bytes], evidence: Evidence, context: Context, anchor: bytes
) -> SignedHeader:
    """Check that a plaintext is the record that the on-chain `anchor` commits to, and return its signed header.

    Raises Refused `sealing.*` or `codec.*`.
    """
    head, head_bytes, remaining_pieces = split_head((evidence.envelope_head,))
    stream_header = b"".join(remaining_pieces)
    if (len(stream_header), len(evidence.data_key)) != (stream.STREAM_HEADER_BYTES, records.DATA_KEY_BYTES):
        raise Refused("sealing.damaged", "the envelope's head or the data key has the wrong length")
    header = layout.open_header_with_key(head, context, evidence.data_key)
    binding, ciphertext_hash = layout.stream_binding(head_bytes, context), layout.ciphertext_hasher()
    try:
        for piece in stream.rebuild_stream(
            evidence.data_key, binding, header.payload_bytes, pieces, stream_header
        ):
            ciphertext_hash.update(piece)
    except ValueError:
        raise Refused(
            "sealing.damaged", "the length differs from the length that the author signed"
        ) from None
    if layout.anchor_from(head, ciphertext_hash.digest(), context) != anchor:
        raise Refused("sealing.wrong_anchor", "the content differs from what the author recorded")
    return header


class ResumableDecryptor:
    """A resumable decryptor for an envelope whose pieces the caller supplies from `resume_offset`.

    `beginning` is the envelope's first BEGINNING_BYTES. Pass the payload already downloaded to `replay`, pass the
    remaining pieces to `feed`, then call `finish`. The payload is verified against the anchor only after `finish`.
    """

    def __init__(self, beginning: bytes, context: Context, anchor: bytes, data_key: bytes) -> None:
        """Parse the head and decrypt the header.

        Raises the errors of `split_head` and `envelope.open_header_with_key`.
        """
        self._parts = split_head((beginning,))
        self._context = context
        self._anchor = anchor
        self.evidence = evidence_of(beginning, data_key)
        self.header = layout.open_header_with_key(self._parts.head, context, data_key)
        stream_header = next(self._parts.rest, b"")[: stream.STREAM_HEADER_BYTES]
        if len(stream_header) < stream.STREAM_HEADER_BYTES:
            raise Refused("sealing.damaged", "the envelope ends before its stream begins")
        binding = layout.stream_binding(self._parts.head_bytes, context)
        self._stream = stream.StreamDecryptor(data_key, binding, self.header.payload_bytes, stream_header)
        self._ciphertext_hash = layout.ciphertext_hasher()
        self._ciphertext_hash.update(stream_header)

    @property
    def resume_offset(self) -> int:
        """The envelope offset from which the download should resume."""
        return HEAD_LENGTH_BYTES + len(self._parts.head_bytes) + self._stream.consumed_bytes

    def is_complete(self) -> bool:
        """Return whether the whole payload has been decrypted."""
        return self._stream.is_complete

    @property
    def replay_bytes(self) -> int:
        """The number of payload bytes that `replay` consumes next, or 0 if the rest must be downloaded."""
        return self._stream.replay_bytes

    def replay(self, payload: bytes) -> bool:
        """Replay the next `replay_bytes` of the payload already downloaded. Return False if fewer were supplied."""
        ciphertext = self._stream.replay(payload)
        if ciphertext is not None:
            self._ciphertext_hash.update(ciphertext)
        return ciphertext is not None

    def feed(self, piece: bytes) -> bytes:
        """Decrypt a piece of the envelope and return the new payload bytes. Raises Refused `sealing.damaged`."""
        plaintext, ciphertext = self._stream.feed(piece)
        self._ciphertext_hash.update(ciphertext)
        return plaintext

    def discard_partial_chunk(self) -> None:
        """Discard any incomplete chunk, so that the download can resume from `resume_offset`."""
        self._stream.discard_partial_chunk()

    def finish(self) -> None:
        """Verify the completed download. Raises Refused `sealing.damaged` if truncated, or `sealing.wrong_anchor`."""
        if not self.is_complete():
            raise Refused("sealing.damaged", "the envelope is truncated")
        if (
            layout.anchor_from(self._parts.head, self._ciphertext_hash.digest(), self._context)
            != self._anchor
        ):
            raise Refused("sealing.wrong_anchor", "the envelope does not match its anchor on the chain")


def open_pieces_as_author(
    pieces: Iterable[bytes], context: Context, anchor: bytes, point_secret: bytes
) -> DecryptedStream:
    """Decrypt a streamed envelope with the authoring institution's secret, and verify it against the on-chain
    `anchor`.
    """
    parts = split_head(pieces)
    data_key = wrapping.unwrap_as_author(parts.head, context, point_secret)
    return _open(parts, context, anchor, data_key, ())


def _open(
    parts: HeadAndRest, context: Context, anchor: bytes, data_key: bytes, faulty_custodians: tuple[int, ...]
) -> DecryptedStream:
    header = layout.open_header_with_key(parts.head, context, data_key)
    binding = layout.stream_binding(parts.head_bytes, context)

    def payload() -> Iterator[bytes]:
        ciphertext_hash = layout.ciphertext_hasher()

        def hashed_pieces() -> Iterator[bytes]:
            for piece in parts.rest:
                ciphertext_hash.update(piece)
                yield piece

        decrypted_bytes = 0
        for piece in stream.open_stream(data_key, binding, hashed_pieces()):
            decrypted_bytes += len(piece)
            yield piece
        if decrypted_bytes != header.payload_bytes:
            raise Refused(
                "sealing.damaged", "the payload length differs from the length in the signed header"
            )
        if layout.anchor_from(parts.head, ciphertext_hash.digest(), context) != anchor:
            raise Refused("sealing.wrong_anchor", "the envelope does not match its anchor on the chain")

    return DecryptedStream(header, payload(), faulty_custodians)


def _chained(first_piece: bytes, remaining_pieces: Iterator[bytes]) -> Iterator[bytes]:
    if first_piece:
        yield first_piece
    yield from remaining_pieces
