"""A helper that verifies a single decided block."""

from __future__ import annotations

from consilium.consensus.context import HeightContext
from consilium.ledger.errors import PeerFault
from consilium.node.consensus.decided_blocks import (
    BatchLookup,
    VerifiedDecision,
    check_run,
    no_known_batch,
    open_decided,
)
from consilium.node.peers.messages import DecidedBlock


def verify_decided(
    decided_block: DecidedBlock, context: HeightContext, find_batch: BatchLookup = no_known_batch
) -> VerifiedDecision:
    """Fully verify one block at the context's height. Raises PeerFault."""
    decisions = check_run([open_decided(decided_block, context.chain_id, find_batch)], context)
    if not decisions:
        raise PeerFault("a recovery discarded the block")
    return decisions[0]
