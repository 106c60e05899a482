"""Sealed texts whose length says little: packed, filled up to one of a few lengths, and encrypted under a known key.

    letter = 0x01 || nonce (24) || XChaCha20-Poly1305 of: length (4) || zlib of the canonical bytes || zeros

The tag that a text is sealed with keeps one kind from being read as another. What does not open was sealed for somebody
else, was damaged, or is of another kind; the caller says what that means.
"""

from __future__ import annotations

import zlib
from typing import Final, TypeVar

from nacl.utils import random

from consilium.client.crypto import boxes
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

VERSION: Final = 1
LENGTHS: Final = (8 * 1024, 16 * 1024, 32 * 1024, 64 * 1024)
"""The lengths that letters have."""
OPEN_BYTES_MAX: Final = 1024 * 1024
"""Of what a letter says, unpacked."""

_LENGTH_BYTES: Final = 4

_W = TypeVar("_W", bound=codec.Wire)


def seal(
    key: bytes,
    value: codec.Wire,
    tag: Tag,
    lengths: tuple[int, ...] = LENGTHS,
    *,
    nonce: bytes | None = None,
) -> bytes:
    """Seal a text under a key of 32 bytes. Raises ValueError where it is too long, and says how long it is. `nonce` (24
    bytes) is random, unless the caller has one that no other text under this key gets."""
    raw = codec.encode(value)
    packed = zlib.compress(raw, 9)
    around = 1 + boxes.CIPHER_NONCE_BYTES + boxes.CIPHER_OVERHEAD_BYTES
    size = next((size for size in lengths if size >= around + _LENGTH_BYTES + len(packed)), None)
    if size is None or len(raw) > OPEN_BYTES_MAX:
        raise ValueError(f"{len(packed)} bytes, packed; at most {lengths[-1]}")
    plain = (len(packed).to_bytes(_LENGTH_BYTES, "big") + packed).ljust(size - around, b"\0")
    nonce = nonce or random(boxes.CIPHER_NONCE_BYTES)
    return bytes([VERSION]) + nonce + boxes.encrypt(key, nonce, plain, tag.prefix)


def unseal(key: bytes, sealed: bytes, kind: type[_W], tag: Tag) -> _W:
    """What `seal` sealed. Raises ValueError where it does not open, Refused `codec.newer_version`."""
    codec.require_known("the sealed text", sealed[0] if sealed else None, VERSION)
    start = 1 + boxes.CIPHER_NONCE_BYTES
    try:
        plain = boxes.decrypt(key, sealed[1:start], sealed[start:], tag.prefix)
        end = _LENGTH_BYTES + int.from_bytes(plain[:_LENGTH_BYTES], "big")
        raw = zlib.decompressobj().decompress(plain[_LENGTH_BYTES:end], OPEN_BYTES_MAX)
        return codec.decode(raw, kind, OPEN_BYTES_MAX)
    except (Refused, ValueError, zlib.error) as error:
        raise ValueError(str(error)) from None
