"""A clinician chooses a note's category, and a patient withholds one letter."""

from __future__ import annotations

import pytest

from consilium import sdk
from consilium.client.operations.network.history import records_of
from consilium.client.wallet import Wallet
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.contracts.kernel.calendar import DAY_MS
from tests.portal.at_work import endpoint_with, log_in
from tests.portal.charts import PATIENT, allergy, document, import_chart, open_document

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(600), pytest.mark.extended]


async def test_the_author_of_a_note_chooses_its_category(one_node, visitor) -> None:
    cluster, page = one_node, visitor.page
    change_config(cluster.nodes[0].path / CONFIG_FILE, {"intake.screen_letters": True}, {})
    await import_chart(cluster, allergy("Penicillin"))
    async with endpoint_with(cluster, 0, Wallet.create("Dr Kim", "practitioner")):
        await log_in(visitor, cluster, 0, "Dr Kim")
        await visitor.turn_to(f"chart/{cluster.patient.identity.hex()}")
        await page.get_by_role("button", name="Write a note").click()
        await page.get_by_text("Category: General").wait_for()
        await page.get_by_label("Note about").fill("Her neighbour has depression.")
        await page.get_by_text("Category: mental health").click()
        await page.get_by_label("mental health").uncheck()
        await page.get_by_text("Category: General").wait_for()
        await visitor.look("note-category")
        await page.get_by_role("button", name="Record in the chart").click()
        await page.get_by_text("Recorded in the chart").wait_for()
    await cluster.wait_level()
    lines = await records_of(cluster.clients[0], cluster.patient.identity)
    general_id, _, _ = await sdk.records.general_compartment(cluster.patient, cluster.patient.identity)
    assert [line.compartment for line in lines] == [general_id] * 3


async def test_a_patient_withholds_one_letter(two_nodes, visitor) -> None:
    cluster, page, ada = two_nodes, visitor.page, two_nodes.patient
    letters = [
        document(title, "text/plain", b"Cast for four weeks.") for title in ("Referral", "Wrist letter")
    ]
    await import_chart(cluster, allergy("Penicillin"), *letters)
    clinic = cluster.session(1)
    await sdk.consent.grant(ada, clinic.identity, ["TREAT"], not_after_ms=await ada.tip_ms() + DAY_MS)
    await visitor.log_in(cluster, ada.wallet, "records/documents")
    await (
        (await open_document(page, "Wrist letter")).get_by_role("button", name="Withhold this record").click()
    )
    await page.get_by_role("dialog").get_by_text("Safety alerts will miss this record").wait_for()
    await page.get_by_role("dialog").get_by_role("button", name="Withhold it").click()
    await page.get_by_text("This record is withheld.").wait_for()
    await visitor.turn_to("sharing")
    await page.get_by_text("Selected records are withheld").wait_for()
    await cluster.wait_level()
    for reader, purpose, sees_letter in ((clinic, "TREAT", False), (ada, "PATRQT", True)):
        chart = await sdk.charts.read_chart(reader, cluster.clients, purpose, ada.identity)
        content = b"".join(bytes(record.payload) for record in chart)
        assert b"Referral" in content
        assert (b"Wrist letter" in content) == sees_letter
    async with endpoint_with(cluster, 1, Wallet.create("Dr Lee", "practitioner")):
        doctor = await visitor.somebody_else()
        await log_in(doctor, cluster, 1, "Dr Lee")
        await doctor.turn_to(f"chart/{ada.identity.hex()}")
        await open_document(doctor.page, "Referral")
        assert await doctor.page.get_by_text("Wrist letter").or_(doctor.page.locator(".refusal")).count() == 0


