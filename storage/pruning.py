"""Prune old blocks.

Pruning deletes a height's batches, receipt leaves and id list, and its certificate unless the validator set changed
there. It keeps the header, the header history, and the transaction and event indexes. Issued receipts therefore
stay valid and extendable, and the accounting of disclosures stays complete. Requests for pruned data fail with
`chain.height_pruned`, never as unknown.

Heights within the replay window are always kept.
"""

from __future__ import annotations

from typing import Final

from consilium.ledger.block import Block
from consilium.storage import schema
from consilium.storage.kv import KeyValueReader, Write

PRUNE_HEIGHTS_MAX: Final = 256
"""The heights pruned per write, so that commits are not delayed for long."""


def lowest_kept(store: KeyValueReader) -> int:
    """Return the lowest height above genesis that has not been pruned."""
    raw = store.get(schema.LOWEST)
    return 1 if raw is None else int.from_bytes(raw, "big")


def base_of(store: KeyValueReader) -> int:
    """Return the height of the snapshot from which the store was created, or 0 if it started at genesis."""
    raw = store.get(schema.BASE)
    return 0 if raw is None else int.from_bytes(raw, "big")


def lowest_writes(height: int) -> list[Write]:
    """Return the write that records `height` as the lowest unpruned one."""
    return [(schema.LOWEST, height.to_bytes(8, "big"))]


def prune_writes(store: KeyValueReader, block: Block) -> list[Write]:
    """Return the writes that prune a block's batches, receipts and transaction id list.

    They also delete its certificate, unless the validator set changes at that height.
    """
    height = block.height
    writes: list[Write] = [
        (schema.at_height(schema.LEAVES, height), None),
        (schema.at_height(schema.SEEN, height), None),
    ]
    for index, digest in enumerate(block.batches):
        key = schema.batch_key(height, index)
        writes.append((key, None))
        if store.get(schema.BATCH_PLACE + digest) == key[1:]:
            writes.append((schema.BATCH_PLACE + digest, None))
    if store.get(schema.at_height(schema.SET_CHANGE, height)) is None:
        writes.append((schema.at_height(schema.CERTIFICATE, height), None))
    return writes
