"""A slip: sixteen random bytes, from which everything follows that speaks for one visit, finds it and opens its letter.

Whoever books makes it, on a device of their own. People keep it as a code of 28 letters (`formats/secret_codes.py`)
behind the word VISIT, or as a link: who has it is the patient of this one visit, and of no other.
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
_LETTER: Final = Tag("consilium/visit/letter-key/1")


class Slip:
    """See the module."""

    def __init__(self, secret: bytes) -> None:
        """Raises ValueError unless the secret has 16 bytes."""
        if len(secret) != secret_codes.SECRET_BYTES:
            raise ValueError(f"a slip's secret has {secret_codes.SECRET_BYTES} bytes, not {len(secret)}")
        self.secret: Final = secret
        self.signing: Final = SigningKey(_SIGNING.digest(secret))
        self.visit: Final[bytes] = contract.visit_of(self.signing.public)
        """The id of its visit (16 bytes)."""
        self.letter_key: Final[bytes] = _LETTER.digest(secret)
        """Under which the visit's letter is sealed (32 bytes)."""

    @property
    def code(self) -> str:
        """As people read and type it."""
        return f"{WORD}-{secret_codes.write(secret_codes.SLIP, self.secret)}"

    def link(self, page: str = "") -> str:
        """For a QR code. `page` is the address of a portal; the code stands behind a `#`, which browsers keep to
        themselves."""
        return f"{page.rstrip('/')}/#/visit/{self.code}" if page else LINK + self.code

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Slip) and self.secret == other.secret

    def __hash__(self) -> int:
        return hash(self.secret)

    def __repr__(self) -> str:
        return "Slip(…)"


def new() -> Slip:
    """One with which nobody has booked."""
    return Slip(random(secret_codes.SECRET_BYTES))


def read(text: str) -> Slip:
    """The slip of a code that somebody typed, or of the link that a picture says. Raises Refused `visit.bad_code`."""
    return Slip(secret_codes.read_slip(WORD, text, BAD_CODE))
