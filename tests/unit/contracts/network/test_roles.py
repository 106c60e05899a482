"""Roles and settings that governance changes: they hold from that block on, and what stood on them falls."""

from __future__ import annotations

import msgspec
import pytest

from consilium.contracts.access import emergency
from consilium.contracts.kernel import settings
from consilium.contracts.network.ballot import (
    ChangeRoles,
    ChangeSettings,
)
from consilium.contracts.people import identity
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care


@pytest.fixture
def world() -> ContractHarness:
    return care.with_licence(ContractHarness().populate())


def test_losing_the_issuer_role_invalidates_the_issued_licences(world: ContractHarness) -> None:
    world.ok(DORA, care.declaring(world))
    world.ok(NORTH, w.proposing("out", ChangeRoles(WEST.id, ["authority"])))
    assert [event.kind for event in world.events][:1] == ["governance.roles_changed"]
    assert world.refused(DORA, care.declaring(world, "b")) == "credential.issuer_not_accredited"
    verdict = world.ask(DORA, compartments=[w.compartment_of(PETRA)], purpose="BTG").verdicts[0]
    assert not verdict.allow
    assert world.refused(WEST, care.licensing(world, DORA, "another")) == "identity.role_missing"
    # And back: the old licences stand again.
    world.ok(NORTH, w.proposing("in", ChangeRoles(WEST.id, ["authority", "issuer"])))
    assert world.ask(DORA, compartments=[w.compartment_of(PETRA)], purpose="BTG").verdicts[0].allow


def test_a_vote_can_grant_the_authority_role(world: ContractHarness) -> None:
    assert world.refused(SOUTH, care.mandating(world)) == "identity.role_missing"
    known = identity.IDENTITIES.get(world.state, SOUTH.id)
    assert known is not None
    world.ok(NORTH, w.proposing("p", ChangeRoles(SOUTH.id, sorted([*known.roles, "authority"]))))
    assert world.refused(SOUTH, care.mandating(world)) != "identity.role_missing"


def test_roles_must_be_unique_and_belong_to_a_known_institution(world: ContractHarness) -> None:
    for who in (PETRA, DORA):
        body = w.proposing("p", ChangeRoles(who.id, ["issuer"]))
        assert world.refused(NORTH, body) == "identity.not_an_institution"
    twice = w.proposing("p", ChangeRoles(SOUTH.id, ["issuer", "issuer"]))
    assert world.refused(NORTH, twice) == "identity.bad_roles"
    assert world.refused(NORTH, w.proposing("p", ChangeRoles(bytes(16), []))) == "identity.unknown"


def test_voted_settings_apply_from_the_vote_onwards(world: ContractHarness) -> None:
    shorter = msgspec.structs.replace(settings.DEFAULTS, glass_ms_max=60_000, second_person=False)
    world.ok(NORTH, w.proposing("s", ChangeSettings(shorter)))
    (told,) = [event for event in world.events if event.kind == "settings.changed"]
    assert codec.decode(told.data, settings.Settings, 1_024) == shorter
    assert world.refused(DORA, care.declaring(world, second=None)) == "emergency.bad_period"
    world.ok(DORA, care.declaring(world, second=None, lasts_ms=50_000))
    assert emergency.GLASSES.get(world.state, care.glass()) is not None


def test_a_vote_cannot_allow_research_without_consent(world: ContractHarness) -> None:
    wide = msgspec.structs.replace(settings.DEFAULTS, policy_purposes=["HRESCH"])
    assert world.refused(NORTH, w.proposing("s", ChangeSettings(wide))) == "settings.bad_policy"
