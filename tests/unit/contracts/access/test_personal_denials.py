"""Which denials hold inside the institution that wrote a record."""

import msgspec
import pytest

from consilium.contracts.access import consent
from consilium.contracts.access.personal_denials import denied_compartments
from consilium.contracts.records import records
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, DORA, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import care

GENERAL = w.compartment_of(PETRA)


@pytest.fixture
def world():
    return care.with_licence(ContractHarness().populate())


def denied(world, who=DORA, purpose="TREAT", patient=PETRA):
    return denied_compartments(world.state, who.id, patient.id, purpose, world.time_ms)


def everything(world):
    return set(records.PATIENTS.get(world.state, PETRA.id).compartments)


def test_a_denial_holds_for_the_named_person_until_it_is_revoked(world):
    world.ok(PETRA, w.granting("no", DORA, purposes=None, effect="deny"), w.granting("yes", DORA))
    assert denied(world) == everything(world)
    assert not denied(world, DAN)
    assert not denied(world, patient=PAUL)
    world.ok(PETRA, w.revoking("no"))
    assert not denied(world)


@pytest.mark.parametrize("party", [SOUTH, None])
def test_a_denial_of_an_institution_or_everybody_is_not_a_personal_denial(world, party):
    denial = w.provision(party, purposes=None, effect="deny")
    exception = w.provision(DORA, depth=1, compartments=[GENERAL])
    world.ok(PETRA, consent.GrantConsent(w.some("no"), PETRA.id, [denial, exception]))
    assert not denied(world)


def test_a_denial_applies_only_to_its_compartments_purposes_and_period(world):
    start_ms = world.time_ms + care.HOUR_MS
    world.ok(PETRA, w.granting("no", DORA, effect="deny", compartments=[GENERAL], not_before=start_ms))
    assert not denied(world)
    world.time_ms = start_ms
    assert denied(world) == {GENERAL}
    assert not denied(world, purpose="HPAYMT")


def test_a_nested_permit_is_an_exception_to_a_personal_denial(world):
    provisions = [w.provision(DORA, effect="deny"), w.provision(DORA, depth=1, compartments=[GENERAL])]
    world.ok(PETRA, consent.GrantConsent(w.some("no"), PETRA.id, provisions))
    assert denied(world) == everything(world) - {GENERAL}


def test_a_conditional_denial_covers_its_whole_compartments(world):
    denial = w.provision(DORA, effect="deny", compartments=[GENERAL], conditional=True)
    grant = consent.GrantConsent(w.some("no"), PETRA.id, [denial])
    world.ok(PETRA, msgspec.structs.replace(grant, obligations=bytes(32)))
    assert denied(world) == {GENERAL}


def test_only_a_declared_emergency_overrides_a_denial(world):
    world.ok(PETRA, w.granting("no", DORA, purposes=None, effect="deny"))
    assert denied(world, purpose="BTG") == everything(world)
    world.ok(DORA, care.declaring(world))
    assert not denied(world, purpose="BTG")
    assert denied(world) == everything(world)
    world.time_ms += 5 * care.HOUR_MS
    assert denied(world, purpose="BTG") == everything(world)
