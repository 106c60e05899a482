"""Certificates as the ledger sees them: who may, what stands, and that a vaccination earns once."""

from __future__ import annotations

import pytest

from consilium.applications.vaccination import contract
from consilium.applications.vaccination.tests import cases
from consilium.applications.vaccination.tests.cases import (
    certifying,
    correcting,
    key,
    permitting,
    withdrawing,
)
from consilium.contracts.kernel import facts
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.kernel.earning import about_key
from consilium.ledger import codec
from consilium.ledger.execution import RESULT_BYTES_MAX
from consilium.testkit.contracts import NORTH, SOUTH, WEST, ContractHarness


@pytest.fixture
def world() -> ContractHarness:
    made = ContractHarness()
    made.ok(WEST, permitting())
    return made


def earns(world: ContractHarness, *labels: str) -> list[str]:
    """With which certificates somebody can earn something now."""
    return [
        one
        for one in labels
        if contract.GIVEN.stands(world.state, world.time_ms, NORTH.id, about_key(key(one)))
    ]


def reward(world: ContractHarness, label: str) -> None:
    """A programme relies on the vaccination."""
    del world.state.values[facts.FACTS.key(contract.GIVEN.code, NORTH.id, about_key(key(label)))]


def state_of(world: ContractHarness, label: str) -> str:
    known = contract.CERTIFICATES.get(world.state, NORTH.id, key(label))
    assert known is not None
    return known.state


# --- who may ----------------------------------------------------------------------------------------------------------


def test_a_certification_returns_the_institution_name_from_its_permit(world: ContractHarness) -> None:
    (result,) = world.ok(NORTH, certifying()).results
    assert codec.decode(result, contract.Certified, RESULT_BYTES_MAX).called == cases.CALLED


def test_certifying_without_a_current_permit_is_rejected(
    world: ContractHarness,
) -> None:
    assert world.refused(SOUTH, certifying()) == "vaccination.not_permitted"
    world.ok(NORTH, certifying())
    world.ok(WEST, permitting(days=-1))
    assert world.refused(NORTH, certifying("later")) == "vaccination.not_permitted"
    assert world.refused(NORTH, correcting()) == "vaccination.not_permitted"
    world.ok(NORTH, withdrawing())


def test_revoking_a_permit_blocks_certification_in_the_same_block(world: ContractHarness) -> None:
    certified, taken_back = world.sign(NORTH, certifying()), world.sign(WEST, permitting(days=-1))
    outcome = world.block([certified, taken_back])
    assert [refusal.code for _, refusal in outcome.refusals] == ["vaccination.not_permitted"]


def test_two_institutions_can_certify_with_the_same_key_without_conflict(world: ContractHarness) -> None:
    """Whoever sees a transaction on its way cannot take the place of its certificate."""
    world.ok(WEST, permitting(SOUTH))
    world.ok(SOUTH, certifying())
    world.ok(NORTH, certifying())
    assert earns(world, "certificate") == ["certificate"]


# --- earning once -----------------------------------------------------------------------------------------------------


def test_a_vaccination_earns_one_reward_however_often_it_is_certified(world: ContractHarness) -> None:
    world.ok(NORTH, certifying())
    assert world.refused(NORTH, certifying()) == "vaccination.certified_already"
    assert earns(world, "certificate") == ["certificate"]
    reward(world, "certificate")
    assert world.refused(NORTH, certifying(root="a second paper")) == "vaccination.certified_already"
    world.ok(NORTH, withdrawing())
    world.ok(NORTH, certifying())
    assert earns(world, "certificate") == []


def test_withdrawal_removes_an_unclaimed_reward_and_recertifying_restores_it(
    world: ContractHarness,
) -> None:
    world.ok(NORTH, certifying())
    world.ok(NORTH, withdrawing())
    assert earns(world, "certificate") == []
    world.ok(NORTH, certifying())
    assert earns(world, "certificate") == ["certificate"]


def test_an_unclaimed_reward_moves_to_the_corrected_certificate(world: ContractHarness) -> None:
    world.ok(NORTH, certifying("wrong"))
    world.ok(NORTH, correcting("wrong", "right"))
    assert (earns(world, "wrong", "right"), state_of(world, "wrong")) == (["right"], "corrected")
    assert world.refused(NORTH, certifying("wrong")) == "vaccination.corrected"
    world.ok(NORTH, correcting("right", "wrong"))
    assert earns(world, "wrong", "right") == ["wrong"]
    reward(world, "wrong")
    world.ok(NORTH, correcting("wrong", "right"))
    assert (earns(world, "wrong", "right"), state_of(world, "right")) == ([], "standing")


def test_correcting_into_an_already_rewarded_certificate_earns_nothing(
    world: ContractHarness,
) -> None:
    world.ok(NORTH, certifying())
    reward(world, "certificate")
    world.ok(NORTH, withdrawing())
    world.ok(NORTH, certifying("other"))
    world.ok(NORTH, correcting("other", "certificate"))
    assert earns(world, "certificate", "other") == []


def test_a_correction_does_not_restore_an_expired_reward(world: ContractHarness) -> None:
    world.ok(WEST, permitting(days=900))
    world.ok(NORTH, certifying())
    world.time_ms += contract.USED_WITHIN_MS + DAY_MS
    world.ok(NORTH, correcting(new="right"))
    assert earns(world, "certificate", "right") == []


def test_correcting_the_same_vaccination_keeps_its_key_and_reward(world: ContractHarness) -> None:
    world.ok(NORTH, certifying())
    before = dict(world.state.values)
    world.ok(NORTH, correcting())
    changed = {one for one in world.state.values if world.state.values[one] != before.get(one)}
    assert contract.CERTIFICATES.key(NORTH.id, key()) in changed
    assert (earns(world, "certificate"), state_of(world, "certificate")) == (["certificate"], "standing")
