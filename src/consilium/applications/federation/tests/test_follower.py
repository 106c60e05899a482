"""The node job against a mock of the other network's node, and the description file."""

import base64
from contextlib import asynccontextmanager
from types import SimpleNamespace

import pytest
from aiohttp import web
from aiohttp.test_utils import TestServer
from msgspec.structs import replace

from consilium.appkit import NodeContext
from consilium.applications.federation import contract
from consilium.applications.federation.contract import links
from consilium.applications.federation.formats import description
from consilium.applications.federation.tests.remote import CHAIN_ID, NETWORK, Remote, set_of
from consilium.applications.federation.workflows import follower
from consilium.cli.doctor import continuity
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.ledger.receipt_format import NO_CHECKSUM, Receipt, encode_receipt
from consilium.testkit.contracts import DAY_MS, NORTH, ContractHarness, actor, some
from tests.support.lost_answers import LostResult, early_and_late


@asynccontextmanager
async def served(mock):
    """Serve the receipts of `mock.remote` on loopback, or `mock.raw` instead if it is set."""

    async def answer(request):
        call = await request.json()
        result = {"chain_id": mock.remote.chain_id.hex()}
        if call["method"] == "receipt.get":
            proof = mock.remote.proof(bytes.fromhex(call["params"]["key"]), ahead_ms=mock.ahead_ms)
            receipt = Receipt(
                1, proof.entries[0], proof.header, None, proof.sealing, None, proof.changes, NO_CHECKSUM
            )
            result = {"receipt": base64.b64encode(mock.raw or encode_receipt(receipt)).decode()}
        return web.json_response({"jsonrpc": "2.0", "id": call["id"], "result": result})

    async def redirect(request):
        raise web.HTTPTemporaryRedirect("/rpc")

    app = web.Application()
    app.add_routes([web.post("/rpc", answer), web.post("/moved", redirect)])
    async with TestServer(app, host="127.0.0.1") as server:
        yield f"http://127.0.0.1:{server.port}"


@pytest.mark.integration
async def test_the_follower_job_submits_headers_reports_errors_and_warns_before_expiry():
    world, submitted = ContractHarness(), []
    remote = Remote(world)
    mock = SimpleNamespace(remote=remote, raw=b"", ahead_ms=0)

    async def submit(operation):
        submitted.append(operation)
        return world.leaf(NORTH, codec.decode(operation.body, contract.Follow, len(operation.body))).code

    async def problems():
        return [
            one.code
            for one in await follower.run(NodeContext(lambda: world.state, lambda: world.time_ms, submit))
        ]

    async with served(mock) as address:
        assert await problems() == []
        # A redirect leads to an address that nobody has voted on, so the job does not follow it.
        world.ok(NORTH, remote.recognising(replace(NETWORK, addresses=[f"{address}/moved"])))
        assert await problems() == ["federation.unreachable"]
        # One malformed address does not stop the job.
        addresses = [f"{address}/moved", "https://[", address]
        world.ok(NORTH, remote.recognising(replace(NETWORK, addresses=addresses)))
        assert (await problems(), submitted) == ([], [])
        remote.replace_validator(0, "new")
        assert (await problems(), len(submitted)) == ([], 1)
        assert links.LINKS.get(world.state, CHAIN_ID).validators == list(set_of(remote.signers).validators)
        world.time_ms += DAY_MS
        assert (await problems(), len(submitted)) == ([], 2)

        world.ok(NORTH, remote.recognising(replace(NETWORK, addresses=[address])))
        forger = Remote(world, [actor("forger")])
        forger.height = 999
        for change, code in [
            ({"remote": forger}, "forged_proof"),
            ({"raw": b"not a receipt"}, "forged_proof"),
            ({"remote": Remote(world, chain_id=some("third", 32))}, "wrong_chain"),
            ({"ahead_ms": -DAY_MS}, "stale_header"),
        ]:
            vars(mock).update({"remote": remote, "raw": b"", "ahead_ms": 0, **change})
            assert await problems() == [f"federation.{code}"]
        assert len(submitted) == 2
        world.time_ms += 61 * DAY_MS
        assert await problems() == ["federation.expiring", "federation.stale_header"]
        # The warning remains if the address answers, but the ledger does not accept its header.
        mock.ahead_ms, remote.height = 0, 1
        assert await problems() == ["federation.expiring"]
        world.time_ms += 30 * DAY_MS
        assert await problems() == ["federation.lapsed"]


def test_node_diagnostics_report_the_federation_jobs_problems():
    problem = {"code": "federation.expiring", "detail": "trust in Alpine Health lapses in 28 days"}
    (finding,) = continuity.applications(SimpleNamespace(status={"applications": {"problems": [problem]}}))
    assert (finding.code, finding.detail) == tuple(problem.values())


def test_a_description_file_round_trips_and_an_invalid_one_is_rejected(tmp_path):
    body, path = Remote(ContractHarness()).recognising(), tmp_path / "alpine.json"
    description.write(path, body)
    text = path.read_text()
    path.write_bytes(b"\xef\xbb\xbf" + text.replace("\n", "\r\n").encode())
    assert description.read(path) == body
    for bad in (
        "",
        "[]",
        text.replace('"AT"', '"Austria"'),
        text.replace("https:", "file:"),
        text.replace("country", "land"),
    ):
        path.write_text(bad)
        with pytest.raises(Refused, match=r"federation\.bad_description"):
            description.read(path)


@pytest.mark.integration
@early_and_late
async def test_federation_follow_takes_effect_once_despite_a_timeout(is_late):
    remote = Remote(world := ContractHarness())
    submitter = LostResult.on(world, NORTH, is_late)
    context = NodeContext(lambda: world.state, lambda: world.time_ms, submitter.submit)
    async with served(SimpleNamespace(remote=remote, raw=b"", ahead_ms=0)) as address:
        world.ok(NORTH, remote.recognising(replace(NETWORK, addresses=[address])))
        remote.replace_validator(0, "new")
        assert [problem.code for problem in await follower.run(context)] == ["rpc.timeout"]
        assert list(await follower.run(context)) == []
    assert links.LINKS.get(world.state, CHAIN_ID).validators == list(set_of(remote.signers).validators)
