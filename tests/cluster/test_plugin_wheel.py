"""A new application is built as its own wheel, installed, activated by vote and used on a running network."""

import asyncio
import json
import os
import shutil
import subprocess
import sys

import pytest

from consilium import sdk
from consilium.client.operations.network import rules
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from consilium.testkit.cluster.processes import PROGRAM
from consilium.testkit.local_cluster import LocalCluster
from tests.architecture.docs_fixtures import code_blocks
from tests.cluster.founded_network import run, wait_visible
from tests.cluster.page_reader import PageReader
from tests.support.plugin_packages import edit, site  # noqa: F401
from tests.support.running.preloaded import CONSOLE_SCRIPT

pytestmark = pytest.mark.extended

PIP = ("-m", "pip", "--disable-pip-version-check", "--no-cache-dir")
OFFLINE = ("--no-index", "--no-deps")
TUTORIAL = "docs/tutorials/your-first-application.md"
_, GENERATE, _, USE = code_blocks(TUTORIAL, "sh")


def python(*arguments, path="", cwd=None):
    done = subprocess.run(
        [sys.executable, *map(str, arguments)],
        cwd=cwd,
        env={**os.environ, "PYTHONPATH": str(path)},
        capture_output=True,
        text=True,
        check=False,
    )
    assert done.returncode == 0, done.stdout[-4_000:] + done.stderr[-2_000:]
    return done.stdout


def add_the_tutorials_operation(folder):
    contract_code, client_code, test_code, _ = code_blocks(TUTORIAL, "python")
    contract, client = (folder / "src/consilium_notary" / name for name in ("contract.py", "client.py"))
    (test,) = (folder / "tests").glob("test_*.py")
    contract.write_text(contract.read_text().partition("CONTRACT: Final")[0] + contract_code)
    edit(client, "Register, Registration", "Register, Registration, Withdraw")
    client.write_text(f"{client.read_text()}\n\n{client_code}")
    test.write_text(f"{test.read_text()}\n\n{test_code}")


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    parent = tmp_path_factory.mktemp("plugin")
    PageReader(parent).run(GENERATE)
    folder = parent / "consilium-notary"
    add_the_tutorials_operation(folder)
    python(*PIP, "wheel", *OFFLINE, "--no-build-isolation", "--wheel-dir", folder / "dist", folder)
    return folder


@pytest.fixture(scope="module")
def installed(project):
    (wheel,) = (project / "dist").glob("*.whl")
    python(*PIP, "install", *OFFLINE, "--target", project.with_name("site"), wheel)
    return project.with_name("site")


def test_the_generated_test_passes(project, installed, tmp_path):
    output = python("-m", "pytest", "--basetemp", tmp_path / "run", path=installed, cwd=project)
    assert "3 passed" in output


def test_the_tutorials_commands_use_the_application(project, installed, tmp_path):
    shutil.copy(project / "README.md", tmp_path)
    # A command that is forked from a preloaded server would ignore PYTHONPATH.
    programs = f"{CONSOLE_SCRIPT.parent}:{os.environ['PATH']}"
    reader = PageReader(tmp_path, PATH=programs, PYTHONPATH=str(installed))
    create, start, register, show, note, stop = USE.splitlines()
    reader.run(create)
    try:
        reader.run(start)
        reader.run(register)
        asyncio.run(wait_visible(*(tmp_path / "demo").glob("node-?")))
        assert json.loads(reader.run(f"{show} --json"))["registered"]
        reader.run(note)
    finally:
        reader.run(stop)


async def test_a_running_network_activates_an_installed_plugin_by_vote(project, installed, tmp_path, request):
    target = tmp_path / "site"
    document = project / "README.md"
    path = ""

    def program(node):
        return ("env", f"PYTHONPATH={path}", *PROGRAM) if path else PROGRAM

    async with LocalCluster(2, program=program) as cluster:

        async def command(index, *arguments):
            await cluster.wait_level()
            return await asyncio.to_thread(run, *arguments, "--node", cluster.nodes[index].path)

        path = request.getfixturevalue("site")
        await asyncio.to_thread(shutil.copytree, installed, target, dirs_exist_ok=True)
        for index in range(2):
            await cluster.restart(index)
        with pytest.raises(Refused, match=r"transaction\.unknown_operation"):
            await sdk.notary.register(cluster.session(0), b"too early")

        for index in range(2):
            await command(index, "governance", "switch", "notary", "--from", "1d")
        # The nodes report by themselves that they have the application. Without their reports, the upgrade lapses.
        scheduled = await Retry(first_s=0.2, within_s=60).poll(
            lambda: rules.overview(cluster.clients[0]), lambda seen: any(one.is_due for one in seen.waiting)
        )
        assert [one.is_due for one in scheduled.waiting] == [True]
        await cluster.pass_time(days=2)

        await sdk.notary.register(cluster.session(1), b"policy")
        with pytest.raises(Refused, match=r"notary\.already_registered"):
            await sdk.notary.register(cluster.session(0), b"policy")

        # A new interpreter finds the plugin's commands too.
        line = ("-m", "consilium", "notary", "register", document, "--node", cluster.nodes[0].path, "--json")
        registered = json.loads(await asyncio.to_thread(python, *line, path=target))
        shown = await command(1, "notary", "show", document)
        registrant = cluster.institution(0).identity
        assert shown == {"registered": True, "registrant": registrant.hex(), "time_ms": registered["time_ms"]}
        await command(0, "notary", "note", document, "--set", "Review in May")
        assert await command(0, "notary", "note", document) == {"note": "Review in May"}
        found = await sdk.notary.registration(cluster.session(1), document.read_bytes())
        assert found.registrant == registrant
