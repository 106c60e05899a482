"""Bounded vote tallies for one height, from which certificates and equivocation evidence are built.

A tally keeps one vote per validator and view, for the highest VOTES_PER_VALIDATOR_MAX views. A validator can
therefore evict only its own votes, and memory use is bounded. The first vote counts; a conflicting second one is
evidence. A faulty validator can choose any view number, so nothing is indexed or sized by it
(docs/internals/consensus.md, "Tallies").
"""

from __future__ import annotations

from typing import Generic, TypeVar

from consilium.consensus.evidence import Evidence, Quote, VoteKind, against_quote, content, make_evidence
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

_M = TypeVar("_M", PrePrepare, Prepare, Commit, ViewChange)


class Tally(Generic[_M]):
    """One kind of vote at one height."""

    __slots__ = ("_validators", "_votes")

    def __init__(self, validators: ValidatorSet) -> None:
        self._validators = validators
        self._votes: list[dict[int, _M]] = [{} for _ in validators.keys]

    def add(self, vote: _M) -> Evidence | None:
        """Count a verified vote once. Return evidence if it conflicts with its sender's earlier vote in this view."""
        index = self._validators.index(vote.sender)
        if index is None:
            return None
        votes = self._votes[index]
        known = votes.get(vote.view)
        if known is not None:
            return make_evidence(known, vote) if content(known) != content(vote) else None
        votes[vote.view] = vote
        if len(votes) > VOTES_PER_VALIDATOR_MAX:
            del votes[min(votes)]
        return None

    def at(self, view: int) -> list[tuple[int, _M]]:
        """The votes of a view, each with its validator's index, sorted by it."""
        return [(index, votes[view]) for index, votes in enumerate(self._votes) if view in votes]

    def of(self, index: int, view: int) -> _M | None:
        """This validator's vote in this view."""
        return self._votes[index].get(view)

    def highest(self) -> list[int]:
        """Return the highest view of each validator that has voted."""
        return [max(votes) for votes in self._votes if votes]

    def every(self) -> list[_M]:
        """All kept votes, by validator, then in the order they came."""
        return [vote for votes in self._votes for vote in votes.values()]


class VoteBook:
    """All verified messages of one height that still matter."""

    __slots__ = ("changes", "commits", "pre_prepares", "prepares", "validators")

    def __init__(self, validators: ValidatorSet) -> None:
        self.validators = validators
        self.pre_prepares: Tally[PrePrepare] = Tally(validators)
        self.prepares: Tally[Prepare] = Tally(validators)
        self.commits: Tally[Commit] = Tally(validators)
        self.changes: Tally[ViewChange] = Tally(validators)

    def add(self, message: Signed) -> Evidence | None:
        """Count a message whose signature and, for a pre-prepare, whose sender's turn was checked."""
        match message:
            case PrePrepare(height, view, sender, block, _, signature):
                self.pre_prepares.add(message)
                return self.prepares.add(Prepare(height, view, sender, block.hash, signature))
            case Prepare():
                return self.prepares.add(message)
            case Commit():
                return self.commits.add(message)
            case ViewChange():
                return self.changes.add(message)

    def against(self, quote: Quote) -> Evidence | None:
        """Return evidence if an embedded vote conflicts with the validator's directly received vote."""
        match quote.kind:
            case VoteKind.PREPARE:
                return against_quote(self.prepares.of(quote.validator, quote.view), quote)
            case VoteKind.COMMIT:
                return against_quote(self.commits.of(quote.validator, quote.view), quote)
            case VoteKind.VIEW_CHANGE:
                return against_quote(self.changes.of(quote.validator, quote.view), quote)

    def pre_prepare(self, view: int, primary: bytes) -> PrePrepare | None:
        """The first pre-prepare that this primary sent for the view."""
        index = self.validators.index(primary)
        return None if index is None else self.pre_prepares.of(index, view)

    def votes_of(self, validator: bytes) -> list[Prepare | Commit | ViewChange]:
        """Return all stored votes of a validator. A pre-prepare is returned as a prepare."""
        index = self.validators.index(validator)
        if index is None:
            return []
        tallies = (self.prepares, self.commits, self.changes)
        return [vote for tally in tallies for vote in tally.every() if vote.sender == validator]

    def prepared(self, view: int, block_hash: bytes) -> PreparedCertificate | None:
        """The certificate, once a quorum prepared this block in this view."""
        signatures = _quorum(self.prepares.at(view), block_hash, self.validators.quorum)
        return None if signatures is None else PreparedCertificate(view, block_hash, signatures)

    def committed(self, height: int, view: int, block_hash: bytes) -> CommitCertificate | None:
        """Return the commit certificate if a quorum sent commit votes for this block in this view."""
        seals = _quorum(self.commits.at(view), block_hash, self.validators.quorum)
        return None if seals is None else CommitCertificate(height, view, block_hash, seals)

    def preparers(self, block_hash: bytes) -> list[bytes]:
        """Return the validators that prepared this block in any view, and therefore hold its batches."""
        keys: dict[bytes, None] = {}
        for vote in self.prepares.every():
            if vote.block_hash == block_hash:
                keys[vote.sender] = None
        return list(keys)

    def block(self, block_hash: bytes) -> Block | None:
        """The block with this hash, if a kept pre-prepare or view change carries it."""
        for pre_prepare in self.pre_prepares.every():
            if pre_prepare.block.hash == block_hash:
                return pre_prepare.block
        for change in self.changes.every():
            if change.prepared is not None and change.prepared.certificate.block_hash == block_hash:
                return change.prepared.block
        return None

    def wanted(self, count: int) -> int:
        """Return the highest view that at least `count` validators have requested or exceeded, or 0."""
        views = sorted(self.changes.highest(), reverse=True)
        return views[count - 1] if len(views) >= count else 0


def _quorum(
    votes: list[tuple[int, Prepare]] | list[tuple[int, Commit]], block_hash: bytes, quorum: int
) -> list[Seal] | None:
    """Exactly a quorum of signatures for the block, of the lowest validators, sorted; or None."""
    agreeing = [Seal(index, vote.signature) for index, vote in votes if vote.block_hash == block_hash]
    return agreeing[:quorum] if len(agreeing) >= quorum else None
