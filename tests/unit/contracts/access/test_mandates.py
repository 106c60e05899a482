"""Legal mandates: two institutions, one reader, whatever the patient says."""

from __future__ import annotations

import pytest

from consilium.contracts.access import (
    access,
    mandates,
)
from consilium.contracts.network import ballot
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care

PLACE = w.compartment_of(PETRA)


@pytest.fixture
def world() -> ContractHarness:
    world = ContractHarness().populate()
    world.ok(PETRA, w.granting("no", None, purposes=None, effect="deny"))
    return world


def ask(
    world: ContractHarness, who: w.Actor = SOUTH, purpose: str = "HLEGAL", place: bytes = PLACE
) -> access.Verdict:
    return world.ask(who, compartments=[place], purpose=purpose).verdicts[0]


def test_a_mandate_allows_only_its_reader_and_its_purpose(world: ContractHarness) -> None:
    world.ok(WEST, care.mandating(world))
    assert world.events[0].subjects == [PETRA.id, WEST.id, SOUTH.id, NORTH.id]
    for who in (SOUTH, DORA):
        verdict = ask(world, who)
        assert (verdict.allow, verdict.basis, verdict.ground) == (True, "legal-mandate", w.some("mandate/m"))
    assert [event.kind for event in world.events] == ["access.notice", "access.decided"]
    assert not ask(world, purpose="TREAT").allow
    assert not ask(world, NORTH).allow
    assert not ask(world, place=w.compartment_of(PAUL)).allow


def test_a_mandate_may_name_compartments(world: ContractHarness) -> None:
    world.ok(WEST, care.mandating(world, compartments=[w.compartment_of(PETRA, 1)]))
    assert not ask(world).allow
    assert ask(world, place=w.compartment_of(PETRA, 1)).allow


def test_a_mandate_expires_and_can_be_withdrawn(world: ContractHarness) -> None:
    world.ok(WEST, care.mandating(world, lasts_ms=60_000))
    assert ask(world).valid_until == world.time_ms + 58_000
    world.time_ms += 60_000
    assert not ask(world).allow
    world.ok(WEST, care.mandating(world, "again"))
    withdrawal = mandates.WithdrawMandate(w.some("mandate/again"))
    for who in (NORTH, SOUTH, PETRA):
        assert world.refused(who, withdrawal) == "mandate.not_yours"
    world.ok(WEST, withdrawal)
    assert not ask(world).allow
    assert world.refused(WEST, withdrawal) == "mandate.withdrawn_already"


def test_a_mandate_applies_only_while_its_issuer_is_an_active_authority(world: ContractHarness) -> None:
    """A suspended authority could not even withdraw what it ordered, and nobody else may."""
    world.ok(WEST, care.mandating(world))
    asked = world.ask(SOUTH, compartments=[PLACE], purpose="HLEGAL")
    assert asked.verdicts[0].allow
    world.ok(NORTH, w.proposing("out", ballot.SuspendInstitution(WEST.id)))
    assert not ask(world).allow
    problem = access.still_stands(world.state, asked, asked.verdicts[0], world.time_ms)
    assert problem == "access.not_allowed"
    world.ok(NORTH, w.proposing("in", ballot.ReinstateInstitution(WEST.id)))
    assert ask(world).allow
    world.ok(NORTH, w.proposing("no authority", ballot.ChangeRoles(WEST.id, ["issuer"])))
    assert not ask(world).allow


def test_the_countersigner_must_be_an_institution_other_than_issuer_and_reader(
    world: ContractHarness,
) -> None:
    assert world.refused(WEST, care.mandating(world, countersigner=None)) == "attestation.missing"
    for signer in (WEST, SOUTH, DAN, PAUL):
        body = care.mandating(world, countersigner=signer)
        assert world.refused(WEST, body) == "attestation.not_independent"
    # The reader's employer is involved as well.
    body = care.mandating(world, reader=DAN)
    assert world.refused(WEST, body) == "attestation.not_independent"


def test_only_an_authority_can_issue_a_mandate(world: ContractHarness) -> None:
    for who in (NORTH, SOUTH, DORA):
        assert world.refused(who, care.mandating(world)) == "identity.role_missing"


def test_invalid_mandates_are_rejected(world: ContractHarness) -> None:
    assert world.refused(WEST, care.mandating(world, purposes=["X"])) == "consent.unknown_purpose"
    foreign = care.mandating(world, compartments=[w.compartment_of(PAUL)])
    assert world.refused(WEST, foreign) == "consent.foreign_compartment"
    assert world.refused(WEST, care.mandating(world, reader=PAUL)) == "consent.unknown_grantee"
    assert world.refused(WEST, care.mandating(world, lasts_ms=0)) == "consent.bad_period"
    world.ok(WEST, care.mandating(world))
    assert world.refused(WEST, care.mandating(world)) == "mandate.id_taken"
    for number in range(mandates.MANDATES_PER_PAIR_MAX - 1):
        world.ok(WEST, care.mandating(world, str(number)))
    assert world.refused(WEST, care.mandating(world, "more")) == "mandate.too_many"