async def test_withholding_a_report_also_withholds_the_result_with_its_text(two_nodes, visitor) -> None:
    cluster, page, ada = two_nodes, visitor.page, two_nodes.patient
    result_id = "5e0b1c52-7d55-4c0e-9a57-3f1f4c1a2b01"
    common = {"status": "final", "subject": PATIENT, "effectiveDateTime": "2026-03-10"}
    result = {
        "resourceType": "Observation",
        "id": result_id,
        "code": {"text": "Findings"},
        "valueString": "Old fracture",
    }
    report = {
        "resourceType": "DiagnosticReport",
        "code": {"text": "Wrist X-ray"},
        "result": [{"reference": f"urn:uuid:{result_id}"}],
    }
    await import_chart(cluster, allergy("Penicillin"), result | common, report | common)
    clinic = cluster.session(1)
    await sdk.consent.grant(ada, clinic.identity, ["TREAT"], not_after_ms=await ada.tip_ms() + DAY_MS)

    async def shared_content() -> bytes:
        await cluster.wait_level()
        chart = await sdk.charts.read_chart(clinic, cluster.clients, "TREAT", ada.identity)
        return b"".join(bytes(record.payload) for record in chart)

    assert b"Old fracture" in await shared_content()
    await visitor.log_in(cluster, ada.wallet, "records/results")
    line = page.locator("cs-entry:visible", has=page.locator("summary", has_text="Wrist X-ray")).first
    await line.locator("summary").first.get_by_text("Wrist X-ray").click()
    await line.get_by_role("button", name="Withhold this record").last.click()
    await page.get_by_role("dialog").get_by_role("button", name="Withhold it").click()
    await page.get_by_text("This record is withheld.").wait_for()
    content = await shared_content()
    assert b"Penicillin" in content
    assert b"Wrist X-ray" not in content
    assert b"Old fracture" not in content


async def test_a_patient_withholds_a_stay_but_keeps_her_allergy_shared(two_nodes, visitor) -> None:
    cluster, page, ada = two_nodes, visitor.page, two_nodes.patient
    stay_id = "5e0b1c52-7d55-4c0e-9a57-3f1f4c1a2b02"
    link = {"encounter": {"reference": f"urn:uuid:{stay_id}"}}
    stay = {
        "resourceType": "Encounter",
        "id": stay_id,
        "status": "finished",
        "class": {"code": "IMP"},
        "type": [{"text": "Wrist surgery"}],
        "subject": PATIENT,
        "period": {"start": "2026-03-09", "end": "2026-03-12"},
    }
    results = [
        {"resourceType": "Observation", "status": "final", "subject": PATIENT, "code": {"text": name}}
        | {"effectiveDateTime": day}
        for name, day in (
            *((f"Ward test {number}", "2026-03-10") for number in range(20)),
            ("Old test", "2025-01-10"),
        )
    ]
    await import_chart(cluster, stay, allergy("Penicillin") | link, *results)
    clinic = cluster.session(1)
    await sdk.consent.grant(ada, clinic.identity, ["TREAT"], not_after_ms=await ada.tip_ms() + DAY_MS)

    async def shared_words() -> set[str]:
        await cluster.wait_level()
        chart = await sdk.charts.read_chart(clinic, cluster.clients, "TREAT", ada.identity)
        content = b"".join(bytes(record.payload) for record in chart).decode()
        return {word for word in ("Wrist surgery", "Ward test", "Old test", "Penicillin") if word in content}

    await visitor.log_in(cluster, ada.wallet, "records/encounters")
    line = page.locator("cs-entry:visible", has=page.locator("summary", has_text="Wrist surgery")).first
    await line.locator("summary").first.click()
    await line.get_by_role("button", name="Withhold this whole stay").click()
    dialog = page.get_by_role("dialog")
    await dialog.get_by_text("21 records are withheld").wait_for()
    await dialog.get_by_text("Penicillin").wait_for()
    await dialog.get_by_role("button", name="Withhold it").click()
    await line.get_by_role("button", name="Share it again").wait_for()
    assert await shared_words() == {"Old test", "Penicillin"}
    await line.get_by_role("button", name="Share it again").click()
    await dialog.get_by_text("21 records are shared again").wait_for()
    await dialog.get_by_role("button", name="Share it again").click()
    await line.get_by_role("button", name="Withhold this whole stay").wait_for()
    assert await shared_words() == {"Wrist surgery", "Ward test", "Old test", "Penicillin"}
