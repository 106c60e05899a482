"""Real nodes lose their quorum twice, and their operators recover it with the runbook's commands."""

import asyncio
import json
import os
import re
import shutil
import sys

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.contracts.people.identity import IDENTITIES
from consilium.ledger.receipt import verify_receipt
from consilium.node.membership.genesis import ceremony
from consilium.node.stores.disk import request_staging
from consilium.testkit.cluster import processes
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.distribution import portal_build
from tests.architecture.rules import PROJECT
from tests.cluster.deployed_network_fixtures import NAMES, import_chart, permit
from tests.cluster.founded_network import WITHIN_S, command, founded, session_at, wait_healthy, wait_status
from tests.cluster.lost_erasures_fixtures import ErasedPatients
from tests.cluster.newcomers import until_base
from tests.cluster.quorum_recovery_fixtures import (
    CONFIRM,
    DIVERGED,
    RECOVER,
    Operators,
    attempt,
    gauge,
)
from tests.cluster.runbook_fixtures import SET_UP_BACKUPS, as_shown, blocks
from tests.cluster.snapshots_fixtures import SETTINGS, held
from tests.cluster.upgrade_fixtures import forget_later_sections, node_of
from tests.support.copying import released

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(900), pytest.mark.extended]


VERIFIER = """
import pathlib, sys
sys.path.insert(0, sys.argv[1])
from consilium.ledger import genesis, receipt
assert receipt.__file__.startswith(sys.argv[1])
for one in sys.argv[3:]:
    receipt.verify_receipt(bytes.fromhex(one), genesis.genesis_from_json(pathlib.Path(sys.argv[2]).read_bytes()))
"""


@pytest.fixture
def network(tmp_path_factory):
    with founded(tmp_path_factory, NAMES, NAMES[-1:]) as founded_network:
        yield founded_network


