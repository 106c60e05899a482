"""`consilium governance` against a real node: a network of one founder admits an institution, and changes its mind."""

from __future__ import annotations

import asyncio
from pathlib import Path

import pytest

from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.governance_commands_fixtures import run

pytestmark = pytest.mark.cluster

WAIT_S = 30.0
POLL_S = 0.2


async def test_an_institution_is_admitted_and_suspended(tmp_path: Path) -> None:
    async with LocalCluster(1) as cluster:
        node = str(cluster.nodes[0].path)
        newcomer, application = str(tmp_path / "carl"), str(tmp_path / "carl.application")
        where = ("--address", "127.0.0.1:7100", "--rpc", "127.0.0.1:0", "--generate-passphrase")
        card = (await run("node", "init", newcomer, "--name", "carl", *where))["card"]
        await run("node", "join", newcomer, "--genesis", str(cluster.genesis_path), "--newcomer")
        applied = await run("governance", "apply", newcomer, "--out", application)
        # Who is not known yet cannot run a validator.
        add = ("governance", "propose", "--node", node, "--add-validator", f"{newcomer}/card.json")
        assert (await run(*add, status=1))["error"]["code"] == "identity.unknown"
        made = await run("governance", "propose", "--node", node, "--admit", application)
        assert (made["outcome"], made["approving"], made["needed"]) == ("accepted", 1, 1)
        assert (await run(*add))["outcome"] == "accepted"
        assert (await run("governance", "propose", "--node", node, "--suspend", applied["institution"]))[
            "proposal"
        ]
        vote = await run("governance", "vote", made["proposal"], "--node", node, "--reject", status=1)
        assert vote["error"]["code"] == "governance.proposal_closed"
        async with asyncio.timeout(WAIT_S):
            while len(listed := await run("governance", "list", "--node", node, "--all")) < 3:  # noqa: ASYNC110
                await asyncio.sleep(POLL_S)
        assert [one["standing"] for one in listed] == ["accepted"] * 3
        assert listed[0]["change"] == f"admit institution {applied['institution']}"
        assert listed[1]["change"] == f"add validator {card['node_key']} of {applied['institution']}"
        assert await run("governance", "list", "--node", node) == []


async def test_the_switch_command_schedules_and_applies_a_protocol_change() -> None:
    """One validator is a quorum; its node says by itself that it has the version."""
    async with LocalCluster(1) as cluster:
        on = ("--node", str(cluster.nodes[0].path))
        found = await run("governance", "rules", *on)
        assert {"name": "recovery", "version": 2} in found["in_force"]
        assert (found["waiting"], found["can_switch"]) == ([], True)
        assert (await run("governance", "agree", *on, status=1))["error"]["code"] == "rules.in_force_already"
        unknown = await run("governance", "switch", "gardening", "--from", "7d", *on, status=1)
        assert unknown["error"]["code"] == "rules.unknown"
        told = await run("governance", "switch", "recovery", "--off", "--from", "1h", *on)
        assert (told["version"], told["approving"], told["needed"]) == (0, 1, 1)
        assert len((await run("governance", "rules", *on))["waiting"]) == 1
        await cluster.pass_time(hours=2)
        found = await run("governance", "rules", *on)
        assert all(one["name"] != "recovery" for one in found["in_force"])
        assert (found["waiting"], found["lapsed"]) == ([], [])
