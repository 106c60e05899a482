"""A voucher: sixteen random bytes, from which the key follows on whose word money is held, and the hold's id.

People get it as a code of 28 letters (`formats/secret_codes.py`), on paper or on their phone, and show it at a
counter. Whoever has the code has the money.
"""

from __future__ import annotations

from typing import Final

from nacl.utils import random

from consilium.applications.accounts.errors import BAD_CODE
from consilium.contracts.api import ID_BYTES
from consilium.formats import secret_codes
from consilium.ledger.api import SigningKey, Tag

LINK: Final = "consilium:voucher/"

_SIGNING: Final = Tag("consilium/accounts/voucher/1")
_HOLD: Final = Tag("consilium/accounts/voucher-hold/1")


class Voucher:
    """See the module."""

    def __init__(self, secret: bytes) -> None:
        """Raises ValueError unless the secret has 16 bytes."""
        if len(secret) != secret_codes.SECRET_BYTES:
            raise ValueError(f"a voucher's secret has {secret_codes.SECRET_BYTES} bytes, not {len(secret)}")
        self.secret: Final = secret
        self.signing: Final = SigningKey(_SIGNING.digest(secret))
        self.hold: Final[bytes] = _HOLD.digest(self.signing.public)[:ID_BYTES]
        """The id of its money on the ledger (16 bytes)."""

    @property
    def code(self) -> str:
        """As people read and type it."""
        return secret_codes.write(secret_codes.VOUCHER, self.secret)

    @property
    def link(self) -> str:
        """For a QR code."""
        return LINK + self.code

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Voucher) and self.secret == other.secret

    def __hash__(self) -> int:
        return hash(self.secret)

    def __repr__(self) -> str:
        return "Voucher(…)"


def new() -> Voucher:
    """One that nobody has."""
    return Voucher(random(secret_codes.SECRET_BYTES))


def read(text: str) -> Voucher:
    """The voucher of a code that somebody typed, or of the link that a picture says. Raises Refused
    `accounts.bad_code`."""
    kind, secret = secret_codes.read(text, BAD_CODE)
    if kind != secret_codes.VOUCHER:
        raise BAD_CODE("it is the code of something else, perhaps of a prescription")
    return Voucher(secret)
