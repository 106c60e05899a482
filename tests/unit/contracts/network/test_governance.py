"""Governance: who validates is decided by those who do, and nothing that would lock the network is accepted."""

from __future__ import annotations

from typing import Any

import msgspec
import pytest
from hypothesis import given, settings, strategies as st

from consilium.consensus.evidence import Evidence
from consilium.contracts import descriptions
from consilium.contracts.network import (
    ballot,
    governance,
)
from consilium.contracts.network.ballot import (
    AddValidator,
    AdmitInstitution,
    ReinstateInstitution,
    RemoveValidator,
    ReportEvidence,
    Returned,
    SuspendInstitution,
)
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.ledger.execution import ReceiptLeaf
from consilium.ledger.validators import ValidatorSet
from consilium.testkit import contracts as w
from consilium.testkit.contracts import Actor
from tests.unit.contracts.network.governance_fixtures import (
    FOUNDERS,
    NEW_NODE,
    SMALL_ORDER_KEYS,
    A,
    B,
    C,
    Council,
    D,
    keys_of,
)

# --- voting ---------------------------------------------------------------------------------------------------------


def test_a_proposal_is_accepted_exactly_when_it_reaches_a_quorum() -> None:
    council = Council()
    change = AddValidator(NEW_NODE.key.public, A.id)
    first = council.counted(council.ok(A, w.proposing("p", change)))
    assert (first.approving, first.needed, first.outcome) == (1, 3, "open")
    assert council.counted(council.ok(B, w.voting("p"))).outcome == "open"
    last = council.counted(council.ok(C, w.voting("p")))
    assert (last.approving, last.outcome) == (3, "accepted")
    assert council.kinds() == ["governance.candidate", "governance.voted"]
    assert council.refused(D, w.voting("p")) == "governance.proposal_closed"
    kept = ballot.PROPOSALS.get(council.state, w.some("proposal/p"))
    assert kept is not None
    assert kept.outcome == "accepted"
    assert kept.approvals == [A.id, B.id, C.id]


def test_one_institution_votes_once_and_its_last_vote_counts() -> None:
    council = Council()
    council.ok(A, w.proposing("p", SuspendInstitution(D.id)))
    for _ in range(3):
        assert council.counted(council.ok(A, w.voting("p"))).approving == 1
    assert council.counted(council.ok(B, w.voting("p"))).approving == 2
    assert council.counted(council.ok(B, w.voting("p", approve=False))).approving == 1
    assert council.counted(council.ok(B, w.voting("p"))).approving == 2


def test_a_proposal_is_rejected_once_it_cannot_reach_a_quorum() -> None:
    council = Council()
    council.ok(A, w.proposing("p", SuspendInstitution(D.id)))
    assert council.counted(council.ok(D, w.voting("p", approve=False))).outcome == "open"
    assert council.counted(council.ok(C, w.voting("p", approve=False))).outcome == "rejected"
    assert council.refused(B, w.voting("p")) == "governance.proposal_closed"


def test_an_institutions_voting_weight_is_its_number_of_validators() -> None:
    council = Council((3, 1, 0, 0))
    assert council.decide("p", SuspendInstitution(D.id), A).outcome == "accepted"
    council = Council((1, 3, 0, 0))
    assert council.decide("p", SuspendInstitution(D.id), A, B).approving == 4


def test_only_institutions_that_run_a_validator_can_vote() -> None:
    council = Council((2, 1, 1, 0))
    assert council.refused(D, w.proposing("p", SuspendInstitution(A.id))) == "governance.no_validator"
    council.ok(A, w.proposing("p", SuspendInstitution(D.id)))
    assert council.refused(D, w.voting("p")) == "governance.no_validator"
    assert council.refused(B, w.voting("unknown")) == "governance.proposal_unknown"
    assert council.refused(B, w.proposing("p", SuspendInstitution(C.id))) == "governance.proposal_taken"


def test_a_departed_institutions_earlier_votes_no_longer_count() -> None:
    council = Council((2, 2, 1, 2))
    council.ok(C, w.proposing("p", SuspendInstitution(D.id)))
    council.decide("remove", RemoveValidator(council.node(C).key.public), A, B, D)
    counted = council.counted(council.ok(A, w.voting("p")))
    assert (counted.approving, counted.needed) == (2, council.validators.quorum)
    kept = ballot.PROPOSALS.get(council.state, w.some("proposal/p"))
    assert kept is not None
    assert kept.approvals == [A.id]


