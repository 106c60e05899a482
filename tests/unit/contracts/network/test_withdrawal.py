"""Who proposed a change takes it back while it is open, from version 4 of the shared rules on."""

from __future__ import annotations

import pytest

from consilium.contracts.network import ballot
from consilium.contracts.network.ballot import PROPOSALS_OPEN_MAX, SuspendInstitution
from consilium.contracts.registry import SHARED
from consilium.testkit import contracts as w
from tests.unit.contracts.network.governance_fixtures import A, B, C, Council, D


@pytest.fixture
def council() -> Council:
    found = Council()
    found.ok(A, w.proposing("p", SuspendInstitution(D.id)))
    return found


def test_a_withdrawn_proposal_accepts_no_more_votes(council: Council) -> None:
    council.ok(B, w.voting("p"))
    council.ok(A, w.withdrawing("p"))
    assert council.kinds() == ["governance.withdrawn"]
    kept = ballot.PROPOSALS.get(council.state, w.some("proposal/p"))
    assert kept is not None
    assert (kept.outcome, kept.approvals) == ("withdrawn", [A.id, B.id])
    assert council.refused(C, w.voting("p")) == "governance.proposal_closed"
    assert council.refused(A, w.withdrawing("p")) == "governance.proposal_closed"


def test_a_withdrawn_proposal_no_longer_counts_against_the_open_limit(council: Council) -> None:
    for number in range(1, PROPOSALS_OPEN_MAX):
        council.ok(A, w.proposing(f"p{number}", SuspendInstitution(D.id)))
    more = w.proposing("more", SuspendInstitution(C.id))
    assert council.refused(A, more) == "governance.too_many_proposals"
    council.ok(A, w.withdrawing("p"))
    council.ok(A, more)


def test_only_the_proposer_can_withdraw_a_proposal(council: Council) -> None:
    council.ok(B, w.voting("p"))
    assert council.refused(B, w.withdrawing("p")) == "governance.not_proposer"


def test_an_expired_proposal_cannot_be_withdrawn(council: Council) -> None:
    council.time_ms += ballot.PROPOSAL_LIFETIME_MS
    assert council.refused(A, w.withdrawing("p")) == "governance.proposal_closed"


def test_withdrawal_is_unavailable_in_earlier_protocol_versions() -> None:
    having = [
        version
        for version, contracts in SHARED.items()
        if any(one.name == "governance.withdraw" for contract in contracts for one in contract.operations)
    ]
    assert min(having) == 4
