"""A new application is built as its own wheel, installed, activated by vote and used on a running network."""

import asyncio
import json
import os
import subprocess
import sys

import pytest

from consilium import sdk
from consilium.client.operations.network import rules
from consilium.ledger.errors import Refused
from consilium.runtime.retry import Retry
from consilium.testkit.cluster.processes import PROGRAM
from consilium.testkit.local_cluster import LocalCluster
from tests.plugin_packages import site  # noqa: F401

PIP = ("-m", "pip", "--disable-pip-version-check", "--no-cache-dir")
OFFLINE = ("--no-index", "--no-deps")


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


@pytest.fixture(scope="module")
def project(tmp_path_factory):
    folder = tmp_path_factory.mktemp("plugin") / "notary"
    python("-m", "consilium", "application", "new", "notary", "--out", folder)
    python(*PIP, "wheel", *OFFLINE, "--no-build-isolation", "--wheel-dir", folder / "dist", folder)
    return folder


def install(project, target):
    (wheel,) = (project / "dist").glob("*.whl")
    python(*PIP, "install", *OFFLINE, "--target", target, wheel)


def test_the_generated_test_passes(project, tmp_path):
    install(project, tmp_path / "site")
    output = python("-m", "pytest", "--basetemp", tmp_path / "run", path=tmp_path / "site", cwd=project)
    assert "2 passed" in output


async def test_a_running_network_activates_an_installed_plugin_by_vote(project, tmp_path, request):
    target = tmp_path / "site"
    document = project / "README.md"
    path = ""

    def program(node):
        return ("env", f"PYTHONPATH={path}", *PROGRAM) if path else PROGRAM

    async with LocalCluster(3, program=program) as cluster:

        async def command(index, *arguments):
            await cluster.wait_level()
            line = ("-m", "consilium", *arguments, "--node", cluster.nodes[index].path, "--json")
            return json.loads(await asyncio.to_thread(python, *line, path=target))

        path = request.getfixturevalue("site")
        await asyncio.to_thread(install, project, target)
        for index in range(3):
            await cluster.restart(index)
        with pytest.raises(Refused, match=r"transaction\.unknown_operation"):
            await sdk.notary.register(cluster.session(0), b"too early")

        for index in range(3):
            await command(index, "governance", "switch", "notary", "--from", "1d")
        # The nodes report by themselves that they have the application. Without their reports, the upgrade lapses.
        scheduled = await Retry(first_s=0.2, within_s=60).poll(
            lambda: rules.overview(cluster.clients[0]), lambda seen: any(one.is_due for one in seen.waiting)
        )
        assert [one.is_due for one in scheduled.waiting] == [True]
        await cluster.pass_time(days=2)

        await sdk.notary.register(cluster.session(1), b"policy")
        with pytest.raises(Refused, match=r"notary\.already_registered"):
            await sdk.notary.register(cluster.session(2), b"policy")

        registered = await command(0, "notary", "register", document)
        shown = await command(1, "notary", "show", document)
        registrant = cluster.institution(0).identity
        assert shown == {"registered": True, "registrant": registrant.hex(), "time_ms": registered["time_ms"]}
        await command(0, "notary", "note", document, "--set", "Review in May")
        assert await command(0, "notary", "note", document) == {"note": "Review in May"}
        found = await sdk.notary.registration(cluster.session(2), document.read_bytes())
        assert found.registrant == registrant