def test_open_proposals_are_limited_in_number_and_expire() -> None:
    council = Council()
    for label in ("p", "q"):
        council.ok(A, w.proposing(label, SuspendInstitution(D.id)))
    assert council.refused(A, w.proposing("r", SuspendInstitution(C.id))) == "governance.too_many_proposals"
    council.ok(B, w.proposing("of b", SuspendInstitution(C.id)))
    council.time_ms += ballot.PROPOSAL_LIFETIME_MS
    assert council.refused(B, w.voting("p")) == "governance.proposal_closed"
    for label in ("r", "s"):
        council.ok(A, w.proposing(label, SuspendInstitution(C.id)))
    # What is decided makes room as well.
    council.ok(B, w.voting("r"))
    council.ok(D, w.voting("r"))
    council.ok(A, w.proposing("t", ReinstateInstitution(C.id)))


def test_the_deciding_vote_fails_if_the_change_has_become_invalid() -> None:
    council = Council()
    change = AddValidator(NEW_NODE.key.public, A.id)
    council.ok(A, w.proposing("p", change))
    council.ok(A, w.proposing("q", change))
    for voter in (B, C):
        council.ok(voter, w.voting("p"))
    council.ok(B, w.voting("q"))
    assert council.refused(C, w.voting("q")) == "governance.already_validator"


# --- validators -----------------------------------------------------------------------------------------------------


def test_a_candidate_becomes_a_validator_only_after_reporting_ready() -> None:
    council = Council()
    before = keys_of(council)
    assert council.refused(D, w.ready(council, NEW_NODE, D, 0)) == "governance.not_candidate"
    council.decide("p", AddValidator(NEW_NODE.key.public, D.id), A, B, C)
    assert keys_of(council) == before
    assert [one.key for one in ballot.candidates(council.state)] == [NEW_NODE.key.public]
    leaf = council.ok(D, w.ready(council, NEW_NODE, D, council.height))
    assert keys_of(council) == before | {NEW_NODE.key.public}
    changed = codec.decode(leaf.results[0], ballot.ValidatorChanged, 256)
    assert (changed.joined, changed.height) == (True, council.height + 2)
    assert ballot.candidates(council.state) == []
    assert council.refused(D, w.ready(council, NEW_NODE, D, council.height)) == "governance.not_candidate"
    stored = ballot.VALIDATORS.get(council.state)
    assert stored is not None
    assert ValidatorSet(stored.validators) == council.validators


@pytest.mark.parametrize(
    ("age", "code"),
    [(0, "ok"), (ballot.READY_HEIGHTS - 1, "ok"), (ballot.READY_HEIGHTS, "governance.not_recent")],
)
def test_a_ready_report_must_sign_a_recent_block(age: int, code: str) -> None:
    council = Council()
    council.decide("p", AddValidator(NEW_NODE.key.public, D.id), A, B, C)
    council.height += 1_000
    said = w.ready(council, NEW_NODE, D, council.height - age)
    assert council.leaf(D, said).code == code


def test_a_ready_report_is_bound_to_its_chain_key_and_institution() -> None:
    council = Council()
    council.decide("p", AddValidator(NEW_NODE.key.public, D.id), A, B, C)
    said = w.ready(council, NEW_NODE, D, council.height)
    assert council.refused(C, said) == "governance.not_candidate"
    future = w.ready(council, NEW_NODE, D, council.height + 5)
    assert council.refused(D, future) == "governance.not_recent"
    other = msgspec.structs.replace(said, block_hash=bytes(32))
    assert council.refused(D, other) == "governance.other_block"
    for_c = w.ready(council, NEW_NODE, C, council.height)
    assert council.refused(D, for_c) == "governance.bad_signature"


def test_a_validator_candidate_expires() -> None:
    council = Council()
    council.decide("p", AddValidator(NEW_NODE.key.public, D.id), A, B, C)
    council.time_ms += ballot.CANDIDATE_LIFETIME_MS
    assert council.refused(D, w.ready(council, NEW_NODE, D, council.height)) == "governance.not_candidate"
    council.decide("q", AddValidator(NEW_NODE.key.public, D.id), A, B, C)
    council.ok(D, w.ready(council, NEW_NODE, D, council.height))


