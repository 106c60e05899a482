"""Encode and parse `did:key` identifiers, which embed a public key and need no registry.

The format is `did:key:` followed by multibase base58btc (`z`) of a multicodec prefix and the raw key. The prefix is
a two-byte unsigned varint: 0xed for Ed25519 and 0xec for X25519. Only the canonical encoding of a key is accepted.

Sources: W3C CCG, "The did:key Method", sections 2 and 3.1; draft-msporny-base58-03; the multicodec table.
"""

from __future__ import annotations

from enum import Enum
from typing import Final, NamedTuple

from consilium.client.crypto import group
from consilium.ledger.crypto import KEY_BYTES
from consilium.ledger.errors import Refused

DID_CHARS_MAX: Final = 64

_ALPHABET: Final = "123456789ABCDEFGHJKLMNPQRSTUVWXYZabcdefghijkmnopqrstuvwxyz"
_VALUES: Final = {character: value for value, character in enumerate(_ALPHABET)}
_PREFIX: Final = "did:key:z"


class KeyKind(Enum):
    """The supported key types, with their multicodec prefixes."""

    ED25519 = b"\xed\x01"
    X25519 = b"\xec\x01"


class DidKey(NamedTuple):
    """A parsed did:key: the key type and the raw 32-byte public key."""

    kind: KeyKind
    key: bytes

    def __str__(self) -> str:
        return _PREFIX + base58_encode(self.kind.value + self.key)


def did_of_signing_key(key: bytes) -> str:
    """The identifier of an Ed25519 public key (32 bytes), `did:key:z6Mk…`."""
    return str(DidKey(KeyKind.ED25519, key))


def did_of_encryption_key(key: bytes) -> str:
    """The identifier of an X25519 public key (32 bytes), `did:key:z6LS…`."""
    return str(DidKey(KeyKind.X25519, key))


def parse_did(text: str) -> DidKey:
    """Parse a did:key. Raises Refused `did.malformed` for another method or key type, a wrong length or an invalid
    key.
    """
    if len(text) > DID_CHARS_MAX or not text.startswith(_PREFIX):
        raise Refused(
            "did.malformed", f"a did:key has at most {DID_CHARS_MAX} characters and starts with {_PREFIX}"
        )
    raw = base58_decode(text[len(_PREFIX) :])
    for kind in KeyKind:
        if raw[:2] == kind.value and len(raw) == 2 + KEY_BYTES:
            if kind is KeyKind.ED25519 and not group.is_point(raw[2:]):
                raise Refused("did.malformed", "the DID does not contain a valid Ed25519 public key")
            return DidKey(kind, raw[2:])
    raise Refused("did.malformed", "the identifier holds no Ed25519 or X25519 public key of 32 bytes")


def base58_encode(raw: bytes) -> str:
    """Encode bytes as base58btc. The cost is quadratic in the length, so use it only for keys."""
    number = int.from_bytes(raw, "big")
    digits = []
    while number:
        number, digit = divmod(number, 58)
        digits.append(_ALPHABET[digit])
    leading_zeros = len(raw) - len(raw.lstrip(b"\x00"))
    return "1" * leading_zeros + "".join(reversed(digits))


def base58_decode(text: str) -> bytes:
    """Decode base58btc text, whose length the caller must limit.

    Raises Refused `did.malformed` for an invalid character.
    """
    number = 0
    for character in text:
        digit = _VALUES.get(character)
        if digit is None:
            raise Refused("did.malformed", f"{character!r} is not a base58btc character")
        number = number * 58 + digit
    leading_zeros = len(text) - len(text.lstrip("1"))
    return bytes(leading_zeros) + number.to_bytes((number.bit_length() + 7) // 8, "big")
