"""Compute the ids of transactions, batches, headers and genesis files independently, from the documented format.

Each hash starts with a domain separator, `len(name) || name || 0x00` (docs/concepts/receipts.md). Merkle roots follow
RFC 6962, section 2.1.
"""

from __future__ import annotations

import hashlib
from collections.abc import Callable, Mapping, Sequence
from typing import Any, Final

import msgpack


def _tagged(tag: str, *parts: bytes) -> str:
    name = tag.encode("ascii")
    return hashlib.sha256(b"".join((bytes((len(name),)), name, b"\0", *parts))).hexdigest()


def _root(leaves: Sequence[bytes]) -> bytes:
    """Return the Merkle root, splitting at the largest power of two below the number of leaves."""
    if len(leaves) < 2:
        return hashlib.sha256(b"".join(b"\0" + leaf for leaf in leaves)).digest()
    left = 1 << (len(leaves) - 1).bit_length() - 1
    return hashlib.sha256(b"\1" + _root(leaves[:left]) + _root(leaves[left:])).digest()


def _transaction(fields: tuple[Any, ...]) -> str:
    """Return a transaction's id, which excludes its signature."""
    return _tagged("consilium/transaction/1", msgpack.packb(fields[:-1]))


def _batch(fields: tuple[Any, ...]) -> str:
    _, chain_id, author, sequence, transactions, _ = fields
    return _tagged("consilium/batch/1", chain_id, author, sequence.to_bytes(8, "big"), _root(transactions))


IDENTIFIERS: Final[Mapping[str, tuple[str, Callable[[tuple[Any, ...]], str]]]] = {
    "Batch": ("digest", _batch),
    "Genesis": ("chain_id", lambda fields: _tagged("consilium/genesis/1", msgpack.packb(fields))),
    "Header": ("hash", lambda fields: _tagged("consilium/header/1", msgpack.packb(fields))),
    "Transaction": ("id", _transaction),
}
"""For each type, the name of its id field and the function that computes it."""
