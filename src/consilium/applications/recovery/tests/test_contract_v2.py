"""Version 2: institutions vouch for a patient, and no institution can replace a key alone."""

import msgspec
import pytest

from consilium.applications.recovery import contract
from consilium.applications.recovery.contract import version_2
from consilium.applications.recovery.tests import cases
from consilium.applications.recovery.tests.contract_fixtures import WAIT_MS, registry_with
from consilium.contracts.people import identity, representation
from consilium.contracts.records import records
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.care import FRESH

EAST = w.actor("east")


@pytest.fixture
def world():
    """Petra's hospital is North, and South is her second custodian. East enrols patients, but none of hers."""
    world = ContractHarness().populate()
    w.settle(world, EAST)
    change(world, EAST, roles=["manager"])
    return world


def change(world, who, **fields):
    known = msgspec.structs.replace(identity.IDENTITIES.get(world.state, who.id), **fields)
    world.state.values[identity.IDENTITIES.key(who.id)] = identity.IDENTITIES.encode(known)


def keys_of(world):
    return identity.IDENTITIES.get(world.state, PETRA.id).keys


@pytest.mark.parametrize("second", [SOUTH, EAST], ids=["custodian", "other hospital"])
def test_two_institutions_replace_the_key_after_the_waiting_period(world, second):
    world.ok(NORTH, cases.proposing(world))
    assert world.events[0].subjects == [PETRA.id, version_2.request_id(FRESH.key.public)]
    world.time_ms += WAIT_MS
    assert world.refused(NORTH, cases.approving()) == "recovery.approved_already"
    assert world.refused(NORTH, cases.completing()) == "recovery.too_few_approvals"
    world.ok(second, cases.approving())
    world.time_ms += WAIT_MS - 2 * w.STEP_MS
    assert world.refused(NORTH, cases.completing()) == "recovery.not_ready"
    world.ok(NORTH, cases.completing())
    assert keys_of(world) == [FRESH.key.public]


def test_the_patient_can_veto_a_recovery_that_two_institutions_approved(world):
    world.ok(NORTH, cases.proposing(world))
    world.ok(SOUTH, cases.approving())
    world.time_ms += WAIT_MS
    world.block([world.sign(NORTH, cases.completing()), world.sign(PETRA, cases.vetoing())])
    assert keys_of(world) == [PETRA.key.public]


def test_only_an_institution_that_is_responsible_for_the_patient_starts_a_recovery(world):
    for who in (EAST, WEST, DAN, PAUL):
        assert world.refused(who, cases.proposing(world)) == "recovery.not_a_guardian"
    world.ok(SOUTH, cases.proposing(world))
    for who in (WEST, DAN, PAUL):
        assert world.refused(who, cases.approving()) == "recovery.not_a_guardian"


@pytest.mark.parametrize(
    "guardians", [(SOUTH,), (DORA,), (SOUTH, DORA)], ids=["hospital", "employee", "both"]
)
def test_guardians_whom_one_institution_controls_need_a_second_party(world, guardians):
    care.with_guardians(world, *guardians)
    for one in guardians:
        world.ok(one, cases.proposing(world))
    world.time_ms += WAIT_MS
    assert world.refused(guardians[0], cases.completing()) == "recovery.too_few_approvals"
    world.ok(NORTH, cases.approving())
    world.time_ms += WAIT_MS
    world.ok(guardians[0], cases.completing())


def test_a_guardian_whose_wallet_the_hospital_manages_counts_as_that_hospital(world):
    care.with_guardians(world, PAUL)
    world.ok(PAUL, representation.Appoint(PAUL.id, SOUTH.id, "delegate", care.QUARTER_DAY, 0, None))
    world.ok(SOUTH, cases.proposing(world))
    world.ok(PAUL, cases.approving())
    world.time_ms += WAIT_MS
    assert world.refused(SOUTH, cases.completing()) == "recovery.too_few_approvals"


def test_a_guardian_can_approve_a_recovery_that_reception_started(world):
    care.with_guardians(world, PAUL)
    world.ok(NORTH, cases.proposing(world))
    world.ok(PAUL, cases.approving())
    world.time_ms += WAIT_MS
    world.ok(NORTH, cases.completing())


def test_a_suspended_institution_does_not_count_and_its_replacement_restarts_the_wait(world):
    world.ok(NORTH, cases.proposing(world))
    world.ok(EAST, cases.approving())
    change(world, EAST, status="suspended")
    world.time_ms += WAIT_MS
    assert world.refused(NORTH, cases.completing()) == "recovery.too_few_approvals"
    world.ok(SOUTH, cases.approving())
    assert world.refused(NORTH, cases.completing()) == "recovery.not_ready"


def test_a_hospital_cannot_complete_its_version_1_recovery_alone_under_version_2(world):
    care.with_guardians(world, SOUTH)
    world.registry = registry_with(contract.CONTRACT)
    world.ok(SOUTH, cases.proposing(world))
    assert contract.open_proposals(world.state, PETRA.id, world.time_ms)[0].ready_ms is not None
    world.registry = registry_with(version_2.CONTRACT)
    world.time_ms += WAIT_MS
    assert world.refused(SOUTH, cases.completing()) == "recovery.too_few_approvals"


def test_only_the_proposer_can_cancel_a_recovery(world):
    world.ok(NORTH, cases.proposing(world))
    world.ok(SOUTH, cases.approving())
    assert world.refused(SOUTH, cases.cancelling()) == "recovery.not_the_proposer"
    world.ok(NORTH, cases.cancelling())
    assert contract.open_proposals(world.state, PETRA.id, world.time_ms) == []


def test_the_approvals_of_one_proposal_are_bounded(world):
    world.ok(NORTH, cases.proposing(world))
    hospitals = [w.actor(f"hospital {number}") for number in range(version_2.ENTRIES_MAX)]
    for one in hospitals:
        w.settle(world, one)
        change(world, one, roles=["manager"])
    for one in hospitals[:-1]:
        world.ok(one, cases.approving())
    assert world.refused(hospitals[-1], cases.approving()) == "recovery.full"


def test_only_the_patient_replaces_the_category_commitments(world):
    commitments = care.hidden_anew(PETRA)
    assert world.refused(NORTH, version_2.Recommit(commitments)) == "records.not_a_patient"
    for wrong in ([], commitments[1:], [commitments[0]] * len(commitments)):
        assert world.refused(PETRA, version_2.Recommit(wrong)) == "takeover.classes_incomplete"
    world.ok(PETRA, version_2.Recommit(commitments))
    ids = records.PATIENTS.get(world.state, PETRA.id).compartments
    assert [records.COMPARTMENTS.get(world.state, one).class_commitment for one in ids] == commitments


def test_the_managing_hospital_cannot_claim_the_account_or_appoint_a_guardian_alone(world):
    assert world.refused(NORTH, care.taking_over(world)) == "records.not_yours"
    appointment = care.appointing(PAUL)
    assert world.refused(NORTH, appointment) == "attestation.missing"
    for colleague in (NORTH, DAN):
        digest = w.attestation_digest(
            chain_id=world.chain_id, sender=NORTH.id, operation="representation.appoint", body=appointment
        )
        signature = w.Attestation(colleague.id, colleague.key.public, colleague.key.sign(digest))
        signed = msgspec.structs.replace(appointment, countersignature=signature)
        assert world.refused(NORTH, signed) == "attestation.not_independent"
