"""Read the hashed demographics in the files of the releases that had no database."""

from __future__ import annotations

import msgspec

from consilium.formats.person_matching.traits import Traits
from consilium.ledger.errors import Refused


def encode(traits: Traits) -> bytes:
    """Encode demographics as MessagePack."""
    return msgspec.msgpack.encode(traits)


def decode(raw: bytes) -> Traits:
    """Decode stored demographics. Raises Refused `records.journal_unusable`."""
    try:
        return msgspec.msgpack.decode(raw, type=Traits)
    except msgspec.DecodeError as error:
        raise Refused("records.journal_unusable", f"the stored demographics are damaged: {error}") from None
