"""Credentials: who issues them to whom, and when they stop to say anything."""

from __future__ import annotations

import pytest

from consilium.contracts.people import credentials
from consilium.testkit import contracts as w
from consilium.testkit.contracts import APP, DORA, NOBODY, NORTH, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care

LICENCE = w.some("credential/licence")


@pytest.fixture
def world() -> ContractHarness:
    return ContractHarness().populate()


def problem(world: ContractHarness, who: w.Actor = DORA, kind: str = "licence") -> str | None:
    return credentials.problem_of(world.state, LICENCE, who.id, kind, world.time_ms)


def test_a_credential_is_valid_only_for_its_subject_and_kind(world: ContractHarness) -> None:
    assert problem(world) == "credential.unknown"
    world.ok(WEST, care.licensing(world))
    assert problem(world) is None
    assert problem(world, SOUTH) == "credential.unknown"
    assert problem(world, kind="part2") == "credential.unknown"


def test_an_institution_may_be_a_part_2_program(world: ContractHarness) -> None:
    world.ok(WEST, care.licensing(world, SOUTH, kind="part2"))
    assert problem(world, SOUTH, "part2") is None


def test_only_the_issuer_can_revoke_a_credential_and_only_once(world: ContractHarness) -> None:
    world.ok(WEST, care.licensing(world))
    revocation = credentials.RevokeCredential(LICENCE)
    for who in (NORTH, SOUTH, DORA):
        assert world.refused(who, revocation) == "credential.not_the_issuer"
    world.ok(WEST, revocation)
    assert problem(world) == "credential.revoked"
    assert world.refused(WEST, revocation) == "credential.revoked"
    unknown = credentials.RevokeCredential(w.some("none"))
    assert world.refused(WEST, unknown) == "credential.unknown"


def test_issuing_needs_the_issuer_role_a_valid_subject_and_an_unused_id(world: ContractHarness) -> None:
    for who in (NORTH, DORA, PETRA):
        assert world.refused(who, care.licensing(world)) == "identity.role_missing"
    for subject in (PETRA, APP):
        assert world.refused(WEST, care.licensing(world, subject)) == "credential.bad_subject"
    assert world.refused(WEST, care.licensing(world, NOBODY)) == "identity.unknown"
    world.ok(WEST, care.licensing(world))
    assert world.refused(WEST, care.licensing(world)) == "credential.id_taken"
