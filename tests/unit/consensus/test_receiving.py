"""What a round learns, whom it accuses, and what it will vote for."""

from __future__ import annotations

import msgspec
import pytest

from consilium.consensus.evidence import Evidence, VoteKind, embedded_commits, embedded_votes, verify_evidence
from consilium.consensus.io import Effect, Equivocation, Misbehaviour, Now, Report
from consilium.consensus.limits import ReplicaConfig
from consilium.consensus.messages import (
    Decided,
    sign_commit,
    sign_pre_prepare,
    sign_prepare,
    sign_view_change,
)
from consilium.consensus.receiving import (
    compare_quotes,
    evaluate_proposal,
    record_decision,
    record_message,
    report_misbehaviour,
    request_batches,
    request_decided_batches,
    signers_of,
)
from consilium.consensus.round import Phase, Round, open_round
from consilium.ledger.block import Block
from consilium.ledger.errors import InvariantBroken
from tests.unit.consensus.parts import (
    BLOCK,
    CHAIN,
    CONTEXT,
    KEYS,
    OTHER,
    TIME_MS,
    commit_certificate,
    justification,
    prepared,
)

H = CONTEXT.height
NOW = Now(0, TIME_MS)
CONFIG = ReplicaConfig()


def opened() -> Round:
    return open_round(CONTEXT, None, KEYS[1].public, 0, 0)


def accused(effects: list[Effect]) -> list[tuple[bytes, str]]:
    return [
        (effect.fault.validator, effect.fault.reason)
        for effect in effects
        if isinstance(effect, Report) and isinstance(effect.fault, Misbehaviour)
    ]


def test_a_proposal_from_a_non_primary_is_reported_and_not_counted() -> None:
    here = opened()
    effects = record_message(here, sign_pre_prepare(KEYS[2], CHAIN, 0, BLOCK, None), None)
    assert accused(effects) == [(KEYS[2].public, "it proposed when it was not primary")]
    assert here.tallies.prepares.all_votes() == []


def test_each_fault_is_reported_once() -> None:
    here = opened()
    assert report_misbehaviour(here, KEYS[2].public, "a reason")
    assert report_misbehaviour(here, KEYS[2].public, "a reason") == []
    assert report_misbehaviour(here, KEYS[3].public, "a reason")
    record_message(here, sign_prepare(KEYS[2], CHAIN, H, 0, BLOCK.hash), None)
    first = record_message(here, sign_prepare(KEYS[2], CHAIN, H, 0, OTHER.hash), None)
    assert [type(e.fault) for e in first if isinstance(e, Report)] == [Equivocation]
    assert record_message(here, sign_prepare(KEYS[2], CHAIN, H, 0, OTHER.hash), None) == []


def proofs(effects: list[Effect]) -> list[Evidence]:
    """The evidence that was reported; each piece convinces whoever knows nothing but the chain."""
    found = [
        effect.fault.evidence
        for effect in effects
        if isinstance(effect, Report) and isinstance(effect.fault, Equivocation)
    ]
    for evidence in found:
        verify_evidence(evidence, CHAIN)
    return found


def proved(effects: list[Effect]) -> list[tuple[bytes, VoteKind]]:
    return [(one.validator, VoteKind(one.kind)) for one in proofs(effects)]


def test_a_commit_in_a_certificate_that_conflicts_with_a_direct_one_is_reported() -> None:
    here = opened()
    record_message(here, sign_commit(KEYS[0], CHAIN, H, 0, OTHER.hash), None)
    record_message(here, sign_commit(KEYS[2], CHAIN, H, 0, BLOCK.hash), None)
    record_message(here, sign_commit(KEYS[3], CHAIN, H, 1, OTHER.hash), None)
    certificate = commit_certificate(BLOCK, 0, [0, 2, 3])
    # 2 said the same here, and 3 spoke of another view: only 0 contradicts himself.
    found = compare_quotes(here, embedded_votes(Decided(BLOCK, certificate)))
    assert proved(found) == [(KEYS[0].public, VoteKind.COMMIT)]
    assert compare_quotes(here, embedded_commits(certificate)) == [], "each fault is reported once"


def test_an_embedded_prepare_that_conflicts_with_a_direct_one_is_reported() -> None:
    lock = prepared(BLOCK, 0, [0, 2, 3])
    change = sign_view_change(KEYS[3], CHAIN, H, 1, lock)
    again = justification(1, {0: lock, 1: None, 2: None}, lock.certificate)
    for message in (change, sign_pre_prepare(KEYS[1], CHAIN, 1, BLOCK, again)):
        here = opened()
        record_message(here, sign_pre_prepare(KEYS[0], CHAIN, 0, OTHER, None), None)
        assert proved(record_message(here, message, None)) == [(KEYS[0].public, VoteKind.PREPARE)]


def test_a_claim_that_conflicts_with_a_direct_view_change_is_reported() -> None:
    lock = prepared(BLOCK, 0, [0, 2, 3])
    here = opened()
    record_message(here, sign_view_change(KEYS[2], CHAIN, H, 1, lock), None)
    free = justification(1, {0: None, 1: None, 2: None}, None)
    found = record_message(here, sign_pre_prepare(KEYS[1], CHAIN, 1, BLOCK, free), None)
    assert proved(found) == [(KEYS[2].public, VoteKind.VIEW_CHANGE)]


