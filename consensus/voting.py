"""Build a replica's votes from its vote log, so that it can resend them unchanged.

Signatures are deterministic (RFC 8032), and a vote depends only on the log, so a restarted replica sends the same
bytes. See docs/internals/consensus.md, "Durable before sent".
"""

from __future__ import annotations

from consilium.consensus.generations import attempt
from consilium.consensus.messages import (
    Commit,
    Prepare,
    PrePrepare,
    Signed,
    ViewChange,
    sign_commit,
    sign_pre_prepare,
    sign_prepare,
    sign_view_change,
)
from consilium.consensus.round import Proposal, Round
from consilium.ledger.crypto import SigningKey
from consilium.ledger.errors import InvariantBroken


def view_change(here: Round, key: SigningKey) -> ViewChange:
    """The view change to the current view."""
    return sign_view_change(key, here.context.chain_id, here.context.height, here.view, here.promise.prepared)


def prepare(here: Round, key: SigningKey) -> PrePrepare | Prepare:
    """Return the prepare vote for the proposal, or the pre-prepare if this replica is the primary.

    A restarted primary can resend its pre-prepare only in view 0, because justifications are not persisted. In
    later views it sends a prepare, which has the same signature.
    """
    proposal = _proposal(here)
    if proposal.own and (attempt(here.view) == 0 or proposal.justification is not None):
        return sign_pre_prepare(key, here.context.chain_id, here.view, proposal.block, proposal.justification)
    return sign_prepare(key, here.context.chain_id, here.context.height, here.view, proposal.block.hash)


def commit(here: Round, key: SigningKey) -> Commit:
    """Return the commit vote for the proposal."""
    block_hash = _proposal(here).block.hash
    return sign_commit(key, here.context.chain_id, here.context.height, here.view, block_hash)


def everything(here: Round, key: SigningKey) -> list[Signed]:
    """Return every vote that the vote log records for the current view.

    After a commit vote, the view change is omitted. It claimed what was prepared *before* this view, which the log
    has since overwritten. The proposal brings any waiting replica into the view.
    """
    votes = here.promise.votes
    if votes.view != here.view:
        return []
    said: list[Signed] = []
    if votes.changed and votes.commit is None:
        said.append(view_change(here, key))
    if votes.prepare is not None:
        said.append(prepare(here, key))
    if votes.commit is not None:
        said.append(commit(here, key))
    return said


def _proposal(here: Round) -> Proposal:
    if here.proposal is None:
        raise InvariantBroken("cannot vote without a proposal")
    return here.proposal
