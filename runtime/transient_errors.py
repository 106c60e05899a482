"""Which refusals say that nobody decided or answered, and not that somebody said no: the same may succeed later."""

from __future__ import annotations

from typing import Final

from consilium.ledger.errors import Refused

AREAS: Final = frozenset({"custodian", "mempool", "quota", "rpc", "vault"})
"""The first words of their codes."""


def is_away(refusal: Refused) -> bool:
    """Whether it is one of these."""
    return refusal.code.partition(".")[0] in AREAS
