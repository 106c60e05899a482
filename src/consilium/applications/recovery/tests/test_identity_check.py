"""From protocol version 7, a recovery needs an independent institution."""

import pytest

from consilium.applications.recovery import contract
from consilium.applications.recovery.contract import version_2
from consilium.applications.recovery.tests import cases
from consilium.applications.recovery.tests.contract_fixtures import WAIT_MS
from consilium.contracts.access import consent, lost_keys
from consilium.contracts.kernel import switches
from consilium.contracts.people import representation
from consilium.contracts.people.suspensions import SUSPENSIONS
from consilium.contracts.registry import SHARED, Registry
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.golden_lost_key_cases import replacing


def activate(world, protocol_version, recovery=version_2.CONTRACT):
    world.registry = Registry((*SHARED[protocol_version], recovery))
    upgrades = switches.Switches([switches.Switched(switches.SHARED, protocol_version, 0, True)], [])
    world.state.values[switches.SWITCHES.key()] = codec.encode(upgrades)
    return world


def family(protocol_version, *guardians):
    return care.with_guardians(activate(ContractHarness().populate(), protocol_version), *guardians)


def test_before_the_vote_a_guardian_recovers_alone_and_nothing_is_suspended():
    world = family(6, PAUL)
    world.ok(PAUL, cases.proposing(world))
    world.time_ms += WAIT_MS
    world.ok(PAUL, cases.completing())
    assert SUSPENSIONS.get(world.state, PETRA.id) is None
    assert representation.capacity_of(world.state, PAUL.id, PETRA.id, world.time_ms) == "guardian"


def test_after_the_vote_an_institution_must_approve_and_the_waiting_period_starts_again():
    world = family(6, PAUL)
    world.ok(PAUL, cases.proposing(world))
    activate(world, 7).time_ms += WAIT_MS
    assert world.refused(PAUL, cases.completing()) == "recovery.too_few_approvals"
    world.ok(NORTH, cases.approving())
    assert world.refused(PAUL, cases.completing()) == "recovery.not_ready"
    world.time_ms += WAIT_MS
    world.ok(PAUL, cases.completing())
    assert representation.capacity_of(world.state, PAUL.id, PETRA.id, world.time_ms) is None


@pytest.mark.parametrize("insider", [SOUTH, DORA], ids=["the hospital", "its employee"])
def test_an_institution_that_depends_on_a_guardian_cannot_check_the_identity(insider):
    world = family(7, PAUL, insider)
    for approver in dict.fromkeys((PAUL, insider, SOUTH)):
        world.ok(approver, cases.proposing(world))
    world.time_ms += WAIT_MS
    assert world.refused(PAUL, cases.completing()) == "recovery.too_few_approvals"
    world.ok(NORTH, cases.approving())
    world.time_ms += WAIT_MS
    world.ok(PAUL, cases.completing())


def test_a_blocked_guardian_takes_no_part():
    world = family(7, PAUL, DAN)
    block = consent.Provision(0, "deny", [PAUL.id], None, None, 0, care.QUARTER_DAY, False)
    world.ok(PETRA, consent.GrantConsent(w.some("consent/block"), PETRA.id, [block]))
    assert world.refused(PAUL, cases.proposing(world)) == "recovery.not_a_guardian"
    world.ok(NORTH, cases.proposing(world))
    assert PAUL.id not in world.events[0].subjects
    assert world.refused(PAUL, cases.approving()) == "recovery.not_a_guardian"


def test_removing_a_lost_device_ends_an_earlier_proposal():
    world, phone = family(7, PAUL), w.actor("remaining phone")
    world.ok(PAUL, cases.proposing(world))
    world.ok(NORTH, cases.approving())
    world.time_ms += WAIT_MS
    world.ok(PETRA, replacing(world, fresh=phone))
    world.ok(phone, lost_keys.ReviewGrant("representative", PAUL.id, True), sender=PETRA.id)
    assert world.refused(PAUL, cases.completing()) == "recovery.unknown"


def test_version_1_cannot_record_an_identity_check_and_so_completes_nothing():
    world = activate(family(6, PAUL), 6, contract.CONTRACT)
    world.ok(PAUL, cases.proposing(world))
    activate(world, 7, contract.CONTRACT).time_ms += WAIT_MS
    assert world.refused(PAUL, cases.completing()) == "recovery.too_few_approvals"
    world.ok(PETRA, cases.vetoing())
