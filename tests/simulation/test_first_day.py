"""Hospitals that get only their feeds find a patient at each other, and obey her choice."""

import json
import subprocess
import sys
from functools import cache

import pytest

from tests.simulation import first_day
from tests.support.suites import PROJECT

pytestmark = [
    pytest.mark.integration,
    pytest.mark.extended,
    pytest.mark.timeout(900),
    pytest.mark.xdist_group("first day"),
]


@cache
def failures_in(group):
    command = [sys.executable, "-m", first_day.__name__, group]
    return json.loads(subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, check=True).stdout)


@pytest.mark.parametrize(
    ("group", "name"),
    [
        (group, name)
        for group, scenarios in first_day.SCENARIOS.items()
        for name in (*(scenario.__name__ for scenario in scenarios), "errors")
    ],
)
def test_a_scenario_of_the_first_day(group, name):
    assert failures_in(group)[name] is None, failures_in(group)[name]
