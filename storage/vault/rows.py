"""What a vault's store says of its envelopes: a row for each, and one for all of them together."""

from __future__ import annotations

import struct
from collections.abc import Iterator
from typing import Final, NamedTuple

from consilium.storage import schema
from consilium.storage.kv import KeyValueReader, Write
from consilium.storage.vault.port import PIECE_BYTES, Totals

_TOTALS: Final = struct.Struct(">QQ")
_SIZE: Final = struct.Struct(">QQ")


class Row(NamedTuple):
    """What ENVELOPE_SIZE says. `stream` is empty for an envelope in one row."""

    size: int
    came_ms: int
    stream: bytes

    def encode(self) -> bytes:
        return _SIZE.pack(self.size, self.came_ms) + self.stream

    def piece_keys(self) -> Iterator[bytes]:
        """Where the pieces of a stream are; nowhere for an envelope in one row."""
        numbers = range(-(-self.size // PIECE_BYTES)) if self.stream else ()
        return (schema.piece_key(self.stream, number) for number in numbers)

    def without_pieces(self) -> list[Write]:
        """What deletes them."""
        writes: list[Write] = [(key, None) for key in self.piece_keys()]
        return [*writes, (schema.DELETED + schema.PIECE + self.stream, b"")] if self.stream else []


def row_in(raw: bytes) -> Row:
    """Read back what `Row.encode` made."""
    size, came_ms = _SIZE.unpack_from(raw)
    return Row(size, came_ms, raw[_SIZE.size :])


def totals_row(store: KeyValueReader) -> Totals:
    """Number and bytes of the envelopes that a store's rows tell of."""
    raw = store.get(schema.VAULT_TOTALS)
    return Totals(*_TOTALS.unpack(raw)) if raw is not None else Totals(0, 0)


def totals_write(totals: Totals) -> Write:
    """The row of them."""
    return schema.VAULT_TOTALS, _TOTALS.pack(*totals)
