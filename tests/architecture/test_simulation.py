"""Every bundled application takes part in the network simulator."""

import pytest

from consilium.appkit import plugins
from consilium.testkit.simulation.declarations import load_catalogue
from tests.architecture.rules import PACKAGE
from tests.support.tables import for_each

BUNDLED = [name for name in plugins.names() if (PACKAGE / "applications" / name / "manifest.py").is_file()]
ADVICE = 'See "Add an application\'s actions" in docs/internals/system-checks.md.'


@pytest.fixture(scope="module")
def catalogue():
    return load_catalogue()


@for_each("name", BUNDLED)
def test_a_bundled_application_declares_an_action_and_an_invariant(name, catalogue):
    assert any(action.startswith(f"{name}.") for action in catalogue.actions), ADVICE
    assert any(invariant.startswith(f"{name}.") for invariant in catalogue.invariants), ADVICE
    assert catalogue.frequencies[name] > 0, "No story would select the application."
