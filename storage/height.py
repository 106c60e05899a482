"""Encode and decode the rows of one height. `storage.state` handles state values, trie nodes and undo data."""

from __future__ import annotations

import struct
from collections.abc import Sequence
from typing import Final, NamedTuple

from consilium.ledger import codec, merkle
from consilium.ledger.block import Block
from consilium.ledger.execution import Outcome
from consilium.ledger.merkle import MOUNTAIN_RANGE_BYTES_MAX, MountainRange
from consilium.storage import schema
from consilium.storage.events import Place, event_writes
from consilium.storage.kv import Write

TIP_BYTES_MAX: Final = 256 + MOUNTAIN_RANGE_BYTES_MAX

_PLACE: Final = struct.Struct(">QI")


class Tip(codec.Wire, frozen=True):
    """The last committed height, with the roots that the next header must contain.

    `state_root`, `receipts_root` and `next_validators_hash` (the set of the height after next) result from its
    execution. `history` covers all headers up to its own.
    """

    height: codec.Uint
    block_hash: codec.Bytes32
    time_ms: codec.Uint
    state_root: codec.Bytes32
    receipts_root: codec.Bytes32
    next_validators_hash: codec.Bytes32
    history: MountainRange


class SeenAt(NamedTuple):
    """The transactions that a height executed, in the order of their receipt leaves."""

    height: int
    time_ms: int
    ids: tuple[bytes, ...]


def height_writes(
    block: Block, batches: Sequence[bytes], outcome: Outcome, state_root: bytes, history: MountainRange
) -> tuple[list[Write], Tip]:
    """Return the database writes that store a block, and the new chain tip. The writes exclude its commit certificate
    and state changes.
    """
    height, block_hash = block.height, block.hash
    height_bytes = height.to_bytes(8, "big")
    new_history, completed_nodes = history.grow(merkle.leaf_hash(block_hash))
    transaction_ids = [transaction.id for transaction in outcome.transactions]
    next_validators = outcome.next_validators
    tip = Tip(
        height=height,
        block_hash=block_hash,
        time_ms=block.header.time_ms,
        state_root=state_root,
        receipts_root=outcome.receipts_root,
        next_validators_hash=next_validators.hash,
        history=new_history,
    )
    writes: list[Write] = [
        (schema.BLOCK + height_bytes, codec.encode(block)),
        (schema.HEIGHT_OF + block_hash, height_bytes),
        (schema.LEAVES + height_bytes, codec.encode(list(outcome.leaves))),
        (schema.SEEN + height_bytes, block.header.time_ms.to_bytes(8, "big") + b"".join(transaction_ids)),
        (schema.VALIDATORS + next_validators.hash, codec.encode(list(next_validators.validators))),
        (schema.TIP, codec.encode(tip)),
    ]
    if block.header.next_validators_hash != block.header.validators_hash:
        writes.append((schema.at_height(schema.SET_CHANGE, height), b""))
    for index, (digest, raw) in enumerate(zip(block.batches, batches, strict=True)):
        key = schema.batch_key(height, index)
        writes += [(key, raw), (schema.BATCH_PLACE + digest, key[1:])]
    writes += [
        (schema.TRANSACTION + transaction_id, _PLACE.pack(height, index))
        for index, transaction_id in enumerate(transaction_ids)
    ]
    writes += event_writes(height, outcome.events)
    writes += [(schema.history_key(position), node) for position, node in completed_nodes]
    return writes, tip


def decode_position(raw: bytes) -> Place:
    """Decode a stored height and index."""
    return Place(int.from_bytes(raw[:8], "big"), int.from_bytes(raw[8:12], "big"))


def seen_in(key: bytes, row: bytes) -> SeenAt:
    """Decode a `schema.SEEN` row, which holds a block's time and transaction ids."""
    transaction_ids = tuple(row[offset : offset + 32] for offset in range(8, len(row), 32))
    return SeenAt(schema.height_in(key), int.from_bytes(row[:8], "big"), transaction_ids)
