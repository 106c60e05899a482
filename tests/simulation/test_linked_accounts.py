"""Charts, notices, blocks and deaths reach a patient's linked accounts, also after a gateway's restart."""

import json
import subprocess
import sys

import pytest

from tests.simulation import linked_accounts
from tests.support.suites import PROJECT

pytestmark = [
    pytest.mark.integration,
    pytest.mark.extended,
    pytest.mark.timeout(900),
    pytest.mark.xdist_group("linked"),
]


@pytest.fixture(scope="module")
def failures():
    command = [sys.executable, "-m", linked_accounts.__name__]
    return json.loads(subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, check=True).stdout)


@pytest.mark.parametrize("name", [scenario.__name__ for scenario in linked_accounts.SCENARIOS])
def test_a_scenario_with_several_accounts(failures, name):
    assert failures[name] is None, failures[name]
