"""A fifth institution joins by invitation: one command on each side, and a vote of two others. Then it votes itself."""

from __future__ import annotations

import asyncio
import shlex
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from pathlib import Path
from typing import Any

import pytest

from consilium.cli.doctor import host_checks
from consilium.cli.doctor.examined import ExaminedNode
from consilium.config.layout import node_config
from consilium.testkit.local_cluster import LocalCluster
from tests.architecture.docs_fixtures import code_blocks
from tests.cluster.founded_network import wait_visible
from tests.cluster.governance_commands_fixtures import run
from tests.support.running import preloaded

pytestmark = [pytest.mark.cluster, pytest.mark.extended]

WAIT_S = 60.0
POLL_S = 0.2


async def until(command: tuple[str, ...], is_so: Any) -> Any:
    async with asyncio.timeout(WAIT_S):
        while True:
            with suppress(AssertionError):  # the node does not answer yet, or is not healthy yet
                if is_so(found := await run(*command)):
                    return found
            await asyncio.sleep(POLL_S)


def documented(command: str, replacements: dict[str, str]) -> list[str]:
    """Return the arguments with which the page "Set up a member" shows a command, with some of them replaced."""
    blocks = code_blocks("docs/guides/operators/install.md", "sh")
    (line,) = (block for block in blocks if block.startswith(f"consilium {command} "))
    subcommand, arguments = shlex.split(line)[1:3], shlex.split(line)[3:]
    return [*subcommand, *(replacements.get(argument, argument) for argument in arguments)]


def peer_names(folder: str) -> set[str]:
    return {peer.name for peer in node_config(Path(folder)).p2p.peers}


async def disconnected_names(folder: str) -> list[str]:
    node = ExaminedNode(Path(folder))
    return [probe.peer.name for probe in await asyncio.to_thread(lambda: node.peer_probes)]


@asynccontextmanager
async def running_node(folder: str):
    process = await asyncio.create_subprocess_exec(
        preloaded.console_script(), "node", "start", folder, "--stop-on-eof", stdin=asyncio.subprocess.PIPE
    )
    try:
        yield
    finally:
        process.stdin.close()
        assert await process.wait() == 0


async def test_a_fifth_institution_joins_by_invitation(tmp_path: Path, reserved_port) -> None:
    async with LocalCluster(4) as cluster:
        nodes = [str(one.path) for one in cluster.nodes]
        file, folder = str(tmp_path / "anna.invite"), str(tmp_path / "anna")
        await run(*documented("network invite", {"node": nodes[0], "st-anna.invite": file}))
        address = f"127.0.0.1:{reserved_port()}"
        joining = ("node", "join", file, folder, "--address", address)
        told = (await run(*joining))["progress"]
        assert (told["stage"], told["needed"]) == ("voting", 2)
        (listed,) = await until(("governance", "list", "--node", nodes[1]), bool)
        assert listed["proposal"] == told["proposal"]
        assert listed["change"].startswith("admit St. Anna, institution ")
        await run("node", "set", folder, f"rpc.port={reserved_port()}")
        async with running_node(folder):
            for node in nodes[1:3]:
                done = await run(*documented("governance vote", {"PROPOSAL": told["proposal"], "node": node}))
            assert done["outcome"] == "accepted"
            own = ("node", "status", folder)
            await until(own, lambda said: len(said["validators"]) == 5 and said["institution"])
            assert (await run(*joining))["progress"]["stage"] == "validator"
            # Four of five are a quorum: with one founder away, nothing is decided without the newcomer.
            await cluster.stop_node(3)
            made = await run("governance", "propose", "--node", nodes[0], "--member-quota", "1000000000")
            assert made["needed"] == 4
            await wait_visible(nodes[0], folder)
            voted = await run("governance", "vote", made["proposal"], "--node", folder)
            assert voted["approving"] == 2
            await run("governance", "withdraw", made["proposal"], "--node", nodes[0])
            # The peers file keeps a removed member's address, but `doctor` no longer expects an answer there.
            assert await disconnected_names(folder) == [cluster.nodes[3].card().name]
            removed_key = cluster.nodes[3].card().node_key.hex()
            removal = await run("governance", "propose", "--node", folder, "--remove-validator", removed_key)
            for node in nodes[:3]:
                await wait_visible(folder, node)
                await run("governance", "vote", removal["proposal"], "--node", node)
            await until(own, lambda status: len(status["peers"]) == 3)
            assert len(peer_names(folder)) == 4
            assert await disconnected_names(folder) == []


async def test_members_with_different_inviters_connect_to_each_other(tmp_path: Path, reserved_port) -> None:
    """Both invitations exist before either member joins, so neither can name the other."""
    async with LocalCluster(4) as cluster, AsyncExitStack() as stack:
        founders = [str(node.path) for node in cluster.nodes]
        folders = {name: str(tmp_path / name) for name in ("Lake", "Ridge")}
        for inviter, (name, folder) in zip(founders, folders.items(), strict=False):
            await run("network", "invite", inviter, "--name", name, "--out", f"{folder}.invite")
        for index, folder in enumerate(folders.values()):
            address = f"127.0.0.1:{reserved_port()}"
            joined = await run("node", "join", f"{folder}.invite", folder, "--address", address)
            await run("node", "set", folder, f"rpc.port={reserved_port()}")
            await stack.enter_async_context(running_node(folder))
            for voter in [node for node in founders if node != founders[index]][: 2 + index]:
                await wait_visible(founders[index], voter)
                await run("governance", "vote", joined["progress"]["proposal"], "--node", voter)
            for node in (folder, *founders):
                await until(
                    ("node", "status", node),
                    lambda status, count=5 + index: len(status["validators"]) == count,
                )
        for folder in folders.values():
            await until(
                ("node", "status", folder),
                lambda status: [validator["connected"] for validator in status["validators"]] == [True] * 6,
            )
        for node in (*founders, *folders.values()):
            await until(("node", "status", node), lambda _, node=node: len(peer_names(node)) == 5)
            assert peer_names(node) >= folders.keys() - {Path(node).name}
        # Four of six are a quorum, so without two founders, every block needs both new members.
        await cluster.stop_node(2)
        await cluster.stop_node(3)
        proposed = await run(
            "governance", "propose", "--node", folders["Lake"], "--member-quota", "1000000000"
        )
        assert proposed["approving"] == 1


async def test_an_observer_is_healthy_when_connected_only_to_the_inviting_node(
    tmp_path: Path, reserved_port, monkeypatch
) -> None:
    monkeypatch.setattr(host_checks, "SYNC_SLOW_MS", 60_000.0)  # Other tests keep the disk busy.
    async with LocalCluster(4) as cluster:
        nodes = [str(one.path) for one in cluster.nodes]
        file, folder = str(tmp_path / "lab.invite"), str(tmp_path / "a lab")
        await run("network", "invite", nodes[0], "--name", "Lab", "--observer", "--out", file)
        address = f"127.0.0.1:{reserved_port()}"
        told = (await run("node", "join", file, folder, "--address", address))["progress"]
        await run("node", "set", folder, f"rpc.port={reserved_port()}")
        async with running_node(folder):
            own = ("node", "status", folder)
            await until(own, lambda said: str(said["reason"]).startswith("waits for 2 more votes, of "))
            for node in nodes[1:3]:
                await run("governance", "vote", told["proposal"], "--node", node)
            said = await until(own, lambda said: said["healthy"] and not said["reason"])
            assert [one["connected"] for one in said["validators"]].count(True) == 1
            assert (await run("doctor", folder))["findings"] == []
