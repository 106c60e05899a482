"""A family doctor reads an ordinary scanned letter, but not the same scan with an HIV medicine."""

import subprocess
import sys

import pytest

from tests.simulation import scanned_letters
from tests.support.suites import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(900)]


def test_a_job_releases_scans_and_files_that_the_machine_was_too_busy_to_read():
    command = [sys.executable, "-m", scanned_letters.__name__]
    process = subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, text=True, check=True)
    assert scanned_letters.FINISHED in process.stdout
