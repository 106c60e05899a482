"""The vault's metadata rows: one per envelope, and one for the totals."""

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
    """An envelope's ENVELOPE_SIZE row. `stream` is empty if the envelope is stored under its digest."""

    size: int
    came_ms: int
    stream: bytes

    def encode(self) -> bytes:
        return _SIZE.pack(self.size, self.came_ms) + self.stream

    @property
    def is_one_row(self) -> bool:
        """Whether one row holds the whole envelope, under its digest or as the only chunk of a stream."""
        return not self.stream or 0 < self.size <= PIECE_BYTES

    def key(self, digest: bytes) -> bytes:
        """Return the key of the row that holds the envelope, or its first chunk."""
        return schema.piece_key(self.stream, 0) if self.stream else schema.ENVELOPE + digest

    def piece_keys(self) -> Iterator[bytes]:
        """Return the keys of a streamed envelope's chunks, or none for a single-row envelope."""
        piece_numbers = range(-(-self.size // PIECE_BYTES)) if self.stream else ()
        return (schema.piece_key(self.stream, number) for number in piece_numbers)

    def without_pieces(self) -> list[Write]:
        """Return the writes that delete the envelope's chunks."""
        writes: list[Write] = [(key, None) for key in self.piece_keys()]
        return [*writes, (schema.DELETED + schema.PIECE + self.stream, b"")] if self.stream else []


def row_in(raw: bytes) -> Row:
    """Decode the output of `Row.encode`."""
    size, came_ms = _SIZE.unpack_from(raw)
    return Row(size, came_ms, raw[_SIZE.size :])


def totals_row(store: KeyValueReader) -> Totals:
    """Read the vault's envelope count and total bytes."""
    raw = store.get(schema.VAULT_TOTALS)
    return Totals(*_TOTALS.unpack(raw)) if raw is not None else Totals(0, 0)


def totals_write(totals: Totals) -> Write:
    """Return the write that stores the totals."""
    return schema.VAULT_TOTALS, _TOTALS.pack(*totals)