@pytest.mark.parametrize("key", SMALL_ORDER_KEYS)
def test_a_small_order_validator_key_is_rejected(key: bytes) -> None:
    assert Council().refused(A, w.proposing("p", AddValidator(key, A.id))) == "governance.bad_key"


def test_a_new_validator_needs_an_unused_key_and_a_known_institution() -> None:
    council = Council()
    assert council.refused(A, w.proposing("p", AddValidator(NEW_NODE.key.public, bytes(16)))) == (
        "identity.unknown"
    )
    taken = council.node(B).key.public
    assert council.refused(A, w.proposing("p", AddValidator(taken, A.id))) == "governance.already_validator"
    council.ok(w.NORTH, council.enrolment(w.PETRA, w.NORTH, "patient"))
    assert council.refused(A, w.proposing("p", AddValidator(NEW_NODE.key.public, w.PETRA.id))) == (
        "identity.not_an_institution"
    )


def test_the_number_of_candidates_is_limited() -> None:
    council = Council((4, 0, 0, 0))
    for number in range(ballot.CANDIDATES_MAX):
        council.ok(A, w.proposing(f"p{number}", AddValidator(w.actor(f"c{number}").key.public, A.id)))
    assert council.refused(A, w.proposing("p", AddValidator(NEW_NODE.key.public, A.id))) == "governance.full"
    council.ok(A, w.proposing("drop", RemoveValidator(w.actor("c3").key.public)))
    council.ok(A, w.proposing("p", AddValidator(NEW_NODE.key.public, A.id)))
    assert len(ballot.candidates(council.state)) == ballot.CANDIDATES_MAX


def test_a_removed_validator_can_be_added_again() -> None:
    council = Council()
    gone = council.node(D)
    council.decide("p", RemoveValidator(gone.key.public), A, B, C)
    assert gone.key.public not in council.validators
    assert council.validators.n == 3
    retired = ballot.RETIRED.get(council.state, gone.key.public)
    assert retired == ballot.Retired(D.id, council.height + 2)
    assert council.refused(A, w.proposing("q", RemoveValidator(gone.key.public))) == (
        "governance.not_validator"
    )
    assert council.refused(D, w.voting("q")) == "governance.no_validator"
    council.decide("r", AddValidator(gone.key.public, D.id), A, B)
    council.ok(D, w.ready(council, gone, D, council.height))
    assert council.validators.n == 4
    assert ballot.RETIRED.get(council.state, gone.key.public) is None


def test_the_last_validator_cannot_be_removed() -> None:
    council = Council((1, 1, 0, 0))
    council.decide("p", RemoveValidator(council.node(B).key.public), A, B)
    assert council.validators.n == 1
    assert council.refused(A, w.proposing("q", RemoveValidator(council.node(A).key.public))) == (
        "governance.last_validator"
    )


def test_two_validator_set_changes_in_one_block_both_take_effect() -> None:
    council = Council((7, 0, 0, 0))
    removals = [
        council.sign(A, w.proposing(f"p{place}", RemoveValidator(council.node(A, place).key.public)))
        for place in range(3)
    ]
    outcome = council.block(removals)
    assert [codec.decode(leaf, ReceiptLeaf, 1 << 16).code for leaf in outcome.leaves] == ["ok"] * 3
    assert outcome.next_validators.n == 4


# --- institutions ---------------------------------------------------------------------------------------------------


def test_a_suspended_institution_may_not_act_until_it_is_reinstated() -> None:
    council = Council()
    council.decide("p", SuspendInstitution(D.id), A, B, C)
    assert council.refused(D, w.proposing("q", SuspendInstitution(A.id))) == "identity.suspended"
    assert council.refused(A, w.proposing("q", SuspendInstitution(D.id))) == "identity.status_unchanged"
    assert council.refused(A, w.proposing("q", ReinstateInstitution(C.id))) == "identity.status_unchanged"
    council.decide("q", ReinstateInstitution(D.id), A, B, C)
    council.ok(D, w.proposing("r", SuspendInstitution(A.id)))


