"""An unmodified `litewitness` and OpenSSL's time-stamp authority serve a real network."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import aiohttp
import pytest
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.client.rpc.transport import open_session
from consilium.client.witnessing.checkpoints import Checkpoint, WitnessProof
from consilium.client.witnessing.policy import Witness
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.ledger.errors import Refused
from consilium.ledger.receipt_format import decode_receipt
from consilium.node.witnessing.requests import Requests
from consilium.runtime.clock import wall_ms
from consilium.runtime.files import load_node_key
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.witness import SecondHistory, backdated, policy_text
from tests.support.servers.outside_witnesses import UNTIL_READY, Litewitness, OpensslAuthority, serving

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

POLICY = ("--policy", "witnesses.policy")


def type_command(*words, status=0):
    done = CliRunner().invoke(app, [*map(str, words), "--json"])
    assert status is None or done.exit_code == status, done.output
    return json.loads(done.stdout)


async def run(*words, status=0):
    return await asyncio.to_thread(type_command, *words, status=status)


async def failure(*words):
    return (await run(*words, status=1))["error"]["code"]


def write(name, raw):
    Path(name).write_bytes(raw)


def read(name):
    return Path(name).read_bytes()


async def get(node, path):
    """Fetch a path without a token."""
    async with aiohttp.ClientSession() as http, http.get(node.url() + path) as response:
        return await response.read() if response.status == 200 else None


async def until_published(node, path):
    found = await UNTIL_READY.poll(lambda: get(node, path))
    assert found, f"{node.name} has not published {path}"
    return found


async def test_witnesses_and_timestamps_protect_receipts_and_files(tmp_path, monkeypatch):
    monkeypatch.chdir(tmp_path)
    authority, logs = OpensslAuthority(tmp_path / "tsa"), []

    def configure(cluster):
        for node in cluster.nodes:
            settings = {
                "origin": f"{node.name}.example",
                "policy_file": tmp_path / POLICY[1],
                "interval_ms": 400,
            }
            if node.index == 0:
                settings |= {"timestamp_url": tsa_url, "timestamp_ca_file": authority.ca_file}
                settings |= {"timestamp_interval_ms": 800}
            change_config(
                node.path / CONFIG_FILE, {f"witnesses.{key}": str(one) for key, one in settings.items()}
            )
            logs.append(type_command("witnesses", "key", "--node", node.path)["key"])
            witness.add_log(logs[-1])
        write(POLICY[1], policy_text(logs, witness.key, witness.url).encode())

    async with (
        Litewitness() as witness,
        serving(authority.answer) as tsa_url,
        LocalCluster(2, prepare=configure) as cluster,
    ):
        await witness.start()
        node = cluster.nodes[0]
        again = await run("witnesses", "key", "--node", node.path)
        assert (again["key"], again["created"]) == (logs[0], False)

        first_size = await verify_a_receipt(cluster, authority)
        await verify_a_file(cluster)
        assert Checkpoint.parse((await get(node, "/checkpoint")).decode()).size > first_size
        await compare_the_logs(cluster, authority)
        await refuse_a_second_history(cluster, witness)

        await witness.stop()
        status = await UNTIL_READY.poll(
            cluster.clients[0].status, lambda now: "witness.unreachable" in now["witnesses"]["warning"]
        )
        assert "no quorum of witnesses has signed since 2" in status["witnesses"]["warning"]
        assert (await cluster.commit(0)).height > status["height"]
        report = json.dumps(await run("doctor", node.path, status=None))
        assert "witness.overdue" in report
        assert "has signed since 2" in report


async def verify_a_receipt(cluster, authority):
    node, began_ms = cluster.nodes[0], wall_ms()
    done = await cluster.commit(0)
    await cluster.clients[0].wait(done.id, certified=True)
    await run("receipt", "get", done.id.hex(), "--node", node.path, "--out", "true")
    await until_published(node, f"/checkpoints/proof/{done.height + 1}?timestamped=true")
    await run("receipt", "extend", "true", "--timestamped", "--node", node.url())

    verified = await run("receipt", "verify", "true", *POLICY, "--timestamp-ca", authority.ca_file)
    witnessed = verified["witnessed"]
    assert (verified["transaction"], witnessed["witnesses"]) == (done.id.hex(), ["lite.example"])
    assert began_ms - 1000 <= witnessed["no_later_than_ms"] <= wall_ms()
    assert began_ms - 1000 <= witnessed["timestamp_ms"] <= wall_ms()
    body = await get(node, f"/checkpoints/{witnessed['size']}.txt")
    assert "Verification: OK" in await asyncio.to_thread(authority.verify, body, read("true.tsr"))

    await run("receipt", "extend", "true", "--witnessed", "--node", node.path, "--out", "later")
    assert (await run("receipt", "verify", "later", *POLICY, "--genesis", cluster.genesis_path))["network"]
    for words in (("extend", "true", "--witnessed", "--node", node.path), ("verify", "true")):
        await run("receipt", *words, status=2)  # The proof exists, and no source of trust is named.
    return witnessed["size"]


async def verify_a_file(cluster):
    node = cluster.nodes[1]
    write("protocol.txt", b"The primary outcome is pain at 12 weeks.")
    created = await run("timestamps", "create", "protocol.txt", "--node", node.path)
    early = await run("timestamps", "verify", "protocol.txt", *POLICY, status=1)
    assert early["files"][0]["code"] == "timestamps.not_witnessed"
    for one in cluster.nodes:
        await until_published(one, f"/checkpoints/proof/{created['height'] + 1}")
    for extended in (1, 0):
        assert (await run("timestamps", "extend", "protocol.txt", "--node", node.path))[
            "extended"
        ] == extended
    (verified,) = (await run("timestamps", "verify", "protocol.txt", *POLICY))["files"]
    assert created["time_ms"] - 1000 <= verified["witnessed_ms"] <= wall_ms()


async def compare_the_logs(cluster, authority):
    async def check():
        for node in cluster.nodes:
            write(f"{node.name}.json", await get(node, "/checkpoints"))
        files = ("node-0.json", "node-1.json")
        return await run("witnesses", "check", *files, *POLICY, "--timestamp-ca", authority.ca_file)

    checked = await UNTIL_READY.poll(check, lambda found: found["compared"] > 0)
    assert checked.pop("unseen_logs") == []
    assert min(checked.values()) > 0
    (unseen,) = (await run("witnesses", "check", "node-0.json", *POLICY))["unseen_logs"]
    assert unseen.startswith("node-1.example/")

    await run("receipt", "extend", "true", "--proof", "other", "--node", cluster.nodes[1].url())
    verify = ("receipt", "verify", "true", *POLICY, "--min-logs", 2, "--proof", "true.tlog-proof", "--proof")
    assert len((await run(*verify, "other"))["witnessed"]["logs"]) == 2
    assert await failure(*verify, "later.tlog-proof") == "receipt.bad_header"


async def refuse_a_second_history(cluster, witness):
    node = cluster.nodes[0]
    keys = [load_node_key(one.config().key_path) for one in cluster.nodes]
    write("forged", backdated(read("true"), 86_400_000, cluster.genesis, keys))
    assert (await run("receipt", "verify", "forged", "--genesis", cluster.genesis_path))["valid"]
    assert (
        await failure("receipt", "verify", "forged", *POLICY, "--proof", "true.tlog-proof")
        == "receipt.bad_header"
    )
    assert (
        await failure("receipt", "extend", "forged", "--witnessed", "--node", node.path)
        == "receipt.bad_header"
    )

    header = decode_receipt(read("forged")).header
    history = await SecondHistory.with_header(cluster.clients[0], header)
    origin = WitnessProof.parse(read("true.tlog-proof")).checkpoint.origin
    checkpoint = history.checkpoint(origin, load_node_key(node.path / "checkpoint.key").seed)

    async def submit():
        async with open_session(None) as http:
            with pytest.raises(Refused) as refusal:
                await Requests(http, history.consistency_proof, 60).cosignature(
                    Witness(witness.key, witness.url), checkpoint
                )
        return refusal.value.code

    # If the node reaches the witness between the two requests, the witness answers with a conflict first.
    assert await UNTIL_READY.poll(submit, "witness.inconsistent".__eq__) == "witness.inconsistent"
    proof = WitnessProof(header.height, history.path(header.height), checkpoint, header.hash)
    write("forged.tlog-proof", str(proof).encode())
    assert await failure("receipt", "verify", "forged", *POLICY) == "receipt.bad_header"
