"""Encrypt values with a symmetric key, compressed and padded to a few fixed sizes so that length reveals little.

    ciphertext = 0x01 || nonce (24) || XChaCha20-Poly1305 of: length (4) || zlib of the canonical bytes || zeros

A domain tag prevents one kind of value from being read as another. Decryption fails if the key is wrong, the data
is corrupt or the kind differs; the caller decides how to report that.
"""

from __future__ import annotations

import zlib
from typing import Final

from nacl.utils import random

from consilium.client.crypto import boxes
from consilium.ledger import codec
from consilium.ledger.crypto import Tag
from consilium.ledger.errors import Refused

VERSION: Final = 1
LENGTHS: Final = (8 * 1024, 16 * 1024, 32 * 1024, 64 * 1024)
"""The ciphertext sizes to which values are padded."""
OPEN_BYTES_MAX: Final = 1024 * 1024
"""The size limit of a decrypted, decompressed value."""

_LENGTH_BYTES: Final = 4


def seal(
    key: bytes,
    value: codec.Wire,
    tag: Tag,
    lengths: tuple[int, ...] = LENGTHS,
    *,
    nonce: bytes | None = None,
) -> bytes:
    """Compress, pad and encrypt a value with a 32-byte key. Raises ValueError, with the size, if it is too large.

    The 24-byte `nonce` is random by default. A caller that supplies one must never reuse it with this key.
    """
    raw = codec.encode(value)
    compressed = zlib.compress(raw, 9)
    overhead_bytes = 1 + boxes.CIPHER_NONCE_BYTES + boxes.CIPHER_OVERHEAD_BYTES
    size = next((size for size in lengths if size >= overhead_bytes + _LENGTH_BYTES + len(compressed)), None)
    if size is None or len(raw) > OPEN_BYTES_MAX:
        raise ValueError(
            f"the value has {len(compressed)} bytes after compression; the limit is {lengths[-1]}"
        )
    plaintext = (len(compressed).to_bytes(_LENGTH_BYTES, "big") + compressed).ljust(
        size - overhead_bytes, b"\0"
    )
    nonce = nonce or random(boxes.CIPHER_NONCE_BYTES)
    return bytes([VERSION]) + nonce + boxes.encrypt(key, nonce, plaintext, tag.prefix)


def unseal[W: codec.Wire](key: bytes, sealed: bytes, kind: type[W], tag: Tag) -> W:
    """Decrypt the output of `seal`. Raises ValueError if decryption fails, or Refused `codec.newer_version`."""
    codec.require_known("the encrypted text", sealed[0] if sealed else None, VERSION)
    start = 1 + boxes.CIPHER_NONCE_BYTES
    try:
        plaintext = boxes.decrypt(key, sealed[1:start], sealed[start:], tag.prefix)
        end = _LENGTH_BYTES + int.from_bytes(plaintext[:_LENGTH_BYTES], "big")
        raw = zlib.decompressobj().decompress(plaintext[_LENGTH_BYTES:end], OPEN_BYTES_MAX)
        return codec.decode(raw, kind, OPEN_BYTES_MAX)
    except (Refused, ValueError, zlib.error) as error:
        raise ValueError(str(error)) from None