def test_a_change_that_leaves_active_institutions_without_a_quorum_is_rejected() -> None:
    council = Council()
    council.decide("p", SuspendInstitution(D.id), A, B, C)
    assert council.refused(A, w.proposing("q", SuspendInstitution(C.id))) == "governance.would_lock"
    # Three validators, of which one is suspended: a quorum of two stands.
    council.decide("r", RemoveValidator(council.node(C).key.public), A, B, C)
    assert council.validators.n == 3
    assert council.refused(A, w.proposing("s", RemoveValidator(council.node(B).key.public))) == (
        "governance.would_lock"
    )


def test_an_institution_is_admitted_and_runs_a_validator() -> None:
    council = Council()
    newcomer = w.actor("newcomer")
    change = w.admission(council, newcomer)
    council.decide("p", change, A, B, C)
    assert identity.require(council.state, newcomer.id).roles == ["author"]
    council.decide("q", AddValidator(NEW_NODE.key.public, newcomer.id), A, B, C)
    council.ok(newcomer, w.ready(council, NEW_NODE, newcomer, council.height))
    council.ok(newcomer, w.proposing("r", SuspendInstitution(A.id)))


@pytest.mark.parametrize(
    ("change", "code"),
    [
        ({"author_point": bytes(32)}, "identity.bad_proof"),
        ({"proof": bytes(64)}, "identity.bad_proof"),
        ({"key": SMALL_ORDER_KEYS[1]}, "identity.bad_proof"),
        ({"roles": ["author", "custodian"]}, "identity.bad_proof"),
    ],
)
def test_an_admission_with_tampered_fields_is_rejected(change: dict[str, Any], code: str) -> None:
    council = Council()
    forged = msgspec.structs.replace(w.admission(council, w.actor("newcomer")), **change)
    assert council.refused(A, w.proposing("p", forged)) == code


def test_an_institution_cannot_be_admitted_twice() -> None:
    council = Council()
    change: AdmitInstitution = w.admission(council, A)
    assert council.refused(B, w.proposing("p", change)) == "identity.key_taken"


# --- evidence -------------------------------------------------------------------------------------------------------


def evidence(council: Council, of: Actor = D, height: int = 1, view: int = 0) -> Evidence:
    return w.evidence(council, council.node(of), height, view)


def test_the_same_evidence_is_accepted_only_once() -> None:
    council = Council()
    council.ok(w.NORTH, ReportEvidence(evidence(council)))
    assert council.kinds() == ["governance.evidence"]
    assert council.events[0].subjects == [D.id, w.NORTH.id]
    for again in (evidence(council), evidence(council, view=3)):
        assert council.refused(A, ReportEvidence(again)) == "governance.evidence_known"
    council.ok(A, ReportEvidence(evidence(council, height=2)))
    place = (council.node(D).key.public, (2).to_bytes(8, "big"), b"\x01")
    kept = ballot.PROVED_FAULTS.get(council.state, *place)
    assert kept == ballot.ProvedFault(evidence(council, height=2), A.id, council.height)


def test_two_evidence_reports_in_one_block_do_not_halt_the_chain() -> None:
    council = Council()
    outcome = council.block([council.sign(who, ReportEvidence(evidence(council))) for who in (A, B)])
    codes = [codec.decode(leaf, ReceiptLeaf, 1 << 16).code for leaf in outcome.leaves]
    assert codes == ["ok", "governance.evidence_known"]


def test_invalid_evidence_is_rejected() -> None:
    council = Council()
    true = evidence(council)
    for forged in (
        msgspec.structs.replace(true, second_signature=true.first_signature),
        msgspec.structs.replace(true, first=true.second, second=true.first),
        msgspec.structs.replace(true, view=1),
        msgspec.structs.replace(true, kind=0),
    ):
        assert council.refused(A, ReportEvidence(forged)) == "evidence.invalid"
    other = msgspec.structs.replace(true, validator=NEW_NODE.key.public)
    assert council.refused(A, ReportEvidence(other)) == "governance.not_validator"


