"""Classify an error's origin: the client before submitting, the ledger, or the reader of another party's private data.

with reading():  # errors raised here are attributed to the reader
    require_signed(open_letter(sealed))
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import contextmanager
from typing import Literal

from consilium.client.session import RefusedByLedger
from consilium.ledger.errors import Refused


class RefusedByReader(Refused):
    """An error found by the reader of another party's private data, not by the ledger."""


@contextmanager
def reading() -> Iterator[None]:
    """Re-raise any `Refused` from the `with` block as `RefusedByReader`."""
    try:
        yield
    except RefusedByReader:
        raise
    except Refused as refusal:
        raise RefusedByReader(refusal.code, refusal.detail, refusal.entry) from None


def refused_by(refusal: Refused) -> Literal["client", "ledger", "reader"]:
    """Return where an error arose: `client` before signing, the `ledger`, or the `reader` of private data."""
    if isinstance(refusal, RefusedByLedger):
        return "ledger"
    return "reader" if isinstance(refusal, RefusedByReader) else "client"
