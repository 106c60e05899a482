"""The pytest plugin in other people's projects: whatever else they have installed, and however a run ends."""

from __future__ import annotations

import json
import signal
import subprocess
import sys
from pathlib import Path

import pytest

from consilium.testkit.cluster.processes import ProcessMark

pytestmark = pytest.mark.extended

OPTIONS = """
import pytest

@pytest.fixture(scope="session")
def consilium_cluster_options():
    return {"nodes": 1}
"""
TESTS = """
import asyncio
from consilium.client import sdk

seen = set()

async def test_a_coroutine(consilium_cluster):
    seen.add(consilium_cluster.patient.identity)
    await consilium_cluster.kill(0)

def test_a_function(consilium_cluster):
    seen.add(consilium_cluster.patient.identity)
    asyncio.run(consilium_cluster.commit())
    assert len(seen) == 2
"""
ENDLESS = """
import time
from pathlib import Path

def test_endless(consilium_cluster):
    Path("up").write_bytes((consilium_cluster.nodes[0].path / "pid").read_bytes())
    time.sleep(300)
"""
HEAVY = ("aiohttp", "consilium.client", "fhir", "msgspec", "nacl")


def _run(folder: Path, test: str, *options: str) -> subprocess.Popen[str]:
    """pytest on one file, with a network of one node, strictly."""
    (folder / "conftest.py").write_text(OPTIONS)
    (folder / "test_it.py").write_text(test)
    given = ["-W", "error", "--strict-markers", "-p", "no:cacheprovider", "--basetemp", str(folder / "made")]
    return subprocess.Popen(
        [sys.executable, "-m", "pytest", "-c", "/dev/null", "--rootdir", str(folder), *given, *options, "."],
        cwd=folder,
        stdout=subprocess.PIPE,
        stderr=subprocess.STDOUT,
        text=True,
    )


def test_importing_the_plugin_loads_no_heavy_modules() -> None:
    program = "import json, sys, consilium.testkit.pytest_plugin; print(json.dumps(list(sys.modules)))"
    done = subprocess.run([sys.executable, "-P", "-c", program], check=True, capture_output=True, text=True)
    assert {*json.loads(done.stdout)} & {*HEAVY} == set()


@pytest.mark.parametrize(
    "others",
    [
        ("-p", "no:asyncio", "-p", "no:xdist"),
        ("-o", "asyncio_mode=auto", "-o", "asyncio_default_fixture_loop_scope=function", "-n1"),
    ],
    ids=["alone", "with asyncio and xdist"],
)
def test_each_test_gets_a_new_patient_and_a_fully_running_network(
    tmp_path: Path, others: tuple[str, ...]
) -> None:
    output, _ = _run(tmp_path, TESTS, *others).communicate(timeout=200)
    assert "2 passed" in output, output


def test_an_interrupted_run_leaves_nothing_behind(tmp_path: Path) -> None:
    run = _run(tmp_path, ENDLESS, "-p", "no:asyncio", "-p", "no:xdist")
    up = tmp_path / "up"
    while not up.exists():
        assert run.poll() is None, run.communicate()[0]
        with pytest.raises(subprocess.TimeoutExpired):
            run.wait(0.1)
    run.send_signal(signal.SIGINT)
    output, _ = run.communicate(timeout=60)
    assert "KeyboardInterrupt" in output
    mark = ProcessMark(**json.loads(up.read_text()))
    assert not mark.alive
    assert list((tmp_path / "made").rglob("genesis.json")) == []