def test_evidence_outside_the_accepted_height_range_is_rejected() -> None:
    council = Council()
    council.height = ballot.EVIDENCE_HEIGHTS_MAX + 10
    assert council.refused(A, ReportEvidence(evidence(council, height=5))) == "governance.evidence_expired"
    late = evidence(council, height=council.height + 2)
    assert council.refused(A, ReportEvidence(late)) == "governance.evidence_expired"
    council.ok(A, ReportEvidence(evidence(council, height=council.height)))


def test_the_number_of_recorded_equivocations_per_validator_is_limited() -> None:
    council = Council()
    council.height = 100
    for height in range(ballot.FAULTS_MAX):
        council.ok(A, ReportEvidence(evidence(council, height=height)))
    assert council.refused(A, ReportEvidence(evidence(council, height=50))) == "governance.evidence_known"
    council.ok(A, ReportEvidence(evidence(council, of=C, height=50)))


def test_a_proved_fault_lowers_the_votes_needed_for_removal() -> None:
    council = Council()
    gone = council.node(D).key.public
    council.ok(A, w.proposing("p", RemoveValidator(gone)))
    assert council.counted(council.ok(B, w.voting("p"))).needed == 3
    council.ok(A, ReportEvidence(evidence(council)))
    counted = council.counted(council.ok(B, w.voting("p")))
    assert (counted.needed, counted.outcome) == (2, "accepted")
    assert gone not in council.validators
    assert council.refused(A, w.proposing("q", AddValidator(gone, D.id))) == "governance.key_at_fault"


def test_an_expired_fault_does_not_lower_the_votes_needed_for_removal() -> None:
    council = Council()
    gone = council.node(D).key.public
    council.ok(A, ReportEvidence(evidence(council)))
    council.height = ballot.EVIDENCE_HEIGHTS_MAX
    assert council.counted(council.ok(A, w.proposing("p", RemoveValidator(gone)))).needed == 2
    council.height += 10
    assert council.counted(council.ok(A, w.voting("p"))).needed == 3


def test_an_institution_can_report_its_validators_lost_vote_log() -> None:
    council = Council()
    said = Returned(council.node(D).key.public)
    assert council.refused(C, said) == "governance.not_validator"
    council.ok(D, said)
    assert council.refused(D, said) == "governance.returned_already"
    council.height += ballot.RETURN_HEIGHTS
    council.ok(D, said)


# --- whatever happens -----------------------------------------------------------------------------------------------

STEPS = st.lists(
    st.tuples(
        st.integers(0, 3), st.sampled_from(["add", "remove", "suspend", "reinstate"]), st.integers(0, 7)
    ),
    max_size=12,
)


@settings(max_examples=40, deadline=None)
@given(STEPS)
def test_active_institutions_keep_a_quorum_after_any_sequence_of_votes(
    steps: list[tuple[int, str, int]],
) -> None:
    council = Council()
    nodes = [council.node(one) for one in FOUNDERS] + [w.actor(f"spare {n}") for n in range(4)]
    for number, (who, what, whom) in enumerate(steps):
        changes: dict[str, ballot.Change] = {
            "add": AddValidator(nodes[whom].key.public, FOUNDERS[whom % 4].id),
            "remove": RemoveValidator(nodes[whom].key.public),
            "suspend": SuspendInstitution(FOUNDERS[whom % 4].id),
            "reinstate": ReinstateInstitution(FOUNDERS[whom % 4].id),
        }
        council.leaf(FOUNDERS[who], w.proposing(str(number), changes[what]))
        for voter in FOUNDERS:
            council.leaf(voter, w.voting(str(number)))
        council.leaf(FOUNDERS[whom % 4], w.ready(council, nodes[whom], FOUNDERS[whom % 4], council.height))
        standing = [
            one
            for one in council.validators.validators
            if identity.standing(council.state, one.institution) is None
        ]
        assert len(standing) >= council.validators.quorum
        assert governance.next_validators(council.state, council.validators) is council.validators


def test_a_proposal_is_described_in_readable_text() -> None:
    council = Council()
    body = w.proposing("p", AddValidator(NEW_NODE.key.public, A.id))
    lines = descriptions.describe_operation(council.operation(body), {A.id: "Alpha"})
    assert lines[2:] == [
        "  change: AddValidator",
        f"    key: {NEW_NODE.key.public.hex()}",
        "    institution: Alpha",
    ]
