"""What other applications do with visits (`appkit.hooks`)."""

from __future__ import annotations

import re
from typing import Final

from consilium.applications.visit import contract
from consilium.applications.visit.model import booking_token
from consilium.client import named_file
from consilium.ledger.api import SigningKey

_SLIP: Final = re.compile(rf"(?:^|[#/=])\s*{booking_token.WORD}[^#/=.]*$", re.IGNORECASE)
"""The word begins the last part: names of files and hosts have it too."""


def earned_by() -> tuple[str, ...]:
    """The facts about a slip's key."""
    return (contract.ATTENDED.name,)


def earning_key(text: str) -> SigningKey | None:
    """The key by which a patient earns something with a visit, of its slip; None where the text names something
    else. Raises Refused `visit.bad_code` where a letter of the slip is wrong."""
    return booking_token.read(text).signing if _SLIP.search(text) and named_file(text) is None else None
