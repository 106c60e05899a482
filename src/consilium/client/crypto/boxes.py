"""Encrypt short secrets: anonymously to a public key, between two key pairs, or with a symmetric key.

`seal_to` is libsodium's sealed box (X25519, XSalsa20-Poly1305). It is anonymous, so the content must authenticate
itself. `seal_between` is libsodium's box: the recipient knows that one of the two key owners encrypted it.
`encrypt` is XChaCha20-Poly1305. It is not key-committing, so a caller that relies on *which* key decrypted must
also compare a commitment. This module converts libsodium's exceptions to `Refused`.

Sources: libsodium's documentation on sealed boxes; draft-irtf-cfrg-xchacha-03.
"""

from __future__ import annotations

import hashlib
import secrets
from collections.abc import Iterable
from contextlib import suppress
from functools import lru_cache
from typing import Final, NamedTuple

from nacl import bindings, exceptions as nacl_errors

from consilium.ledger import compiled
from consilium.ledger.errors import Refused

BOX_OVERHEAD_BYTES: Final = bindings.crypto_box_SEALBYTES
"""The size that a sealed box adds: a 32-byte ephemeral public key and a 16-byte tag."""
CIPHER_KEY_BYTES: Final = 32
CIPHER_NONCE_BYTES: Final = 24
CIPHER_OVERHEAD_BYTES: Final = 16
CUSTODIANS_CACHED_MAX: Final = 64
"""The number of custodians' public keys for which the compiled extension caches a precomputed multiplication table of
30 KiB.
"""

COMPILED_BYTES_MAX: Final = 16 * 1024
"""The size limit of a message for the compiled extension, which holds the GIL while it encrypts or decrypts."""

SINGLE_USE: Final = bytes(CIPHER_NONCE_BYTES)
"""The fixed nonce for a key that only ever encrypts one message."""


class BoxKey(NamedTuple):
    """An X25519 key pair for receiving encrypted messages. Each key has 32 bytes."""

    public: bytes
    secret: bytes

    def __repr__(self) -> str:
        return f"BoxKey({self.public.hex()[:16]}…)"


class KeyRing(BoxKey):
    """A wallet's current X25519 key pair. `other_pairs` are its key pairs from other key rotations, which `open_sealed`
    also tries for decryption.
    """

    other_pairs: tuple[BoxKey, ...]

    @classmethod
    def of(cls, current_pair: BoxKey, other_pairs: Iterable[BoxKey]) -> KeyRing:
        """Return the ring of a current key pair and the others."""
        ring = cls(*current_pair)
        ring.other_pairs = tuple(other_pairs)
        return ring


def key_pairs(key: BoxKey) -> tuple[BoxKey, ...]:
    """Return the single key pairs that a key or key ring holds, starting with the current one."""
    return (BoxKey(*key), *key.other_pairs) if isinstance(key, KeyRing) else (key,)


def new_box_key() -> BoxKey:
    """Generate an X25519 key pair. A reader uses a new one for each request and discards it after the response."""
    public, secret = bindings.crypto_box_keypair()
    return BoxKey(public, secret)


def box_key_of(secret: bytes) -> BoxKey:
    """Return the key pair of a 32-byte X25519 secret key."""
    return BoxKey(bindings.crypto_scalarmult_base(secret), secret)


def seal_to(public: bytes, message: bytes) -> bytes:
    """Encrypt a message anonymously to an X25519 public key.

    Raises Refused `sealing.bad_recipient` for a key of small order.
    """
    try:
        return bindings.crypto_box_seal(message, public)
    except nacl_errors.RuntimeError, nacl_errors.ValueError:
        raise Refused("sealing.bad_recipient", "the X25519 public key is invalid for key exchange") from None


def seal_to_custodian(public_key: bytes, message: bytes) -> bytes:
    """Encrypt a message anonymously to a custodian's X25519 public key, like `seal_to`. If the compiled extension is
    installed, it caches a precomputed table for the key, which speeds up further messages.

    Raises Refused `sealing.bad_recipient` for a key of small order.
    """
    key_table = None if compiled.loops is None else custodian_point(bytes(public_key))
    keys = (
        None
        if key_table is None
        else key_table.box_keys(secrets.token_bytes(bindings.crypto_box_SECRETKEYBYTES))
    )
    if keys is None:
        return seal_to(public_key, message)
    sender_public, shared_key = (
        keys[: bindings.crypto_box_PUBLICKEYBYTES],
        keys[bindings.crypto_box_PUBLICKEYBYTES :],
    )
    return sender_public + bindings.crypto_box_afternm(
        message, _sealed_nonce(sender_public, public_key), shared_key
    )


@lru_cache(maxsize=CUSTODIANS_CACHED_MAX)
def custodian_point(public_key: bytes) -> compiled.Point | None:
    """Return the extension's form of an X25519 public key, or None if it is unusual or there is no extension."""
    return None if compiled.loops is None else compiled.loops.box_point(public_key)