async def test_the_network_recovers_after_two_and_then_three_institutions_restore_backups(network, tmp_path):
    operators, folders = Operators(network), network.folders
    west, north = folders["west"], folders["north"]

    async def read(patient):
        out = tmp_path / os.urandom(4).hex()
        return await attempt("records", "read", "--node", north, "--patient", patient, "--out", out)

    # South requires two operators. North has an offline key, so its backup must bring back its online keys.
    anna, ben = await operators.declare("south", tmp_path)
    await operators.adopt_offline_key("north", tmp_path)

    async def recover_south(*options):
        recover = ("network", "recover", folders["south"], *options)
        assert "1 of 2 operators" in await attempt(*recover, *anna)
        await command(*recover, *ben)

    async def north_keys():
        return (await command("keys", "online", "list", "--node", north))["keys"]

    online_keys = await north_keys()
    ada = await import_chart(west, 1, tmp_path)
    erased = await ErasedPatients.imported(network, tmp_path)
    kept = west / "patients"
    wallet = ("--wallet", kept / ada, "--passphrase-file", kept / "passphrase")
    grant = (
        "consent",
        "grant",
        "--node",
        west,
        *wallet,
        "--grantee",
        "north",
        "--class",
        "all",
        "--until",
        "30d",
    )
    consent = (await command(*grant, "--yes"))["consent"]
    assert "recovery.not_needed" in await attempt("network", "recover", west)
    async with session_at(west) as session:
        genesis, key = await session.rpc.genesis(), IDENTITIES.key(bytes.fromhex(ada))
        old_receipt = await session.rpc.state_receipt(key)

    async def back_up(name):
        await operators.type(name, SET_UP_BACKUPS)
        await operators.type(name, "consilium backup create node")

    await asyncio.gather(*(back_up(name) for name in NAMES[:3]))

    # Two institutions restore backups. The others hold a later patient, and witness that no block is lost.
    bob = await import_chart(folders["east"], 2, tmp_path)
    heights = [(await operators.until(name, bool))["height"] for name in NAMES]
    await operators.restore(["north", "south"])
    (halted,) = blocks(RECOVER, "text")[0]
    status = await operators.until("west", lambda now: len(now["recovery"]["lost_vote_logs"]) == 2)
    assert not status["healthy"]
    assert as_shown(halted).search(await attempt_text("node", "status", west))
    assert await gauge(west, "consilium_recovery_needed") == 1
    assert "consilium network recover node" in await operators.type("west", "consilium doctor node")
    await recover_south()
    await asyncio.gather(*(operators.follow(name, RECOVER, 1) for name in NAMES if name != "south"))
    for folder in folders.values():
        await wait_healthy(folder)
    first = (await operators.until("west", bool))["recovery"]["latest"]
    assert first["height"] >= max(heights)
    await attempt("network", "recover", folders["south"], "--confirm", *anna)
    await command("network", "recover", folders["south"], "--confirm", *ben)
    await asyncio.gather(*(operators.follow(name, CONFIRM) for name in NAMES))
    for name in NAMES:
        await operators.until(name, lambda now: not now["recovery"]["warning"])
    assert await north_keys() == online_keys
    assert sum(key["in_wallet"] for key in online_keys) == 5
    await permit(folders["east"], bob, "north")
    assert len(json.loads(await read(ada))["records"]) == 3

    # Three institutions restore older backups, while the only member that holds a later revocation is offline.
    # Two erasures are lost with it, and so is that member's adoption of an offline key.
    lost_adoption = await operators.adopt_offline_key("east", tmp_path)
    await erased.erase()
    await command("consent", "revoke", consent, "--node", west, *wallet)
    denial = ("consent", "grant", "--node", west, *wallet, "--grantee", "south", "--deny")
    denied = (await command(*denial, "--until", "30d", "--yes"))["consent"]
    height = (await operators.until("west", bool))["height"]
    await operators.until("east", lambda now: now["height"] >= height)
    network.kill("east")
    for name in NAMES[1:3]:
        network.kill(name)
    await operators.until("west", lambda now: len(now["recovery"]["absent"]) == 3)
    assert "recovery.not_needed" in await attempt("network", "recover", west, "--timeout", "1"), (
        "the first recovery is no answer while the others are still restoring"
    )
    await operators.restore(NAMES[:3])
    await operators.until(
        "west", lambda now: now["recovery"]["halted"] and now["recovery"]["absent"] == ["east"]
    )
    await erased.assert_enforced_without_the_ledger()
    assert "erasure.not_restored" in await operators.type("west", "consilium doctor node")
    assert "east: not connected" in await attempt("network", "recover", west, "--timeout", "1")
    await operators.follow("west", RECOVER, 1, " --without east")
    assert "is not complete" in await attempt("network", "recover", west, "--confirm", "--timeout", "1")
    await operators.follow("north", RECOVER, 1, " --without east")
    await recover_south("--without", "east")
    for name in NAMES[:3]:
        status = await operators.until(name, lambda now: now["healthy"] and now["recovery"]["warning"])
    assert status["recovery"]["latest"]["height"] < first["height"]
    assert as_shown(blocks(CONFIRM, "text")[0][0]).search(await attempt_text("node", "status", west))
    assert await gauge(west, "consilium_recovery_unconfirmed") == 1
    assert "recovery.unconfirmed" in await read(ada)

    # The absent member stops, lists what was lost, and rejoins from genesis.
    network.start("east")
    await asyncio.to_thread(network.running.pop("east").wait, WITHIN_S)
    assert "recovery.diverged" in (folders["east"] / processes.LOG_FILE).read_text()
    assert "recovery.diverged" in await operators.type("east", "consilium doctor node")
    everything = await command("network", "lost-changes", folders["east"], "--all")
    listed = await operators.follow("east", DIVERGED)
    assert re.search(f"consent.revoke .*{consent}", listed)
    assert re.search(f"consent.grant .*{denied}", listed)
    grants = [one for one in everything["changes"] if one["operation"] == "consent.grant"]
    assert f"{len(grants) - 1} consent.grant" in listed, "the lost permits are only counted"
    await command("consent", "revoke", consent, "--node", west, *wallet)
    await wait_healthy(folders["east"])
    assert "offline_key.register" in listed
    await operators.until(
        "east", lambda now: now["height"] >= status["height"] and now["recovery"]["warning"]
    )
    assert "transaction" in await command(*lost_adoption)

    for name in NAMES[:2]:
        await operators.follow(name, CONFIRM)
    assert (await operators.until("west", bool))["recovery"]["warning"]
    await recover_south("--confirm")
    await operators.until("west", lambda now: not now["recovery"]["warning"])
    status = await operators.until("east", lambda now: len(now["recovery"]["latest"]["confirmed_by"]) == 3)
    assert status["recovery"]["warning"]
    await operators.follow("east", CONFIRM)
    assert "Observation" not in await read(ada)
    await permit(west, ada, "north")
    assert len(json.loads(await read(ada))["records"]) == 3

    await erased.assert_restored()

    # The lost patient can be imported again, although the database of the absent member remembers the first import.
    bob = await import_chart(folders["east"], 2, tmp_path)
    await permit(folders["east"], bob, "north")
    assert len(json.loads(await read(bob))["records"]) == 3
    async with session_at(folders["east"]) as session:
        receipts = (old_receipt, await session.rpc.state_receipt(key))
    for receipt in receipts:
        verify_receipt(receipt, genesis)
    assert await verified_in_browser(receipts, west / "genesis.json", tmp_path) == [key.hex()] * 2


