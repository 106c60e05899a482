"""A participant's secret for one trial: 16 random bytes, written as TRIAL and a 28-character code.

Anyone who has the code can consent or withdraw, so it must be kept safe. A parent holds it for a child, who gets a
new one on coming of age.
"""

from __future__ import annotations

from typing import Final

from nacl.utils import random

from consilium.applications.trials.contract import participants, version_2
from consilium.applications.trials.errors import BAD_CODE
from consilium.client import Carried, carried
from consilium.formats import secret_codes
from consilium.ledger.api import SigningKey, Tag

WORD: Final = "TRIAL"
LINK: Final = "consilium:trial/"

_SIGNING: Final = Tag("consilium/trials/slip/1")


class ParticipantKey:
    """A participant's secret code and the signing key derived from it."""

    def __init__(self, secret: bytes) -> None:
        """Raises ValueError unless the secret is 16 bytes long."""
        if len(secret) != secret_codes.SECRET_BYTES:
            raise ValueError(
                f"a participant's secret has {secret_codes.SECRET_BYTES} bytes, not {len(secret)}"
            )
        self.secret: Final = secret
        self.signing: Final = SigningKey(_SIGNING.digest(secret))
        self.participant: Final = participants.participant_of(self.signing.public)
        """The 16-byte participant id, if this is the participant's first key."""

    @property
    def code(self) -> str:
        """The code in its printed form."""
        return f"{WORD}-{secret_codes.write(secret_codes.SLIP, self.secret)}"

    @property
    def link(self) -> str:
        """The code as a link for a QR code."""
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
        """Sign consent to a version of the form. Pass `participant` if this key replaces their earlier one."""
        participant_id = participant or self.participant
        body = participants.Consent(trial, participant_id, site, form, self.signing.public, carried.UNSIGNED)
        return carried.sign(self.signing, chain_id, "trials.consent", body, not_after_ms=until_ms)

    def leave(
        self, chain_id: bytes, *, until_ms: int, participant: bytes | None = None
    ) -> Carried[participants.Leave]:
        """Sign a withdrawal from the trial, which needs no reason."""
        body = participants.Leave(participant or self.participant, carried.UNSIGNED)
        return carried.sign(self.signing, chain_id, "trials.leave", body, not_after_ms=until_ms)

    def veto(
        self, chain_id: bytes, new_key: bytes, *, until_ms: int, participant: bytes | None = None
    ) -> Carried[version_2.Veto]:
        """Sign a veto against the replacement of this key by the public key `new_key`."""
        body = version_2.Veto(participant or self.participant, new_key, carried.UNSIGNED)
        return carried.sign(self.signing, chain_id, "trials.veto", body, not_after_ms=until_ms)

    def replace_code(
        self, chain_id: bytes, new_key: bytes, *, until_ms: int, participant: bytes | None = None
    ) -> Carried[version_2.ReplaceCode]:
        """Sign the immediate replacement of this key by the public key `new_key`."""
        body = version_2.ReplaceCode(participant or self.participant, new_key, carried.UNSIGNED)
        return carried.sign(self.signing, chain_id, "trials.replace_code", body, not_after_ms=until_ms)

    def leave_with_old_code(
        self, chain_id: bytes, *, until_ms: int, participant: bytes | None = None
    ) -> Carried[version_2.LeaveWithOldCode]:
        """Sign a withdrawal from the trial after this key has been replaced."""
        body = version_2.LeaveWithOldCode(
            participant or self.participant, self.signing.public, carried.UNSIGNED
        )
        return carried.sign(self.signing, chain_id, "trials.leave_with_old_code", body, not_after_ms=until_ms)

    def __repr__(self) -> str:
        return "Slip(…)"


def new() -> ParticipantKey:
    """Generate a new participant key."""
    return ParticipantKey(random(secret_codes.SECRET_BYTES))


def read(text: str) -> ParticipantKey:
    """Parse a typed code or QR code link. Raises `trials.bad_code` if it is invalid."""
    return ParticipantKey(secret_codes.read_slip(WORD, text, BAD_CODE))
