"""The page of proofs verifies receipts under a witness policy, without a node and without the genesis file."""

from __future__ import annotations

import pytest

from consilium.client.witnessing.checkpoints import LOG_KEY, VerifierKey, origin_of
from consilium.client.witnessing.time_authority import timestamp_request
from consilium.ledger.genesis import genesis_to_json
from consilium.node.portal.pages import single_file
from tests.portal.oversight_page_fixtures import drop
from tests.support.servers.outside_witnesses import OpensslAuthority
from tests.unit.client.witnessing.cases import cases
from tests.unit.ledger import receipts_world
from tests.unit.ledger.world import key_of

pytestmark = [pytest.mark.integration, pytest.mark.extended]


async def test_a_witness_policy_accepts_a_valid_receipt_and_explains_why_others_fail(visitor, tmp_path):
    page, case = visitor.page, {one.name: one for one in cases()}
    await page.context.set_offline(True)
    (tmp_path / "portal.html").write_bytes(single_file())
    await page.goto((tmp_path / "portal.html").as_uri())
    await page.get_by_role("link", name="What does this file prove?").click()

    async def shows(file, text):
        await page.locator("article", has_text=file).get_by_text(text).first.wait_for()

    true = case["verdict"]
    south = VerifierKey(
        origin_of("south.example", receipts_world.quiet().chain_id), LOG_KEY, key_of("south").public
    )
    policy = f"\ufefflog {south}\n{true.policy}".replace("\n", "\r\n")
    await drop(visitor, tmp_path, {"true.receipt": true.receipt, "witnesses.policy": policy.encode()})
    await shows("true.receipt", "needs this receipt's .tlog-proof file")
    await drop(visitor, tmp_path, {"changed.tlog-proof": case["changed sibling"].proof.encode()})
    await shows("true.receipt", "The path is wrong")
    files = {
        "true.tlog-proof": true.proof.encode(),
        "forged.receipt": case["second history with the true proof"].receipt,
        "edited.receipt": case["changed transaction"].receipt,
        "true.tsr": OpensslAuthority(tmp_path / "tsa").reply(timestamp_request(b"checkpoint").encoded),
        "report.timestamp": b'{"format": "consilium-timestamp/1"}',
    }
    await drop(visitor, tmp_path, files)
    await shows("true.receipt", "a.example, b.example, c.example")
    await shows("true.receipt", "To check the institutions' signatures too")
    await shows("forged.receipt", "The header is wrong")
    await shows("edited.receipt", "The data is wrong")
    await shows("true.receipt", "found in 1 of the 2 logs")
    await shows("true.tsr", "This page does not check it")
    await shows("report.timestamp", "This page does not check it")
    await visitor.look("proofs-witnessed")

    await drop(visitor, tmp_path, {"genesis.json": genesis_to_json(receipts_world.quiet().genesis)})
    await shows("true.receipt", "signed by")
    await shows("forged.receipt", "The header is wrong")

    # The genesis file alone accepts the forgery, so the page must not fall back to it.
    await drop(visitor, tmp_path, {"broken.policy": case["policy: no quorum"].policy.encode()})
    await shows("broken.policy", "has an error")
    await shows("forged.receipt", "was not checked")
