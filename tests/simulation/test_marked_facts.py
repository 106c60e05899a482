"""Each action on a record removes exactly its markers, whichever way they came in and whichever way a reader tries."""

import json
import subprocess
import sys

import pytest

from tests.simulation import marked_facts
from tests.support.suites import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(900)]


@pytest.mark.parametrize("seed", [1, 4])
def test_readers_lose_the_chosen_facts_and_keep_all_others(seed):
    command = [sys.executable, "-m", marked_facts.__name__, str(seed)]
    output = subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, text=True, check=True).stdout
    assert json.loads(output.splitlines()[-1]) == {"faults": [], "errors": None}
