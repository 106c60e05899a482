"""Determine which block a new primary must propose after a view change, and build the justification for it.

The new primary picks a quorum of view changes for its view. If any of them contains a prepared block, the primary must
re-propose the block from the highest view unchanged. Otherwise, it may propose any block. Any quorum is safe: if a
block was decided, the quorum shares an honest validator with the deciding quorum, and that validator's claim is from
the deciding view or a later one (docs/internals/consensus.md, "View change").

Source: Castro & Liskov 1999, §4.4; for the form of the proof, QBFT (arXiv 2002.03613).
"""

from __future__ import annotations

from dataclasses import dataclass

from consilium.consensus.limits import VIEW_TIMEOUT_GROWTH, ReplicaConfig
from consilium.consensus.messages import Claim, Justification, ViewChange, prepared_at
from consilium.ledger.block import Block


@dataclass(frozen=True, slots=True)
class Mandate:
    """A primary's justification for proposing in a view above 0.

    `block` must be re-proposed; if it is None, the primary may choose.
    """

    justification: Justification
    block: Block | None


def mandate(view_changes: list[tuple[int, ViewChange]], quorum: int) -> Mandate | None:
    """Determine which block the new primary must propose, and build the proof for it. Return None without a quorum of
    view changes.

    `view_changes` holds the view's verified view change messages with their senders' validator indexes. Those with the
    highest prepared blocks are preferred, because re-proposing a prepared block wastes no work.
    """
    if len(view_changes) < quorum:
        return None
    ranked_changes = sorted(view_changes, key=_rank)[:quorum]
    claims = [
        Claim(index, prepared_at(view_change.prepared), view_change.signature)
        for index, view_change in sorted(ranked_changes, key=lambda indexed_change: indexed_change[0])
    ]
    highest_prepared = ranked_changes[0][1].prepared
    if highest_prepared is None:
        return Mandate(Justification(claims, None), None)
    return Mandate(Justification(claims, highest_prepared.certificate), highest_prepared.block)


def _rank(indexed_change: tuple[int, ViewChange]) -> tuple[int, int]:
    index, view_change = indexed_change
    return (-1 - view_change.prepared.certificate.view if view_change.prepared is not None else 0, index)


def view_timeout_ms(config: ReplicaConfig, failures: int) -> int:
    """Return the capped exponential view timeout after `failures` failed views (docs/internals/consensus.md)."""
    timeout_ms, (numerator, denominator) = config.view_timeout_ms, VIEW_TIMEOUT_GROWTH
    for _ in range(failures):
        timeout_ms = timeout_ms * numerator // denominator
        if timeout_ms >= config.view_timeout_max_ms:
            return config.view_timeout_max_ms
    return timeout_ms
