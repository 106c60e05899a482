"""A clinician opens and releases a large document, and the patient opens and erases an uploaded file."""

import asyncio
import json
import uuid
from io import BytesIO

import pytest

from consilium.client.content_ids import CONTENT_URN, is_content
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.documents.listings import FileFacts
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.records import Payload, import_records
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.classes import RESTRICTED
from consilium.gateway.shared.files.storing import Content, ContentStore
from tests.cluster.application_gateway import LOCAL_POLL, gateway_of
from tests.portal.at_work import endpoint_with, log_in
from tests.portal.charts import document, import_chart, open_document, open_section, pdf

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]


async def test_large_files_are_fetched_on_opening_and_erased_with_their_document(one_node, visitor, tmp_path):
    cluster, page, patient_id = one_node, visitor.page, one_node.patient.identity

    async def no_class_map(patient):
        return None

    upload = pdf("Stored apart")
    content = Content([upload], len(upload), HeaderFields("Binary", "", "application/pdf"))
    await ContentStore(cluster.session(0), tmp_path, no_class_map).store(patient_id, (RESTRICTED,), [content])
    facts = FileFacts(CONTENT_URN + content.record_id.hex(), len(upload), "upload.pdf")
    binary = {"resourceType": "Binary", "contentType": "application/pdf", "_data": facts.as_element()}
    await import_records(
        cluster.session(0),
        patient_id,
        [Payload(json.dumps(binary).encode(), HeaderFields("Binary", "", "application/fhir+json"))],
    )
    await import_chart(
        cluster,
        document("Large scan", "application/pdf", pdf("Broken wrist") + b"\n" * 4_000_000, released=False),
    )

    requested = []
    page.on("request", lambda request: requested.append(request.url))
    async with endpoint_with(cluster, 0, Wallet.create("Dr Kim", "practitioner")):
        await log_in(visitor, cluster, 0, "Dr Kim")
        await visitor.turn_to(f"chart/{patient_id.hex()}")
        await open_section(page, "documents")
        await page.get_by_text("4 MB").first.wait_for()
        assert [url for url in requested if "/Binary/" in url] == []
        await (await open_document(page, "upload.pdf")).get_by_text("Stored apart").wait_for()
        scan = await open_document(page, "Large scan")
        await scan.get_by_text("Broken wrist").wait_for()
        await scan.get_by_role("button", name="Release as general").click()
        await page.get_by_text("was released").wait_for()

    patient = await visitor.somebody_else()
    await patient.log_in(cluster, cluster.patient.wallet, "records")
    await (await open_document(patient.page, "Large scan")).get_by_text("Broken wrist").wait_for()
    line = await open_document(patient.page, "upload.pdf")
    await line.get_by_text("Stored apart").wait_for()
    await line.get_by_role("link", name="Have it erased").click()
    await patient.page.locator("cs-erase button.danger").click()
    await patient.page.get_by_label("I understand").check()
    await patient.page.get_by_role("dialog").locator("button.danger").click()
    await patient.page.locator("cs-erase .rows").wait_for()
    records = await records_of(cluster.clients[0], patient_id, with_parts=True)
    assert [record.erased for record in records if is_content(record.record)] == [True]


async def test_the_patient_is_told_that_a_shared_file_stays(one_node, visitor):
    file_id, page = uuid.uuid4(), visitor.page
    binary = {
        "resourceType": "Binary",
        "id": str(file_id),
        "contentType": "text/plain",
        "data": "U2hhcmVkIHNjYW4=",
    }
    content = {"content": [{"attachment": {"contentType": "text/plain", "url": file_id.urn}}]}
    letters = [document(title, "text/plain", b"") | content for title in ("First letter", "Second letter")]
    await import_chart(one_node, binary, *letters)
    await visitor.log_in(one_node, one_node.patient.wallet, "records")
    await (await open_document(page, "First letter")).get_by_role("link", name="Have it erased").click()
    await page.locator("cs-erase button.danger").click()
    await page.get_by_label("I understand").check()
    await page.get_by_role("dialog").locator("button.danger").click()
    await page.get_by_text("An attached file stays").wait_for()
    records = await records_of(one_node.clients[0], one_node.patient.identity)
    assert sum(record.erased for record in records) == 1


async def test_the_release_of_a_very_large_scan_continues_after_its_request_has_timed_out(one_node, visitor):
    cluster, page, patient = one_node, visitor.page, one_node.patient.identity.hex()
    subject = {"reference": f"Patient/{patient}"}
    await import_chart(cluster, document("Old letter", "text/plain", b"Cast for four weeks."))
    async with gateway_of(cluster, 0) as gateway, asyncio.TaskGroup() as group:
        kim, scan = await gateway.person("Dr Kim"), b"II*\0" + bytes(70 * 1024**2)
        headers = {"X-Security-Context": subject["reference"]}
        upload = await kim.post("/fhir/Binary", BytesIO(scan), content_type="image/tiff", headers=headers)
        letter = {"resourceType": "DocumentReference", "status": "current", "subject": subject}
        attachment = {"contentType": "image/tiff", "url": f"Binary/{upload.json['id']}"}
        letter |= {"description": "Very large scan", "content": [{"attachment": attachment}]}
        await gateway.anchored(
            kim, f"DocumentReference/{(await kim.post('/fhir/DocumentReference', letter)).json['id']}"
        )

        async def time_out(route):
            """Pass the write on, and drop both connections once the gateway has begun to copy."""
            if route.request.method != "POST":
                return await route.continue_()
            write = group.create_task(
                kim.post("/fhir", route.request.post_data, content_type="application/fhir+json")
            )
            await LOCAL_POLL.poll(lambda: kim.get(f"/staff/copies/{patient}"), lambda reply: reply.json)
            write.cancel()
            return await route.abort("timedout")

        await log_in(visitor, cluster, 0, "Dr Kim")
        await visitor.turn_to(f"chart/{patient}")
        line = await open_document(page, "Very large scan")
        await visitor.intercept("**/fhir", time_out)
        await line.get_by_role("button", name="Release as general").click()
        await line.get_by_role("progressbar", name="Progress of the release").wait_for()
        await page.get_by_text("was released").wait_for()
        assert "ERR_TIMED_OUT" in visitor.complaints.pop()
        assert (await kim.get(f"/fhir/{attachment['url']}", headers={"Accept": "*/*"})).body == scan