def _sealed_nonce(sender_key: bytes, recipient_key: bytes) -> bytes:
    return hashlib.blake2b(sender_key + recipient_key, digest_size=bindings.crypto_box_NONCEBYTES).digest()


def seal_from(once: BoxKey, public: bytes, message: bytes) -> bytes:
    """Encrypt deterministically in the format of `seal_to`, with a sender key pair used only for this message.

    Raises Refused `sealing.bad_recipient`.
    """
    nonce = _sealed_nonce(once.public, public)
    try:
        return once.public + bindings.crypto_box(message, nonce, public, once.secret)
    except nacl_errors.RuntimeError, nacl_errors.ValueError, nacl_errors.CryptoError:
        raise Refused("sealing.bad_recipient", "the X25519 public key is invalid for key exchange") from None


def open_sealed(key: BoxKey, sealed: bytes) -> bytes:
    """Decrypt a sealed box. Raises Refused `sealing.wrong_key` if it is for another key or corrupt."""
    return open_sealed_with_pair(key, sealed)[0]


def open_sealed_with_pair(key: BoxKey, ciphertext: bytes) -> tuple[bytes, BoxKey]:
    """Decrypt a sealed box as `open_sealed` does, and also return the key pair that opened it."""
    if len(ciphertext) < BOX_OVERHEAD_BYTES:
        raise Refused("sealing.wrong_key", "the ciphertext is too short to be a sealed box")
    for pair in key_pairs(key):
        with suppress(nacl_errors.CryptoError):
            return bindings.crypto_box_seal_open(ciphertext, pair.public, pair.secret), pair
    raise Refused("sealing.wrong_key", "the data is encrypted to another key, or is corrupt")


def seal_between(own_key: BoxKey, peer_public_key: bytes, message: bytes) -> bytes:
    """Encrypt and authenticate a message between two key pairs, prefixed with a random nonce.

    Raises Refused `sealing.bad_recipient`.
    """
    nonce = secrets.token_bytes(CIPHER_NONCE_BYTES)
    try:
        return nonce + bindings.crypto_box(message, nonce, peer_public_key, own_key.secret)
    except nacl_errors.RuntimeError, nacl_errors.ValueError, nacl_errors.CryptoError:
        raise Refused("sealing.bad_recipient", "the X25519 public key is invalid for key exchange") from None


def open_between(own_key: BoxKey, peer_public_key: bytes, ciphertext: bytes) -> bytes:
    """Decrypt the output of `seal_between`. Raises Refused `sealing.wrong_key` if the keys differ or it is corrupt."""
    nonce, box = ciphertext[:CIPHER_NONCE_BYTES], ciphertext[CIPHER_NONCE_BYTES:]
    try:
        return bindings.crypto_box_open(box, nonce, peer_public_key, own_key.secret)
    except nacl_errors.RuntimeError, nacl_errors.ValueError, nacl_errors.CryptoError:
        raise Refused("sealing.wrong_key", "the data is encrypted with other keys, or is corrupt") from None


def encrypt(key: bytes, nonce: bytes, message: bytes, associated: bytes) -> bytes:
    """Encrypt with XChaCha20-Poly1305 and append the 16-byte tag. Callers must never reuse a (key, nonce) pair."""
    loops = compiled.loops if len(message) <= COMPILED_BYTES_MAX else None
    if loops is not None and (ciphertext := loops.encrypt(key, nonce, message, associated)) is not None:
        return ciphertext
    return bindings.crypto_aead_xchacha20poly1305_ietf_encrypt(message, associated, nonce, key)


def lock(key: bytes, message: bytes) -> bytes:
    """Encrypt a message with a symmetric key and prefix it with its random nonce."""
    nonce = secrets.token_bytes(CIPHER_NONCE_BYTES)
    return nonce + encrypt(key, nonce, message, b"")


def unlock(key: bytes, locked: bytes) -> bytes:
    """Decrypt the output of `lock`. Raises Refused `sealing.damaged`."""
    return decrypt(key, locked[:CIPHER_NONCE_BYTES], locked[CIPHER_NONCE_BYTES:], b"")


def decrypt(key: bytes, nonce: bytes, sealed: bytes, associated: bytes) -> bytes:
    """Decrypt XChaCha20-Poly1305.

    Raises Refused `sealing.damaged` if the key, nonce, associated data or ciphertext is wrong.
    """
    if len(sealed) < CIPHER_OVERHEAD_BYTES:
        raise Refused("sealing.damaged", "the ciphertext is shorter than an authentication tag")
    loops = compiled.loops if type(sealed) is bytes and len(sealed) <= COMPILED_BYTES_MAX else None
    if loops is not None and (message := loops.decrypt(key, nonce, sealed, associated)) is not None:
        return message
    try:
        return bindings.crypto_aead_xchacha20poly1305_ietf_decrypt(sealed, associated, nonce, key)
    except nacl_errors.CryptoError:
        raise Refused("sealing.damaged", "the authentication tag does not match") from None
