"""Vouchers: 16-byte secrets from which a signing key and the id of a hold are derived.

The recipient gets the secret as a 28-character code (`formats/secret_codes.py`), on paper or on a phone. A voucher
is a bearer token: anyone who knows the code can spend it.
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
    """A bearer secret that controls the money in one hold."""

    def __init__(self, secret: bytes) -> None:
        """Raises ValueError unless the secret has 16 bytes."""
        if len(secret) != secret_codes.SECRET_BYTES:
            raise ValueError(f"a voucher's secret has {secret_codes.SECRET_BYTES} bytes, not {len(secret)}")
        self.secret: Final = secret
        self.signing: Final = SigningKey(_SIGNING.digest(secret))
        self.hold: Final[bytes] = _HOLD.digest(self.signing.public)[:ID_BYTES]
        """The 16-byte id of the voucher's hold on the ledger."""

    @property
    def code(self) -> str:
        """The secret as a code that a person can read and type."""
        return secret_codes.write(secret_codes.VOUCHER, self.secret)

    @property
    def link(self) -> str:
        """The voucher as a URI for a QR code."""
        return LINK + self.code

    def __eq__(self, other: object) -> bool:
        return isinstance(other, Voucher) and self.secret == other.secret

    def __hash__(self) -> int:
        return hash(self.secret)

    def __repr__(self) -> str:
        return "Voucher(…)"


def new() -> Voucher:
    """Generate a random, unfunded voucher."""
    return Voucher(random(secret_codes.SECRET_BYTES))


def read(text: str) -> Voucher:
    """Parse a voucher from a typed code or a scanned link. Raises Refused `accounts.bad_code`."""
    kind, secret = secret_codes.read(text, BAD_CODE)
    if kind != secret_codes.VOUCHER:
        raise BAD_CODE("the code is for something else, such as a prescription")
    return Voucher(secret)
