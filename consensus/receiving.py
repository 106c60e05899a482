"""Update a round from verified messages of its height, and report faulty validators.

These functions never vote. See docs/internals/consensus.md, "Tallies" and "Evidence".
"""

from __future__ import annotations

from collections.abc import Iterable

from consilium.consensus.context import conflicting_field, rejection_reason
from consilium.consensus.evidence import Evidence, Quote, VoteKind, embedded_votes
from consilium.consensus.io import Effect, Equivocation, HoldBatches, Misbehaviour, Now, Report
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.messages import Commit, Decided, PreparedCertificate, PrePrepare, Signed
from consilium.consensus.round import Phase, Proposal, Round
from consilium.ledger.block import Block
from consilium.ledger.errors import Contradicted


def record_message(round_state: Round, message: Signed, own_key: bytes | None) -> list[Effect]:
    """Tally a signed message, detect a commit quorum, and report equivocation or a proposal from a non-primary."""
    if isinstance(message, PrePrepare) and message.sender != round_state.context.primary(message.view):
        return report_misbehaviour(round_state, message.sender, "it proposed when it was not primary")
    if message.sender != own_key:
        round_state.last_voter = message.sender
    evidence = round_state.tallies.add(message)
    if isinstance(message, Commit) and round_state.commit_certificate is None:
        round_state.commit_certificate = round_state.tallies.commit_certificate(
            message.height, message.view, message.block_hash
        )
    return [
        *_report_equivocation(round_state, evidence),
        *compare_quotes(round_state, embedded_votes(message)),
    ]


def compare_quotes(round_state: Round, quoted_votes: Iterable[Quote]) -> list[Effect]:
    """Compare votes embedded in a verified message or certificate with those received directly.

    This detects a validator that sends different votes to different peers.
    """
    reports: list[Effect] = []
    for embedded_vote in quoted_votes:
        reports += _report_equivocation(round_state, round_state.tallies.check_quote(embedded_vote))
    return reports


def _report_equivocation(round_state: Round, evidence: Evidence | None) -> list[Effect]:
    if evidence is None:
        return []
    reason = f"contradiction {VoteKind(evidence.kind).name}"
    return [Report(Equivocation(evidence))] if _mark_reported(round_state, evidence.validator, reason) else []


def report_misbehaviour(round_state: Round, validator: bytes, reason: str) -> list[Effect]:
    """Report a validator, at most once per reason and height."""
    return [Report(Misbehaviour(validator, reason))] if _mark_reported(round_state, validator, reason) else []


def _mark_reported(round_state: Round, validator: bytes, reason: str) -> bool:
    if (validator, reason) in round_state.reported_faults:
        return False
    round_state.reported_faults[validator, reason] = None
    return True


def evaluate_proposal(
    round_state: Round, now: Now, config: ReplicaConfig
) -> tuple[Proposal | None, list[Effect]]:
    """Return this view's proposal if the replica may vote for it now, and any fault reports against the primary."""
    primary = round_state.context.primary(round_state.view)
    pre_prepare = round_state.tallies.pre_prepare(round_state.view, primary)
    if pre_prepare is None:
        return None, []
    reason = rejection_reason(pre_prepare, round_state.context, now.wall_ms, config)
    if reason is not None:
        return None, report_misbehaviour(round_state, primary, reason)
    justification = pre_prepare.justification
    signers = signers_of(round_state, justification.certificate) if justification is not None else ()
    return Proposal(pre_prepare.block, own=False, holders=(primary, *signers)), []


def record_decision(round_state: Round, decision: Decided) -> None:
    """Record a certified block as this height's decision.

    Raises Contradicted if the certified header conflicts with this replica's chain and state.
    """
    field_name = conflicting_field(decision.block, round_state.context)
    if field_name is not None:
        raise Contradicted(
            f"the certified block {decision.block.hash.hex()} of height {decision.height} contradicts this replica's "
            f"own {field_name}"
        )
    round_state.decided = decision
    round_state.phase = Phase.DECIDING


def request_batches(
    round_state: Round, block: Block, preferred_peers: tuple[bytes, ...], own_key: bytes | None
) -> HoldBatches:
    """Request a block's batches from `preferred_peers`, then from every validator that prepared it."""
    peer_keys = dict.fromkeys((*preferred_peers, *round_state.tallies.preparers(block.hash)))
    return HoldBatches(block, tuple(key for key in peer_keys if key != own_key))


def signers_of(round_state: Round, certificate: PreparedCertificate | None) -> tuple[bytes, ...]:
    """Return the signers of a prepared certificate. They hold its block's batches."""
    if certificate is None:
        return ()
    return tuple(
        round_state.context.validators.keys[signature.validator] for signature in certificate.signatures
    )


def request_decided_batches(round_state: Round, decision: Decided, own_key: bytes | None) -> HoldBatches:
    """Request a decided block's batches from the signers of its commit certificate."""
    keys = round_state.context.validators.keys
    signers = tuple(keys[seal.validator] for seal in decision.certificate.seals)
    return request_batches(round_state, decision.block, signers, own_key)
