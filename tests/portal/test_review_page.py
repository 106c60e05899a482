"""The review queue at a real node: its sources, the staff page, the commands, and how an operator learns of it."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from pathlib import Path
from typing import Any

import hl7
import pytest
import pytest_asyncio
from hl7.mllp import open_hl7_connection
from playwright.async_api import expect
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of, gateway_command
from tests.portal.at_work import NO_PASSWORD, lock, log_in
from tests.portal.picker import pick_patient
from tests.portal.visitor import STOPPED_ENDPOINTS, Visitor
from tests.unit.ingest.queue.pipeline_fixtures import patient, pulse
from tests.unit.ingest.readers.hl7v2.messages import message, result

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

NORA = {3: "52247^^^ELM^MR", 5: "Gale^Nora", 7: "19810412", 8: "F"}
MARKUP = "<img src=x onerror=alert(1)>"


@pytest_asyncio.fixture(loop_scope="session")
async def cluster() -> AsyncIterator[LocalCluster]:
    """The test changes its node's configuration and counts the whole queue, so it shares no network."""
    async with LocalCluster(nodes=1) as running:
        yield running


async def command(*words: object, status: int = 0) -> Any:
    done = await asyncio.to_thread(CliRunner().invoke, app, [*map(str, words), "--json"])
    assert done.exit_code == status, done.output
    return json.loads(done.stdout)


async def test_a_reviewer_and_an_operator_empty_the_review_queue(
    cluster: LocalCluster, visitor: Visitor, tmp_path: Path, reserved_port
) -> None:
    page, node = visitor.page, cluster.nodes[0].path
    lee, kim = Wallet.create("Lee", "practitioner"), Wallet.create("Kim", "practitioner")
    for one in (lee, kim):
        await sdk.records.enrol(cluster.session(0), "practitioner", one)
        await gateway_command(
            "staff", "add", one.label, one.identity.hex(), "--node", str(node), "--name", one.label, "--yes"
        )
    port = reserved_port()
    with (node / "consilium.toml").open("a") as configuration:
        configuration.write('\n[[intake.hl7_senders]]\nunsupported_types = "hold"\n')
    async with endpoint_of(
        cluster, 0, None, NO_PASSWORD, mllp_port=str(port), reviewers=lee.identity.hex()
    ) as endpoint:
        origin = endpoint.url.removesuffix("/fhir")
        STOPPED_ENDPOINTS.discard(origin)
        reader, writer = await open_hl7_connection("127.0.0.1", port, encoding="utf-8")
        renamed = result(person=NORA | {5: "Wardlow^Ines"})
        for text in (
            message("ADT^A28", person=NORA),
            renamed,
            message("MFN^M02", f"MFI|{MARKUP}", person=NORA),
        ):
            writer.writemessage(hl7.parse(text))
            assert str((await reader.readmessage()).segment("MSA")).startswith("MSA|AA|")
        writer.close()
        file = tmp_path / "ada.ndjson"
        file.write_bytes(b"\n".join((patient(), pulse(61), pulse(62, "8", status=7))))
        (imported,) = await command(
            "records", "import", file, "--node", node, "--patients", node / "patients", "--partial"
        )
        conflict, unknown, partly = await command("review", "list", "--node", node)
        assert [one["kind"] for one in (conflict, unknown)] == ["identity-conflict", "unknown-content"]
        assert [review_item["harm"] for review_item in (conflict, unknown, partly)] == [
            "high",
            "medium",
            "high",
        ]
        assert await command("review", "list", "--node", node, "--group", unknown["id"]) == [unknown]
        assert (imported["review"], partly["accounts"]) == ([partly["id"]], [imported["patient"]])
        assert (await command("node", "status", node))["review"]["open"] == 3
        assert "review.items_open" in json.dumps(await command("doctor", node, status=1))
        async with endpoint.http.get(f"{origin}/metrics") as response:
            assert 'consilium_review_open_items{kind="identity-conflict"} 1.0' in await response.text()
        async with endpoint.http.get(f"{origin}/staff/review") as response:
            assert response.status == 401

        async with page.expect_request("**/staff/review/access") as access:
            await log_in(visitor, cluster, 0, "Kim")
        await expect(page.get_by_role("link", name="Console")).to_have_count(0)
        token = {"Authorization": await (await access.value).header_value("Authorization")}
        for method, path in (("GET", ""), ("GET", "/1"), ("POST", "/1")):
            async with endpoint.http.request(
                method, f"{origin}/staff/review{path}", headers=token
            ) as response:
                assert response.status == 403
        await lock(visitor)

        await log_in(visitor, cluster, 0, "Lee")
        await page.get_by_role("link", name="Console").click()
        await page.get_by_role("link", name="Open (3)").wait_for()
        await expect(page.locator("cs-queue .rows > li").last).to_contain_text("Medium priority")
        await visitor.look("review-list")
        await page.get_by_role("link", name="Unknown content").click()
        await expect(page.get_by_role("region", name="Original")).to_contain_text(MARKUP)
        await page.get_by_role("link", name="All open items").click()
        await page.get_by_role("link", name="Uncertain patient").click()
        await page.get_by_label("Assign the patient").check()
        await pick_patient(page, conflict["accounts"][0], "born")
        await page.get_by_label("Reason").fill(MARKUP)
        await visitor.look("review-item")
        await page.get_by_role("button", name="Assign").click()
        await expect(page.get_by_text("Saved. Replay the original")).to_be_focused()
        await expect(page.get_by_text(MARKUP)).to_be_visible()
        await page.get_by_label("Replay the original").check()
        await page.get_by_role("button", name="Replay").click()
        await page.get_by_text("The item is resolved.").wait_for()
        await lock(visitor)
        STOPPED_ENDPOINTS.add(origin)

    shown = await command("review", "show", conflict["id"], "--node", node)
    assert [one["by"] for one in shown["decisions"]] == [f"Lee ({lee.identity.hex()})"] * 2
    await command(
        "review",
        "discard",
        unknown["id"],
        "--node",
        node,
        "--reason",
        "Master files",
        "--by",
        "Kim",
        "--with-repeats",
    )
    await command("review", "replay", partly["id"], "--node", node, status=1)
    copy = tmp_path / "copy.ndjson"
    await command("review", "show", partly["id"], "--node", node, "--original", copy)
    copy.write_bytes(copy.read_bytes().replace(b'"status": 7', b'"status": "final"'))
    await command("review", "correct", partly["id"], "--node", node, "--original", copy, "--reason", "Status")
    await command("review", "replay", partly["id"], "--node", node)
    assert await command("review", "list", "--node", node) == []
