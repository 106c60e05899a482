"""A founder leaves with the runbook's commands, and its patient's records stay readable."""

import asyncio
import json
import shutil
from unittest.mock import AsyncMock, patch

import pytest

from consilium import sdk
from consilium.client.operations.records.records import Payload
from consilium.client.rpc import RpcClient
from consilium.client.wallet import Wallet
from tests.cluster.deployed_network_fixtures import NAMES, chart, import_chart, permit
from tests.cluster.founded_network import command, founded, session_at, wait_visible
from tests.cluster.leaving_fixtures import FINISH, LEAVE, REMOVE
from tests.cluster.quorum_recovery_fixtures import Operators, attempt, gauge
from tests.cluster.runbook_fixtures import blocks
from tests.cluster.workload import HEADER

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900), pytest.mark.extended]

STAYING = NAMES[1:]


@pytest.fixture
def network(tmp_path_factory):
    with founded(tmp_path_factory, NAMES, NAMES[-1:]) as founded_network:
        yield founded_network


async def anchor_without_envelope(folder):
    """Return a record whose author lost the envelope before any custodian had copied it."""
    wallet = Wallet.create("patient", "patient")
    async with session_at(folder) as session, session_at(folder, wallet) as own:
        await sdk.records.enrol(session, "patient", wallet)
        await sdk.wait_until_visible(own.rpc)
        await sdk.records.open_compartments(own, wallet, session.identity, lambda _: None)
        with patch.object(RpcClient, "put_envelopes", AsyncMock()):
            imported = await sdk.records.import_records(session, wallet.identity, [Payload(b"lost", HEADER)])
    return imported.records[0]


async def test_a_founder_whose_licence_has_lapsed_hands_everything_over_and_leaves(network, tmp_path):
    operators, folders = Operators(network), network.folders
    west, north, east = (folders[name] for name in ("west", "north", "east"))

    async def run(name, section, block, *options, **values):
        """Type a block with its placeholders filled in, and return the JSON result of its last line."""
        await wait_visible(*folders.values())
        for line in blocks(section, "sh")[block]:
            words = [
                {"SUCCESSOR": "north", "LEAVER": "west", **values}.get(word, word) for word in line.split()
            ]
            output = await operators.type(name, " ".join([*words, *options, "--json"]))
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
    lost = await anchor_without_envelope(west)
    key = (await operators.until("west", bool))["node_id"]
    early = await run("north", REMOVE, 0, KEY=key)
    assert (early["dependencies"]["patients"], early["dependencies"]["unreadable_epochs"]) == (2, 0)
    await command("governance", "withdraw", early["proposal"], "--node", north)

    # An entry that waits for review exists only in west's database.
    partial = chart(1)
    partial["entry"][1]["resource"]["status"] = 7
    (file := tmp_path / "partial.json").write_text(json.dumps(partial))
    (imported,) = await command(
        "records", "import", file, "--node", west, "--patients", west / "patients", "--partial"
    )
    impatient = ("--to", "north", "--out", west.parent / "handover", "--timeout", 0, "--yes")
    assert "decide 1 open review item" in await attempt("network", "leave", "--node", west, *impatient)
    assert not (west.parent / "handover").exists()
    await command("review", "discard", *imported["review"], "--reason", "a duplicate", "--node", west)

    started = await run("west", LEAVE, 0)
    assert (started["complete"], started["wallets"], started["managed_patients"]) == (False, 1, 1)
    assert "custody.still_needed" in await attempt("network", "leave", "--node", west, *impatient)
    await approve(started["proposal"])
    shutil.copy(west.parent / "handover", north.parent / "handover")
    _, finished = await asyncio.gather(run("north", LEAVE, 1), run("west", LEAVE, 2))
    assert (finished["complete"], finished["dependencies"]["envelopes"]) == (True, 0)
    assert (await run("west", LEAVE, 2))["removal"] == finished["removal"]
    # With three members left, each is a custodian of the lost record.
    repairs = await asyncio.gather(*(run(name, FINISH, 0, "--accept-lost-envelopes=1") for name in STAYING))
    assert [one["lost_envelopes"] for one in repairs] == [1, 1, 1]
    assert not json.loads(await attempt("node", "wait-repaired", north))["repaired"]
    assert lost.hex() in await attempt("backup", "missing", north)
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
