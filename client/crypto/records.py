"""Payload to envelope, and envelope to payload. No function here takes a nonce, a data key or an ephemeral secret.

Sealing: a random data key; the author-signed header, sealed to the custodians; the key, wrapped to the compartment and
to the author's institution; the payload as a padded stream bound to all of these. Opening: the wrap's proof, each
custodian's proof, the key commitment, the author's signature, every chunk, the final tag: nothing is returned before
the last of them held. The formats stand in `docs/concepts/encryption.md`.
"""

from __future__ import annotations

from collections.abc import Iterable, Iterator, Sequence
from contextlib import suppress
from typing import Final, NamedTuple

from nacl.utils import random

from consilium.client.crypto import envelope as layout, group, release, sharing, stream, wrapping
from consilium.client.crypto.envelope import Context, EnvelopeHead, HeaderFields, SignedHeader
from consilium.client.crypto.release import Partial
from consilium.client.crypto.sharing import CompartmentKey
from consilium.client.crypto.wrapping import Recipient
from consilium.ledger import codec
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import Refused

DATA_KEY_BYTES: Final = 32


class AuthorKeys(NamedTuple):
    """What an author seals with: the key that signs headers, and the public point of the author's institution."""

    signing: SigningKey
    point: bytes


class SealedRecord(NamedTuple):
    """An envelope with what the chain carries of it (32 bytes each)."""

    envelope: bytes
    digest: bytes
    anchor: bytes


class SealedStream(NamedTuple):
    """An envelope whose payload is sealed while `pieces` is read; `pieces` starts with the head."""

    head: EnvelopeHead
    pieces: Iterator[bytes]


class Opened(NamedTuple):
    """A record as its author sealed it. `liars` are the custodians whose partials were refused on the way."""

    payload: bytes
    header: SignedHeader
    liars: tuple[int, ...] = ()


def seal(
    payload: bytes,
    context: Context,
    compartment_point: bytes,
    author: AuthorKeys,
    custodians: Iterable[bytes],
    header: HeaderFields,
) -> SealedRecord:
    """Seal a record's bytes to a compartment, its custodians' X25519 keys (for the header) and its author.

    Raises Refused: `sealing.too_large`, `sealing.bad_point`, `sealing.bad_recipient`, or the codec's codes for header
    fields beyond their limits. About 0.5 ms for 1 KB, most of it in libsodium: call it from a thread.
    """
    if stream.sealed_size(len(payload)) > layout.ENVELOPE_BYTES_MAX - layout.HEAD_BYTES_MAX:
        raise Refused("sealing.too_large", f"{len(payload)} bytes; seal it as a stream")
    sealed = seal_stream((payload,), len(payload), context, compartment_point, author, custodians, header)
    envelope = b"".join(sealed.pieces)
    return SealedRecord(envelope, *layout.seals_of(envelope, context))


def seal_stream(
    pieces: Iterable[bytes],
    payload_bytes: int,
    context: Context,
    compartment_point: bytes,
    author: AuthorKeys,
    custodians: Iterable[bytes],
    header: HeaderFields,
) -> SealedStream:
    """As `seal`, for a payload of `payload_bytes` that comes in pieces. The pieces are read as the result is."""
    data_key = random(DATA_KEY_BYTES)
    sealed_header = layout.seal_header(
        header, payload_bytes, context, author.signing, tuple(custodians), data_key
    )
    head = EnvelopeHead(
        layout.ENVELOPE_VERSION,
        sealed_header,
        wrapping.wrap_key(data_key, Recipient.COMPARTMENT, compartment_point, context, sealed_header),
        wrapping.wrap_key(data_key, Recipient.AUTHOR, author.point, context, sealed_header),
        layout.key_commitment(data_key, context),
    )
    head_bytes = codec.encode(head)

    def _pieces() -> Iterator[bytes]:
        yield layout.assemble(head_bytes, b"")
        yield from stream.seal_stream(
            data_key, layout.stream_binding(head_bytes, context), payload_bytes, pieces
        )

    return SealedStream(head, _pieces())


