"""Symmetric encryption of stored data, which protects a stolen copy even if elliptic curves are broken.

    ciphertext = MAGIC:8 + key id:8 + subkey number:1 + nonce:12 + AES-256-GCM(data, associated data = location)

The subkey is the HMAC-SHA-256 of the first three fields. Its number and the nonce are random. NIST SP 800-38D allows
2^32 random nonces for each subkey, so one secret can encrypt about 2^40 values.
"""

from __future__ import annotations

import hmac
import os
from collections.abc import Callable, Sequence
from typing import Final

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM

MAGIC: Final = b"\xc1stored1"
KEY_ID_BYTES: Final = 8
_KEY_ID_END: Final = len(MAGIC) + KEY_ID_BYTES
_NONCE_START: Final = _KEY_ID_END + 1
_NONCE_BYTES: Final = 12
HEADER_BYTES: Final = _NONCE_START + _NONCE_BYTES
OVERHEAD_BYTES: Final = HEADER_BYTES + 16
SUBKEY_RUN_VALUES: Final = 65_536
"""The number of values after which a cipher draws another subkey. Keeping one for a while spares the CPU's caches."""


class StorageCipher:
    """Encrypts under the first of the secrets, and decrypts under any of them. Any thread may use it.

    `secrets` is called for each batch, so a key rotation takes effect immediately.
    """

    def __init__(self, secrets: Callable[[], Sequence[bytes]]) -> None:
        self._secrets = secrets
        self._key_ids: dict[bytes, bytes] = {}
        self._subkeys: dict[bytes, AESGCM] = {}
        self._subkey_number, self._run_values = os.urandom(1), 0

    @property
    def key_id(self) -> bytes:
        """The id of the current secret."""
        return self._id_of(self._secrets()[0])

    def has_key(self, key_id: bytes) -> bool:
        """Return whether one of the secrets has this id."""
        return key_id in map(self._id_of, self._secrets())

    def encrypt(self, location: bytes, plaintext: bytes) -> bytes:
        """Encrypt a value, which then decrypts only at the same location, such as a row's key."""
        return self.encrypt_many([(location, plaintext)])[0]

    def encrypt_many(self, values: Sequence[tuple[bytes, bytes]]) -> list[bytes]:
        """Encrypt (location, plaintext) pairs under one secret."""
        self._run_values += len(values)
        if self._run_values > SUBKEY_RUN_VALUES:
            self._subkey_number, self._run_values = os.urandom(1), 0
        name = MAGIC + self.key_id + self._subkey_number
        encrypt = (self._subkeys.get(name) or self._derive(name)).encrypt
        nonces, offset, ciphertexts = os.urandom(_NONCE_BYTES * len(values)), 0, []
        for location, plaintext in values:
            nonce = nonces[offset : (offset := offset + _NONCE_BYTES)]
            ciphertexts.append(name + nonce + encrypt(nonce, plaintext, location))
        return ciphertexts

    def decrypt(self, location: bytes, stored: bytes) -> bytes | None:
        """Return a value's plaintext, or None if it is damaged or needs another secret.

        A value that an earlier release stored without this encryption is returned unchanged.
        """
        if not stored.startswith(MAGIC):
            return stored
        try:
            subkey = self._subkeys.get(name := stored[:_NONCE_START]) or self._derive(name)
            return subkey.decrypt(stored[_NONCE_START:HEADER_BYTES], stored[HEADER_BYTES:], location)
        except InvalidTag, KeyError, ValueError:
            return None

    def decrypt_unverified(self, location: bytes, stored: bytes) -> bytes:
        """Decrypt a value that its reader verifies, such as an envelope or a key share.

        If decryption fails, return ciphertext of the plaintext's length. The reader's check then fails, and the node
        repairs or erases the value like any other damaged one.
        """
        plaintext = self.decrypt(location, stored)
        return stored[OVERHEAD_BYTES:] if plaintext is None else plaintext

    def _id_of(self, secret: bytes) -> bytes:
        if (key_id := self._key_ids.get(secret)) is None:
            key_id = self._key_ids[secret] = hmac.digest(secret, b"key id", "sha256")[:KEY_ID_BYTES]
        return key_id

    def _derive(self, name: bytes) -> AESGCM:
        """Derive and cache the subkey that a ciphertext names. Raises KeyError if its secret is unknown."""
        secrets_by_id = {self._id_of(secret): secret for secret in self._secrets()}
        subkey = self._subkeys[name] = AESGCM(hmac.digest(secrets_by_id[key_id_of(name)], name, "sha256"))
        return subkey


def key_id_of(stored: bytes) -> bytes:
    """Return the id of the secret that encrypts a stored value, or empty bytes if none does."""
    return stored[len(MAGIC) : _KEY_ID_END] if stored.startswith(MAGIC) else b""
