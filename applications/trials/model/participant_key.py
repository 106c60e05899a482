"""A participant's slip: sixteen random bytes, with which they speak for themselves in one trial, and nowhere else.

It is a code of 28 letters behind the word TRIAL. Who has it consents and leaves: keep it as one keeps a card. A parent
has it for a child; who comes of age gets one of their own.
"""

from __future__ import annotations

from typing import Final

from nacl.utils import random

from consilium.applications.trials.contract import participants
from consilium.applications.trials.errors import BAD_CODE
from consilium.client import Carried, carried
from consilium.formats import secret_codes
from consilium.ledger.api import SigningKey, Tag

WORD: Final = "TRIAL"
LINK: Final = "consilium:trial/"

_SIGNING: Final = Tag("consilium/trials/slip/1")


class Slip:
    """See the module."""

    def __init__(self, secret: bytes) -> None:
        """Raises ValueError unless the secret has 16 bytes."""
        if len(secret) != secret_codes.SECRET_BYTES:
            raise ValueError(f"a slip's secret has {secret_codes.SECRET_BYTES} bytes, not {len(secret)}")
        self.secret: Final = secret
        self.signing: Final = SigningKey(_SIGNING.digest(secret))
        self.participant: Final = participants.participant_of(self.signing.public)
        """The id (16 bytes) of who signs with it first."""

    @property
    def code(self) -> str:
        """As people read and type it."""
        return f"{WORD}-{secret_codes.write(secret_codes.SLIP, self.secret)}"

    @property
    def link(self) -> str:
        """For a QR code."""
        return LINK + self.code

    def consent(
        self,
        chain_id: bytes,
        trial: bytes,
        site: bytes,
        form: int,
        *,
        until_ms: int,
        participant: bytes | None = None,
    ) -> Carried[participants.Consent]:
        """Consent to a version of the form. `participant` is whose slip this replaces, where it does."""
        whose = participant or self.participant
        body = participants.Consent(trial, whose, site, form, self.signing.public, carried.UNSIGNED)
        return carried.sign(self.signing, chain_id, "trials.consent", body, not_after_ms=until_ms)

    def leave(
        self, chain_id: bytes, *, until_ms: int, participant: bytes | None = None
    ) -> Carried[participants.Leave]:
        """Leave the trial: no reason is asked."""
        body = participants.Leave(participant or self.participant, carried.UNSIGNED)
        return carried.sign(self.signing, chain_id, "trials.leave", body, not_after_ms=until_ms)

    def __repr__(self) -> str:
        return "Slip(…)"


def new() -> Slip:
    """One with which nobody has signed."""
    return Slip(random(secret_codes.SECRET_BYTES))


def read(text: str) -> Slip:
    """The slip of a code that somebody typed, or of the link of a picture. Raises Refused `trials.bad_code`."""
    return Slip(secret_codes.read_slip(WORD, text, BAD_CODE))
