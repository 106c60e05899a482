"""Staff merge two patients at a real node, the patient sees the merge, and staff undo it."""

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
from consilium.appkit.cli.output import Report
from consilium.cli.main import app
from consilium.cli.patients import linked_erasure
from consilium.client.operations.charts import erasure, export
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.shared_cluster import open_chart
from tests.cluster.endpoint import endpoint_of, gateway_command
from tests.portal.at_work import NO_PASSWORD, lock, log_in
from tests.portal.picker import pick_patient
from tests.portal.records_fixtures import saved
from tests.portal.visitor import STOPPED_ENDPOINTS, Visitor
from tests.unit.formats.decision_support.examples import allergy
from tests.unit.gateway.protocols.writes.desk import person
from tests.unit.ingest.readers.hl7v2.messages import message

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

OLE = {3: "321^^^ASH&2.999.8.2&ISO^MR", 5: "Falk^Ole", 7: "19801025", 8: "M"}


@pytest_asyncio.fixture(loop_scope="session")
async def cluster() -> AsyncIterator[LocalCluster]:
    """The test counts the node's merges, so it shares no network."""
    async with LocalCluster(nodes=1) as running:
        yield running


async def command(*words: object) -> Any:
    result = await asyncio.to_thread(CliRunner().invoke, app, [*map(str, words), "--json"])
    assert result.exit_code == 0, result.output
    return json.loads(result.stdout)


async def register(node: Path, file: Path, resources: list[dict[str, Any]], *options: str) -> str:
    await asyncio.to_thread(file.write_text, "\n".join(map(json.dumps, resources)))
    (imported,) = await command("records", "import", file, "--node", node, *options)
    return imported["patient"]


