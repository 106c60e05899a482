"""Who says no: the program of whoever acts, before it sends anything; the ledger; or the program of whoever opens what
the other party sealed.

    with reading():                                    # what is refused within, is refused by the reader
        require_signed(open_letter(sealed))
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal

from consilium.client.session import RefusedByLedger
from consilium.ledger.errors import Refused


class RefusedByReader(Refused):
    """Who opened what the other party sealed refuses, and not the ledger."""


@contextmanager
def reading() -> Iterator[None]:
    """What is refused within is refused by the reader."""
    try:
        yield
    except RefusedByReader:
        raise
    except Refused as refusal:
        raise RefusedByReader(refusal.code, refusal.detail, refusal.entry) from None


def refused_by(refusal: Refused) -> Literal["client", "ledger", "reader"]:
    """Who refused: this program before it signed, the ledger, or whoever opened what the other party sealed."""
    if isinstance(refusal, RefusedByLedger):
        return "ledger"
    return "reader" if isinstance(refusal, RefusedByReader) else "client"