def test_an_embedded_vote_that_matches_the_direct_one_is_not_reported() -> None:
    here = opened()
    lock = prepared(BLOCK, 0, [0, 2, 3])
    for place in (0, 2, 3):
        record_message(here, sign_prepare(KEYS[place], CHAIN, H, 0, BLOCK.hash), None)
        record_message(here, sign_commit(KEYS[place], CHAIN, H, 0, BLOCK.hash), None)
    record_message(here, sign_view_change(KEYS[2], CHAIN, H, 1, lock), None)
    again = justification(1, {0: lock, 1: None, 2: lock}, lock.certificate)
    assert record_message(here, sign_pre_prepare(KEYS[1], CHAIN, 1, BLOCK, again), None) == []
    assert compare_quotes(here, embedded_commits(commit_certificate(BLOCK, 0, [0, 2, 3]))) == []


def test_a_quorum_of_commits_produces_a_commit_certificate() -> None:
    here = opened()
    for key in KEYS[:2]:
        record_message(here, sign_commit(key, CHAIN, H, 1, BLOCK.hash), None)
    assert here.commit_certificate is None
    record_message(here, sign_commit(KEYS[3], CHAIN, H, 1, BLOCK.hash), None)
    assert here.commit_certificate is not None
    assert (here.commit_certificate.view, here.commit_certificate.block_hash) == (1, BLOCK.hash)


def test_a_later_commit_for_another_block_does_not_discard_the_commit_certificate() -> None:
    here = opened()
    for key in KEYS[:3]:
        record_message(here, sign_commit(key, CHAIN, H, 0, BLOCK.hash), None)
    record_message(here, sign_commit(KEYS[3], CHAIN, H, 0, OTHER.hash), None)
    assert here.commit_certificate == commit_certificate(BLOCK, 0, [0, 1, 2])


def test_a_replica_never_records_itself_as_the_last_voter() -> None:
    here = opened()
    record_message(here, sign_prepare(KEYS[1], CHAIN, H, 0, BLOCK.hash), KEYS[1].public)
    assert here.last_voter is None
    record_message(here, sign_prepare(KEYS[2], CHAIN, H, 0, BLOCK.hash), KEYS[1].public)
    assert here.last_voter == KEYS[2].public


def test_a_valid_proposal_is_accepted_with_the_holders_of_its_batches() -> None:
    here = opened()
    assert evaluate_proposal(here, NOW, CONFIG) == (None, [])
    record_message(here, sign_pre_prepare(KEYS[0], CHAIN, 0, BLOCK, None), None)
    proposal, reports = evaluate_proposal(here, NOW, CONFIG)
    assert reports == []
    assert proposal is not None
    assert (proposal.block, proposal.own, proposal.holders) == (BLOCK, False, (KEYS[0].public,))
    here.enter(1, Phase.AWAITING)
    lock = prepared(BLOCK, 0, [0, 2, 3])
    again = justification(1, {0: lock, 1: None, 2: None}, lock.certificate)
    record_message(here, sign_pre_prepare(KEYS[1], CHAIN, 1, BLOCK, again), None)
    proposal, _ = evaluate_proposal(here, NOW, CONFIG)
    assert proposal is not None
    assert proposal.holders == tuple(KEYS[place].public for place in (1, 0, 2, 3))


def test_an_invalid_proposal_is_reported_as_the_primarys_fault() -> None:
    here = opened()
    header = msgspec.structs.replace(BLOCK.header, receipts_root=bytes(32))
    record_message(here, sign_pre_prepare(KEYS[0], CHAIN, 0, Block(header, BLOCK.batches), None), None)
    proposal, reports = evaluate_proposal(here, NOW, CONFIG)
    assert proposal is None
    assert accused(reports) == [(KEYS[0].public, "its proposal contradicts the chain in receipts_root")]


def test_a_certificate_decides_the_height_or_halts_a_diverged_replica() -> None:
    here = opened()
    decided = Decided(BLOCK, commit_certificate(BLOCK, 2, [1, 2, 3]))
    record_decision(here, decided)
    assert (here.phase, here.decided) == (Phase.DECIDING, decided)
    asked = request_decided_batches(here, decided, KEYS[1].public)
    assert asked.peers == (KEYS[2].public, KEYS[3].public)
    header = msgspec.structs.replace(BLOCK.header, history_root=bytes(32))
    wrong = Block(header, BLOCK.batches)
    with pytest.raises(InvariantBroken, match="history_root"):
        record_decision(opened(), Decided(wrong, commit_certificate(wrong, 0, [0, 1, 2])))


def test_batches_are_requested_once_from_each_holder_except_the_replica_itself() -> None:
    here = opened()
    for key in KEYS:
        record_message(here, sign_prepare(key, CHAIN, H, 0, BLOCK.hash), None)
    asked = request_batches(here, BLOCK, (KEYS[3].public, KEYS[3].public), KEYS[1].public)
    assert asked.peers == (KEYS[3].public, KEYS[0].public, KEYS[2].public)
    assert signers_of(here, None) == ()
