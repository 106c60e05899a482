"""The patient's browser gives a plan's activities the same statuses as the gateway."""

import json
import subprocess
from pathlib import Path

from tests.support.suites import PROJECT


def test_the_browser_reproduces_the_vectors_of_care_plans(node_program):
    vectors = (PROJECT / "tests/vectors/clinical/care_plans.json").read_text()
    command = [node_program, Path(__file__).with_name("care_plans.mjs")]
    process = subprocess.run(command, input=vectors, capture_output=True, text=True, timeout=60, check=False)
    assert process.returncode == 0, process.stderr
    expected = {
        case["name"]: [
            case.get("browser_statuses", case["statuses"]),
            case["current"],
            case.get("run_out", False),
        ]
        for case in json.loads(vectors)["cases"]
    }
    assert json.loads(process.stdout) == expected
