"""A coverage's card, and what a patient shows of it at a counter.

    secret ──┬── look ──────── where the coverage stands, version by version, and what it says
             ├── its scalar ── with a provider's point: where that provider's claims stand, and what they say
             └── slip keys ─── the patient's word

Payer and patient have the secret, and find the claims of every provider. A provider is shown `look`, and reads the
coverage with it. There stands the card's own point, which with the provider's secret leads to that provider's claims,
and to no other's. So neither a provider nor anybody else who saw what is shown can read the claims of others, tell
which of them are about the same person, or speak for the patient.

People have both as codes of 28 letters (`formats/secret_codes.py`), which differ in the first bit.
"""

from __future__ import annotations

from dataclasses import dataclass
from datetime import date
from typing import Final

from nacl.utils import random

from consilium.applications.claims.contract import claim_of
from consilium.applications.claims.errors import BAD_CODE
from consilium.client import Wallet, group
from consilium.formats import SECRET_BYTES as SECRET_BYTES, secret_codes
from consilium.ledger.api import SigningKey, Tag

LINK: Final = "consilium:coverage/"

_WHOLE: Final = 0x80
"""In the first byte of a secret, and of nothing that is shown."""

_LOOK: Final = Tag("consilium/claims/look/1")
_SCALAR: Final = Tag("consilium/claims/card-scalar/1")
_PROVIDER: Final = Tag("consilium/claims/provider/1")
_PLACE: Final = Tag("consilium/claims/coverage-place/1")
_TEXT: Final = Tag("consilium/claims/coverage-text/1")
_READING: Final = Tag("consilium/claims/reading/1")
_SLIP: Final = Tag("consilium/claims/slip/1")
_MOVING: Final = Tag("consilium/claims/moving/1")
_CLAIM: Final = Tag("consilium/claims/claim/1")
_CLAIM_TEXT: Final = Tag("consilium/claims/claim-text/1")


@dataclass(frozen=True, slots=True, repr=False)
class Shown:
    """What a patient shows. `payer` is who answers for it, `look` what payers and providers know a coverage by."""

    payer: bytes
    look: bytes

    def place(self, version: int) -> bytes:
        """Where a version of the coverage stands, from 0 (16 bytes)."""
        return _PLACE.digest(self.look, version.to_bytes(8, "big"))[:SECRET_BYTES]

    def reading_key(self, version: int) -> SigningKey:
        """With it nodes give out what that version says."""
        return SigningKey(_READING.digest(self.look, version.to_bytes(8, "big")))

    @property
    def text_key(self) -> bytes:
        """Under which all versions are sealed (32 bytes)."""
        return _TEXT.digest(self.look)

    @property
    def code(self) -> str:
        """As people read and type it."""
        return secret_codes.write(secret_codes.COVERAGE, self.look)

    def to(self, provider: Wallet, point: bytes) -> View:
        """What a provider has of it, by the card's `point`. Raises Refused `sealing.bad_point`."""
        return _view(self, group.multiply(provider.point_secret, point), provider.point)

    def __repr__(self) -> str:
        return f"{type(self).__name__}(…)"


@dataclass(frozen=True, slots=True, repr=False)
class View(Shown):
    """What one provider has of a card: its claims follow from `own`, and from the provider's `point`."""

    own: bytes
    point: bytes

    def name(self, number: int) -> bytes:
        """How this provider names its claim of that number, from 0 (16 bytes)."""
        return _CLAIM.digest(self.own, number.to_bytes(8, "big"))[:SECRET_BYTES]

    def claim(self, number: int) -> bytes:
        """The id of that claim (16 bytes)."""
        return claim_of(self.point, self.name(number))

    def claim_reading_key(self, claim: bytes) -> SigningKey:
        """With it nodes give out what a claim and its answer say, to the patient too."""
        return SigningKey(_READING.digest(self.own, claim))

    def claim_text_key(self, claim: bytes) -> bytes:
        """Under which all texts of a claim are sealed (32 bytes)."""
        return _CLAIM_TEXT.digest(self.own, claim)


@dataclass(frozen=True, slots=True, repr=False)
class Card:
    """All of it. `payer` is who answers for it."""

    payer: bytes
    secret: bytes

    @property
    def shown(self) -> Shown:
        """What the patient shows."""
        return Shown(self.payer, self.look)

    @property
    def look(self) -> bytes:
        """By what all know it who have seen it (16 bytes)."""
        first, *others = _LOOK.digest(self.secret)[:SECRET_BYTES]
        return bytes([first & ~_WHOLE, *others])

    @property
    def point(self) -> bytes:
        """Stands in the coverage, for providers (32 bytes)."""
        return group.multiply_base(self._scalar)

    @property
    def code(self) -> str:
        """As the patient reads and types it, and shows it to nobody."""
        return secret_codes.write(secret_codes.COVERAGE, self.secret)

    def at(self, provider_point: bytes) -> View:
        """What a provider has of it, by its public point on the ledger. Raises Refused `sealing.bad_point`."""
        return _view(self.shown, group.multiply(self._scalar, provider_point), provider_point)

    def slip_key(self, provider: bytes, day: date, number: int) -> SigningKey:
        """With it the patient confirms what a provider did on a day; only the payer can tell whose it is."""
        said = provider + day.toordinal().to_bytes(4, "big") + number.to_bytes(4, "big")
        return SigningKey(_SLIP.digest(self.secret, said))

    def moving_key(self, to: bytes) -> SigningKey:
        """With it the patient asks the payer to tell another one (an institution's id) what it knows."""
        return SigningKey(_MOVING.digest(self.secret, to))

    @property
    def _scalar(self) -> bytes:
        return group.hash_to_scalar(_SCALAR, self.secret)

    def __repr__(self) -> str:
        return "Card(…)"


def new(payer: bytes) -> Card:
    """A card that nobody has, of a payer (16 bytes)."""
    first, *others = random(SECRET_BYTES)
    return Card(payer, bytes([first | _WHOLE, *others]))


def read(text: str) -> bytes:
    """What a code says that somebody typed, or the link of a picture: the secret of a card, or what is shown of one
    (16 bytes). Its payer the ledger knows. Raises Refused `claims.bad_code`."""
    kind, secret = secret_codes.read(text, BAD_CODE)
    if kind != secret_codes.COVERAGE:
        raise BAD_CODE("it is the code of something else, perhaps of a prescription")
    return secret


def is_whole(secret: bytes) -> bool:
    """Whether a code is the patient's own, and not what is shown."""
    return bool(secret[0] & _WHOLE)


def _view(shown: Shown, power: bytes, provider_point: bytes) -> View:
    own = _PROVIDER.digest(shown.look, power)[:SECRET_BYTES]
    return View(shown.payer, shown.look, own, provider_point)
