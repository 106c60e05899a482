"""An institution without a running node acts through the portal listener of a strict member."""

import logging
import re
from contextlib import asynccontextmanager

import pytest
import structlog

from consilium.client.operations.charts import erasure
from consilium.client.operations.network import governance
from consilium.client.wallet import Wallet
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE, wallet_path
from consilium.contracts.network import ballot
from consilium.ingest.importer import open_chart
from consilium.runtime.files import load_node_key, read_encrypted_key
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.runbook_fixtures import blocks

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

PEER, ABSENT = 0, 3


@pytest.fixture(autouse=True)
def restore_logging():
    """Undo the logging configuration of the command, which runs in the test's process."""
    root_logger, configuration = logging.getLogger(), structlog.get_config()
    level, handlers = root_logger.level, root_logger.handlers[:]
    yield
    root_logger.setLevel(level)
    root_logger.handlers[:] = handlers
    structlog.configure(**configuration)


@asynccontextmanager
async def network_with_strict_peer(tmp_path):
    with reserve_port("127.0.0.1", 0) as port:

        def make_peer_strict(cluster):
            settings = {
                "node.strict": "true",
                "rpc.portal_port": str(port),
                "gateway.deny_unassigned": "true",
                "backup.target": str(tmp_path / "backups"),
            }
            change_config(cluster.nodes[PEER].path / CONFIG_FILE, settings, {})

        async with LocalCluster(nodes=4, prepare=make_peer_strict) as cluster:
            yield cluster, Desk(cluster, tmp_path), f"http://127.0.0.1:{port}"


async def test_an_institution_replaces_its_lost_node_key_and_attests_an_erasure_after_leaving(tmp_path):
    async with network_with_strict_peer(tmp_path) as (cluster, desk, listener_url):
        await replace_lost_node_key(cluster, desk, listener_url)
        await attest_after_leaving(cluster, desk, listener_url)


async def test_a_member_with_two_operators_replaces_its_lost_encrypted_node_key_by_the_runbook(tmp_path):
    async with network_with_strict_peer(tmp_path) as (cluster, desk, listener_url):
        node, key_path = desk.node(ABSENT), cluster.nodes[ABSENT].config().key_path
        institution = cluster.institution(ABSENT).identity.hex()
        additions = []
        for name in ("anna", "ben"):
            options = ("--create", "--institution", institution, "--out", desk.file(name))
            await desk.run("operators", "accept", *desk.by(name), *options)
            additions += ["--add", desk.file(name)]
        await desk.run("operators", "declare", "--node", node, *additions)

        # The member encrypts its key, and later loses the file.
        await desk.run("node", "set", node, "node.encrypt_key=true")
        await cluster.restart(ABSENT)
        lost_key = read_encrypted_key(key_path).public
        await cluster.commit(ABSENT)
        await cluster.stop_node(ABSENT)
        key_path.unlink()
        placeholders = {"PEER": listener_url, "ID": institution}

        async def follow(line, status=0):
            words = [placeholders.get(word, word) for word in line.split()[1:]]
            words = [desk.file(word) if word.endswith((".wallet", ".approval")) else word for word in words]
            words[1:] = [node if word == "node" else word for word in words[1:]]
            return await desk.run(*words, status=status)

        propose = blocks("Lost node key", "sh")[0][1]
        error = (await follow(propose, status=1))["error"]
        assert error["code"] == "operators.approval_needed"
        assert (await follow(propose, status=1))["error"] == error, "a repetition made another request"
        placeholders["REQUEST"] = re.search(r"operators sign (\w+)", str(error))[1]
        ((*signatures, submit),) = blocks("Lost node key with two operators", "sh")
        for line in signatures:
            await follow(line)
        assert "1 of 2" in str(await follow(submit.removesuffix(" --approval ben.approval"), status=1))
        proposed = await follow(submit)
        assert await follow(submit) == proposed
        for index in (0, 1):
            await desk.run("governance", "vote", proposed["proposal"], "--node", desk.node(index))
        assert await follow(blocks("Lost node key", "sh")[1][0]) == proposed | {"proposal": None}

        assert read_encrypted_key(key_path).public.hex() == proposed["key"] != lost_key.hex()
        await cluster.restart(ABSENT)
        await cluster.stop_node(1)  # The next block needs a vote with the new key.
        await cluster.commit(ABSENT)


async def test_a_running_validator_rotates_its_encrypted_key(tmp_path):
    async with LocalCluster(nodes=1, settings={"node": {"encrypt_key": True}}) as cluster:
        desk, key_path = Desk(cluster, tmp_path), cluster.nodes[0].config().key_path
        old_key = read_encrypted_key(key_path).public
        rotated = await desk.run("node", "new-key", desk.node(0))
        assert rotated["retired"] == old_key.hex()
        assert rotated["key"] == read_encrypted_key(key_path).public.hex()
        await cluster.commit(0)


async def replace_lost_node_key(cluster, desk, listener_url):
    key_path = cluster.nodes[ABSENT].config().key_path
    await cluster.stop_node(ABSENT)
    key_path.unlink()
    command = ("node", "new-key", desk.node(ABSENT), "--lost", "--via", listener_url)

    proposed = await desk.run(*command)
    assert await desk.run(*command) == proposed
    assert (await desk.run(*command, "--out", desk.file("request.json")))["key"] == proposed["key"]
    for index in (0, 1):
        await desk.run("governance", "vote", proposed["proposal"], "--node", desk.node(index))
    assert await desk.run(*command) == proposed | {"proposal": None}

    assert load_node_key(key_path).public.hex() == proposed["key"]
    await cluster.restart(ABSENT)
    await cluster.commit(ABSENT)


async def attest_after_leaving(cluster, desk, listener_url):
    config = cluster.nodes[ABSENT].config()
    patient = cluster.session(ABSENT, Wallet.create("Ada", "patient"))
    wallet = await open_chart(cluster.session(ABSENT), patient, lambda _: None, cluster.clients)
    await cluster.wait_level()
    await cluster.stop_node(ABSENT)
    verdict, _ = await erasure.request(cluster.session(1, wallet), "consent-withdrawn")
    removal = ballot.RemoveValidator(load_node_key(config.key_path).public)
    proposal_id, _ = await governance.propose(cluster.session(0), removal)
    for index in (1, 2):
        await desk.run("governance", "vote", proposal_id.hex(), "--node", desk.node(index))

    await desk.run(
        *("erasure", "attest", verdict.erasure.hex(), "--node", listener_url),
        *("--wallet", str(wallet_path(config))),
        *("--passphrase-file", str(config.folder / config.custodian.passphrase_file)),
    )
    await cluster.wait_level()
    status = await erasure.status(cluster.session(1), verdict.erasure)
    assert cluster.institution(ABSENT).identity in status.attested
