"""Encrypted paging cursors, each bound to one requester.

A cursor holds the query and the last match, encrypted with a key that the institution's gateways share. URLs therefore
reveal no patient or diagnosis, and the server keeps no paging state. New records do not shift pages,
because the next page starts after the last match.
"""

from __future__ import annotations

import base64
import binascii
import hashlib
from dataclasses import dataclass
from typing import Final

import msgspec

from consilium.client.crypto import boxes
from consilium.ledger.errors import Refused

CURSOR_CHARS_MAX: Final = 7_500
"""Keeps a paging URL within the server's request line limit."""


class Place(msgspec.Struct, array_like=True, frozen=True):
    """A paging position: the query, the id of the last match sent, and the number of matches sent."""

    type: str
    given: list[tuple[str, str]]
    last: str
    passed: int


_decoder: Final = msgspec.msgpack.Decoder(Place)
"""Created at import, because msgspec must not process a new type in two threads concurrently."""


@dataclass(frozen=True, slots=True)
class Cursors:
    """Encrypts and decrypts cursors with `key`, which has 32 bytes."""

    key: bytes

    def write(self, position: Place, requester_id: bytes) -> str:
        """Encrypt a paging position for the requester identified by `requester_id`."""
        plaintext = msgspec.msgpack.encode(position)
        # The nonce is a keyed hash of the content, so different positions never share one.
        nonce_input = len(requester_id).to_bytes(4, "big") + requester_id + plaintext
        nonce = hashlib.blake2b(nonce_input, key=self.key, digest_size=boxes.CIPHER_NONCE_BYTES).digest()
        encrypted_cursor = nonce + boxes.encrypt(self.key, nonce, plaintext, requester_id)
        return base64.urlsafe_b64encode(encrypted_cursor).decode().rstrip("=")

    def read(self, cursor: str, requester_id: bytes) -> Place:
        """Decrypt a cursor. Raises Refused `search.bad_cursor` if it is damaged or for another user."""
        try:
            encrypted_cursor = base64.urlsafe_b64decode(cursor[:CURSOR_CHARS_MAX] + "=" * (-len(cursor) % 4))
            nonce, ciphertext = (
                encrypted_cursor[: boxes.CIPHER_NONCE_BYTES],
                encrypted_cursor[boxes.CIPHER_NONCE_BYTES :],
            )
            if len(nonce) < boxes.CIPHER_NONCE_BYTES:
                raise Refused("search.bad_cursor")
            return _decoder.decode(boxes.decrypt(self.key, nonce, ciphertext, requester_id))
        except Refused, binascii.Error, ValueError:
            raise Refused("search.bad_cursor") from None
