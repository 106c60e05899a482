"""A patient withholds records and stays with all their parts, and shares them again."""

import json
import subprocess
import sys

import pytest

from tests.simulation import withholding
from tests.support.suites import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(900)]


def test_another_hospital_finds_only_what_she_shares():
    command = [sys.executable, "-m", withholding.__name__]
    output = subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, text=True, check=True).stdout
    names = [scenario.__name__ for scenario in withholding.SCENARIOS]
    assert json.loads(output.splitlines()[-1]) == dict.fromkeys([*names, "errors"])
