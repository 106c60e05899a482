"""What any member can read on the chain of an in-memory network, for the applications' inference tests."""

from __future__ import annotations

from consilium.ledger import codec
from consilium.ledger.batch import Batch


def transactions(care, after=0):
    """Return the encoded transactions of all blocks above a height."""
    store = care.node.executor.store
    batches = [raw for height in range(after + 1, store.tip.height + 1) for raw in store.batches(height)]
    return [one for raw in batches for one in codec.decode(raw, Batch, len(raw)).transactions]


def mentioning(care, value, after=0):
    """Return the transactions above a height that contain these bytes."""
    return [one for one in transactions(care, after) if value in one]
