"""Where a search goes on: the address of the next page, which only the same asker can use.

A cursor carries the query and the last match that was sent, under a key of this process. So an address names no
patient and no diagnosis, nothing is kept for pages that nobody fetches, and after a restart one searches again. What
was recorded meanwhile moves nothing: the next page begins behind the last match, wherever that stands."""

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
"""An address with it fits into what a server reads of one."""


class Place(msgspec.Struct, array_like=True, frozen=True):
    """The query's type, names and values; the id of the last match that was sent, and how many there were until
    then."""

    type: str
    given: list[tuple[str, str]]
    last: str
    passed: int


_decoder: Final = msgspec.msgpack.Decoder(Place)
"""Made here, once: msgspec must not meet a type in two threads at a time."""


@dataclass(frozen=True, slots=True)
class Cursors:
    """`key` has 32 random bytes, and lives as long as the process."""

    key: bytes

    def write(self, place: Place, asker: bytes) -> str:
        """The cursor of a place, for the asker whose mark this is."""
        message = msgspec.msgpack.encode(place)
        # the same place gives the same cursor, and no two give the same nonce
        told = len(asker).to_bytes(4, "big") + asker + message
        nonce = hashlib.blake2b(told, key=self.key, digest_size=boxes.CIPHER_NONCE_BYTES).digest()
        sealed = nonce + boxes.encrypt(self.key, nonce, message, asker)
        return base64.urlsafe_b64encode(sealed).decode().rstrip("=")

    def read(self, cursor: str, asker: bytes) -> Place:
        """Raises Refused `search.bad_cursor`: another's, another process's, or damaged."""
        try:
            sealed = base64.urlsafe_b64decode(cursor[:CURSOR_CHARS_MAX] + "=" * (-len(cursor) % 4))
            nonce, box = sealed[: boxes.CIPHER_NONCE_BYTES], sealed[boxes.CIPHER_NONCE_BYTES :]
            if len(nonce) < boxes.CIPHER_NONCE_BYTES:
                raise Refused("search.bad_cursor")
            return _decoder.decode(boxes.decrypt(self.key, nonce, box, asker))
        except (Refused, binascii.Error, ValueError):
            raise Refused("search.bad_cursor") from None
