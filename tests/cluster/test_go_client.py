"""The example client in Go works with a real network, and refuses damaged and forged receipts."""

import asyncio
import base64
import json
import os
import re
import shutil
import subprocess
from pathlib import Path

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer as LoopbackServer

from tests.cluster.demo_fixtures import run
from tests.support.suites import PROJECT

# With an empty cache, Go first compiles its standard library.
BUILD_TIMEOUT_S = 420
COMMAND_TIMEOUT_S = 120
pytestmark = [pytest.mark.extended, pytest.mark.timeout(600)]

GUIDE = (PROJECT / "docs/guides/integrators/json-rpc.md").read_text(encoding="utf-8")
GOLDEN = json.loads((PROJECT / "tests/golden/ledger/receipts.json").read_text(encoding="utf-8"))
CACHE = Path(os.environ.get("XDG_CACHE_HOME") or Path.home() / ".cache") / "consilium"
# These are Go's usual folder, and the one in which .ci/install-tools puts Go if the machine has none.
GO_FOLDERS = ("/usr/local/go/bin", str(CACHE / "go/bin"))
FACT_FIELDS = ("kind", "height", "time_ms", "transaction", "code", "key", "value")


def first_commands(heading):
    """Return the lines of the guide's first shell example after a heading."""
    return re.search(rf"{heading}\n.*?```sh\n(.*?)```", GUIDE, re.DOTALL)[1].splitlines()


@pytest.fixture(scope="module")
def program(tmp_path_factory):
    go = shutil.which("go") or shutil.which("go", path=os.pathsep.join(GO_FOLDERS))
    if go is None:
        pytest.skip("Go is not installed, so the example client cannot be built")
    folder = tmp_path_factory.mktemp("go")
    shutil.copytree(PROJECT / "docs/examples", folder / "docs/examples")
    settings = {"PATH": f"{Path(go).parent}{os.pathsep}{os.environ['PATH']}", "GOPROXY": "off"}
    build = subprocess.run(
        ["bash", "-c", first_commands("## An example in Go")[0]],
        cwd=folder,
        env={**os.environ, **settings},
        capture_output=True,
        text=True,
        timeout=BUILD_TIMEOUT_S,
        check=False,
    )
    assert build.returncode == 0, build.stderr
    return folder / "go-client"


@pytest.fixture
def client(program, tmp_path):
    """Put the program into the test's folder, and return a function that runs it there."""
    (tmp_path / "go-client").symlink_to(program)

    def run_client(*arguments):
        return subprocess.run(
            [program, *arguments],
            cwd=tmp_path,
            capture_output=True,
            text=True,
            timeout=COMMAND_TIMEOUT_S,
            check=False,
        )

    return run_client


def is_refused(process, reason=""):
    """Tell whether the client reported an error and no fact. A crash has another exit status."""
    return (process.returncode, process.stdout) == (1, "") and reason in process.stderr


def test_the_client_enrols_a_key_submits_a_transaction_and_verifies_its_receipt(
    client, tmp_path, reserved_port
):
    port = str(reserved_port())
    url = f"http://127.0.0.1:{port}/rpc"
    start = "\n".join(["set -e", *first_commands("# Write a client in any language")])
    example = "\n".join(["set -e", *first_commands("## An example in Go")[1:]])
    try:
        started = run(tmp_path, start.replace("7200", port))
        assert started.returncode == 0, started.stdout + started.stderr
        assert client("-node", url, "request").returncode == 0
        assert is_refused(client("-node", url, "opt-out"), "identity.unknown")
        finished = run(tmp_path, example.replace("./go-client", f"./go-client -node {url}"))
        assert finished.returncode == 0, finished.stdout + finished.stderr
        fact = json.loads(finished.stdout.splitlines()[-1])
        shown = run(tmp_path, f"consilium chain transaction {fact['transaction']} --node demo/node-0 --json")
    finally:
        run(tmp_path, "consilium cluster stop demo")
    transaction = json.loads(shown.stdout)
    assert (fact["kind"], fact["code"], fact["height"]) == ("verdict", "ok", transaction["height"])
    assert transaction["key"] == json.loads((tmp_path / "request.json").read_text())["key"]
    assert transaction["operations"][0]["body"]["opt_out"]

    # The nodes have stopped, so both verifiers work offline.
    assert json.loads(client("verify").stdout) == fact
    verified = run(tmp_path, "consilium receipt verify ada.receipt --genesis demo/genesis.json --json")
    assert json.loads(verified.stdout)["transaction"] == fact["transaction"]

    receipt = bytearray((tmp_path / "ada.receipt").read_bytes())
    receipt[receipt.index(bytes.fromhex(fact["transaction"]))] ^= 1
    (tmp_path / "ada.receipt").write_bytes(receipt)
    assert is_refused(client("verify"), "the receipt is damaged")


def test_the_client_accepts_the_valid_golden_receipts_and_refuses_the_forged_ones(client, tmp_path):
    assert {"proves" in case for case in GOLDEN["receipts"]} == {True, False}
    for case in GOLDEN["receipts"]:
        (tmp_path / "genesis.json").write_text(GOLDEN["genesis"][case["genesis"]], encoding="utf-8")
        (tmp_path / "ada.receipt").write_bytes(bytes.fromhex(case["receipt"]))
        process = client("-genesis", "genesis.json", "-trusted-header", case["trusted"] or "", "verify")
        if "refused" in case:
            assert is_refused(process), (case["name"], process)
        else:
            assert process.returncode == 0, (case["name"], process.stderr)
            expected = {name: case["proves"][name] for name in FACT_FIELDS}
            assert dict.fromkeys(FACT_FIELDS) | json.loads(process.stdout) == expected, case["name"]


async def test_the_client_refuses_a_valid_receipt_of_another_transaction(client, tmp_path):
    case = next(case for case in GOLDEN["receipts"] if case["name"] == "verdict ok")
    genesis = GOLDEN["genesis"][case["genesis"]]
    (tmp_path / "genesis.json").write_text(genesis, encoding="utf-8")
    (tmp_path / "ada.keys").write_bytes(os.urandom(64))
    results_by_method = {
        "node.status": {"chain_id": json.loads(genesis)["chain_id"], "tip_time_ms": 0},
        "transaction.commit": {"results": [{"accepted": True}]},
        "transaction.wait": {"code": "ok", "certified": True},
        "receipt.get": {"receipt": base64.b64encode(bytes.fromhex(case["receipt"])).decode()},
    }

    async def answer(request):
        return web.json_response({"result": results_by_method[(await request.json())["method"]]})

    lying_node = web.Application()
    lying_node.router.add_post("/rpc", answer)
    async with LoopbackServer(lying_node) as server:
        url = str(server.make_url("/rpc"))
        process = await asyncio.to_thread(client, "-node", url, "-genesis", "genesis.json", "opt-out")
    assert is_refused(process, "does not prove this transaction's outcome"), process
    assert not (tmp_path / "ada.receipt").exists()
