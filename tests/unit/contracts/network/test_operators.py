"""An institution that has declared operators votes and changes its keys only with the approval of two of them."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from consilium.appkit import plugins
from consilium.contracts.kernel import key_uses
from consilium.contracts.kernel.operation import Contract, OperationSpec
from consilium.contracts.network import ballot, operator_list, operators
from consilium.contracts.registry import CONTRACTS, SHARED, Registry
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, NORTH, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import care, golden_key_cases, golden_offline_key_cases as offline
from tests.unit.contracts.fuzz_fixtures import templates
from tests.unit.contracts.golden_operator_cases import (
    ANNA,
    BEN,
    CEM,
    PROPOSAL,
    accepted,
    declaring,
    replacing,
    requesting,
    signing,
)
from tests.unit.contracts.network.governance_fixtures import A, B, C, Council, D

NEEDED = "operators.approval_needed"
GRAVE_OPERATIONS = """
    allowance.propose custody.leave documents.adopt federation.end federation.recognise governance.admit
    governance.propose governance.replace_key governance.vote governance.withdraw identity.add_key identity.revoke_key
    keys.propose keys.replace offline_key.propose offline_key.register operators.declare operators.propose
    replication.propose research.propose rules.switch sharing.propose summary.set_key writing.stop
"""


@pytest.fixture
def world() -> ContractHarness:
    harness = ContractHarness()
    harness.ok(NORTH, declaring(harness))
    return harness


def approvals(world, body=PROPOSAL, people=(ANNA, BEN)):
    return [signing(world, person, body) for person in people]


def open_requests(world):
    return operator_list.open_requests(operator_list.declared(world.state, NORTH.id), world.time_ms)


def test_every_vote_and_key_change_needs_the_operators(world):
    for name in GRAVE_OPERATIONS.split():
        assert world.refused(NORTH, templates()[name][0][1]) == NEEDED, name
    proposals = [spec for spec in plugins.registry().operations.values() if spec.result is ballot.VoteCounted]
    assert all(map(operators.needs_approval, proposals))
    world.ok(NORTH, world.enrolment(PETRA, NORTH, "patient"))


def test_an_application_can_mark_its_own_vote():
    class Elect(codec.Wire, frozen=True):
        seat: codec.Uint

    election = Contract("board", (OperationSpec("board.elect", Elect, lambda *_: None, is_vote=True),))
    world = ContractHarness(registry=Registry((*CONTRACTS, election)))
    world.ok(NORTH, declaring(world))
    assert world.refused(NORTH, Elect(1)) == NEEDED
    world.ok(NORTH, *approvals(world, Elect(1)), Elect(1))
    assert world.refused(NORTH, Elect(1)) == NEEDED
    world.ok(SOUTH, Elect(1))


def test_two_operators_approve_exactly_one_operation_hours_apart(world):
    world.ok(NORTH, signing(world, ANNA))
    world.ok(NORTH, signing(world, ANNA))
    assert world.refused(NORTH, PROPOSAL) == NEEDED
    world.time_ms += w.DAY_MS // 2
    world.ok(SOUTH, signing(world, BEN))
    assert world.refused(NORTH, w.proposing("p", ballot.SuspendInstitution(w.WEST.id))) == NEEDED
    world.ok(NORTH, PROPOSAL)
    assert open_requests(world) == []
    assert not any(key.startswith(operator_list.REQUESTED_OPERATIONS.prefix) for key in world.state.values)


def test_an_approval_expires(world):
    world.ok(NORTH, signing(world, ANNA))
    late_statement = signing(world, CEM)
    world.time_ms += w.DAY_MS
    assert world.refused(NORTH, late_statement) == "operators.bad_statement"
    assert world.refused(NORTH, signing(world, BEN), PROPOSAL) == NEEDED


def test_a_statement_cannot_be_replayed_altered_or_moved(world):
    statement = signing(world, ANNA)
    world.ok(SOUTH, declaring(world, SOUTH))
    for altered_statement in (
        replace(statement, institution=SOUTH.id),
        replace(statement, approve=False),
        replace(statement, key=BEN.key.public),
        replace(statement, expires_ms=statement.expires_ms + 1),
        replace(statement, operation=requesting(world, w.voting("p")).operation),
    ):
        assert world.refused(NORTH, altered_statement) == "operators.bad_statement"
    world.ok(NORTH, statement)
    world.ok(NORTH, signing(world, ANNA, approve=False))
    assert open_requests(world) == []
    assert world.refused(NORTH, statement) == "operators.bad_statement"
    for new_list in (operators.DeclareOperators([]), declaring(world)):
        world.ok(NORTH, *(approvals(world, new_list) if not new_list.operators else ()), new_list)
    assert world.refused(NORTH, statement) == "operators.bad_statement"


def test_one_operator_cannot_remove_the_approval_of_another(world):
    world.ok(NORTH, signing(world, ANNA))
    world.ok(NORTH, signing(world, CEM, approve=False))
    world.ok(NORTH, signing(world, BEN), PROPOSAL)


def test_no_key_that_a_gateway_may_hold_becomes_an_operator():
    world, session_key = ContractHarness().populate(), w.actor("a session key")
    world.ok(SOUTH, care.beginning_session(world, session_key))

    def refusal(new_operators):
        return world.refused(SOUTH, operators.DeclareOperators(new_operators))

    for holder in (session_key, PETRA, DAN, SOUTH):
        assert refusal(accepted(world, SOUTH, ANNA, holder)) == "operators.key_in_use"
    assert refusal(accepted(world, SOUTH, ANNA, ANNA)) == "operators.bad_list"
    assert refusal(accepted(world, SOUTH, ANNA)) == "operators.bad_list"
    assert refusal(accepted(world, NORTH, ANNA, BEN)) == "identity.bad_proof"
    assert (
        refusal([ballot.OperatorKey(person.key.public, None) for person in (ANNA, BEN)])
        == "identity.bad_proof"
    )
    assert world.refused(PETRA, declaring(world, PETRA)) == "identity.not_an_institution"
    world.ok(SOUTH, declaring(world, SOUTH))
    assert world.refused(SOUTH, signing(world, session_key, institution=SOUTH)) == "operators.not_an_operator"


def test_two_operators_replace_a_lost_key_and_its_approvals_end(world):
    world.ok(NORTH, signing(world, ANNA))
    new_list = operators.DeclareOperators(
        [ballot.OperatorKey(person.key.public, None) for person in (BEN, CEM)]
    )
    world.ok(NORTH, *approvals(world, new_list, (BEN, CEM)), new_list)
    assert world.refused(NORTH, signing(world, BEN), PROPOSAL) == NEEDED
    assert world.refused(NORTH, signing(world, ANNA)) == "operators.not_an_operator"


def test_the_members_replace_the_operators_of_an_institution_that_has_lost_its_keys():
    world = ContractHarness()
    world.ok(SOUTH, operators.DeclareOperators(accepted(world, SOUTH, ANNA, BEN)))
    world.ok(NORTH, replacing(world))
    new_list = operator_list.declared(world.state, SOUTH.id)
    assert [operator.key for operator in new_list.operators] == [BEN.key.public, CEM.key.public]


def test_neither_a_thief_nor_one_operator_can_displace_an_approved_request(world):
    world.ok(NORTH, signing(world, ANNA))
    votes = [w.voting(str(number)) for number in range(operator_list.UNAPPROVED_REQUESTS_MAX + 2)]
    world.ok(NORTH, *(requesting(world, vote) for vote in votes))
    assert len(open_requests(world)) == operator_list.UNAPPROVED_REQUESTS_MAX + 1
    for vote in votes[: operator_list.APPROVALS_PER_OPERATOR_MAX]:
        world.ok(NORTH, signing(world, CEM, vote))
    assert world.refused(NORTH, signing(world, CEM, votes[-1])) == "operators.too_many"
    world.ok(NORTH, signing(world, BEN), PROPOSAL)


def test_a_request_must_be_a_valid_vote_or_key_change(world):
    assert world.refused(NORTH, requesting(world, w.revoking("c"))) == "operators.not_needed"
    free_text = operator_list.RequestedOperation("governance.vote", b"Ada has diabetes")
    assert world.refused(NORTH, operators.RequestApproval(free_text)) == "codec.malformed"


def test_an_offline_statement_needs_the_operators_whoever_sends_it(world):
    registration = offline.registering(world)
    world.ok(NORTH, *approvals(world, registration), registration)
    revocation = offline.statement(world, revoke=[offline.online(key_uses.VOTING)])
    assert world.refused(SOUTH, revocation) == NEEDED
    forgery = offline.statement(world, signer=offline.NEW_OFFLINE)
    assert world.refused(SOUTH, requesting(world, forgery)) == "offline_key.bad_signature"
    world.ok(SOUTH, requesting(world, revocation))
    assert len(open_requests(world)) == 1
    world.ok(SOUTH, *approvals(world, revocation), revocation)


def adopt_offline_key(world):
    registration = offline.registering(world)
    world.ok(NORTH, *approvals(world, registration), registration)


def test_a_thief_cannot_displace_the_request_to_revoke_his_key(world):
    adopt_offline_key(world)
    thief = offline.online(key_uses.VOTING)
    revocation = offline.statement(world, revoke=[thief])
    world.ok(SOUTH, requesting(world, revocation))
    votes = [w.voting(str(number)) for number in range(2 * operator_list.UNAPPROVED_REQUESTS_MAX)]
    world.ok(thief, *(requesting(world, vote) for vote in votes))
    requests = open_requests(world)
    assert requests[0].request == operators.request_id(world.operation(revocation))
    assert len(requests) == operator_list.UNAPPROVED_REQUESTS_MAX + 1


def test_the_offline_keys_requests_are_bounded_and_expire(world):
    adopt_offline_key(world)
    statements = [
        offline.statement(world, lifetime_ms=w.DAY_MS + number)
        for number in range(operator_list.UNAPPROVED_REQUESTS_MAX + 1)
    ]
    world.ok(SOUTH, *(requesting(world, statement) for statement in statements))
    assert len(open_requests(world)) == operator_list.UNAPPROVED_REQUESTS_MAX
    world.time_ms += 2 * w.DAY_MS
    assert world.refused(SOUTH, requesting(world, statements[0])) == "offline_key.bad_change"


def test_only_the_key_for_voting_shows_the_operators_a_vote(world):
    adopt_offline_key(world)
    for use in set(key_uses.USES) - {key_uses.VOTING}:
        assert world.refused(offline.online(use), requesting(world)) == "identity.wrong_key_use"
    world.ok(offline.online(key_uses.VOTING), requesting(world))


def restoration_before_the_deciding_vote():
    council = Council()
    council.ok(B, golden_key_cases.proposing(golden_key_cases.restoring(council, A)))
    council.ok(C, w.voting("keys"))
    return council


def test_a_restoration_removes_a_thiefs_operators():
    council, vote = restoration_before_the_deciding_vote(), w.voting("keys")
    council.ok(A, declaring(council, A))
    statements = [signing(council, person, vote, institution=A) for person in (ANNA, BEN)]
    assert council.refused(A, *statements, vote) == "governance.own_restoration"
    council.ok(D, vote)
    assert operator_list.declared(council.state, A.id) is None
    council.ok(golden_key_cases.NEW, w.proposing("p", ballot.SuspendInstitution(D.id)), sender=A.id)


def test_a_thief_cannot_declare_operators_after_casting_the_deciding_vote():
    council = restoration_before_the_deciding_vote()
    assert council.refused(A, w.voting("keys"), declaring(council, A)) == "identity.session_key"


def test_a_stolen_key_for_voting_cannot_name_the_first_operators():
    world = ContractHarness()
    world.ok(SOUTH, offline.registering(world, SOUTH))
    assert (
        world.refused(offline.online(key_uses.VOTING, SOUTH), declaring(world, SOUTH))
        == "operators.vote_needed"
    )
    world.ok(NORTH, replacing(world))
    assert operator_list.declared(world.state, SOUTH.id) is not None


def test_earlier_protocol_versions_ignore_the_operators(world):
    world.registry = Registry(SHARED[6])
    world.ok(NORTH, PROPOSAL)
