"""A booking token: 16 random bytes from which one visit's id, signing key and note key are derived.

The patient generates it on their own device and keeps it as a link, or as VISIT followed by a 28-character code
(`formats/secret_codes.py`). Anyone who has it can act as the patient for this one visit.
"""

from __future__ import annotations

from typing import Final

from nacl.utils import random

from consilium.applications.visit import contract
from consilium.applications.visit.errors import BAD_CODE
from consilium.formats import secret_codes
from consilium.ledger.api import SigningKey, Tag

WORD: Final = "VISIT"
LINK: Final = "consilium:visit/"

_SIGNING: Final = Tag("consilium/visit/slip/1")
_NOTE_KEY: Final = Tag("consilium/visit/letter-key/1")


class BookingToken:
    """A booking token and the keys derived from it."""

    def __init__(self, secret: bytes) -> None:
        """Raises ValueError unless the secret is 16 bytes long."""
        if len(secret) != secret_codes.SECRET_BYTES:
            raise ValueError(
                f"a booking token's secret has {secret_codes.SECRET_BYTES} bytes, not {len(secret)}"
            )
        self.secret: Final = secret
        self.signing: Final = SigningKey(_SIGNING.digest(secret))
        self.visit: Final[bytes] = contract.visit_of(self.signing.public)
        """The 16-byte id of the token's visit."""
        self.letter_key: Final[bytes] = _NOTE_KEY.digest(secret)
        """The 32-byte key that encrypts the booking note."""

    @property
    def code(self) -> str:
        """The booking code in its printed form."""
        return f"{WORD}-{secret_codes.write(secret_codes.SLIP, self.secret)}"

    def link(self, page: str = "") -> str:
        """Return a link for a QR code.

        With a portal's `page`, the code is in the fragment, which browsers do not send.
        """
        return f"{page.rstrip('/')}/#/visit/{self.code}" if page else LINK + self.code

    def __eq__(self, other: object) -> bool:
        return isinstance(other, BookingToken) and self.secret == other.secret

    def __hash__(self) -> int:
        return hash(self.secret)

    def __repr__(self) -> str:
        return "Slip(…)"


def new() -> BookingToken:
    """Generate a new, unused booking token."""
    return BookingToken(random(secret_codes.SECRET_BYTES))


def read(text: str) -> BookingToken:
    """Parse a typed booking code or QR code link. Raises `visit.bad_code` if it is invalid."""
    return BookingToken(secret_codes.read_slip(WORD, text, BAD_CODE))
