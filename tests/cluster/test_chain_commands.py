"""`consilium chain` and the status commands show a real network's transactions, votes and connections."""

import asyncio
import json
import signal
import sys

import aiohttp
import pytest
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.client.operations.records import records
from consilium.client.rpc import RpcClient
from consilium.client.session import RefusedByLedger
from consilium.client.wallet import Wallet
from consilium.config.addresses import rpc_url
from consilium.ledger.errors import Refused
from consilium.ledger.transaction import Operation, sign_transaction
from consilium.node.rpc.chain import ROWS
from consilium.node.rpc.methods import METHODS
from consilium.node.rpc.openrpc import openrpc_document
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.support.rpc_schemas import schema_errors

pytestmark = pytest.mark.extended

POLL = Retry(first_s=0.2, max_s=1.0, within_s=120.0)
DOCUMENT = openrpc_document(METHODS)


async def run(*arguments, exit_code=0):
    result = await asyncio.to_thread(CliRunner().invoke, app, [*map(str, arguments)])
    assert result.exit_code == exit_code, result.output
    return " ".join(result.stdout.split())


async def chain(cluster, command, *arguments):
    """Return a command's JSON, which must fit the schema of its RPC method, and its text."""
    words = ("chain", command, *arguments, "--node", cluster.nodes[0].path)
    value = json.loads(await run(*words, "--json"))
    assert (
        schema_errors(
            DOCUMENT, f"chain.{command}", {"id": "0" * 64} if command == "transaction" else {}, value
        )
        == []
    )
    return value, await run(*words)


async def test_the_commands_show_what_a_transaction_did_only_to_a_holder_of_the_token():
    async with LocalCluster(1, settings={"rpc": {"require_token": True}}) as cluster:
        hospital, ada, rpc = cluster.session(0), Wallet.create("Ada", "patient"), cluster.clients[0]
        await records.enrol(hospital, "patient", ada)
        page, text = await chain(cluster, "events", "--subject", ada.identity.hex())
        (event,) = page["events"]
        assert event["data"] == {
            "identity": ada.identity.hex(),
            "kind": "patient",
            "sponsor": hospital.identity.hex(),
        }
        assert f"identity.enrolled {ada.identity.hex()}, node-0" in text

        details, text = await chain(cluster, "transaction", event["transaction"])
        (operation,) = details["operations"]
        assert (operation["body"]["key"], operation["result"]) == (ada.signing.public.hex(), event["data"])
        assert (details["sender"], details["events"]) == (hospital.identity.hex(), [event])
        assert "sender node-0" in text
        assert "Operation 0: identity.enrol" in text
        assert (" time " in text, "_ms" in text) == (True, False)

        assert (
            f"{event['transaction']} node-0 identity.enrol ok"
            in (await chain(cluster, "block", details["height"]))[1]
        )
        assert "Operation 0: identity.found" in (await chain(cluster, "block", 0))[1]
        page, _ = await chain(cluster, "blocks", "--from", details["height"], "--limit", 1)
        assert [(block["transaction_count"], block["proposer_name"]) for block in page["blocks"]] == [
            (1, "node-0")
        ]
        assert (await rpc.call("block.get"))["height"] > details["height"]
        assert (await chain(cluster, "validators", "--height", 1))[0]["validators"][0]["name"] == "node-0"

        assert "Validators of the next block" in (await chain(cluster, "validators"))[1]
        genesis_event = (await chain(cluster, "events", "--limit", 1))[0]["events"][0]
        for arguments, exit_code, expected in (
            (("events", "--kind", "identity.enrolled", "--kind", "nonsense"), 2, "'nonsense' is not a kind"),
            (("blocks", "--from", 9999), 1, "no block 9999"),
            (("transaction", genesis_event["transaction"]), 1, "consilium chain block 0"),
        ):
            words = ("chain", *arguments, "--json", "--node", cluster.nodes[0].path)
            assert expected in await run(*words, exit_code=exit_code)
        assert (await chain(cluster, "events", "--kind", "keys.replaced"))[0]["events"] == []

        with pytest.raises(RefusedByLedger):
            await hospital.submit([Operation("no.such\x1b[2J", b"\x90")])
        page, _ = await chain(cluster, "blocks")
        height = max(block["height"] for block in page["blocks"] if block["transaction_count"])
        (rejected,) = (await chain(cluster, "block", height))[0]["transactions"]
        _, text = await chain(cluster, "transaction", rejected["id"])
        assert "transaction.unknown_operation in operation 0" in text
        assert "\x1b" not in text

        async with RpcClient(rpc_url(cluster.nodes[0].config())) as stranger:
            for method in ROWS:
                with pytest.raises(Refused, match=r"rpc\.unauthorised"):
                    await stranger.call(method.name)


