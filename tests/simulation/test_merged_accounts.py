"""Applications show a retired account's data for as long as its merge is in effect."""

import subprocess
import sys

import pytest

from tests.simulation import merged_accounts
from tests.support.suites import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(900)]


def test_applications_follow_a_merge_a_restart_and_an_undo():
    command = [sys.executable, "-m", merged_accounts.__name__]
    process = subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, text=True, check=True)
    assert merged_accounts.FINISHED in process.stdout
