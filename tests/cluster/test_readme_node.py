"""The commands of the README's section "Run a node" work, on a port that the system assigns."""

import json
import re

import pytest

from tests.cluster.demo_fixtures import run
from tests.support.suites import PROJECT

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


def test_curl_gets_the_status_of_a_local_cluster(tmp_path, reserved_port):
    section = (PROJECT / "README.md").read_text().partition("## Run a node")[2]
    commands = re.search(r"^```sh\n(.*?)^```", section, re.MULTILINE | re.DOTALL)[1]
    try:
        process = run(tmp_path, "set -e\n" + commands.replace("7200", str(reserved_port())))
    finally:
        run(tmp_path, "consilium cluster stop demo")
    assert process.returncode == 0, process.stdout + process.stderr
    reply, _ = json.JSONDecoder().raw_decode(process.stdout, process.stdout.index("{"))
    assert reply["result"]["healthy"]
    assert re.search(r"^1 +20\d\d-.* node-\d +[0-9a-f]{64}", process.stdout, re.MULTILINE)
