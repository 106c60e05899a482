"""Replacing lost keys suspends what they granted, until the patient confirms it."""

from __future__ import annotations

import pytest
from msgspec.structs import replace

from consilium.contracts.access import consent, death, lost_keys
from consilium.contracts.access.lost_keys import ReviewGrant
from consilium.contracts.people import representation
from consilium.contracts.registry import SHARED, Registry
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DAN, NORTH, PAUL, PETRA, SOUTH, WEST, ContractHarness
from tests.unit.contracts import care
from tests.unit.contracts.care import FRESH
from tests.unit.contracts.golden_lost_key_cases import replacing

GENERAL = w.compartment_of(PETRA)


@pytest.fixture
def world():
    return ContractHarness().populate()


def basis(world, reader, purpose="TREAT"):
    return world.ask(reader, compartments=[GENERAL], purpose=purpose).verdicts[0].basis


def consent_review(name, *, is_confirmed=True):
    return ReviewGrant("consent", w.some(f"consent/{name}"), is_confirmed)


def with_new_epochs(body, name):
    """Give a second change of wallet compartment keys that differ from those of the first."""
    epochs = [
        replace(epoch, commitments=[w.some_point(f"{name}/{point.hex()}") for point in epoch.commitments])
        for epoch in body.epochs
    ]
    return replace(body, epochs=epochs)


def provision(effect, actor, depth=0):
    return consent.Provision(depth, effect, [actor.id], ["TREAT"], None, 0, care.QUARTER_DAY, False)


def test_a_permit_and_its_delegation_wait_for_the_patients_confirmation(world):
    world.ok(PETRA, w.granting("c", SOUTH, transferable=True))
    world.ok(SOUTH, care.passing_on())
    assert basis(world, DAN) == "consent"
    world.ok(PETRA, replacing(world))
    assert world.refused(PETRA, consent_review("c")) == "identity.key_not_authorised"
    assert world.refused(PAUL, consent_review("c")) == "consent.unknown"
    world.ok(FRESH, w.granting("new", WEST), sender=PETRA.id)
    assert [basis(world, reader) for reader in (SOUTH, DAN, WEST)] == ["no-basis", "no-basis", "consent"]
    world.ok(FRESH, consent_review("c"), sender=PETRA.id)
    assert [basis(world, reader) for reader in (SOUTH, DAN)] == ["consent", "consent"]
    assert world.refused(FRESH, consent_review("c"), sender=PETRA.id) == "consent.unknown"


def test_a_confirmation_in_the_replacing_transaction_takes_effect(world):
    world.ok(PETRA, w.granting("c", SOUTH))
    world.ok(PETRA, replacing(world), consent_review("c"))
    assert basis(world, SOUTH) == "consent"


def test_denials_stay_in_force_even_if_their_consent_is_discarded(world):
    care.with_guardians(world, PAUL)
    mixed = [provision("permit", SOUTH), provision("deny", DAN, 1)]
    world.ok(PETRA, consent.GrantConsent(w.some("consent/mixed"), PETRA.id, mixed))
    world.ok(PAUL, consent.GrantConsent(w.some("consent/guardian"), PETRA.id, [provision("deny", WEST)]))
    world.ok(PETRA, replacing(world))
    assert [basis(world, reader) for reader in (SOUTH, DAN, WEST)] == ["no-basis", "denied", "denied"]
    assert world.refused(FRESH, consent_review("guardian"), sender=PETRA.id) == "consent.unknown"
    world.ok(FRESH, consent_review("mixed", is_confirmed=False), sender=PETRA.id)
    assert world.refused(FRESH, consent_review("mixed"), sender=PETRA.id) == "consent.unknown"
    assert [basis(world, reader) for reader in (SOUTH, DAN)] == ["no-basis", "denied"]


def test_a_representative_and_the_executor_have_no_powers_until_each_is_confirmed(world):
    care.with_guardians(world, PAUL, DAN)
    world.ok(PETRA, death.NameExecutor(PAUL.id, None, 30))
    world.ok(PETRA, replacing(world))
    # A second loss before the review keeps the list.
    newest = w.actor("petra's third wallet")
    world.ok(FRESH, with_new_epochs(replacing(world, fresh=newest), "third"), sender=PETRA.id)
    assert basis(world, PAUL, "PATRQT") == "no-basis"
    assert representation.capacity_of(world.state, PAUL.id, PETRA.id, world.time_ms) is None
    assert death.executor_of(world.state, PETRA.id) is None
    guardian = ReviewGrant("representative", PAUL.id, True)
    assert world.refused(PAUL, guardian) == "representation.not_appointed"
    world.ok(newest, guardian, ReviewGrant("representative", DAN.id, False), sender=PETRA.id)
    assert basis(world, PAUL, "PATRQT") == "representative"
    assert death.executor_of(world.state, PETRA.id) is None
    world.ok(newest, ReviewGrant("executor", PAUL.id, True), sender=PETRA.id)
    assert death.executor_of(world.state, PETRA.id).days == 30
    discarded = ReviewGrant("representative", DAN.id, True)
    assert world.refused(newest, discarded, sender=PETRA.id) == "representation.not_appointed"


def test_a_guardians_lost_keys_suspend_the_permits_that_they_granted_for_the_patient(world):
    care.with_guardians(world, PAUL)
    world.ok(PAUL, w.granting("c", SOUTH, compartments=[GENERAL]))
    world.ok(PAUL, replacing(world, PAUL))
    assert basis(world, SOUTH) == "no-basis"
    world.ok(FRESH, consent_review("c"), sender=PAUL.id)
    assert basis(world, SOUTH) == "consent"

    # Only the patient can confirm what the patient's loss has suspended.
    petras_wallet = w.actor("petra's new wallet")
    world.ok(PETRA, replacing(world, fresh=petras_wallet))
    world.ok(petras_wallet, ReviewGrant("representative", PAUL.id, True), sender=PETRA.id)
    assert world.refused(FRESH, consent_review("c"), sender=PAUL.id) == "consent.unknown"


def test_an_account_claim_ends_the_suspended_grants(world):
    care.with_guardians(world, PAUL)
    world.ok(PETRA, w.granting("c", SOUTH))
    world.ok(PETRA, replacing(world))
    claimant = w.actor("petra's own wallet")
    world.ok(FRESH, with_new_epochs(care.taking_over(world, fresh=claimant), "claim"), sender=PETRA.id)
    assert lost_keys.suspension_of(world.state, PETRA.id, world.time_ms).representatives == []
    assert world.refused(claimant, consent_review("c"), sender=PETRA.id) == "consent.unknown"


def test_only_the_patient_removes_a_device_and_only_from_version_7(world):
    care.with_guardians(world, PAUL)
    for sender in (PAUL, NORTH):
        assert world.refused(sender, replacing(world)) == "records.not_yours"
    assert "lost_keys.replace" not in Registry(SHARED[6]).operations
