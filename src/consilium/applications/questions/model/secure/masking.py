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


def encode(numbers: Sequence[int], width: int) -> bytes:
    """Serialise a vector."""
    modulus = 1 << 8 * width
    return b"".join((number % modulus).to_bytes(width, "little") for number in numbers)


def decode(raw: bytes, width: int) -> list[int]:
    """Parse a vector."""
    return [
        int.from_bytes(raw[offset : offset + width], "little", signed=True)
        for offset in range(0, len(raw), width)
    ]


def is_usable(key: bytes) -> bool:
    """Return whether a public key is valid for key agreement."""
    try:
        bindings.crypto_box_beforenm(key, boxes.new_box_key().secret)
    except exceptions.CryptoError:
        return False
    return True


def mask(
    numbers: Sequence[int], width: int, secret: bytes, keys: Sequence[bytes], position: int, context: bytes
) -> bytes:
    """Return the masked vector of the institution whose public key is `keys[position]`.

    `context` names the aggregation and the round. Never release two different vectors for one context, because their
    difference would be unmasked.
    """
    masked = list(numbers)
    for other_position, key in enumerate(keys):
        if other_position != position:
            shared_key = bindings.crypto_box_beforenm(key, secret)
            pair = bytes(sorted((position, other_position)))
            seed = bindings.crypto_generichash_blake2b_salt_personal(
                context + pair, key=shared_key, person=_PERSONALISATION
            )
            stream = decode(utils.randombytes_deterministic(width * len(masked), seed), width)
            sign = 1 if position < other_position else -1
            masked = [number + sign * noise for number, noise in zip(masked, stream, strict=True)]
    return encode(masked, width)


def add(vectors: Sequence[bytes], width: int) -> bytes:
    """Add the masked vectors of all institutions, which cancels the masks."""
    columns = zip(*(decode(vector, width) for vector in vectors), strict=True)
    return encode([sum(column) for column in columns], width)


def encrypt(vector: bytes, keys: Sequence[bytes]) -> bytes:
    """Encrypt a masked vector for the participants, so that neither a node nor the requester can compute the total."""
    content_key = utils.random(boxes.CIPHER_KEY_BYTES)
    return b"".join(boxes.seal_to(key, content_key) for key in keys) + boxes.lock(content_key, vector)


def decrypt(message: bytes, secret: bytes, position: int, count: int) -> bytes | None:
    """Decrypt a message as the participant at `position` among `count`. Return None if the message is malformed."""
    own_box = message[position * _KEY_BOX_BYTES : (position + 1) * _KEY_BOX_BYTES]
    try:
        return boxes.unlock(
            boxes.open_sealed(boxes.box_key_of(secret), own_box), message[count * _KEY_BOX_BYTES :]
        )
    except (Refused, exceptions.CryptoError):
        return None
