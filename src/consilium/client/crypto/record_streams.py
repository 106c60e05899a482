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
from consilium.client.crypto.records import AuthorKeys, data_key_with_partials
from consilium.client.crypto.release import Partial
from consilium.client.crypto.sharing import CompartmentKey
from consilium.ledger.errors import Refused

BEGINNING_BYTES: Final = HEAD_LENGTH_BYTES + HEAD_BYTES_MAX + stream.STREAM_HEADER_BYTES
"""The maximum combined size of an envelope's head and its stream header."""


class HeadAndRest(NamedTuple):
    """A streamed envelope: its decoded head and an iterator over its encrypted stream."""

    head: EnvelopeHead
    head_bytes: bytes
    rest: Iterator[bytes]


@dataclass(frozen=True, slots=True)
class Evidence:
    """What ties a plaintext to its anchor: the record's data key, and its envelope up to the first encrypted chunk.

    The chunks follow from these two and the plaintext, so a holder needs no second copy of a large record.
    """

    data_key: bytes = field(repr=False)
    envelope_head: bytes


class DecryptedStream(NamedTuple):
    """A record's signed header and an iterator over its payload, which is unverified until the iterator ends."""

    header: SignedHeader
    pieces: Iterator[bytes]
    liars: tuple[int, ...] = ()


def head_length(beginning: bytes) -> int | None:
    """Return the size of an envelope's head with its length field, or None if too few bytes have arrived.

    Raises Refused `sealing.damaged`.
    """
    if len(beginning) < HEAD_LENGTH_BYTES:
        return None
    length = int.from_bytes(beginning[:HEAD_LENGTH_BYTES], "big")
    if not 0 < length <= HEAD_BYTES_MAX:
        raise Refused("sealing.damaged", f"the envelope declares an invalid head length of {length} bytes")
    return HEAD_LENGTH_BYTES + length


def split_head(pieces: Iterable[bytes]) -> HeadAndRest:
    """Read the head of a streamed envelope. Raises Refused `sealing.damaged`, `sealing.wrong_version` or `codec.*`."""
    source = iter(pieces)
    beginning = bytearray()
    for piece in source:
        beginning += piece
        end = head_length(bytes(beginning[:HEAD_LENGTH_BYTES]))
        if end is not None and len(beginning) >= end:
            head_bytes = bytes(beginning[HEAD_LENGTH_BYTES:end])
            return HeadAndRest(
                layout.parse_head(head_bytes), head_bytes, _chained(bytes(beginning[end:]), source)
            )
    raise Refused("sealing.damaged", "the envelope is truncated within its head")


def seal_pieces(
    pieces: Iterable[bytes],
    payload_bytes: int,
    context: Context,
    compartment_point: bytes,
    author: AuthorKeys,
    custodians: Iterable[bytes],
    header: HeaderFields,
) -> tuple[Iterator[bytes], Callable[[], Seals]]:
    """Encrypt a streamed payload. Return the envelope's pieces and a function that returns its digest and anchor.

    Arguments and errors match `records.seal_stream`. The function raises ValueError until all pieces have been
    read.
    """
    sealed = records.seal_stream(
        pieces, payload_bytes, context, compartment_point, author, custodians, header
    )
    found: list[Seals] = []

    def read() -> Iterator[bytes]:
        whole, ciphertext = layout.envelope_hasher(), layout.ciphertext_hasher()
        for number, piece in enumerate(sealed.pieces):
            whole.update(piece)
            if number:  # the first piece is the head
                ciphertext.update(piece)
            yield piece
        found.append(Seals(whole.digest(), layout.anchor_from(sealed.head, ciphertext.digest(), context)))

    def seals() -> Seals:
        if not found:
            raise ValueError("the envelope has not been read to its end")
        return found[0]

    return read(), seals


def open_pieces_with_partials(
    pieces: Iterable[bytes], context: Context, anchor: bytes, key: CompartmentKey, partials: Iterable[Partial]
) -> DecryptedStream:
    """Decrypt a streamed envelope with the custodians' partial decryptions, and verify it against the on-chain
    `anchor`.
    """
    head, head_bytes, rest = split_head(pieces)
    data_key, liars = data_key_with_partials(head, context, key, partials)
    return _open(HeadAndRest(head, head_bytes, rest), context, anchor, data_key, liars)


def evidence_of(beginning: bytes, data_key: bytes) -> Evidence:
    """Return the evidence for a record, given at least the first BEGINNING_BYTES of its envelope."""
    end = (head_length(beginning) or 0) + stream.STREAM_HEADER_BYTES
    return Evidence(data_key, beginning[:end])


