"""A record's category does not depend on the order of arrival, and relabelling or moving it leaves nothing readable."""

import json
import subprocess
import sys

import pytest

from tests.simulation import categories
from tests.support.suites import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(900)]


@pytest.mark.parametrize("name", [scenario.__name__ for scenario in categories.SCENARIOS])
def test_a_scenario_with_categories(name):
    command = [sys.executable, "-m", categories.__name__, name]
    failures = json.loads(subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, check=True).stdout)
    assert failures == {name: None}
