"""A replica's state for one height: received votes, its own votes, and its protocol phase.

Only `replica.py` changes it. It lasts from the commit of the parent to the commit of the next block.
"""

from __future__ import annotations

from dataclasses import dataclass, field
from enum import Enum

from consilium.consensus.context import HeightContext
from consilium.consensus.limits import FAILURES_MAX
from consilium.consensus.messages import Decided, Justification
from consilium.consensus.promise import Promise, no_promise
from consilium.consensus.votes import VoteTallies
from consilium.ledger.block import Block, CommitCertificate
from consilium.ledger.errors import InvariantBroken


class Phase(Enum):
    """A replica's phase within its view. docs/internals/consensus.md, "Phases", has a diagram."""

    CHANGING = "changing"
    """The replica has left the earlier views and is waiting for a quorum to do the same."""
    AWAITING = "awaiting"
    """The replica is waiting for an acceptable proposal."""
    HOLDING = "holding"
    """The replica accepted a proposal and is fetching its batches. It has not voted."""
    PREPARING = "preparing"
    """The replica has voted for the proposal."""
    COMMITTING = "committing"
    """The replica saw a prepare quorum and sent its commit vote."""
    DECIDING = "deciding"
    """The replica has a commit certificate from any view. It fetches missing batches, then waits for the host."""


@dataclass(frozen=True, slots=True)
class Proposal:
    """The block that this replica votes for in its view.

    If this replica is the primary, `own` is true and the replica sends `justification` with the block.
    """

    block: Block
    own: bool
    justification: Justification | None = None
    holders: tuple[bytes, ...] = ()
    """The validators that hold the batches: the primary, then the signers of the prepared certificate."""


@dataclass(slots=True)
class Round:
    """The consensus state of one height.

    `failures` counts recently failed views across heights and determines the view timeout.
    """

    context: HeightContext
    tallies: VoteTallies
    promise: Promise
    failures: int
    opened_ms: int
    """The monotonic time at which this height began."""
    view: int
    phase: Phase = Phase.AWAITING
    proposal: Proposal | None = None
    is_building: bool = False
    """Whether a BuildProposal request is outstanding in this view."""
    commit_certificate: CommitCertificate | None = None
    """The certificate assembled from received commit votes. The block may still be unknown."""
    decided: Decided | None = None
    is_announced: bool = False
    """Whether the replica has sent the Decide effect to the host."""
    available_blocks: dict[bytes, None] = field(default_factory=dict)
    last_voter: bytes | None = None
    """The validator that voted most recently at this height."""
    has_resent: bool = False
    reported_faults: dict[tuple[bytes, str], None] = field(default_factory=dict)
    """The faults that were already reported. The replica reports each validator's fault once per height."""

    @property
    def block_hash(self) -> bytes | None:
        """The hash of the current proposal."""
        return None if self.proposal is None else self.proposal.block.hash

    def find_block(self, block_hash: bytes) -> Block | None:
        """Look up a block by hash in the current proposal, the vote log and the received messages."""
        if self.proposal is not None and self.proposal.block.hash == block_hash:
            return self.proposal.block
        return self.promise.proposal(block_hash) or self.tallies.block(block_hash)

    def holds(self, block: Block) -> bool:
        """Return whether this node has every batch of the block."""
        return not block.batches or block.hash in self.available_blocks

    def enter(self, view: int, phase: Phase) -> None:
        """Enter a view, and discard the proposal of the previous one."""
        self.failures = min(self.failures + view - self.view, FAILURES_MAX)
        self.view = view
        self.phase = phase
        self.proposal = None
        self.is_building = False


def open_round(
    context: HeightContext,
    stored_vote_log: Promise | None,
    own_key: bytes | None,
    failures: int,
    opened_ms: int,
) -> Round:
    """Create the state for a new height, resuming from the vote log if it has that height and generation.

    Raises InvariantBroken if the log is inconsistent.
    """
    vote_log = no_promise(context.height, context.generation)
    if stored_vote_log is not None and (stored_vote_log.generation, stored_vote_log.height) == (
        context.generation,
        context.height,
    ):
        vote_log = stored_vote_log
    own_votes = vote_log.votes
    round_state = Round(
        context, VoteTallies(context.validators), vote_log, failures, opened_ms, view=own_votes.view
    )
    for block in vote_log.proposals:
        round_state.available_blocks[block.hash] = None
    if own_votes.prepare is not None:
        voted_block = vote_log.proposal(own_votes.prepare)
        if voted_block is None:
            raise InvariantBroken("the vote log references a proposal that it does not contain")
        round_state.proposal = Proposal(voted_block, own=context.primary(own_votes.view) == own_key)
        round_state.phase = Phase.PREPARING if own_votes.commit is None else Phase.COMMITTING
    elif own_votes.changed:
        round_state.phase = Phase.CHANGING
    return round_state
