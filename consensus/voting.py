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


def view_change(round_state: Round, key: SigningKey) -> ViewChange:
    """Return this replica's signed view change to the current view."""
    return sign_view_change(
        key,
        round_state.context.chain_id,
        round_state.context.height,
        round_state.view,
        round_state.promise.prepared,
    )


def prepare(round_state: Round, key: SigningKey) -> PrePrepare | Prepare:
    """Return the prepare vote for the proposal, or the pre-prepare if this replica is the primary.

    A restarted primary can resend its pre-prepare only in view 0, because justifications are not persisted. In
    later views it sends a prepare, which has the same signature.
    """
    proposal = _proposal(round_state)
    if proposal.own and (attempt(round_state.view) == 0 or proposal.justification is not None):
        return sign_pre_prepare(
            key, round_state.context.chain_id, round_state.view, proposal.block, proposal.justification
        )
    return sign_prepare(
        key, round_state.context.chain_id, round_state.context.height, round_state.view, proposal.block.hash
    )


def commit(round_state: Round, key: SigningKey) -> Commit:
    """Return the commit vote for the proposal."""
    block_hash = _proposal(round_state).block.hash
    return sign_commit(
        key, round_state.context.chain_id, round_state.context.height, round_state.view, block_hash
    )


def logged_votes(round_state: Round, key: SigningKey) -> list[Signed]:
    """Return every vote that the vote log records for the current view.

    After a commit vote, the view change is omitted. It claimed what was prepared *before* this view, which the log
    has since overwritten. The proposal brings any waiting replica into the view.
    """
    votes = round_state.promise.votes
    if votes.view != round_state.view:
        return []
    messages: list[Signed] = []
    if votes.changed and votes.commit is None:
        messages.append(view_change(round_state, key))
    if votes.prepare is not None:
        messages.append(prepare(round_state, key))
    if votes.commit is not None:
        messages.append(commit(round_state, key))
    return messages


def _proposal(round_state: Round) -> Proposal:
    if round_state.proposal is None:
        raise InvariantBroken("cannot vote without a proposal")
    return round_state.proposal
