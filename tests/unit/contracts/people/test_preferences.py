"""What a patient decides once for everybody."""

from __future__ import annotations

import pytest

from consilium.contracts.people.preferences import (
    DEFAULTS,
    ChangePreferences,
    Preferences,
    preferences_of,
)
from consilium.testkit.contracts import DAN, NORTH, PAUL, PETRA, SOUTH, ContractHarness
from tests.unit.contracts import care


@pytest.fixture
def world() -> ContractHarness:
    return care.with_guardians(ContractHarness().populate(), PAUL)


def test_unset_preferences_default_to_false(world: ContractHarness) -> None:
    assert preferences_of(world.state, PETRA.id) == DEFAULTS == Preferences(False, False)


def test_only_patients_can_set_preferences_and_only_their_own(world: ContractHarness) -> None:
    chosen = Preferences(emergency_deny=True, opt_out=True)
    for who in (NORTH, SOUTH, DAN):
        assert world.refused(who, chosen) == "consent.not_the_patient"
    # A guardian says it of itself, and of nobody else.
    world.ok(PAUL, chosen)
    assert preferences_of(world.state, PETRA.id) == DEFAULTS
    world.ok(PETRA, chosen)
    assert preferences_of(world.state, PETRA.id) == chosen
    assert [(event.kind, event.subjects) for event in world.events] == [("preferences.changed", [PETRA.id])]


def test_changing_one_preference_leaves_the_others_unchanged(world: ContractHarness) -> None:
    world.ok(PETRA, ChangePreferences(emergency_deny=None, opt_out=True, summary_opt_out=None))
    world.ok(PETRA, ChangePreferences(emergency_deny=True, opt_out=None, summary_opt_out=None))
    world.ok(PETRA, ChangePreferences(emergency_deny=False, opt_out=None, summary_opt_out=True))
    assert preferences_of(world.state, PETRA.id) == Preferences(False, True, True)
    assert world.refused(NORTH, ChangePreferences(None, False, None)) == "consent.not_the_patient"
