"""Secure aggregation by pairwise masks, which cancel in the sum over all institutions.

This is the masking of Bonawitz et al., "Practical Secure Aggregation for Privacy-Preserving Machine Learning" (ACM CCS
2017), without its recovery from dropouts: if one vector is missing, the masks do not cancel and nobody learns a sum.

Each pair of institutions agrees on a key by X25519. Keyed BLAKE2b derives a seed for each round from it, and ChaCha20
expands the seed to a mask. One institution of the pair adds the mask, and the other subtracts it. All primitives are
libsodium's. A vector is a sequence of signed integers of `width` bytes, and arithmetic wraps around.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Final

from nacl import bindings, exceptions, utils

from consilium.client import boxes
from consilium.ledger.api import Refused

_PERSONALISATION: Final = b"consilium/mask/1"
_KEY_BOX_BYTES: Final = boxes.CIPHER_KEY_BYTES + boxes.BOX_OVERHEAD_BYTES


def encode(numbers: Sequence[int], width_bytes: int) -> bytes:
    """Serialise a vector."""
    modulus = 1 << 8 * width_bytes
    return b"".join((number % modulus).to_bytes(width_bytes, "little") for number in numbers)


def decode(raw: bytes, width_bytes: int) -> list[int]:
    """Parse a vector."""
    return [
        int.from_bytes(raw[offset : offset + width_bytes], "little", signed=True)
        for offset in range(0, len(raw), width_bytes)
    ]


def is_usable(key: bytes) -> bool:
    """Return whether a public key is valid for key agreement."""
    try:
        bindings.crypto_box_beforenm(key, boxes.new_box_key().secret)
    except exceptions.CryptoError:
        return False
    return True


def mask(
    numbers: Sequence[int],
    width_bytes: int,
    secret: bytes,
    public_keys: Sequence[bytes],
    position: int,
    context: bytes,
) -> bytes:
    """Return the masked vector of the institution whose public key is `public_keys[position]`.

    `context` names the aggregation and the round. Never release two different vectors for one context, because their
    difference would be unmasked.
    """
    masked_numbers = list(numbers)
    for other_position, public_key in enumerate(public_keys):
        if other_position != position:
            shared_key = bindings.crypto_box_beforenm(public_key, secret)
            pair = bytes(sorted((position, other_position)))
            seed = bindings.crypto_generichash_blake2b_salt_personal(
                context + pair, key=shared_key, person=_PERSONALISATION
            )
            stream = decode(
                utils.randombytes_deterministic(width_bytes * len(masked_numbers), seed), width_bytes
            )
            sign = 1 if position < other_position else -1
            masked_numbers = [
                number + sign * noise for number, noise in zip(masked_numbers, stream, strict=True)
            ]
    return encode(masked_numbers, width_bytes)


def add(vectors: Sequence[bytes], width_bytes: int) -> bytes:
    """Add the masked vectors of all institutions, which cancels the masks."""
    columns = zip(*(decode(vector, width_bytes) for vector in vectors), strict=True)
    return encode([sum(column) for column in columns], width_bytes)


def encrypt(vector: bytes, public_keys: Sequence[bytes]) -> bytes:
    """Encrypt a masked vector for the participants, so that neither a node nor the requester can compute the total."""
    content_key = utils.random(boxes.CIPHER_KEY_BYTES)
    return b"".join(boxes.seal_to(public_key, content_key) for public_key in public_keys) + boxes.lock(
        content_key, vector
    )


def decrypt(message: bytes, secret: bytes, position: int, participant_count: int) -> bytes | None:
    """Decrypt a message as the participant at `position` among `participant_count`.

    Return None if the message is malformed.
    """
    own_box = message[position * _KEY_BOX_BYTES : (position + 1) * _KEY_BOX_BYTES]
    try:
        return boxes.unlock(
            boxes.open_sealed(boxes.box_key_of(secret), own_box),
            message[participant_count * _KEY_BOX_BYTES :],
        )
    except Refused, exceptions.CryptoError:
        return None