@pytest.mark.parametrize(
    "arguments", [("blocks", "--limit", "1"), ("events", "--after", "0.-1", "--limit", "1")]
)
async def test_following_prints_each_new_entry_once(arguments):
    async with LocalCluster(1) as cluster:
        words = ("chain", *arguments, "--follow", "--json", "--node", str(cluster.nodes[0].path))
        process = await asyncio.create_subprocess_exec(
            sys.executable, "-m", "consilium", *words, stdout=asyncio.subprocess.PIPE
        )
        try:
            entries = [json.loads(await process.stdout.readline())]
            await records.enrol(cluster.session(0), "patient", Wallet.create("Ada", "patient"))
            while not (
                entries[-1].get("transaction_count") or entries[-1].get("data", {}).get("kind") == "patient"
            ):
                entries.append(json.loads(await process.stdout.readline()))
        finally:
            process.send_signal(signal.SIGINT)
            await process.communicate()
        assert process.returncode == 130
        assert len({json.dumps(entry) for entry in entries}) == len(entries) > 1


async def test_every_validator_is_at_risk_while_two_cannot_reach_each_other():
    async with LocalCluster(4, cuttable=True) as cluster:

        async def wait_for_tolerance(count):
            async def is_reported():
                statuses = [await rpc.status() for rpc in cluster.clients]
                return all(status["fault_tolerance"]["failures_tolerated"] == count for status in statuses)

            assert await POLL.poll(is_reported)

        async def metrics(index):
            url = rpc_url(cluster.nodes[index].config()).removesuffix("/rpc")
            async with aiohttp.ClientSession() as http, http.get(f"{url}/metrics") as response:
                return await response.text()

        await cluster.wait_level()  # A validator that misses a block in transit is reported as not voting.
        for pair in ((1, 2), (2, 1)):
            cluster._network._links[pair].cut()
        await wait_for_tolerance(0)
        headline = (await run("node", "status", cluster.nodes[0].path)).partition(" Node ")[0]
        assert "4 of 4 connected, at risk: one more failure could halt the chain" in headline
        assert headline.endswith(("node-1 cannot reach node-2", "node-2 cannot reach node-1"))
        assert "healthy" not in await run("cluster", "status", cluster.nodes[0].path.parent, exit_code=1)
        assert "consilium_failures_tolerated 0.0" in await metrics(0)
        assert "consilium_failures_tolerated_max 1.0" in await metrics(0)
        assert 'consilium_votes_missing{validator="node-2"} 1.0' in await metrics(1)

        cluster.heal()
        await wait_for_tolerance(1)
        for _ in range(3):
            await cluster.commit(0)
        assert "can survive 1 more failure" in (await chain(cluster, "validators"))[1]
        assert (await run("cluster", "status", cluster.nodes[0].path.parent)).count("healthy") == 4

        await cluster.stop_node(2)
        await cluster.stop_node(3)
        hospital, tip_ms = cluster.institution(0), (await cluster.clients[0].status())["tip_time_ms"]
        waiting = sign_transaction(
            hospital.signing,
            chain_id=cluster.genesis.chain_id,
            sender=hospital.identity,
            nonce=bytes(16),
            valid_until=tip_ms + 300_000,
            operations=[Operation("preferences.set", b"\x90")],
        )
        await cluster.clients[0].submit([waiting.raw])
        assert f"{waiting.id.hex()} node-0 preferences.set" in (await chain(cluster, "mempool"))[1]
        assert "node-3 not connected" in (await chain(cluster, "peers"))[1]
        assert "node-3 is not connected" in (await chain(cluster, "validators"))[1]
