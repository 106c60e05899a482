"""Encrypt to a hybrid public key, so that an attacker must break both X25519 and ML-KEM-768 to read the message.

    key = HybridKey.generate()
    key.open(seal_to(key.public, b"message", b"purpose"), b"purpose")

This is HPKE (RFC 9180) in base mode, with the KEM MLKEM768-X25519 (X-Wing), HKDF-SHA256 and ChaCha20-Poly1305. The
functions import `cryptography` when they run, because most commands never need it.
"""

from __future__ import annotations

import hashlib
import secrets
from typing import TYPE_CHECKING, Final

from consilium.ledger.errors import Refused

if TYPE_CHECKING:
    from cryptography.hazmat.primitives.hpke import Suite

SEED_BYTES: Final = 32
PUBLIC_KEY_BYTES: Final = 1_216
OVERHEAD_BYTES: Final = 1_136
"""The size that encryption adds: the encapsulated key and the authentication tag."""
_MLKEM_SEED_BYTES: Final = 64
_X25519_BYTES: Final = 32


class HybridKey:
    """A key pair that derives from a secret 32-byte seed, as X-Wing specifies."""

    def __init__(self, seed: bytes) -> None:
        from cryptography.hazmat.primitives import hpke
        from cryptography.hazmat.primitives.asymmetric import mlkem, x25519

        expanded_seed = hashlib.shake_256(seed).digest(_MLKEM_SEED_BYTES + _X25519_BYTES)
        mlkem_key = mlkem.MLKEM768PrivateKey.from_seed_bytes(expanded_seed[:_MLKEM_SEED_BYTES])
        x25519_key = x25519.X25519PrivateKey.from_private_bytes(expanded_seed[_MLKEM_SEED_BYTES:])
        self._private_key = hpke.MLKEM768X25519PrivateKey(mlkem_key, x25519_key)
        self.public = mlkem_key.public_key().public_bytes_raw() + x25519_key.public_key().public_bytes_raw()

    @classmethod
    def generate(cls) -> HybridKey:
        """Generate a random key pair."""
        return cls(secrets.token_bytes(SEED_BYTES))

    def open(self, ciphertext: bytes, purpose: bytes) -> bytes:
        """Decrypt the output of `seal_to`. Raises Refused `sealing.wrong_key`."""
        from cryptography.exceptions import InvalidTag

        try:
            return _suite().decrypt(ciphertext, self._private_key, purpose)
        except InvalidTag, ValueError:
            raise Refused(
                "sealing.wrong_key", "the data is encrypted to another key, or is corrupt"
            ) from None


def seal_to(public_key: bytes, message: bytes, purpose: bytes) -> bytes:
    """Encrypt a message anonymously. `purpose` is HPKE's `info`. Raises Refused `sealing.bad_recipient`."""
    from cryptography.hazmat.primitives import hpke
    from cryptography.hazmat.primitives.asymmetric import mlkem, x25519

    try:
        recipient = hpke.MLKEM768X25519PublicKey(
            mlkem.MLKEM768PublicKey.from_public_bytes(public_key[:-_X25519_BYTES]),
            x25519.X25519PublicKey.from_public_bytes(public_key[-_X25519_BYTES:]),
        )
        return _suite().encrypt(message, recipient, purpose)
    except ValueError:
        raise Refused("sealing.bad_recipient", "the hybrid public key is invalid") from None


def _suite() -> Suite:
    from cryptography.hazmat.primitives import hpke

    return hpke.Suite(hpke.KEM.MLKEM768_X25519, hpke.KDF.HKDF_SHA256, hpke.AEAD.CHACHA20_POLY1305)
