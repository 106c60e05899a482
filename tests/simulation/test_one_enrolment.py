"""One enrolment gives a patient her linked accounts, and her care continues afterwards."""

import json
import subprocess
import sys
from functools import cache

import pytest

from tests.simulation import one_enrolment
from tests.support.suites import PROJECT

pytestmark = [
    pytest.mark.integration,
    pytest.mark.extended,
    pytest.mark.timeout(900),
    pytest.mark.xdist_group("one enrolment"),
]


@cache
def failures():
    command = [sys.executable, "-m", one_enrolment.__name__]
    return json.loads(subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, check=True).stdout)


@pytest.mark.parametrize("name", [*(scenario.__name__ for scenario in one_enrolment.SCENARIOS), "errors"])
def test_a_scenario_of_one_enrolment(name):
    assert failures()[name] is None, failures()[name]