def open_with_partials(
    envelope: bytes, context: Context, key: CompartmentKey, partials: Iterable[Partial]
) -> Opened:
    """Open a record with what its custodians released; context and key come from the chain.

    Raises Refused: `sealing.bad_proof` (the wrap is another record's), `sealing.bad_partial` (too few sound ones: names
    the custodians that lied), `sealing.too_few_partials` (nobody lied), `sealing.wrong_compartment`,
    `sealing.bad_signature` (the header is not the author's), `sealing.damaged`, and as `envelope.parse`.
    """
    return open_parsed(layout.parse(envelope), context, key, partials)


def open_parsed(
    parsed: layout.ParsedEnvelope, context: Context, key: CompartmentKey, partials: Iterable[Partial]
) -> Opened:
    """As `open_with_partials`, of an envelope that is taken apart already."""
    data_key, liars = data_key_with_partials(parsed.head, context, key, partials)
    return _open(parsed, context, data_key)._replace(liars=liars)


def claims_of(head: EnvelopeHead, key: CompartmentKey, partials: Sequence[Partial]) -> Iterator[group.Claim]:
    """What opening verifies where no custodian lies: for `group.computed_ahead`. It refuses nothing."""
    yield group.Claim(head.wrap.proof, head.wrap.point)
    with suppress(Refused):  # opening says what is wrong with the key
        for partial in partials[: key.threshold]:
            yield group.Claim(partial.proof, sharing.verification_key(key.commitments, partial.index))
            yield group.Claim(partial.proof, partial.point, head.wrap.point)


def data_key_with_partials(
    head: EnvelopeHead, context: Context, key: CompartmentKey, partials: Iterable[Partial]
) -> tuple[bytes, tuple[int, ...]]:
    """The data key, and who lied. Raises as `open_with_partials` does before it looks at the payload."""
    wrapping.verify_wrap(head, Recipient.COMPARTMENT, key.point, context)
    checked = release.check_partials(partials, head, context, key)
    if len(checked.sound) < key.threshold:
        count = f"{len(checked.sound)} of the {key.threshold} partials that are needed are sound"
        if checked.liars:
            raise Refused(
                "sealing.bad_partial", f"{count}; custodians with a false one: {_names(checked.liars)}"
            )
        raise Refused("sealing.too_few_partials", count)
    shared = sharing.combine({partial.index: partial.point for partial in checked.sound})
    return wrapping.unwrap_key(head, Recipient.COMPARTMENT, key.point, shared, context), checked.liars


def open_as_author(envelope: bytes, context: Context, point_secret: bytes) -> Opened:
    """Open an institution's own record with its own secret; no custodian is asked. Raises as `open_with_partials`."""
    parsed = layout.parse(envelope)
    return _open(parsed, context, data_key_as_author(parsed.head, context, point_secret))


def data_key_as_author(head: EnvelopeHead, context: Context, point_secret: bytes) -> bytes:
    """The data key of an institution's own record, which opens this record alone (`open_with_key`)."""
    point = group.multiply_base(point_secret)
    wrapping.verify_wrap(head, Recipient.AUTHOR, point, context)
    shared = group.multiply(point_secret, head.author_wrap.point, is_public=True)
    return wrapping.unwrap_key(head, Recipient.AUTHOR, point, shared, context)


def open_with_key(envelope: bytes, context: Context, data_key: bytes) -> Opened:
    """Open a record whose data key somebody else unwrapped. Raises as `open_with_partials`."""
    return _open(layout.parse(envelope), context, data_key)


def _open(parsed: layout.ParsedEnvelope, context: Context, data_key: bytes) -> Opened:
    header = layout.open_header_with_key(parsed.head, context, data_key)
    binding = layout.stream_binding(parsed.head_bytes, context)
    payload = b"".join(stream.open_stream(data_key, binding, (bytes(parsed.stream),)))
    if header.payload_bytes != len(payload):
        raise Refused("sealing.damaged", "the payload is not as long as its author's header says")
    return Opened(payload, header)


def _names(indexes: tuple[int, ...]) -> str:
    return ", ".join(str(index) for index in indexes)
