"""A sole founder invites three members, and then starts from every kind of outdated folder without a fork."""

import asyncio
import shutil

import pytest

from consilium.node.app.process import HALTED_STATUS
from consilium.node.stores import milestone
from consilium.testkit.cluster import processes
from tests.cluster.founded_network import WITHIN_S, command, founded, session_at, wait_healthy, wait_status
from tests.cluster.quorum_recovery_fixtures import attempt

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900)]

MEMBERS = ("birch", "cedar", "dogwood")


@pytest.fixture
def network(tmp_path_factory):
    with founded(tmp_path_factory, ["alder"], ["alder"]) as founded_network:
        yield founded_network


async def grow(network, tmp_path, reserved_port):
    founder = network.folders["alder"]
    for name in MEMBERS:
        folder, voters = tmp_path / name, list(network.folders.values())
        address = f"127.0.0.1:{reserved_port()}"
        places = ("--address", address, "--listen", address, "--rpc", "127.0.0.1:0")
        await command("node", "init", folder, "--name", name, *places, "--generate-passphrase")
        await command("network", "invite", founder, "--name", name, "--out", f"{folder}.invite")
        await command("node", "join", f"{folder}.invite", folder, "--address", address)
        network.folders[name] = folder
        network.start(name)
        async with asyncio.timeout(WITHIN_S):
            while len((await wait_status(founder, bool))["validators"]) == len(voters):
                for proposal in await command("governance", "list", "--node", founder):
                    for voter in voters[1:] if name in str(proposal) else ():
                        await attempt("governance", "vote", proposal["proposal"], "--node", voter)
        await wait_status(folder, lambda status: len(status["validators"]) == len(network.folders))
        await wait_healthy(folder)


async def enrol(folder, wallet):
    passphrase = ("--passphrase-file", folder / "passphrase")
    await command("keys", "create", "--out", wallet, "--role", "practitioner", *passphrase)
    await command(
        "keys", "enrol", "--node", folder, "--wallet", wallet, "--role", "practitioner", *passphrase
    )


async def require_rejoined(network):
    founder = network.folders["alder"]
    status = await wait_status(founder, lambda status: status["healthy"] and len(status["validators"]) == 4)
    await wait_status(network.folders["birch"], lambda peer_status: peer_status["height"] >= status["height"])
    async with session_at(network.folders["birch"]) as session:
        assert (await session.rpc.block(status["height"])).block.hash.hex() == status["tip_hash"]


def lose_data(network):
    network.kill("alder")
    shutil.rmtree(network.folders["alder"] / "data")


async def require_waiting_alone(network):
    """Start the founder while the others are down. It neither votes nor recovers, and rejoins when they return."""
    founder = network.folders["alder"]
    for name in MEMBERS:
        network.kill(name)
    network.start("alder")
    first_status = await wait_status(founder, bool)
    refusal = await attempt("network", "recover", founder, "--timeout", "1")
    assert "birch, cedar, dogwood: not connected, and may be a current validator" in refusal
    status = await wait_status(founder, bool)
    assert (status["healthy"], status["height"]) == (False, first_status["height"])
    assert "waits for birch, cedar, dogwood" in status["reason"]
    for name in MEMBERS:
        network.start(name)
    await require_rejoined(network)


async def test_a_sole_founder_that_lost_its_disk_rejoins_the_same_chain(network, tmp_path, reserved_port):
    founder = network.folders["alder"]
    await grow(network, tmp_path, reserved_port)
    lose_data(network)
    await command("node", "join", founder, "--genesis", founder / "genesis.json", "--data-lost")
    await require_waiting_alone(network)


@pytest.mark.extended
async def test_no_copy_from_before_the_growth_keeps_a_second_chain(network, tmp_path, reserved_port):
    founder, image = network.folders["alder"], tmp_path / "image"
    repository = ("--recovery-key", tmp_path / "recovery.key")
    await command("backup", "init", founder, "--to", tmp_path / "backups", *repository)
    await enrol(founder, tmp_path / "early.wallet")
    await command("backup", "create", founder)
    network.kill("alder")
    shutil.copytree(founder, image)
    shutil.copytree(tmp_path / "backups", tmp_path / "old-backups")
    network.start("alder")
    await wait_healthy(founder)
    await grow(network, tmp_path, reserved_port)

    # A plain copy of the data folder has a vote log that looks intact.
    lose_data(network)
    shutil.copytree(image / "data", founder / "data")
    await require_waiting_alone(network)

    # Without the milestone, that copy forks. It stops on meeting the others, which only raise an alarm.
    lose_data(network)
    shutil.copytree(image / "data", founder / "data")
    shutil.copy(image / milestone.FILE, founder)
    for name in MEMBERS:
        network.kill(name)
    network.start("alder")
    await wait_healthy(founder)
    await enrol(founder, tmp_path / "lost.wallet")
    network.start("birch")
    assert await asyncio.to_thread(network.running.pop("alder").wait, WITHIN_S) == HALTED_STATUS
    for name in MEMBERS[1:]:
        network.start(name)
    status = await wait_status(network.folders["birch"], lambda status: status["healthy"])
    assert "alder has another chain" in status["reason"]
    network.start("alder")
    assert await asyncio.to_thread(network.running.pop("alder").wait, WITHIN_S) == HALTED_STATUS
    assert "chain.forked" in (founder / processes.LOG_FILE).read_text()
    assert "chain.forked" in await attempt("doctor", founder)
    assert (await command("network", "lost-changes", founder))["others"]["identity.enrol"] == 1
    await command("node", "resync", founder)
    network.start("alder")
    await require_rejoined(network)
    await wait_status(network.folders["birch"], lambda status: not status["forks"]["rivals"])

    # A backup of the whole folder knows no other member, so the node needs their cards.
    network.kill("alder")
    shutil.rmtree(founder)
    await command("backup", "restore", founder, "--from", tmp_path / "old-backups", *repository)
    network.start("alder")
    await wait_status(founder, bool)
    assert "127.0.0.1: not connected" in await attempt("network", "recover", founder, "--timeout", "1")
    network.kill("alder")
    await command(
        "node", "join", founder, "--genesis", founder / "genesis.json", tmp_path / "birch/card.json"
    )
    network.start("alder")
    await require_rejoined(network)


