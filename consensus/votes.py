"""Bounded vote tallies for one height, from which certificates and equivocation evidence are built.

A tally keeps one vote per validator and view, for the highest VOTES_PER_VALIDATOR_MAX views. A validator can
therefore evict only its own votes, and memory use is bounded. The first vote counts; a conflicting second one is
evidence. A faulty validator can choose any view number, so nothing is indexed or sized by it
(docs/internals/consensus.md, "Tallies").
"""

from __future__ import annotations

from consilium.consensus.evidence import (
    Evidence,
    Quote,
    VoteKind,
    content,
    evidence_against_quote,
    make_evidence,
)
from consilium.consensus.limits import VOTES_PER_VALIDATOR_MAX
from consilium.consensus.messages import (
    Commit,
    Prepare,
    PreparedCertificate,
    PrePrepare,
    Signed,
    ViewChange,
)
from consilium.ledger.block import Block, CommitCertificate, Seal
from consilium.ledger.validators import ValidatorSet


class Tally[M: (PrePrepare, Prepare, Commit, ViewChange)]:
    """One kind of vote at one height."""

    __slots__ = ("_validators", "_votes")

    def __init__(self, validators: ValidatorSet) -> None:
        self._validators = validators
        self._votes: list[dict[int, M]] = [{} for _ in validators.keys]

    def add(self, vote: M) -> Evidence | None:
        """Count a verified vote once. Return evidence if it conflicts with its sender's earlier vote in this view."""
        index = self._validators.index(vote.sender)
        if index is None:
            return None
        votes_by_view = self._votes[index]
        earlier_vote = votes_by_view.get(vote.view)
        if earlier_vote is not None:
            return make_evidence(earlier_vote, vote) if content(earlier_vote) != content(vote) else None
        votes_by_view[vote.view] = vote
        if len(votes_by_view) > VOTES_PER_VALIDATOR_MAX:
            del votes_by_view[min(votes_by_view)]
        return None

    def in_view(self, view: int) -> list[tuple[int, M]]:
        """Return the votes of a view, each paired with its validator's index, in index order."""
        return [(index, votes[view]) for index, votes in enumerate(self._votes) if view in votes]

    def vote_of(self, index: int, view: int) -> M | None:
        """Return this validator's vote in this view, or None."""
        return self._votes[index].get(view)

    def highest_views(self) -> list[int]:
        """Return the highest view of each validator that has voted."""
        return [max(votes) for votes in self._votes if votes]

    def all_votes(self) -> list[M]:
        """Return all stored votes, ordered by validator and then by arrival."""
        return [vote for votes in self._votes for vote in votes.values()]


class VoteTallies:
    """The tallies of each kind of verified vote at one height."""

    __slots__ = ("commits", "pre_prepares", "prepares", "validators", "view_changes")

    def __init__(self, validators: ValidatorSet) -> None:
        self.validators = validators
        self.pre_prepares: Tally[PrePrepare] = Tally(validators)
        self.prepares: Tally[Prepare] = Tally(validators)
        self.commits: Tally[Commit] = Tally(validators)
        self.view_changes: Tally[ViewChange] = Tally(validators)

    def add(self, message: Signed) -> Evidence | None:
        """Count a verified message. For a pre-prepare, the caller must have checked that its sender is the primary."""
        match message:
            case PrePrepare(height, view, sender, block, _, signature):
                self.pre_prepares.add(message)
                return self.prepares.add(Prepare(height, view, sender, block.hash, signature))
            case Prepare():
                return self.prepares.add(message)
            case Commit():
                return self.commits.add(message)
            case ViewChange():
                return self.view_changes.add(message)

    def check_quote(self, embedded_vote: Quote) -> Evidence | None:
        """Return evidence if an embedded vote conflicts with the validator's directly received vote."""
        match embedded_vote.kind:
            case VoteKind.PREPARE:
                return evidence_against_quote(
                    self.prepares.vote_of(embedded_vote.validator, embedded_vote.view), embedded_vote
                )
            case VoteKind.COMMIT:
                return evidence_against_quote(
                    self.commits.vote_of(embedded_vote.validator, embedded_vote.view), embedded_vote
                )
            case VoteKind.VIEW_CHANGE:
                return evidence_against_quote(
                    self.view_changes.vote_of(embedded_vote.validator, embedded_vote.view), embedded_vote
                )

    def pre_prepare(self, view: int, primary: bytes) -> PrePrepare | None:
        """Return the first pre-prepare that this primary sent for the view, or None."""
        index = self.validators.index(primary)
        return None if index is None else self.pre_prepares.vote_of(index, view)

    def votes_of(self, validator: bytes) -> list[Prepare | Commit | ViewChange]:
        """Return all stored votes of a validator. A pre-prepare is returned as a prepare."""
        index = self.validators.index(validator)
        if index is None:
            return []
        tallies = (self.prepares, self.commits, self.view_changes)
        return [vote for tally in tallies for vote in tally.all_votes() if vote.sender == validator]

    def prepared_certificate(self, view: int, block_hash: bytes) -> PreparedCertificate | None:
        """Return the prepared certificate if a quorum has prepared this block in this view, or None."""
        signatures = _quorum_signatures(self.prepares.in_view(view), block_hash, self.validators.quorum)
        return None if signatures is None else PreparedCertificate(view, block_hash, signatures)

    def commit_certificate(self, height: int, view: int, block_hash: bytes) -> CommitCertificate | None:
        """Return the commit certificate if a quorum sent commit votes for this block in this view."""
        seals = _quorum_signatures(self.commits.in_view(view), block_hash, self.validators.quorum)
        return None if seals is None else CommitCertificate(height, view, block_hash, seals)

    def preparers(self, block_hash: bytes) -> list[bytes]:
        """Return the validators that prepared this block in any view, and therefore hold its batches."""
        preparer_keys: dict[bytes, None] = {}
        for vote in self.prepares.all_votes():
            if vote.block_hash == block_hash:
                preparer_keys[vote.sender] = None
        return list(preparer_keys)

    def block(self, block_hash: bytes) -> Block | None:
        """Return the block with this hash if a stored pre-prepare or view change carries it, or None."""
        for pre_prepare in self.pre_prepares.all_votes():
            if pre_prepare.block.hash == block_hash:
                return pre_prepare.block
        for view_change in self.view_changes.all_votes():
            if view_change.prepared is not None and view_change.prepared.certificate.block_hash == block_hash:
                return view_change.prepared.block
        return None

    def requested_view(self, count: int) -> int:
        """Return the highest view that at least `count` validators have requested or exceeded, or 0."""
        views = sorted(self.view_changes.highest_views(), reverse=True)
        return views[count - 1] if len(views) >= count else 0


def _quorum_signatures(
    votes: list[tuple[int, Prepare]] | list[tuple[int, Commit]], block_hash: bytes, quorum: int
) -> list[Seal] | None:
    """Return exactly a quorum of signatures for the block, from the lowest validator indexes, or None if too few."""
    matching_signatures = [
        Seal(index, vote.signature) for index, vote in votes if vote.block_hash == block_hash
    ]
    return matching_signatures[:quorum] if len(matching_signatures) >= quorum else None
