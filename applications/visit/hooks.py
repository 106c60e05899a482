"""The hooks that let other applications reward visits (`appkit.hooks`)."""

from __future__ import annotations

import re
from typing import Final

from consilium.applications.visit import contract
from consilium.applications.visit.model import booking_token
from consilium.client import named_file
from consilium.ledger.api import SigningKey

_SLIP: Final = re.compile(rf"(?:^|[#/=])\s*{booking_token.WORD}[^#/=.]*$", re.IGNORECASE)
"""Matches a booking code only in the last part of a link, because file and host names may also contain the word."""


def earned_by() -> tuple[str, ...]:
    """Return the names of the facts that can be rewarded."""
    return (contract.ATTENDED.name,)


def earning_key(text: str) -> SigningKey | None:
    """Return the key for claiming a reward from a booking code, or None if `text` is something else.

    Raises:
        Refused: `visit.bad_code` if the code contains a typing error.
    """
    return booking_token.read(text).signing if _SLIP.search(text) and named_file(text) is None else None
