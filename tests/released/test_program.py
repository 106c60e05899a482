"""A program as the released pages taught to write it: docs/cli.md, docs/sdk.md, docs/rpc.md and docs/testing.md.

What it calls, and what it reads of the answers, stays as it is: a change of the product that needs a change here breaks
the programs of users.
"""

from __future__ import annotations

import asyncio
import json
import socket
import time
from pathlib import Path
from typing import Any

import aiohttp
import pytest
from typer.testing import CliRunner

from consilium.client import sdk
from consilium.client.envelope import HeaderFields
from consilium.client.wallet import Wallet, load, save
from consilium.ledger.errors import Refused
from consilium.node.cli.main import app
from consilium.node.testing import LocalCluster
from tests.released import offered
from tests.released.corrected import broken

PASSPHRASE = "a sentence of several words"
RAW = b'{"resourceType": "Observation"}'
HOUR_MS = 3_600_000
PATIENT, OBSERVATION = (
    "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7b01",
    "urn:uuid:0b0e5c1e-3f0a-4c57-9a5e-0d5c3a1f7b02",
)
CHART = {
    "resourceType": "Bundle",
    "type": "transaction",
    "entry": [
        {
            "fullUrl": PATIENT,
            "request": {"method": "POST", "url": "Patient"},
            "resource": {"resourceType": "Patient", "name": [{"family": "Example", "given": ["Ada"]}]},
        },
        {
            "fullUrl": OBSERVATION,
            "request": {"method": "POST", "url": "Observation"},
            "resource": {
                "resourceType": "Observation",
                "status": "final",
                "code": {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]},
                "subject": {"reference": PATIENT},
                "valueInteger": 72,
            },
        },
    ],
}

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


def consilium(*arguments: str, status: int = 0) -> Any:
    """The JSON of a command, which ends with this status."""
    done = CliRunner().invoke(app, [*arguments, "--json"], env={"CONSILIUM_PASSPHRASE": PASSPHRASE})
    assert done.exit_code == status, f"{arguments}\n{done.output}"
    return json.loads(done.stdout)


def walk(demo: Path) -> str:
    """The walk of docs/cli.md. Returns the transaction that let the other institution read."""
    Path("ada.json").write_text(json.dumps(CHART), "utf-8")
    ada = consilium("keys", "create", "--out", "ada.wallet", "--role", "patient", "--label", "Ada")[
        "identity"
    ]
    mine = ("--node", f"{demo}/node-0", "--wallet", "ada.wallet")
    (imported,) = consilium("records", "import", "ada.json", *mine[:2], "--patient-wallet", "ada.wallet")
    assert (imported["patient"], len(imported["records"])) == (ada, 2)
    reader = consilium("node", "status", f"{demo}/node-1")["institution"]
    read = (
        "records",
        "read",
        "--node",
        f"{demo}/node-1",
        "--custodian",
        str(demo),
        "--patient",
        ada,
        "--out",
        "chart",
    )
    assert consilium(*read, status=1)["requests"][0]["verdicts"][0]["allow"] is False
    granted = consilium("consent", "grant", *mine, "--grantee", reader, "--until", "30d", "--class", "all")
    found = consilium(*read)
    assert sorted(one["record"] for one in found["records"]) == sorted(imported["records"])
    assert any(
        json.loads(Path(one["file"]).read_bytes()).get("valueInteger") == 72 for one in found["records"]
    )
    logged = consilium("access", "log", "--node", f"{demo}/node-2", "--patient", ada)
    assert {one["allow"] for one in logged} == {True, False}
    transaction = str(found["requests"][0]["transaction"])
    consilium("receipt", "get", transaction, "--node", f"{demo}/node-3", "--out", "decision.receipt")
    proved = consilium("receipt", "verify", "decision.receipt", "--genesis", f"{demo}/genesis.json")
    assert (proved["valid"], proved["transaction"]) == (True, transaction)
    consilium("consent", "revoke", granted["consent"], *mine)
    refused = consilium("consent", "revoke", granted["consent"], *mine, status=1)["error"]
    assert consilium("error", refused["code"])["remedy"] == refused["remedy"]
    assert (
        consilium("records", "list", "--node", f"{demo}/node-0", status=2)["error"]["code"] == "cli.bad_value"
    )
    with socket.socket() as silent:  # bound, so that it is nobody else's, and not listening
        silent.bind(("127.0.0.1", 0))
        unreachable = f"http://127.0.0.1:{silent.getsockname()[1]}"
        assert consilium("node", "status", unreachable, status=3)["error"]["code"] == "rpc.unreachable"
    return transaction