def verify_payload(
    pieces: Iterable[bytes], evidence: Evidence, context: Context, anchor: bytes
) -> SignedHeader:
    """Check that a plaintext is the record that the on-chain `anchor` commits to, and return its signed header.

    Raises Refused `sealing.*` or `codec.*`.
    """
    head, head_bytes, rest = split_head((evidence.envelope_head,))
    stream_header = b"".join(rest)
    if (len(stream_header), len(evidence.data_key)) != (stream.STREAM_HEADER_BYTES, records.DATA_KEY_BYTES):
        raise Refused("sealing.damaged", "the envelope's head or the data key has the wrong length")
    header = layout.open_header_with_key(head, context, evidence.data_key)
    binding, ciphertext = layout.stream_binding(head_bytes, context), layout.ciphertext_hasher()
    try:
        for piece in stream.rebuild_stream(
            evidence.data_key, binding, header.payload_bytes, pieces, stream_header
        ):
            ciphertext.update(piece)
    except ValueError:
        raise Refused(
            "sealing.damaged", "the length differs from the length that the author signed"
        ) from None
    if layout.anchor_from(head, ciphertext.digest(), context) != anchor:
        raise Refused("sealing.wrong_anchor", "the content differs from what the author recorded")
    return header


class ResumableDecryptor:
    """A resumable decryptor for an envelope whose pieces the caller supplies from offset `wanted`.

    `beginning` is the envelope's first BEGINNING_BYTES. Replay the payload already downloaded with `again`, pass
    the remaining pieces to `take`, then call `finish`. The payload is verified against the anchor only after
    `finish`.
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
        begun = next(self._parts.rest, b"")[: stream.STREAM_HEADER_BYTES]
        if len(begun) < stream.STREAM_HEADER_BYTES:
            raise Refused("sealing.damaged", "the envelope ends before its stream begins")
        binding = layout.stream_binding(self._parts.head_bytes, context)
        self._stream = stream.StreamDecryptor(data_key, binding, self.header.payload_bytes, begun)
        self._ciphertext = layout.ciphertext_hasher()
        self._ciphertext.update(begun)

    @property
    def wanted(self) -> int:
        """The envelope offset from which the download should resume."""
        return HEAD_LENGTH_BYTES + len(self._parts.head_bytes) + self._stream.taken

    def is_whole(self) -> bool:
        """Return whether the whole payload has been decrypted."""
        return self._stream.is_whole

    @property
    def again_bytes(self) -> int:
        """The number of payload bytes that `again` consumes next, or 0 if the rest must be downloaded."""
        return self._stream.again_bytes

    def again(self, payload: bytes) -> bool:
        """Replay the next `again_bytes` of the payload already downloaded. Return False if fewer were supplied."""
        sealed = self._stream.again(payload)
        if sealed is not None:
            self._ciphertext.update(sealed)
        return sealed is not None

    def take(self, piece: bytes) -> bytes:
        """Decrypt a piece of the envelope and return the new payload bytes. Raises Refused `sealing.damaged`."""
        opened, sealed = self._stream.take(piece)
        self._ciphertext.update(sealed)
        return opened

    def cut_off(self) -> None:
        """Discard any incomplete chunk, so that the download can resume from `wanted`."""
        self._stream.cut_off()

    def finish(self) -> None:
        """Verify the completed download. Raises Refused `sealing.damaged` if truncated, or `sealing.wrong_anchor`."""
        if not self.is_whole():
            raise Refused("sealing.damaged", "the envelope is truncated")
        if layout.anchor_from(self._parts.head, self._ciphertext.digest(), self._context) != self._anchor:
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
    parts: HeadAndRest, context: Context, anchor: bytes, data_key: bytes, liars: tuple[int, ...]
) -> DecryptedStream:
    header = layout.open_header_with_key(parts.head, context, data_key)
    binding = layout.stream_binding(parts.head_bytes, context)

    def payload() -> Iterator[bytes]:
        ciphertext = layout.ciphertext_hasher()

        def hashed() -> Iterator[bytes]:
            for piece in parts.rest:
                ciphertext.update(piece)
                yield piece

        seen = 0
        for piece in stream.open_stream(data_key, binding, hashed()):
            seen += len(piece)
            yield piece
        if seen != header.payload_bytes:
            raise Refused(
                "sealing.damaged", "the payload length differs from the length in the signed header"
            )
        if layout.anchor_from(parts.head, ciphertext.digest(), context) != anchor:
            raise Refused("sealing.wrong_anchor", "the envelope does not match its anchor on the chain")

    return DecryptedStream(header, payload(), liars)


def _chained(first: bytes, rest: Iterator[bytes]) -> Iterator[bytes]:
    if first:
        yield first
    yield from rest