@pytest.mark.extended
async def test_members_stop_a_founder_that_runs_from_an_old_image(network, tmp_path, reserved_port):
    founder, image = network.folders["alder"], tmp_path / "image"
    await enrol(founder, tmp_path / "early.wallet")
    network.kill("alder")
    shutil.copytree(founder, image)
    network.start("alder")
    await wait_healthy(founder)
    await grow(network, tmp_path, reserved_port)
    network.kill("alder")
    shutil.rmtree(founder)
    shutil.copytree(image, founder)
    for _ in range(2):
        network.start("alder")
        assert await asyncio.to_thread(network.running["alder"].wait, WITHIN_S) == HALTED_STATUS
        del network.running["alder"]
    assert "Old copy of a founder" in await attempt("doctor", founder)
    await wait_status(network.folders["birch"], lambda status: status["healthy"])

    # The operator follows the runbook.
    assert (await command("network", "lost-changes", founder))["blocks"] > 0
    await command("node", "resync", founder, "--even-if-sound")
    await command(
        "node", "join", founder, "--genesis", founder / "genesis.json", tmp_path / "birch/card.json"
    )
    network.start("alder")
    await require_rejoined(network)


@pytest.mark.extended
async def test_members_stop_a_founder_that_has_recovered_alone_by_mistake(network, tmp_path, reserved_port):
    founder = network.folders["alder"]
    repository = ("--recovery-key", tmp_path / "recovery.key")
    await command("backup", "init", founder, "--to", tmp_path / "backups", *repository)
    await enrol(founder, tmp_path / "early.wallet")
    await command("backup", "create", founder)
    shutil.copytree(tmp_path / "backups", tmp_path / "old-backups")
    await grow(network, tmp_path, reserved_port)

    async def restore():
        shutil.rmtree(founder)
        await command("backup", "restore", founder, "--from", tmp_path / "old-backups", *repository)

    for name in ("alder", *MEMBERS):
        network.kill(name)
    await restore()
    network.start("alder")
    await wait_status(founder, bool)
    await command("network", "recover", founder)
    await wait_healthy(founder)

    # One member with the lost blocks cannot stop the founder, because the recovery may have been correct.
    network.start("birch")
    await wait_status(founder, lambda status: "Two chains" in status["forks"]["warning"])
    await enrol(founder, tmp_path / "lost.wallet")

    for name in MEMBERS[1:]:
        network.start(name)
    assert await asyncio.to_thread(network.running["alder"].wait, WITHIN_S) == HALTED_STATUS
    del network.running["alder"]
    assert "Mistaken recovery" in await attempt("doctor", founder)
    await wait_status(network.folders["birch"], lambda status: status["healthy"])

    # The operator follows the runbook.
    assert (await command("network", "lost-changes", founder))["others"]["identity.enrol"] >= 1
    await restore()
    await command(
        "node", "join", founder, "--genesis", founder / "genesis.json", tmp_path / "birch/card.json"
    )
    network.start("alder")
    await require_rejoined(network)


@pytest.mark.extended
@pytest.mark.parametrize("loss", ["backup", "no backup", "no genesis"])
async def test_a_network_of_one_continues_after_its_operator_recovers_it(network, tmp_path, loss):
    founder = network.folders["alder"]
    await wait_status(founder, lambda status: (founder / milestone.FILE).exists())
    network.kill("alder")
    await command("node", "backup", founder, "--to", tmp_path / "backup")
    shutil.rmtree(founder / "data")
    if loss == "backup":
        await command("node", "restore", founder, tmp_path / "backup")
    elif loss == "no backup":
        await command("node", "join", founder, "--genesis", founder / "genesis.json", "--data-lost")
    else:
        await command("node", "join", founder, "--genesis", shutil.move(founder / "genesis.json", tmp_path))
    network.start("alder")
    assert "consilium network recover" in (await wait_status(founder, bool))["reason"]
    await command("network", "recover", founder)
    await wait_healthy(founder)
    await command("network", "recover", founder, "--confirm")
    await enrol(founder, tmp_path / "doctor.wallet")
