"""An erasure takes a record's parts, whichever client asks, and leaves those that another record needs."""

import json
import subprocess
import sys

import pytest

from tests.simulation import record_parts
from tests.support.suites import PROJECT

pytestmark = [
    pytest.mark.integration,
    pytest.mark.extended,
    pytest.mark.timeout(900),
    pytest.mark.xdist_group("parts"),
]


@pytest.fixture(scope="module")
def failures():
    command = [sys.executable, "-m", record_parts.__name__]
    return json.loads(subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, check=True).stdout)


@pytest.mark.parametrize("name", [scenario.__name__ for scenario in record_parts.SCENARIOS])
def test_a_scenario_with_parts(failures, name):
    assert failures[name] is None, failures[name]
