"""Decide whether a certified block of another chain must stop this node.

Suppose that a sole founder has invited three members, and later signs a second block 1. On the founder's new chain it
is still the only validator, so the real block 1 stops it. The other three have a larger validator set, so the founder's
block only raises an alarm there. A rival block therefore stops a node only if its signers could halt that node's chain
anyway, by refusing to vote. See docs/internals/consensus.md, "Forks".
"""

from __future__ import annotations

from collections.abc import Collection, Sequence
from dataclasses import dataclass

from consilium.ledger.block import Header
from consilium.ledger.validators import ValidatorSet


@dataclass(frozen=True, slots=True)
class RivalBlock:
    """A block of another chain, with the voting generation and the signers of its verified certificate.

    `is_continued` says that the block has handed its chain to other validators, who are still adding blocks to it.
    """

    header: Header
    generation: int
    signers: Collection[bytes]
    is_continued: bool = False


def must_stop(
    rival: RivalBlock, generation: int, validator_sets: Sequence[ValidatorSet], settled_ms: int
) -> bool:
    """Return whether a node with this generation and these upcoming validator sets must stop.

    The operators have already chosen this node's chain if the rival is older than a quorum recovery, or than the time
    `settled_ms` at which they last settled a fork. That choice has failed if the rival's chain is still running.
    """
    return rival.is_continued or (
        rival.generation >= generation
        and rival.header.time_ms > settled_ms
        and all(
            sum(key in validators for key in rival.signers) >= validators.quorum
            for validators in validator_sets
        )
    )
