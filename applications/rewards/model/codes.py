"""Codes of rewards, as people keep, show and type them: a word, and seven groups of four letters and digits.

    MEMBER-…    who somebody is in one programme: the secret with which they earn, and find what they earned
    JOIN-…      the same person for who admits them: no secret
    KEPT-…      that somebody came: whoever has it earns by it, once

Other applications have codes with words of their own, and none is read as another.
"""

from __future__ import annotations

import re
from typing import Final

from nacl.utils import random

from consilium.applications.rewards import contract
from consilium.applications.rewards.errors import BAD_CODE
from consilium.contracts.api import ID_BYTES
from consilium.formats import secret_codes
from consilium.ledger.api import SigningKey, Tag

LINK: Final = "consilium:rewards/"
MEMBER: Final = "MEMBER"
JOIN: Final = "JOIN"
KEPT: Final = "KEPT"

_MEMBER: Final = Tag("consilium/rewards/member-key/1")
_KEPT: Final = Tag("consilium/rewards/kept-key/1")
_VOUCHER: Final = Tag("consilium/rewards/voucher/1")


class Member:
    """Somebody in one programme, by the sixteen secret bytes of their code."""

    def __init__(self, secret: bytes) -> None:
        self.secret: Final = secret
        self.signing: Final = SigningKey(_MEMBER.digest(secret))
        self.id: Final[bytes] = contract.member_of(self.signing.public)
        """What the ledger calls them (16 bytes)."""

    @property
    def code(self) -> str:
        """The secret, as people keep it."""
        return _written(MEMBER, self.secret)

    @property
    def card(self) -> str:
        """What they show to who admits them."""
        return _written(JOIN, self.id)

    def voucher_secret(self, about: bytes) -> bytes:
        """Of the voucher that they earn by a thing (16 bytes). It follows from their code: so no voucher is lost."""
        return bytes(_VOUCHER.digest(self.secret, about)[:ID_BYTES])

    def __repr__(self) -> str:
        return "Member(…)"


def new_member() -> Member:
    """Somebody whom nobody has admitted."""
    return Member(random(secret_codes.SECRET_BYTES))


def read_member(text: str) -> Member:
    """Raises Refused `rewards.bad_code`."""
    return Member(_read(MEMBER, text))


def read_card(text: str) -> bytes:
    """Whom a card is of: a member's id. Raises Refused `rewards.bad_code`."""
    return _read(JOIN, text)


def new_kept() -> str:
    """A code for somebody who came."""
    return _written(KEPT, random(secret_codes.SECRET_BYTES))


def read_kept(text: str) -> SigningKey:
    """The key by which somebody earns. Raises Refused `rewards.bad_code`."""
    return SigningKey(_KEPT.digest(_read(KEPT, text)))


def link(code: str) -> str:
    """For a QR code."""
    return LINK + code


def _written(word: str, secret: bytes) -> str:
    return f"{word}-{secret_codes.write(secret_codes.SLIP, secret)}"


def _read(word: str, text: str) -> bytes:
    """What stands behind the word. It must be there: without it one code would pass for another."""
    said = re.split(r"[#/=]", text[: secret_codes.CODE_TEXT_CHARS_MAX + 1].strip())[-1].strip()
    found = re.match(r"([A-Za-z]+)[\s\-\u2010-\u2015\u2212._:]+", said)
    if found is None or found[1].upper() != word:
        raise BAD_CODE(f"it does not begin with {word}")
    kind, secret = secret_codes.read(said[found.end() :], BAD_CODE)
    if kind != secret_codes.SLIP:
        raise BAD_CODE(f"what follows {word} is the code of something else")
    return secret
