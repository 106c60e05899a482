"""A laboratory result and an opened chart cause no more RPC calls, SQL statements and commits than they do today.

If a count has risen, `python -m tests.scale.feed_costs --callers` shows which function makes the new calls. Raise a
limit only for work that the message or the chart needs.
"""

import json
import os
import subprocess
import sys

import pytest

from tests.scale.feed_costs import COMMITS, RPC_CALLS, SQL_STATEMENTS, STATUS_REPORTS
from tests.support.suites import PROJECT

pytestmark = [pytest.mark.integration, pytest.mark.extended, pytest.mark.timeout(600)]

LIMITS = {
    "first result": {RPC_CALLS: 19, STATUS_REPORTS: 2, SQL_STATEMENTS: 270, COMMITS: 8.7},
    "later result": {RPC_CALLS: 15, STATUS_REPORTS: 1, SQL_STATEMENTS: 270, COMMITS: 8.7},
    "opened chart": {RPC_CALLS: 21, STATUS_REPORTS: 0.7, SQL_STATEMENTS: 56, COMMITS: 3.3},
}
"""The limits for a patient's first result after a restart, for her next one an hour later, and for her whole chart.

A statement counts once for each row of parameters, and a batch of RPC calls counts once for each call.
"""


def test_a_result_and_an_opened_chart_stay_within_their_limits():
    output = subprocess.run(
        [sys.executable, "-m", "tests.scale.feed_costs"],
        cwd=PROJECT,
        env=os.environ | {"PYTHONHASHSEED": "0"},
        stdout=subprocess.PIPE,
        check=True,
    ).stdout
    counts = json.loads(output)
    assert all(counts[load][unit] > 1 for load in LIMITS for unit in (RPC_CALLS, SQL_STATEMENTS, COMMITS))
    excesses = [
        f"{load}: {counts[load][unit]} {unit}, but the limit is {limit}"
        for load, limits in LIMITS.items()
        for unit, limit in limits.items()
        if counts[load].get(unit, 0) > limit
    ]
    assert not excesses
