"""Recovery by guardians: a majority, a waiting time, a veto."""

from __future__ import annotations

import msgspec
import pytest

from consilium.applications.recovery import contract
from consilium.applications.recovery.contract import version_2
from consilium.applications.recovery.tests import cases
from consilium.applications.recovery.tests.contract_fixtures import WAIT_MS, registry_with
from consilium.contracts.kernel import settings
from consilium.contracts.people import (
    identity,
    representation,
)
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.support.network_settings import with_veto_period
from tests.unit.contracts import care
from tests.unit.contracts.care import FRESH


@pytest.fixture(params=[contract.CONTRACT, version_2.CONTRACT], ids=["version 1", "version 2"])
def world(request: pytest.FixtureRequest) -> ContractHarness:
    harness = ContractHarness(registry=registry_with(request.param))
    return care.with_guardians(harness.populate(), PAUL, DAN, DORA)


def started(world: ContractHarness) -> ContractHarness:
    world.ok(PAUL, cases.proposing(world))
    world.ok(DAN, cases.approving())
    return world


@pytest.mark.parametrize(("guardians", "needed"), [(1, 1), (2, 2), (3, 2), (4, 3), (8, 5)])
def test_recovery_needs_approval_from_more_than_half_of_the_guardians(guardians: int, needed: int) -> None:
    assert contract.approvals_needed(guardians) == needed


def test_the_new_key_replaces_the_old_one_after_the_waiting_period(world: ContractHarness) -> None:
    started(world)
    ready = world.time_ms + WAIT_MS
    world.time_ms = ready - 2 * w.STEP_MS
    assert world.refused(PAUL, cases.completing()) == "recovery.not_ready"
    world.time_ms = ready - w.STEP_MS
    world.ok(DORA, cases.completing())
    assert world.refused(PETRA, w.granting("old", SOUTH)) == "identity.key_not_authorised"
    world.ok(FRESH, w.granting("new", SOUTH), sender=PETRA.id)
    assert world.refused(PAUL, cases.completing()) == "recovery.unknown"


def test_one_approval_of_three_guardians_cannot_complete_a_recovery(world: ContractHarness) -> None:
    world.ok(PAUL, cases.proposing(world))
    assert world.refused(PAUL, cases.approving()) == "recovery.approved_already"
    world.time_ms += WAIT_MS
    assert world.refused(PAUL, cases.completing()) == "recovery.too_few_approvals"


def test_any_valid_key_of_the_patient_can_veto_a_recovery(world: ContractHarness) -> None:
    second = w.actor("petra's second")
    digest = identity.addition_digest(chain_id=world.chain_id, identity=PETRA.id, key=second.key.public)
    world.ok(PETRA, identity.AddKey(second.key.public, second.key.sign(digest)))
    started(world)
    for who in (NORTH, PAUL, SOUTH):
        assert world.refused(who, cases.vetoing()) == "recovery.unknown"
    world.ok(second, cases.vetoing(), sender=PETRA.id)
    world.time_ms += WAIT_MS
    assert world.refused(PAUL, cases.completing()) == "recovery.unknown"


def test_a_veto_beats_a_completion_in_the_same_block(world: ContractHarness) -> None:
    started(world)
    world.time_ms += WAIT_MS
    completing = world.sign(PAUL, cases.completing())
    world.block([completing, world.sign(PETRA, cases.vetoing())])
    known = identity.IDENTITIES.get(world.state, PETRA.id)
    assert known is not None
    assert known.keys == [PETRA.key.public]


def test_only_guardians_take_part_in_version_1(world: ContractHarness) -> None:
    world.registry = registry_with(contract.CONTRACT)
    for who in (NORTH, SOUTH, PETRA):
        assert world.refused(who, cases.proposing(world)) == "recovery.not_a_guardian"
    world.ok(PETRA, representation.Dismiss(PETRA.id, DORA.id))
    assert world.refused(DORA, cases.proposing(world)) == "recovery.not_a_guardian"
    world.time_ms = care.QUARTER_DAY
    assert world.refused(PAUL, cases.proposing(world)) == "recovery.not_a_guardian"


