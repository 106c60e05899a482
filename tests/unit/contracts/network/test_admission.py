"""One vote admits an institution and makes its node a candidate, from version 4 of the shared rules on."""

from __future__ import annotations

from consilium.contracts.network import ballot
from consilium.contracts.people import identity
from consilium.testkit import contracts as w
from tests.unit.contracts.network.governance_fixtures import NEW_NODE, A, B, C, Council

NEWCOMER = w.actor("a newcomer")


def test_one_vote_admits_an_institution_and_its_validator() -> None:
    council = Council()
    council.ok(A, w.admitting(council, NEWCOMER, NEW_NODE))
    council.ok(B, w.voting("admit"))
    assert identity.IDENTITIES.get(council.state, NEWCOMER.id) is None
    assert council.counted(council.ok(C, w.voting("admit"))).outcome == "accepted"
    assert council.kinds() == ["identity.enrolled", "governance.candidate", "governance.voted"]
    (candidate,) = ballot.candidates(council.state)
    assert (candidate.key, candidate.institution) == (NEW_NODE.key.public, NEWCOMER.id)


def test_admitting_a_member_without_a_validator_creates_no_candidate() -> None:
    council = Council()
    council.ok(A, w.admitting(council, NEWCOMER, None))
    for voter in (B, C):
        council.ok(voter, w.voting("admit"))
    assert identity.IDENTITIES.get(council.state, NEWCOMER.id) is not None
    assert ballot.candidates(council.state) == []


def test_an_invalid_admission_is_rejected_when_it_is_proposed() -> None:
    council = Council()
    assert council.refused(A, w.admitting(council, A, NEW_NODE)) != "ok"
    assert (
        council.refused(A, w.admitting(council, NEWCOMER, council.node(B))) == "governance.already_validator"
    )
