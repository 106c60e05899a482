"""A correction has the standing of its original, and from protocol version 8 a consent is a reason to write."""

from __future__ import annotations

import pytest

from consilium.contracts.access.consent import RevokeConsent
from consilium.contracts.kernel import switches
from consilium.contracts.registry import Rulebook
from consilium.contracts.writing import corrections, reasons, standing, writing
from consilium.ledger import codec
from consilium.testkit import contracts as w
from consilium.testkit.contracts import DORA, NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts.golden_writing_cases import ordering
from tests.unit.contracts.people.representation_fixtures import activate

FIRST, SECOND, THIRD = (w.anchoring(label, PETRA, bundle=label) for label in ("first", "second", "third"))


def announcing(*pairs):
    replacements = [standing.Replacement(new.record, old.record) for new, old in pairs]
    return standing.AnnounceCorrections(pairs[0][0].bundle, replacements)


def after_an_order(version=8):
    """Return a ledger on which South has written a record under an order that has ended since."""
    world = activate(ContractHarness().populate(), version)
    world.ok(PETRA, ordering())
    world.ok(SOUTH, FIRST)
    world.time_ms += 31 * w.DAY_MS
    return world


def rank(world, anchor):
    return writing.confirmation_rank(standing.standing_of(world.state, anchor.record))


def reason(world):
    return reasons.reason_of(world.state, SOUTH.id, PETRA.id, world.time_ms)


def test_an_announced_correction_is_not_counted_and_passes_a_ban():
    world = after_an_order()
    world.ok(NORTH, writing.Stop(SOUTH.id))
    assert world.refused(SOUTH, SECOND) == "writing.stopped"
    world.ok(SOUTH, announcing((SECOND, FIRST)), SECOND)
    world.ok(DORA, announcing((THIRD, SECOND)), THIRD)
    assert corrections.versions_of(world.state, FIRST.record) == [FIRST.record, SECOND.record, THIRD.record]
    assert writing.WRITTEN.get(world.state, SOUTH.id, THIRD.bundle).reason == "patient"
    assert writing.unfounded_of(world.state, SOUTH.id, world.time_ms).written == 0
    assert standing.ANNOUNCED.get(world.state, SOUTH.id, THIRD.bundle) is None


@pytest.mark.parametrize("version", [7, 8])
def test_stored_corrections_inherit_but_new_records_in_their_bundle_do_not(version):
    world = after_an_order(version)
    correction, unrelated = (w.anchoring(f"m{at}", PETRA, bundle="m", position=at, count=2) for at in (0, 1))
    world.ok(SOUTH, correction, unrelated, corrections.Correct(correction.record, FIRST.record, []))
    world.ok(SOUTH, THIRD, corrections.Correct(THIRD.record, correction.record, []))
    world.ok(PETRA, writing.Hide(SOUTH.id, correction.bundle))
    assert [rank(world, anchor) for anchor in (FIRST, correction, THIRD, unrelated)] == [0, 0, 0, 2]


def test_a_correction_is_no_more_confirmed_than_its_original_and_the_patient_still_decides():
    world = activate(ContractHarness().populate(), 8)
    world.ok(SOUTH, FIRST, announcing((SECOND, FIRST)), SECOND)
    assert rank(world, SECOND) == 1
    for decision, expected_rank in [
        (writing.Hide(SOUTH.id, FIRST.bundle), 2),
        (writing.Confirm(SOUTH.id, FIRST.bundle), 0),
        (writing.Hide(SOUTH.id, SECOND.bundle), 2),
    ]:
        world.ok(PETRA, decision)
        assert rank(world, SECOND) == expected_rank


def test_an_announcement_cannot_add_an_unrelated_record():
    world = after_an_order()
    left, right = (w.anchoring(f"m{at}", PETRA, bundle="m", position=at, count=2) for at in (0, 1))
    foreign, pauls = w.anchoring("foreign", PETRA, bundle="foreign"), w.anchoring("pauls", PAUL, bundle="p")
    world.ok(NORTH, foreign)
    world.ok(SOUTH, THIRD)
    elsewhere = standing.AnnounceCorrections(SECOND.bundle, announcing((THIRD, FIRST)).replacements)
    for operations, code in [
        ((announcing((left, FIRST)), left, right), "corrections.unrelated"),
        ((announcing((left, FIRST), (right, FIRST)), left, right), "corrections.outdated"),
        ((announcing((left, FIRST), (right, left)), left, right), "corrections.unrelated"),
        ((elsewhere, SECOND), "corrections.unrelated"),
        ((announcing((SECOND, foreign)), SECOND), "corrections.not_yours"),
        ((announcing((pauls, FIRST)), pauls), "corrections.another_patient"),
        ((announcing((THIRD, FIRST)),), "records.bundle_mismatch"),
    ]:
        assert world.refused(SOUTH, *operations) == code


def consented(version=8, **terms):
    world = activate(ContractHarness().populate(), version)
    world.ok(PETRA, w.granting("permit", SOUTH, **terms))
    return world


def test_a_consent_for_treatment_is_a_reason_that_names_neither_consent_nor_category():
    assert reason(consented(7)) == reasons.NO_REASON
    for world in (consented(), consented(compartments=[w.compartment_of(PETRA, 3)])):
        world.ok(SOUTH, FIRST)
        write_basis = writing.WRITTEN.get(world.state, SOUTH.id, FIRST.bundle)
        assert (write_basis.reason, write_basis.ground) == ("treatment", PETRA.id)


def test_a_consent_is_no_reason_for_another_purpose_or_once_it_is_denied_revoked_or_expired():
    assert reason(consented(purposes=["HRESCH"])) == reasons.NO_REASON
    denied, revoked, expired = consented(), consented(), consented()
    denied.ok(PETRA, w.granting("denial", SOUTH, effect="deny"))
    revoked.ok(PETRA, RevokeConsent(w.granting("permit", SOUTH).consent))
    expired.time_ms += 4_000 * w.DAY_MS
    assert [reason(world) for world in (denied, revoked, expired)] == [reasons.NO_REASON] * 3


def test_the_last_block_of_version_7_does_not_accept_a_consent_as_a_reason():
    world = consented()
    upgrades = [
        switches.Switched(switches.SHARED, *upgrade, True) for upgrade in ((7, 0), (8, world.time_ms))
    ]
    world.state.values[switches.SWITCHES.key()] = codec.encode(switches.Switches(upgrades, []))
    for anchor, parent_ms, expected_rank in ((FIRST, world.time_ms - 1, 1), (SECOND, world.time_ms, 0)):
        world.registry = Rulebook().at(world.state, parent_ms)
        world.ok(SOUTH, anchor)
        assert rank(world, anchor) == expected_rank
