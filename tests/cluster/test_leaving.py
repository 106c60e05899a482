"""A founder leaves with the runbook's commands, and its patient's records stay readable."""

import asyncio
import json
import shutil

import pytest

from tests.cluster.founded_network import command, founded
from tests.cluster.test_deployed_network import NAMES, import_chart, permit
from tests.cluster.test_quorum_recovery import Operators, attempt, gauge
from tests.cluster.test_runbook import blocks

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900)]

LEAVE, REMOVE = "Leave the network", "Remove a member"
STAYING = NAMES[1:]


@pytest.fixture
def network(tmp_path_factory):
    with founded(tmp_path_factory, NAMES, NAMES[-1:]) as founded_network:
        yield founded_network


async def test_a_founder_whose_licence_has_lapsed_hands_everything_over_and_leaves(network, tmp_path):
    operators, folders = Operators(network), network.folders
    west, north, east = (folders[name] for name in ("west", "north", "east"))

    async def run(name, section, block, **values):
        """Type a block with its placeholders filled in, and return the JSON result of its last line."""
        for line in blocks(section, "sh")[block]:
            words = [
                {"SUCCESSOR": "north", "LEAVER": "west", **values}.get(word, word) for word in line.split()
            ]
            output = await operators.type(name, " ".join([*words, "--json"]))
        return json.loads(output)

    async def approve(proposal):
        return [await run(name, REMOVE, 1, PROPOSAL=proposal) for name in STAYING[:2]]

    async def wait_lapsed(expected):
        for name in NAMES:
            await operators.until(
                name, lambda now: [one["name"] for one in now["licences"]["lapsed"]] == expected
            )

    issue = (
        "credentials",
        "issue",
        "--node",
        east,
        "--subject",
        "west",
        "--kind",
        "licence",
        "--until",
        "30d",
        "--yes",
    )
    await command("credentials", "revoke", (await command(*issue))["credential"], "--node", east)
    await wait_lapsed(["west"])
    assert await gauge(north, "consilium_member_licences_lapsed") == 1
    assert "credential.member_lapsed: the licence of west was revoked" in await operators.type(
        "north", "consilium doctor node"
    )
    await command(*issue)
    await wait_lapsed([])

    ada = await import_chart(west, 1, tmp_path)
    await permit(west, ada, "south")
    key = (await operators.until("west", bool))["node_id"]
    early = await run("north", REMOVE, 0, KEY=key)
    assert (early["dependencies"]["patients"], early["dependencies"]["unreadable_epochs"]) == (1, 0)
    await command("governance", "withdraw", early["proposal"], "--node", north)

    started = await run("west", LEAVE, 0)
    assert (started["complete"], started["wallets"], started["managed_patients"]) == (False, 1, 1)
    impatient = ("--to", "north", "--out", west.parent / "handover", "--timeout", 0, "--yes")
    assert "custody.still_needed" in await attempt("network", "leave", "--node", west, *impatient)
    await approve(started["proposal"])
    shutil.copy(west.parent / "handover", north.parent / "handover")
    _, finished = await asyncio.gather(run("north", LEAVE, 1), run("west", LEAVE, 2))
    assert (finished["complete"], finished["dependencies"]["envelopes"]) == (True, 0)
    assert (await run("west", LEAVE, 2))["removal"] == finished["removal"]
    votes = await approve(finished["removal"])
    assert (votes[0]["dependencies"]["epochs"], votes[-1]["outcome"]) == (0, "accepted")

    await operators.until("west", lambda now: now["standing"]["removed"])
    network.kill("west")
    await permit(north, ada, "east")
    for name in ("south", "east"):
        read = await command(
            "records", "read", "--node", folders[name], "--patient", ada, "--out", tmp_path / name
        )
        assert len(read["records"]) == 3
