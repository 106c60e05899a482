"""The vote log entry: a replica's votes at one height, which it must never contradict, even after a crash.

The host syncs the entry before sending any vote (`io.Persist`) and reloads it at startup. `Votes` is small and is
written with each vote. The proposals that it references are large and are written once, with their batches.
Proposals are stored *before* the vote, so that a quorum holds every block that has a certificate
(docs/internals/consensus.md, "Durable before sent").
"""

from __future__ import annotations

from typing import Annotated, Final

import msgspec

from consilium.consensus.generations import first_view, generation_of
from consilium.consensus.messages import Prepared, PreparedCertificate
from consilium.ledger import codec
from consilium.ledger.block import BLOCK_BYTES_MAX, CERTIFICATE_BYTES_MAX, Block
from consilium.ledger.errors import InvariantBroken

VOTES_BYTES_MAX: Final = CERTIFICATE_BYTES_MAX + 256
PROPOSALS_MAX: Final = 2
"""The maximum number of blocks in a vote log entry: the last block voted for and the last block prepared, if they
differ.
"""
PROMISE_BYTES_MAX: Final = VOTES_BYTES_MAX + PROPOSALS_MAX * BLOCK_BYTES_MAX + 16


class Votes(codec.Wire, frozen=True):
    """The replica's latest votes at `height`.

    The replica has permanently left every view below `view`. `changed` means that it sent a view change to `view`.
    `prepare` and `commit` are the block hashes that it voted for in `view`. `prepared` is its highest certificate
    of any view.
    """

    height: codec.Uint
    view: codec.Uint
    changed: bool
    prepare: codec.Bytes32 | None
    commit: codec.Bytes32 | None
    prepared: PreparedCertificate | None


class Promise(codec.Wire, frozen=True):
    """A vote log entry. `proposals` holds each block that `votes` references exactly once.

    Their batches are stored separately.
    """

    votes: Votes
    proposals: Annotated[list[Block], msgspec.Meta(max_length=PROPOSALS_MAX)]

    @property
    def height(self) -> int:
        return self.votes.height

    @property
    def generation(self) -> int:
        return generation_of(self.votes.view)

    def proposal(self, block_hash: bytes) -> Block | None:
        """Return the stored proposal with this hash, or None."""
        for block in self.proposals:
            if block.hash == block_hash:
                return block
        return None

    @property
    def prepared(self) -> Prepared | None:
        """The highest prepared certificate with its block."""
        certificate = self.votes.prepared
        if certificate is None:
            return None
        block = self.proposal(certificate.block_hash)
        if block is None:
            raise InvariantBroken("the vote log references a prepared block that it does not contain")
        return Prepared(certificate, block)


def no_promise(height: int, generation: int = 0) -> Promise:
    """Return an empty vote log entry for a height."""
    return Promise(Votes(height, first_view(generation), False, None, None, None), [])


# No validator votes at height 0, so two entries of that height describe the log itself.
NEW_LOG: Final = no_promise(0)
"""The first entry of a node that has just joined its network. Only this entry lets a validator found the network."""
STALE_LOG: Final = Promise(Votes(0, 0, True, None, None, None), [])
"""Replaces a log that is known to lack votes, so that a later start cannot take it for intact."""


# Every vote is created through these functions. They raise on a conflicting vote, because halting is safer than
# equivocating. The state machine should never request one.


def promise_prepare(vote_log: Promise, view: int, block: Block) -> Promise:
    """Record a prepare vote for `block` in `view`, as primary or as backup. Raises InvariantBroken."""
    votes = vote_log.votes
    if view < votes.view or (view == votes.view and votes.prepare is not None):
        raise InvariantBroken(f"cannot send a second prepare at height {votes.height}, view {view}")
    sent_view_change = votes.changed and view == votes.view
    new_votes = Votes(votes.height, view, sent_view_change, block.hash, None, votes.prepared)
    return _with_proposals(vote_log, new_votes, block)


def promise_commit(vote_log: Promise, certificate: PreparedCertificate) -> Promise:
    """Record a commit vote for the block prepared in the current view. Raises InvariantBroken."""
    votes = vote_log.votes
    if (certificate.view, certificate.block_hash) != (votes.view, votes.prepare) or votes.commit is not None:
        raise InvariantBroken(f"the commit vote contradicts the prepare vote at height {votes.height}")
    new_votes = Votes(
        votes.height, votes.view, votes.changed, votes.prepare, certificate.block_hash, certificate
    )
    return _with_proposals(vote_log, new_votes, None)


def promise_view_change(vote_log: Promise, view: int) -> Promise:
    """Record a view change, which leaves every view below `view`. Raises InvariantBroken."""
    votes = vote_log.votes
    if view <= votes.view:
        raise InvariantBroken(f"cannot change back to view {view} at height {votes.height}")
    new_votes = Votes(votes.height, view, True, None, None, votes.prepared)
    return _with_proposals(vote_log, new_votes, None)


def _with_proposals(vote_log: Promise, votes: Votes, block: Block | None) -> Promise:
    referenced_hashes = [votes.prepare, votes.prepared.block_hash if votes.prepared is not None else None]
    proposals: list[Block] = []
    for proposal in [*([block] if block is not None else []), *vote_log.proposals]:
        if proposal.hash in referenced_hashes and all(
            proposal.hash != retained_proposal.hash for retained_proposal in proposals
        ):
            proposals.append(proposal)
    return Promise(votes, proposals)


def decode_votes(raw: bytes) -> Votes:
    """Decode a `Votes` record. Raises Refused `codec.*`."""
    return codec.decode(raw, Votes, VOTES_BYTES_MAX)