async def verified_in_browser(receipts, genesis, scratch):
    """Return the state key that the browser's verifier reads from each receipt."""
    entries = [{"genesis": "own", "trusted": None, "receipt": one.hex()} for one in receipts]
    file = scratch / "receipts.json"
    file.write_text(json.dumps({"genesis": {"own": genesis.read_text()}, "receipts": entries}))
    script = (PROJECT / "tests/web/receipts.mjs", PROJECT / "web/receipt.js", file, "1000000")
    process = await asyncio.create_subprocess_exec(
        portal_build.node(), *script, stdout=asyncio.subprocess.PIPE
    )
    return [one["proves"]["key"] for one in json.loads((await process.communicate())[0])]


async def attempt_text(*words):
    done = await asyncio.to_thread(CliRunner().invoke, app, [*map(str, words)], env={"COLUMNS": "400"})
    return done.output


async def test_a_network_of_the_first_release_recovers_after_all_nodes_are_restored(tmp_path, monkeypatch):
    monkeypatch.setattr(ceremony, "first_rules", list)
    source = released()
    first, is_upgraded = node_of(source), False

    def program(node):
        if is_upgraded:
            return processes.PROGRAM
        forget_later_sections(node)
        return first

    async with LocalCluster(4, program=program, observers=1, observer_settings=SETTINGS) as cluster:
        done = await cluster.commit(0)
        await cluster.wait_height(done.height + 1)
        old_receipt = await cluster.clients[0].verdict_receipt(done.id)
        await asyncio.gather(*(cluster.stop_node(index) for index in range(4)))
        is_upgraded = True
        for node in cluster.nodes[:4]:
            await command("node", "backup", node.path, "--to", tmp_path / f"{node.index}.backup")
            shutil.rmtree(node.config().data_dir)
            await command("node", "restore", node.path, tmp_path / f"{node.index}.backup")
            await command("node", "set", node.path, "storage.snapshot_every_s=1")
        async with asyncio.TaskGroup() as starting:
            for index in range(4):
                starting.create_task(cluster.restart(index, 3 * WITHIN_S))
            for node in cluster.nodes[:4]:
                await command("network", "recover", node.path, "--timeout", 3 * int(WITHIN_S))
        for node in cluster.nodes[:4]:
            await command("network", "recover", node.path, "--confirm")

        await held(cluster, await cluster.height(0))
        request_staging(cluster.observers[0].config())
        newcomer = await cluster.join_observer(WITHIN_S)
        await until_base(cluster.clients[newcomer])
        # The node restarts once more when a peer sends it the certificate.
        folder = cluster.nodes[newcomer].path
        await wait_status(folder, lambda now: now["recovery"]["latest"] and not now["recovery"]["warning"])
        done = await cluster.commit(0)
        await cluster.wait_height(done.height + 1)
        recovery = (await cluster.clients[newcomer].status())["recovery"]
        assert (len(recovery["latest"]["confirmed_by"]), recovery["warning"]) == (4, "")

        # The first release verifies the receipts of both generations.
        receipts = (old_receipt, await cluster.clients[newcomer].verdict_receipt(done.id))
        verifier = await asyncio.create_subprocess_exec(
            sys.executable,
            "-P",
            "-c",
            VERIFIER,
            source,
            cluster.genesis_path,
            *(one.hex() for one in receipts),
        )
        assert await verifier.wait() == 0
