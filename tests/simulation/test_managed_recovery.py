"""A managed account keeps its categories through a recovery, although no portal has backed them up."""

import json
import subprocess
import sys

import pytest

from tests.simulation import managed_recovery
from tests.support.suites import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(300)]


def test_a_recovery_keeps_a_managed_accounts_categories():
    command = [sys.executable, "-m", managed_recovery.__name__]
    failures = json.loads(subprocess.run(command, cwd=PROJECT, stdout=subprocess.PIPE, check=True).stdout)
    assert list(failures.values()) == [None]
