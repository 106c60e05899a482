"""The entry that the claims outbox stores until its transaction has committed."""

from __future__ import annotations

from typing import Annotated

import msgspec

from consilium.client import private_data as letters
from consilium.contracts.api import ID_BYTES
from consilium.ledger.api import TRANSACTION_BYTES_MAX, codec

Text = Annotated[bytes, msgspec.Meta(max_length=letters.LETTER_BYTES_MAX)]
Place = Annotated[bytes, msgspec.Meta(max_length=2 * ID_BYTES)]


class Unfinished(codec.Wire, frozen=True):
    """An outbox entry: the signed transaction and its private data. Each item of private data has the index of its
    kind in the contract, the key of its state object, and the encrypted text."""

    transaction: Annotated[bytes, msgspec.Meta(max_length=TRANSACTION_BYTES_MAX)]
    letters: tuple[tuple[codec.Uint, Place, Text], ...]