async def record_and_read(cluster: LocalCluster) -> None:
    """The whole path of a record with the SDK, and a session by address, as an application has it."""
    author, reader = cluster.session(0), cluster.session(1)
    await sdk.recording.enrol(author, "patient", ada := Wallet.create("Ada", "patient"))

    def keep(wallet: Wallet) -> None:
        save(wallet, Path("sdk.wallet"), PASSPHRASE)

    await sdk.recording.open_compartments(cluster.session(0, ada), ada, author.identity, keep)
    payload = sdk.recording.Payload(RAW, HeaderFields("Observation", "1", "application/fhir+json"))
    imported = await sdk.recording.import_records(author, ada.identity, [payload])
    now_ms = time.time_ns() // 1_000_000
    urls = [consilium_url(cluster, 2), consilium_url(cluster, 0)]
    async with sdk.connect(
        urls, load(Path("sdk.wallet"), PASSPHRASE), chain_id=cluster.genesis.chain_id
    ) as patient:
        consent, _ = await sdk.consenting.grant(
            patient, reader.identity, ["TREAT"], not_before_ms=now_ms, not_after_ms=now_ms + HOUR_MS
        )
        asked = await sdk.reading.request(reader, "TREAT", record_ids=imported.records)
        opened = await sdk.reading.fetch(reader, asked, cluster.clients[0])
        assert [one.payload for one in opened] == [RAW]
        await sdk.consenting.revoke(patient, consent)
        with pytest.raises(Refused) as refusal:
            await sdk.consenting.revoke(patient, consent)
        assert refusal.value.code == "consent.already_revoked"
    (first, *_) = await cluster.clients[3].events(subject=ada.identity)
    events = cluster.clients[3].subscribe(subject=ada.identity)
    assert await anext(events) == first
    await events.aclose()


def consilium_url(cluster: LocalCluster, index: int) -> str:
    """Where a node answers, by the file that it writes."""
    ports = json.loads((cluster.folder / f"node-{index}/data/ports.json").read_text("utf-8"))
    return f"http://127.0.0.1:{ports['rpc']}"


async def speak_json(url: str, token: str, transaction: str) -> None:
    """Plain JSON-RPC, as a program in any language speaks it."""

    def request(method: str, **params: Any) -> dict[str, Any]:
        return {"jsonrpc": "2.0", "id": method, "method": method, "params": params}

    async with aiohttp.ClientSession(url) as http:

        async def post(body: Any, **headers: str) -> Any:
            async with http.post("/rpc", json=body, headers=headers) as answer:
                assert answer.status == 200
                return await answer.json()

        async with http.get("/healthz") as healthy:
            assert healthy.status == 200
        waited, status = await post(
            [request("transaction.wait", id=transaction, certified=True), request("node.status")]
        )
        assert (waited["result"]["id"], waited["result"]["code"]) == (transaction, "ok")
        assert status["result"]["certified_height"] >= waited["result"]["height"]
        private = request("vault.get", digest="00" * 32)
        refused = (await post(private))["error"]
        assert (refused["code"], refused["data"]["code"]) == (-32000, "rpc.unauthorised")
        assert {"cause", "remedy", "detail"} <= set(refused["data"])
        answered = await post(private, Authorization=f"Bearer {token}")
        assert answered["error"]["data"]["code"] == "vault.unknown"
        assert (await post(request("no.method")))["error"]["code"] == -32601

        listed = (await post(request("events.list", limit=2)))["result"]["events"]
        async with http.ws_connect("/rpc") as events:
            await events.send_json(request("events.subscribe", after=listed[0]["cursor"]))
            assert "subscription" in (await events.receive_json())["result"]
            told = await events.receive_json()
            assert (told["method"], told["params"]["cursor"]) == ("events.event", listed[1]["cursor"])
            assert told["params"]["event"] == listed[1]["event"]


async def test_a_program_written_against_the_released_documentation_still_works(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.chdir(tmp_path)
    async with LocalCluster(nodes=4) as cluster:
        transaction = await asyncio.to_thread(walk, cluster.folder)
        await record_and_read(cluster)
        token = (cluster.folder / "node-0/rpc.token").read_text("utf-8").strip()
        await speak_json(consilium_url(cluster, 0), token, transaction)
        before = offered.recorded("method", "metric", "key")
        assert broken(offered.gone(before, await offered.of_node(cluster))) == []

        await cluster.kill(2)
        committed = await cluster.commit(0)
        await cluster.restart(2)
        await cluster.wait_height(committed.height, nodes=[2])
