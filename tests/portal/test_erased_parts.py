"""The portal says what goes with a record before the patient confirms, and lets her erase what an old client left."""

import json

import pytest
from playwright.async_api import expect

from consilium import sdk
from consilium.client import follow_ups
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.records import Payload, enrol, import_records
from consilium.client.session import new_id
from consilium.client.wallet import Wallet
from consilium.contracts.erasure.erasure_types import RequestErasure
from consilium.contracts.registry import operation
from consilium.ingest.readers.original import original_document
from consilium.runtime.retry import Retry

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.timeout(300)]


def record(resource_type, name, raw):
    return Payload(raw, HeaderFields(resource_type, name, "application/fhir+json"), record=new_id())


def message_with(*tests):
    """Return results with these names, and the original that contains them."""
    resources = [
        {
            "resourceType": "Observation",
            "id": test,
            "status": "final",
            "code": {"text": test},
            "valueString": "1",
        }
        for test in tests
    ]
    original = original_document(b"MSH|", "text/plain", "", None, [f"Observation/{test}" for test in tests])
    results = [record("Observation", resource["id"], json.dumps(resource).encode()) for resource in resources]
    return [*results, record("DocumentReference", "", original.raw)]


async def test_a_patient_erases_a_result_with_its_message_and_what_an_old_client_left(one_node, visitor):
    page, ada = visitor.page, one_node.patient
    (ferritin, urate, _), (glucose, _) = messages = message_with("Ferritin", "Urate"), message_with("Glucose")
    for payloads in messages:
        await import_records(one_node.session(0), ada.identity, payloads, vaults=one_node.clients)
    body = RequestErasure(new_id(), ada.identity, [glucose.record], None, None, "objected")
    await ada.submit([operation("erasure.request", body)], certified=True)
    assert await Retry(first_s=0.2, within_s=30).poll(lambda: sdk.erasure.remaining(ada, body.erasure))

    await visitor.log_in(one_node, ada.wallet, f"erase/{ferritin.record.hex()}")
    await page.get_by_role("button", name="Erase this entry").click()
    dialog = page.get_by_role("dialog")
    await expect(dialog).to_contain_text("The original message or document")
    await expect(dialog).to_contain_text("made from the same original: Urate.")
    await page.get_by_label("I understand").check()
    await page.get_by_role("button", name="Erase it for ever").click()
    await expect(page.get_by_text("Erased: no one can open it any more")).to_have_count(2)

    await page.get_by_text("One part of the entry remains").wait_for()
    await page.get_by_role("button", name="Erase what remains").click()
    await page.get_by_label("I understand").check()
    await page.get_by_role("button", name="Erase it for ever").click()
    await expect(page.get_by_text("Erased: no one can open it any more")).to_have_count(3)
    await expect(page.get_by_text("One part of the entry remains")).to_have_count(0)
    lines = await records_of(ada.rpc, ada.identity)
    assert [line.record for line in lines if line.visible] == [urate.record]


async def test_a_patient_looks_at_a_suspected_part_and_erases_it(one_node, visitor):
    page, ada, hospital = visitor.page, one_node.patient, one_node.session(0)
    file = record(
        "Binary", "scan", b'{"resourceType": "Binary", "contentType": "text/plain", "data": "U0NBTg=="}'
    )
    letter = record("DocumentReference", "letter", b'{"resourceType": "DocumentReference"}')
    await import_records(hospital, ada.identity, [file, letter], vaults=one_node.clients)
    verdict, _ = await sdk.erasure.request(ada, "objected", record_ids=[letter.record])
    follow_up_id = follow_ups.follow_up_id(verdict.erasure, hospital.identity, 1)
    body = RequestErasure(follow_up_id, ada.identity, [file.record], None, None, follow_ups.SUSPECTED)
    await hospital.submit([operation("erasure.request", body)], certified=True)

    await visitor.log_in(one_node, ada.wallet, "erase")
    await page.get_by_role("link", name="File or message 1").click()
    await page.get_by_role("button", name="Erase this entry").wait_for()
    await page.get_by_role("button", name="Erase what remains").click()
    await page.get_by_label("I understand").check()
    await page.get_by_role("button", name="Erase it for ever").click()
    await expect(page.get_by_text("Erased: no one can open it any more")).to_have_count(2)
    assert not [line for line in await records_of(ada.rpc, ada.identity) if line.visible]


async def test_a_patient_is_warned_of_her_emergency_summary_and_withdraws_it(one_node, visitor):
    page, ada, hospital = visitor.page, one_node.patient, one_node.session(0)
    ferritin, urate, _ = payloads = message_with("Ferritin", "Urate")
    await import_records(hospital, ada.identity, payloads, vaults=one_node.clients)
    holders = [Wallet.create(name, "practitioner") for name in ("dora", "sam")]
    for holder in holders:
        await enrol(hospital, "practitioner", holder)
    await sdk.summaries.make_key(hospital, [holder.identity for holder in holders])
    await sdk.summaries.place(ada, hospital.identity, b'{"text": "Ferritin"}', one_node.clients[0])

    await visitor.log_in(one_node, ada.wallet, f"erase/{ferritin.record.hex()}")
    await page.get_by_role("button", name="Erase this entry").click()
    await expect(page.get_by_role("dialog")).to_contain_text("An emergency summary stays as it is")
    await expect(page.get_by_role("dialog")).to_contain_text("the entry can return")
    await page.get_by_label("I understand").check()
    await page.get_by_role("button", name="Erase it for ever").click()
    await page.get_by_text("An emergency summary from before this erasure").wait_for()

    await page.evaluate(f"location.hash = '#/erase/{urate.record.hex()}'")
    await page.get_by_role("button", name="Erase this entry").click()
    await page.get_by_label("Also withdraw the emergency summary").check()
    await page.get_by_label("I understand").check()
    await page.get_by_role("button", name="Erase it for ever").click()
    await expect(page.get_by_text("Erased: no one can open it any more")).to_have_count(2)
    await expect(page.get_by_text("An emergency summary from before this erasure")).to_have_count(0)
    await one_node.wait_level()
    assert await sdk.erasure.summary_holders(ada, ada.identity) == []
