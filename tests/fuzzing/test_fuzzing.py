"""No request causes an internal error in a gateway or a node."""

import asyncio
import json
import os
import pickle
import secrets
import sys
from pathlib import Path

import pytest

from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.roles import seeding
from tests.fuzzing.network import open_hospitals
from tests.portal.demo import few_people

pytestmark = [pytest.mark.cluster, pytest.mark.extended]

PROJECT = Path(__file__).parents[2]
FIXED_SEED = "1"
ANSWERED_ROUTES = ("learn", "PUT /fhir/Group/fuzzed", "POST /fhir/CarePlan", "RPC rpc.discover")
"""Some of these routes' requests must succeed, or the fuzzer has not passed the gate."""


@pytest.mark.timeout(900)
async def test_no_request_with_a_fixed_seed_causes_an_internal_error(postgresql, tmp_path):
    """One hospital runs on PostgreSQL, which refuses more values than SQLite. Every application's routes are fuzzed."""
    url = postgresql.new_database()
    try:
        async with open_hospitals(tmp_path, {DemoSite.HOSPITAL: url}, ["trials"], few_people(3)) as hospitals:
            await fuzz(hospitals, FIXED_SEED, 2, tmp_path)
    finally:
        postgresql.drop_database(url)


@pytest.mark.soak
@pytest.mark.timeout(0)
@pytest.mark.parametrize("engine", ["sqlite", "postgresql"])
async def test_no_request_with_a_fresh_seed_causes_an_internal_error(engine, request, tmp_path):
    """Four hospitals have the sample data of every application."""
    server = request.getfixturevalue("postgresql") if engine == "postgresql" else None
    urls = {site: server.new_database() if server else "" for site in DemoSite}
    seed = os.environ.get("CONSILIUM_FUZZ_SEED") or secrets.token_hex(4)
    async with open_hospitals(tmp_path, urls, list(seeding.demo_modules()), seeding.EVERYONE) as hospitals:
        await fuzz(hospitals, seed, int(os.environ.get("CONSILIUM_FUZZ_EXAMPLES", "40")), tmp_path)


async def fuzz(hospitals, seed, count, folder):
    hospitals_file = folder / "hospitals.pickle"
    hospitals_file.write_bytes(pickle.dumps(hospitals))
    environment = {"PYTHONHASHSEED": "0", "HYPOTHESIS_STORAGE_DIRECTORY": str(folder / "hypothesis")}
    process = await asyncio.create_subprocess_exec(
        *(sys.executable, "-m", "tests.fuzzing", hospitals_file, seed, str(count)),
        cwd=PROJECT,
        env=os.environ | environment,
        stdout=asyncio.subprocess.PIPE,
    )
    try:
        output, _ = await process.communicate()
    finally:
        if process.returncode is None:
            process.kill()
            await process.wait()
    assert process.returncode == 0
    report = json.loads(output)
    problems = [f"{route}: {failure}" for route, failure in report["failures"].items()]
    problems += [traceback for hospital in hospitals for traceback in logged_tracebacks(hospital.folder)]
    assert not problems, f"seed {seed}:\n" + "\n\n".join(problems)
    for route in ANSWERED_ROUTES:
        assert any(status.startswith("2") for status in report["statuses"][route]), route


def logged_tracebacks(folder):
    """Return the log entries with a traceback, which include the errors of MLLP and of background work."""
    lines = (line for log in folder.glob("*.log") for line in log.read_text(errors="replace").splitlines())
    return [line.replace("\\n", "\n") for line in lines if "Traceback" in line]
