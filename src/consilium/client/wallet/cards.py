"""Patient cards: short-lived, signed 152-character codes that a patient presents at reception as text or a QR code.

The wallet signs, in the format of a relayed operation, that its owner is present until a given time, optionally for
one institution only. The reader verifies this against the keys on the chain. Knowing an id is therefore not enough
to forge a card, and a photograph expires within minutes.

    card = base32(version 1 byte || network 4 || patient 16 || end 5, seconds || signature 64 || check 5)

A *one-time key* is a twelve-character alternative for readers without a camera. It retrieves a card from a node
once.
"""

from __future__ import annotations

import base64
import binascii
import re
from typing import Final, NamedTuple

from nacl.utils import random

from consilium.client.wallet.file import Wallet
from consilium.contracts.people.carried import act_digest
from consilium.ledger import codec
from consilium.ledger.codec import Bytes16
from consilium.ledger.crypto import Digest, Tag, verify
from consilium.ledger.errors import Refused

CARD_CHARS: Final = 152
CARD_TTL_MS: Final = 10 * 60 * 1000
"""The maximum validity of a card, by the reader's clock."""
CLOCK_MS_MAX: Final = 60 * 1000
"""The tolerated clock skew between the patient and the reader."""
KEY_CHARS: Final = 12

_VERSION: Final = 1
_OPERATION: Final = "patients.show"
"""The operation name that a card signs. The ledger has no such operation, so a card's signature can never be submitted.
"""
_KEY_ALPHABET: Final = "0123456789ABCDEFGHJKMNPQRSTVWXYZ"
"""Crockford's base 32, which omits the easily misread I, L, O and U."""
_MISREAD: Final = str.maketrans("ILO", "110")
_CHECK: Final = Tag("consilium/card-check/1")
_KEY_HASH: Final = Tag("consilium/card-place/1")


class Shown(codec.Wire, frozen=True):
    """The signed body of a card, which asserts that this patient is present."""

    patient: Bytes16


class Card(NamedTuple):
    """A parsed patient card, whose signature must still be verified with `is_signed_by`."""

    network: bytes
    patient: bytes
    not_after_ms: int
    signature: bytes

    def is_signed_by(self, public_key: bytes, chain_id: bytes, reader: bytes) -> bool:
        """Return whether `public_key` signed the card, either for this reader or for any reader."""
        return any(
            verify(
                public_key,
                _digest(chain_id, public_key, allowed_reader, self.patient, self.not_after_ms),
                self.signature,
            )
            for allowed_reader in (None, reader)
        )


def make_card(
    wallet: Wallet, patient: bytes, chain_id: bytes, not_after_ms: int, reader: bytes | None = None
) -> str:
    """Create a patient card that is valid until `not_after_ms` (rounded down to a second), optionally for one `reader`
    only.
    """
    not_after_s = not_after_ms // 1000
    digest = _digest(chain_id, wallet.signing.public, reader, patient, not_after_s * 1000)
    raw = (
        bytes((_VERSION,))
        + chain_id[:4]
        + patient
        + not_after_s.to_bytes(5, "big")
        + wallet.signing.sign(digest)
    )
    return base64.b32encode(raw + _CHECK.digest(raw)[:5]).decode()


def read_card(text: str) -> Card:
    """Parse a scanned or typed card, ignoring case, spaces and hyphens. Raises Refused `patients.bad_card`."""
    normalised_text = re.sub(r"[\s-]+", "", text).upper()
    try:
        raw = base64.b32decode(normalised_text)
    except binascii.Error, ValueError:
        raise Refused(
            "patients.bad_card", f"the card is not valid; it has {len(normalised_text)} characters"
        ) from None
    if len(normalised_text) != CARD_CHARS or raw[0] != _VERSION or _CHECK.digest(raw[:-5])[:5] != raw[-5:]:
        raise Refused("patients.bad_card", f"the card is not valid; it has {len(normalised_text)} characters")
    return Card(raw[1:5], raw[5:21], int.from_bytes(raw[21:26], "big") * 1000, raw[26:90])


def new_one_time_key() -> str:
    """Generate a one-time key of twelve characters in three groups. The last character is a check digit."""
    while True:
        random_characters = "".join(_KEY_ALPHABET[byte % 32] for byte in random(KEY_CHARS - 1))
        key = random_characters + _key_check(random_characters)
        if not key.isdigit():
            return "-".join(key[offset : offset + 4] for offset in range(0, KEY_CHARS, 4))


def one_time_key_hash(one_time_key: str) -> bytes:
    """Validate a one-time key and return the hash under which a node stores its card. Raises Refused
    `patients.bad_card`.

    Nodes see this hash, so a national identifier that was typed by mistake must be rejected here.
    """
    normalised_key = re.sub(r"[\s-]+", "", one_time_key).upper().translate(_MISREAD)
    if (
        len(normalised_key) != KEY_CHARS
        or normalised_key.isdigit()
        or any(character not in _KEY_ALPHABET for character in normalised_key)
    ):
        raise Refused("patients.bad_card", f"a one-time key has {KEY_CHARS} letters and digits")
    if _key_check(normalised_key[:-1]) != normalised_key[-1]:
        raise Refused("patients.bad_card", "a character of the one-time key is wrong")
    return _KEY_HASH.digest(normalised_key.encode("ascii"))


def _key_check(characters: str) -> str:
    return _KEY_ALPHABET[_CHECK.digest(characters.encode("ascii"))[0] % 32]


def _digest(
    chain_id: bytes, public_key: bytes, reader: bytes | None, patient: bytes, not_after_ms: int
) -> Digest:
    return act_digest(
        chain_id=chain_id,
        operation=_OPERATION,
        key=public_key,
        carrier=reader,
        not_after=not_after_ms,
        body=Shown(patient),
    )