def test_a_dismissed_guardians_approval_does_not_count(world: ContractHarness) -> None:
    started(world)
    world.ok(PETRA, representation.Dismiss(PETRA.id, DAN.id))
    world.time_ms += WAIT_MS
    assert world.refused(PAUL, cases.completing()) == "recovery.too_few_approvals"


def test_one_guardian_cannot_replace_a_proposal_that_others_approved(world: ContractHarness) -> None:
    started(world)
    ready = world.time_ms + WAIT_MS
    thief = w.actor("thief")
    world.ok(DORA, cases.proposing(world, fresh=thief))
    # Not by proposing again and again, either: hers alone is replaced.
    for number in range(3):
        world.ok(DORA, cases.proposing(world, fresh=w.actor(f"thief {number}")))
    # Nor by the one who proposed it.
    assert world.refused(PAUL, cases.proposing(world, fresh=thief)) == "recovery.pending"
    world.time_ms = ready - w.STEP_MS
    assert world.refused(DORA, cases.completing(fresh=thief)) == "recovery.unknown"
    world.ok(PAUL, cases.completing())


def test_proposing_an_already_proposed_key_counts_as_an_approval(world: ContractHarness) -> None:
    world.ok(PAUL, cases.proposing(world))
    world.ok(DAN, cases.proposing(world))
    (kept,) = contract.open_proposals(world.state, PETRA.id, world.time_ms)
    assert (kept.proposer, kept.approved_by) == (PAUL.id, [PAUL.id, DAN.id])
    assert kept.ready_ms == world.time_ms + WAIT_MS
    assert world.refused(DAN, cases.proposing(world)) == "recovery.approved_already"


def test_a_proposal_that_is_not_approved_lapses(world: ContractHarness) -> None:
    world.ok(PAUL, cases.proposing(world))
    world.time_ms += contract.LIFETIME_MS
    assert world.refused(DAN, cases.approving()) == "recovery.unknown"


def test_recovery_completes_when_the_waiting_period_exceeds_the_proposal_lifetime(
    world: ContractHarness,
) -> None:
    settled = with_veto_period(contract.LIFETIME_MS + 1)
    world.state.values[settings.SETTINGS.key()] = codec.encode(settled)
    started(world)
    world.time_ms += contract.LIFETIME_MS + 1
    world.ok(DORA, cases.completing())


def test_an_approved_proposal_expires_if_it_is_not_completed(world: ContractHarness) -> None:
    started(world)
    world.time_ms += WAIT_MS + contract.LIFETIME_MS
    assert world.refused(PAUL, cases.completing()) == "recovery.unknown"
    assert world.refused(PETRA, cases.vetoing()) == "recovery.unknown"
    world.ok(PAUL, cases.proposing(world))


def test_a_proposal_with_an_invalid_proof_of_possession_is_rejected(world: ContractHarness) -> None:
    body = msgspec.structs.replace(cases.proposing(world), encryption_key=bytes(32))
    assert world.refused(PAUL, body) == "identity.bad_proof"


def test_guardians_cannot_complete_a_recovery_after_the_patient_claims_the_account(
    world: ContractHarness,
) -> None:
    started(world)
    own = w.actor("petra's own")
    world.ok(PETRA, care.taking_over(world, fresh=own))
    world.time_ms += WAIT_MS
    assert world.refused(PAUL, cases.completing()) == "recovery.not_a_guardian"


def test_an_employers_session_key_cannot_act_for_an_employee_who_is_a_guardian() -> None:
    world = ContractHarness().populate()
    shift = w.actor("a session key")
    world.ok(PETRA, care.appointing(DORA))
    world.ok(SOUTH, care.beginning_session(world, shift))
    proposal = cases.proposing(world)
    assert world.refused(shift, proposal, sender=DORA.id) == "identity.session_key"
    world.ok(DORA, proposal)
    world.ok(NORTH, cases.approving())
    world.time_ms += 4 * w.DAY_MS
    again = w.actor("another session key")
    world.ok(SOUTH, care.beginning_session(world, again))
    completion = cases.completing()
    assert world.refused(again, completion, sender=DORA.id) == "identity.session_key"
    world.ok(DORA, completion)
