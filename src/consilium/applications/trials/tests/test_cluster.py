"""The walk of the README, and the demonstration, on a new cluster."""

from __future__ import annotations

import json
import re
import shlex
from io import StringIO
from pathlib import Path

import pytest
from rich.console import Console

from consilium.appkit.demo_output import Stage, Teller
from consilium.applications.trials import client
from consilium.applications.trials.client import queries
from consilium.applications.trials.demo import story as demo
from consilium.client.events import wait_until_visible
from consilium.client.operations.identity import patients
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600)]

README = Path(__file__).parents[1] / "README.md"
NAMED = {
    "begin": {"TRIAL": "trial"},
    "create": {"ADA": "identity"},
    "call": {"CALL": "call"},
    "consent": {"SLIP": "code", "WHO": "participant"},
}
"""What the walk takes from the answer of a command."""


def commands() -> list[str]:
    """Those of the walk, but for the ones that make the cluster."""
    walk = README.read_text().partition("\n### Walkthrough\n")[2].partition("\n##")[0]
    blocks = re.findall(r"^```\n(.*?)^```$", walk, flags=re.DOTALL | re.MULTILINE)
    return [line for line in "".join(blocks).splitlines() if not line.startswith("consilium cluster ")]


async def once_by_number(desk: Desk, folder: Path) -> None:
    """The hospitals make a tag key, and with it one person is enrolled once, at whichever site."""
    sessions = [desk.cluster.session(place) for place in range(4)]
    deals = [await patients.deal(one, [each.identity for each in sessions], 2) for one in sessions]
    for one in sessions:
        await patients.install(one, deals)
    sponsor, *sites = sessions
    trial, _ = await client.begin(sponsor, sites[1].identity, None)
    for paper in ("protocol", "form"):
        version, _ = await client.submit(sponsor, trial, paper, b"A trial with one arm.")
        await wait_until_visible(*desk.cluster.clients)
        await client.approve(sites[1], trial, paper, version)
    for site in (sites[0], sites[2]):
        await client.admit(sponsor, trial, site.identity)
    await wait_until_visible(*desk.cluster.clients)
    (folder / "number.txt").write_text("gb-nhs: 943 476 5919\n")
    asked = ("--number", "number.txt", "--custodian", "study/node-0", "--custodian", "study/node-2")
    codes = []
    for node in ("study/node-1", "study/node-3"):
        codes.append((await desk.run("trials", "consent", trial.hex(), "P01", "--node", node))["code"])
        typed = ("trials", "enrol", trial.hex(), "P01", *asked, "--node", node)
        if node == "study/node-1":
            await desk.run(*typed)
            await wait_until_visible(*desk.cluster.clients)
        else:
            await desk.refused("trials.enrolled_already", *typed)
    at_home = (codes[0], "--node", "study/node-0")
    seen = await desk.run("trials", "lookups", *at_home)
    assert [one["institution"] for one in seen["lookups"]] == [sites[2].identity.hex()]
    await desk.run("trials", "leave", *at_home)
    await desk.cluster.wait_level()
    assert (await desk.run("trials", "unlink", *at_home))["destroyed"] == 1
    assert not (await desk.run("trials", "lookups", *at_home))["linked"]


async def assign_with_a_replaced_key(desk: Desk, trial_id: str) -> None:
    """Check that a running `assign --follow` sends an allocation after its signing key has been replaced."""
    statistician, site = ("--node", "study/node-3"), ("--node", "study/node-1")
    async with desk.running("trials", "assign", trial_id, "--follow", *statistician) as follower:
        assert b"allocations sent" in await follower.stderr.readline()
        await desk.run("keys", "replace", *statistician)
        consent = await desk.run("trials", "consent", trial_id, "P02", "--form", "1", *site)
        for step in ("enrol", "randomise"):
            await desk.run("trials", step, trial_id, "P02", *site)

        async def is_assigned() -> bool:
            participants = await queries.people(desk.cluster.session(1), bytes.fromhex(trial_id))
            return participants[bytes.fromhex(consent["participant"])].sealed is not None

        assert await Retry(first_s=0.2, within_s=60).poll(is_assigned)
        assert follower.returncode is None


@pytest.mark.extended
async def test_assign_keeps_following_when_the_signing_key_is_replaced(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    variables = {}
    async with LocalCluster(4, tmp_path / "study") as cluster:
        desk = Desk(cluster, tmp_path)
        for line in commands():
            words = [variables.get(word.removeprefix("$"), word) for word in shlex.split(line)]
            if words[0] == "echo":
                (tmp_path / words[3]).write_text(f"{words[1]}\n")
                continue
            answer = await desk.run(*words[1:])
            variables |= {name: answer[field] for name, field in NAMED.get(words[2], {}).items()}
            if words[2] == "draw":
                break
        await assign_with_a_replaced_key(desk, variables["TRIAL"])


async def test_the_readme_walkthrough_and_the_demo_run_on_a_cluster(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    told, known = {}, {}
    async with LocalCluster(4, tmp_path / "study") as cluster:
        desk = Desk(cluster, tmp_path)
        for line in commands():
            typed = [known.get(one.removeprefix("$"), one) for one in shlex.split(line)]
            if typed[0] == "echo":
                (tmp_path / typed[3]).write_text(f"{typed[1]}\n")
                continue
            verb = typed[2]
            if verb == "open":  # at night no node answers
                await cluster.stop_node(3)
            told[verb] = await desk.run(*typed[1:])
            if verb == "open":
                await cluster.restart(3)
            known |= {name: told[verb][field] for name, field in NAMED.get(verb, {}).items()}
        await once_by_number(desk, tmp_path)
        shown = Console(file=StringIO(), width=80)
        await demo.tell(Stage([cluster.session(place) for place in range(4)], Teller(shown)))
    assert [one["value"] for one in told["data"]] == ["62", "6.2"]
    assert told["open"]["arm"] == told["arm"]["arm"] == told["check"]["arms"][known["WHO"]]
    assert json.loads((tmp_path / "randomisation.json").read_text())["participants"] == {known["WHO"]: [0, 0]}
    assert (told["people"][0]["form"], told["renew"]["form"]) == (1, 2)
    assert [one["reason"] for one in told["safety"]["openings"]] == ["overdose"]
    assert (told["count"]["least"], told["invite"]["asked"]) == (0, 1)
    assert [one["reach"] for one in told["volunteers"]] == ["Ada, 020 7946 0000"]
    facts = told["show"]
    assert (facts["enrolled"], facts["left"], facts["opened"], facts["reports"]) == (1, 1, 1, 1)
    story = shown.file.getvalue()  # type: ignore[attr-defined]
    assert (story.count("No."), story.count("All 4 arms")) == (6, 1)
