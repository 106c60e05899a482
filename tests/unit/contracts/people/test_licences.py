"""A practitioner's access ends with their last licence, from protocol version 5."""

import msgspec
import pytest

from consilium.contracts import registry
from consilium.contracts.access import access
from consilium.contracts.people import credentials, licences
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care

REVOCATION = credentials.RevokeCredential(w.some("credential/licence"))


def consented(**options):
    world = ContractHarness(**options).populate()
    world.ok(PETRA, w.granting("south", SOUTH))
    return world


def request(world, who=DORA):
    return world.ask(who, compartments=[w.compartment_of(PETRA)])


def basis(world, who=DORA):
    return request(world, who).verdicts[0].basis


def expiring(world, lasts_ms, label="licence"):
    return msgspec.structs.replace(care.licensing(world, label=label), not_after=world.time_ms + lasts_ms)


def test_revoking_a_licence_ends_only_that_practitioners_access_until_relicensed():
    world = consented()
    world.ok(WEST, care.licensing(world))
    decision = request(world)
    assert decision.verdicts[0].allow
    world.ok(WEST, REVOCATION)
    assert [basis(world, who) for who in (DORA, SOUTH)] == ["unlicensed", "consent"]
    assert (
        access.still_stands(world.state, decision, decision.verdicts[0], world.time_ms)
        == "access.not_allowed"
    )
    world.ok(WEST, care.licensing(world, label="new"))
    assert basis(world) == "consent"


def test_an_expired_licence_ends_access_unless_another_licence_is_valid():
    world = consented()
    world.ok(WEST, expiring(world, care.HOUR_MS), expiring(world, 3 * care.HOUR_MS, "renewed"))
    world.time_ms += 2 * care.HOUR_MS
    assert basis(world) == "consent"
    world.time_ms += 2 * care.HOUR_MS
    assert basis(world) == "unlicensed"


@pytest.mark.parametrize(("subject", "kind"), [(DORA, "auditor"), (DORA, "part2"), (SOUTH, "licence")])
def test_other_credential_kinds_do_not_count_as_licences(subject, kind):
    world = consented()
    world.ok(WEST, care.licensing(world, subject, kind=kind))
    world.ok(WEST, REVOCATION)
    assert basis(world) == basis(world, SOUTH) == "consent"


def test_a_full_index_keeps_the_licences_that_expire_last():
    world = consented()
    world.ok(WEST, care.licensing(world))
    for number in range(licences.LICENCES_MAX + 1):
        world.ok(WEST, expiring(world, care.HOUR_MS, f"short {number}"))
    world.time_ms += 2 * care.HOUR_MS
    assert basis(world) == "consent"


def test_protocol_version_4_ignores_lapsed_licences():
    world = consented(registry=registry.Registry(registry.SHARED[4]))
    world.ok(WEST, care.licensing(world))
    world.ok(WEST, REVOCATION)
    assert basis(world) == "consent"