async def test_staff_merge_two_patients_and_undo_it(
    cluster: LocalCluster, visitor: Visitor, tmp_path: Path, reserved_port
) -> None:
    page, node, lee = visitor.page, cluster.nodes[0].path, Wallet.create("Lee", "practitioner")
    await sdk.records.enrol(cluster.session(0), "practitioner", lee)
    options = (
        "--node",
        str(node),
        "--name",
        "Lee",
        "--yes",
        "--role",
        "console.reviewer",
        "--role",
        "clinician",
    )
    await gateway_command("staff", "add", "Lee", lee.identity.hex(), *options)
    nora = cluster.session(0, Wallet.create("Nora", "patient"))
    nora = cluster.session(0, await open_chart(cluster.session(0), nora, lambda _: None, cluster.clients))
    await cluster.wait_level()
    kept = await register(
        node, tmp_path / "nora.ndjson", [person("1", "100")], "--patient", nora.identity.hex()
    )
    twin = person("2", "200") | {"name": [{"family": "Udall", "given": ["Cora"]}]}
    penicillin = allergy() | {"id": "a", "patient": {"reference": "Patient/2"}}
    retired = await register(
        node, tmp_path / "cora.ndjson", [twin, penicillin], "--patients", str(node / "patients")
    )
    port = reserved_port()
    async with endpoint_of(cluster, 0, None, NO_PASSWORD, mllp_port=str(port)) as endpoint:
        origin = endpoint.url.removesuffix("/fhir")
        STOPPED_ENDPOINTS.discard(origin)
        async with page.expect_request("**/staff/review/access") as access:
            await log_in(visitor, cluster, 0, "Lee")
        token = {"Authorization": await (await access.value).header_value("Authorization")}

        async def post(path: str, body: object) -> Any:
            async with endpoint.http.post(f"{origin}{path}", json=body, headers=token) as response:
                assert response.status == 200, await response.text()
                return await response.json()

        async def has_allergy_alert() -> bool:
            coding = {
                "system": "http://www.nlm.nih.gov/research/umls/rxnorm",
                "code": "723",
                "display": "amoxicillin",
            }
            order = {"resourceType": "MedicationRequest", "id": "o", "status": "draft", "intent": "order"}
            order |= {
                "medicationCodeableConcept": {"coding": [coding]},
                "subject": {"reference": f"Patient/{kept}"},
            }
            context = {"userId": "Practitioner/1", "patientId": kept}
            context |= {"draftOrders": {"resourceType": "Bundle", "entry": [{"resource": order}]}}
            hook = {
                "hook": "order-sign",
                "hookInstance": "d1577c69-dfbe-44ad-ba6d-3e05e953b2ea",
                "context": context,
            }
            return "Allergy to penicillin" in json.dumps(await post("/cds-services/order-sign", hook))

        assert not await has_allergy_alert()
        await visitor.choose_in_menu("Merge patients")
        await pick_patient(page, "100", "Nora Udall")
        await pick_patient(page, "200", "Cora Udall")
        await page.get_by_role("button", name="Compare").click()
        await page.get_by_text("These patients may be twins").wait_for()
        await visitor.look("merge")
        await page.get_by_label("First patient: Nora Udall (100)").check()
        await page.get_by_label("How do you know").fill("She showed her passport")
        await page.get_by_label("I have checked that they are one person").check()
        await page.get_by_role("button", name="Merge the patients").click()
        await page.get_by_text("Cora Udall (200) merged into Nora Udall (100)").wait_for()
        await visitor.look("merges")
        assert await has_allergy_alert()
        await page.evaluate("account => { location.hash = `#/chart/${account}`; }", kept)
        await page.get_by_text("Allergy to penicillin").first.wait_for()

        assert await linked_erasure.linked_accounts(nora, None, Report(as_json=False)) == [
            bytes.fromhex(retired)
        ]
        index = await export.create(nora, tmp_path / "export")
        assert [(omission.part, omission.subject) for omission in index.omissions] == [("account", retired)]

        await visitor.choose_in_menu("Merge patients")
        await page.get_by_text("Undo this merge").click()
        await page.get_by_label("Why was the merge wrong?").fill("They are twins")
        await page.get_by_role("button", name="Separate the patients").click()
        await page.get_by_text("The merge is undone.").wait_for()
        assert not await has_allergy_alert()
        assert [item["kind"] for item in await command("review", "list", "--node", node)] == ["merge-undone"]

        reader, writer = await open_hl7_connection("127.0.0.1", port, encoding="utf-8")
        renumbered = OLE | {3: OLE[3].replace("321", "322")}
        for text in (
            message("ADT^A04", person=OLE),
            message("ADT^A40", f"MRG|{OLE[3]}", person=renumbered, number=2),
        ):
            writer.writemessage(hl7.parse(text))
            assert str((await reader.readmessage()).segment("MSA")).startswith("MSA|AA|")
        writer.close()
        async with asyncio.timeout(60):
            while not (await post("/staff/patients/_search", {"text": "321"}))["patients"]:
                await cluster.wait_level()
        await command("review", "correct", 2, "--node", node, "--confirm-merge", "--reason", "Same card")
        for number in ("321", "322"):
            (found,) = (await post("/staff/patients/_search", {"text": number}))["patients"]
            assert (found["name"], found["numbers"]) == ("Ole Falk", ["321", "322"])
        await command("merges", "undo", 2, "--node", node, "--reason", "The sender was wrong")
        assert (await post("/staff/patients/_search", {"text": "322"}))["patients"] == []
        assert all(merge["undone"] for merge in await command("merges", "list", "--node", node))
        await lock(visitor)

        await command(
            "merges", "create", "--node", node, "--patient", kept, "--duplicate", retired, "--reason", "Same"
        )
        await visitor.log_in(cluster, nora.wallet, "home")
        await page.get_by_role("link", name="A hospital has found another account of yours").click()
        await expect(page.get_by_text(retired)).to_be_visible()
        await expect(page.get_by_role("heading", name="Link your accounts")).to_be_visible()
        await visitor.look("merged")
        await page.evaluate("location.hash = '#/download'")
        await saved(visitor, "Save the complete export")
        await page.get_by_text("1 linked account").wait_for()
        await page.evaluate("location.hash = '#/sharing'")
        await page.get_by_role("button", name="Block someone").click()
        await expect(page.locator(".linked-accounts")).to_contain_text(f"repeat the block there: {retired}")
        await page.get_by_role("button", name="Cancel").click()
        await page.evaluate("location.hash = '#/erase'")
        await page.get_by_role("button", name="Erase everything").click()
        await page.locator(".linked-accounts").get_by_text(retired).wait_for()
        STOPPED_ENDPOINTS.add(origin)
        assert (await erasure.request(nora, "consent-withdrawn")).merged_accounts == (bytes.fromhex(retired),)
