"""A member with an offline key, limited online keys and two operators either does a task, or refuses it at once."""

import asyncio
import shlex

import pytest

from consilium.cli.doctor import pilot, signing_keys
from consilium.cli.doctor.examined import ExaminedNode
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.founded_network import wait_status

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]

OPERATORS = ("anna", "ben")


class Hospital:
    """Runs commands for the first member of a cluster."""

    def __init__(self, cluster, folder):
        self.desk, self.id = Desk(cluster, folder), cluster.institution(0).identity.hex()
        self.node, self.path = self.desk.node(0), cluster.nodes[0].path

    async def approve(self, *words):
        """Run a command that awaits the operators, let both approve, and return the request that they saw."""
        await self.desk.refused("operators.approval_needed", *words)
        listing = await self.desk.run("operators", "list", "--node", self.node)
        (request,) = listing["requests"]
        for name in OPERATORS:
            await self.desk.run("operators", "approve", request["request"], *self.desk.by(name))
        return request

    async def sign_request(self, name, *options):
        """Request online keys, and return the signed file and the offline key."""
        request, signed, key_file = map(self.desk.file, (f"{name}.json", f"{name}.signed", "offline.key"))
        await self.desk.run("keys", "online", "request", "--node", self.node, *options, "--out", request)
        signing = await self.desk.run(
            "keys", "offline", "sign", request, "--key-file", key_file, "--out", signed, "--yes"
        )
        return signed, signing["offline_key"]

    async def examine(self, check):
        await self.desk.cluster.wait_level()
        return await asyncio.to_thread(lambda: list(check(ExaminedNode(self.path))))


async def harden(hospital):
    desk, node, acceptances = hospital.desk, hospital.node, []
    for name in OPERATORS:
        await desk.run(
            "operators",
            "accept",
            *desk.by(name),
            "--create",
            "--institution",
            hospital.id,
            "--out",
            desk.file(name),
        )
        acceptances += ["--add", desk.file(name)]
    await desk.run("operators", "declare", "--node", node, *acceptances)
    await desk.run("keys", "offline", "create", "--key-file", desk.file("offline.key"))
    uses = [word for use in ("recording", "custody", "enrolment", "managed") for word in ("--add", use)]
    signed, offline_key = await hospital.sign_request("first", *uses)
    adoption = ("keys", "offline", "adopt", signed, "--node", node, "--offline-key", offline_key)
    sentence = (await hospital.approve(*adoption))["description"]
    assert sentence.startswith(f"Make {offline_key} the offline key")
    assert "to enrol patients and staff until" in sentence
    await desk.run(*adoption)
    await wait_status(node, lambda status: "voting" not in status["wallet"]["uses"])

    (finding,) = await hospital.examine(signing_keys.online_keys)
    assert "no key for voting" in finding.detail
    voting_wallet = desk.file("voting.wallet")
    signed, _ = await hospital.sign_request("second", "--add", "voting", "--new-wallet", voting_wallet)
    submission = ("keys", "online", "submit", signed, "--node", node, "--wallet", voting_wallet)
    assert "to vote until" in (await hospital.approve(*submission))["description"]
    await desk.run(*submission)
    assert await hospital.examine(signing_keys.online_keys) == []
    return voting_wallet


async def test_a_hardened_member_invites_and_refuses_without_leaving_files(tmp_path, reserved_port):
    async with LocalCluster(3) as cluster:
        hospital = Hospital(cluster, tmp_path)
        desk, node = hospital.desk, hospital.node
        voting_wallet = await harden(hospital)
        holders = (
            "--holder",
            await desk.person("kim", "practitioner", 0),
            "--holder",
            await desk.person("lee", "practitioner", 0),
        )

        output, successor = desk.file("output"), cluster.institution(1).identity.hex()
        invitation = ("network", "invite", node, "--name", "St. Anna", "--out", output)
        for words in (
            invitation,
            ("summaries", "key", "--node", node, *holders, "--out", output),
            ("network", "leave", "--node", node, "--to", successor, "--out", output, "--no-wait"),
            ("governance", "replication", "3", "--node", node),
        ):
            await desk.refused("keys.no_online_key", *words)
            assert not (tmp_path / "output").exists()
        await desk.refused("identity.offline_key_needed", "keys", "replace", "--node", node)

        proposal = shlex.split((await desk.run(*invitation, "--wallet", voting_wallet))["next_command"])[1:]
        await desk.refused("invitation.unknown", *proposal)
        joining = (
            "node",
            "join",
            output,
            desk.file("anna-node"),
            "--address",
            f"127.0.0.1:{reserved_port()}",
        )
        assert (await desk.run(*joining))["progress"]["stage"] == "proposing"
        await wait_status(node, lambda status: status["invitations"][0]["problem"])
        (finding,) = await hospital.examine(signing_keys.invitations)
        assert "which is not on its node" in finding.detail
        assert "--propose 'St. Anna'" in finding.command

        request = await hospital.approve(*proposal)
        assert request["description"].startswith("Propose to admit St. Anna")
        assert (await desk.run(*proposal))["stage"] == "voting"
        assert (await desk.run(*joining))["progress"]["stage"] == "voting"
        await wait_status(node, lambda status: not status["invitations"][0]["problem"])

        gaps = " ".join(gap.instruction for gap in await hospital.examine(pilot.gaps))
        for expected_words in ("no audit log", "drug table", "rewards", "at least 4 validators"):
            assert expected_words in gaps
