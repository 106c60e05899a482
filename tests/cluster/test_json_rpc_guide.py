"""A client that follows the JSON-RPC guide works with a real node, whose answers fit its OpenRPC document."""

import asyncio
import base64
import hashlib
import json
import os

import aiohttp
import pytest
from msgspec.msgpack import encode
from nacl.public import PrivateKey
from nacl.signing import SigningKey
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app
from consilium.node.rpc.openrpc import BASIC_METHODS
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from tests.support.rpc_schemas import schema_errors

pytestmark = pytest.mark.extended


def tagged_hash(tag, data):
    return hashlib.sha256(bytes([len(tag)]) + tag.encode() + b"\0" + data).digest()


async def run(*arguments, exit_code=0):
    result = await asyncio.to_thread(CliRunner().invoke, app, [*map(str, arguments), "--json"])
    assert result.exit_code == exit_code, result.output
    return json.loads(result.stdout)


class CheckedClient:
    """Calls a node over a WebSocket, and checks each call against the node's own OpenRPC document."""

    def __init__(self, socket, document):
        self.socket, self.document, self.called_methods = socket, document, set()

    async def __call__(self, method, **params):
        await self.socket.send_json({"jsonrpc": "2.0", "id": 1, "method": method, "params": params})
        answer = await self.socket.receive_json(timeout=60)
        assert "result" in answer, answer
        assert schema_errors(self.document, method, params, answer["result"]) == []
        self.called_methods.add(method)
        return answer["result"]


@pytest.fixture
async def cluster():
    async with LocalCluster(1) as started_cluster:
        yield started_cluster


@pytest.fixture
async def call(cluster):
    folder = cluster.nodes[0].path
    url = f"http://127.0.0.1:{json.loads((folder / 'data/ports.json').read_text())['rpc']}"
    headers = {"Authorization": f"Bearer {(folder / 'rpc.token').read_text().strip()}"}
    async with aiohttp.ClientSession(url) as http, http.ws_connect("/rpc", headers=headers) as socket:
        async with http.get("/openrpc.json") as response:
            document = await response.json()
        yield CheckedClient(socket, document)


async def test_a_client_enrols_a_key_submits_a_transaction_and_verifies_its_receipt(cluster, call, tmp_path):
    signing_key = SigningKey.generate()
    key, encryption_key = bytes(signing_key.verify_key), bytes(PrivateKey.generate().public_key)
    identity = tagged_hash("consilium/identity/1", key)[:16]
    chain_id = bytes.fromhex((await call("node.genesis"))["chain_id"])
    sponsor = bytes.fromhex((await call("node.status"))["institution"])
    digest = tagged_hash("consilium/enrolment/1", encode([chain_id, sponsor, "patient", key, encryption_key]))
    request = {"key": key, "encryption_key": encryption_key, "proof": signing_key.sign(digest).signature}
    request_path = tmp_path / "request.json"
    request_path.write_text(json.dumps({name: value.hex() for name, value in request.items()}))
    enrol = ("keys", "enrol", "--node", cluster.nodes[0].path, "--request", request_path, "--role")
    assert "identity.bad_proof" in str(await run(*enrol, "practitioner", exit_code=1))
    enrolment = await run(*enrol, "patient")
    assert enrolment["identity"] == identity.hex()

    valid_until = (await call("node.status"))["tip_time_ms"] + 300_000
    operations = [["preferences.set", encode([False, True, False])]]
    fields = [1, chain_id, identity, key, os.urandom(16), valid_until, operations]
    transaction_id = tagged_hash("consilium/transaction/1", encode(fields))
    transaction = base64.b64encode(encode([*fields, signing_key.sign(transaction_id).signature])).decode()
    (outcome,) = (await call("transaction.commit", transactions=[transaction]))["results"]
    assert (outcome["committed"]["code"], outcome["committed"]["results"]) == ("ok", [""])
    (repeated,) = (await call("transaction.submit", transactions=[transaction]))["results"]
    assert repeated["error"]["code"] == "transaction.duplicate"
    (repeated,) = (await call("transaction.commit", transactions=[transaction]))["results"]
    assert repeated["committed"]["height"] == outcome["committed"]["height"]

    await call("transaction.wait", id=transaction_id.hex(), certified=True)
    receipt = (await call("receipt.get", kind="verdict", transaction=transaction_id.hex()))["receipt"]
    (tmp_path / "ada.receipt").write_bytes(base64.b64decode(receipt))
    verified = await run("receipt", "verify", tmp_path / "ada.receipt", "--genesis", cluster.genesis_path)
    assert (verified["transaction"], verified["code"]) == (transaction_id.hex(), "ok")

    height = (await call("transaction.get", id=transaction_id.hex()))["height"]
    assert (await call("block.get", height=height))["transactions"] == [transaction_id.hex()]
    assert (
        base64.b64decode((await call("state.get", key=(b"P" + identity).hex()))["value"]) == operations[0][1]
    )
    assert (await call("events.list", subject=identity.hex()))["events"][-1]["event"][
        "kind"
    ] == "preferences.changed"
    await call("identity.resolve", did=enrolment["did"])
    await call("events.subscribe", after="now", kinds=["no.such_kind"])
    assert call.called_methods == set(BASIC_METHODS)


async def test_the_answers_of_other_methods_fit_the_document(cluster, call):
    hospital, ada = cluster.session(0), sdk.Wallet.create("Ada", "patient")
    imported = await sdk.fhir.import_bundle(
        hospital, ada, generate_bundle(seed=1), cluster.clients, save=lambda wallet: None
    )
    await cluster.wait_level()
    records, institution = [imported.records[0].hex(), "00" * 16], hospital.identity.hex()
    state_key = (b"P" + ada.identity).hex()
    receipt = await call("receipt.get", kind="state", key=state_key)
    subscription = await call("events.subscribe", after="now", kinds=["no.such_kind"])
    params_by_method = {
        "block.find": {"hash": (await call("block.get", height=0))["hash"]},
        "custody.dependencies": {"institution": institution},
        "documents.list": {"publisher": institution},
        "events.unsubscribe": {"subscription": subscription["subscription"]},
        "keys.exposed": {"institution": institution, "until_ms": 2**50},
        "node.newest": {"nonce": "00" * 16},
        "readings.list": {"since_ms": 0},
        "receipt.extend": receipt,
        "records.durability": {"records": records},
        "records.reasons": {"records": records},
        "staff.access": {"practitioner": institution, "key": "00" * 32, "purpose": "TREAT"},
        "state.packed": {"keys": [state_key]},
    }
    for method in call.document["methods"]:
        needs_nothing = not any(parameter["required"] for parameter in method["params"])
        if method["name"] in params_by_method or (needs_nothing and not method["x-websocket"]):
            await call(method["name"], **params_by_method.get(method["name"], {}))
    assert len(call.called_methods) >= 25
