"""Staff move misfiled records to the right patient, over HTTP and through the real queue."""

import json
from dataclasses import replace
from unittest import mock

import pytest

from consilium.client.operations.charts import erasure
from consilium.client.operations.consent import consent
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records.records import enrol, general_compartment
from consilium.contracts.access.consent import Provision
from consilium.contracts.records.records import RECORDS
from consilium.database import staff_merges
from consilium.database.managed_wallets import ManagedWallets
from consilium.ingest.review.items import PARTLY_CONVERTED
from consilium.ingest.review.store import items_of
from consilium.sdk import linking
from consilium.testkit.memory.chain import wallet_of
from tests.unit.gateway.protocols.ihe.record_moves_fixtures import chart, record_of, send_message
from tests.unit.gateway.protocols.writes.desk import entry, person, pulse

pytestmark = [pytest.mark.integration, pytest.mark.extended]


async def staff(desk, method, path, body=None, status=200):
    endpoint = replace(desk.endpoint, url=desk.endpoint.url.removesuffix("/fhir"))
    response, raw = await endpoint.ask(method, f"staff/moves/{path}", {}, body and json.dumps(body).encode())
    assert response.status == status, raw
    return json.loads(raw)


async def move(desk, wrong, right, records, status=200):
    body = {"records": records, "to": right, "reason": "The tube had the wrong label."}
    return await staff(desk, "POST", wrong, body, status)


async def two_patients(desk):
    await desk.put(person("wrong", "70115", "Udall"))
    await desk.put(person("right", "70116", "Voss", "1990-07-01"))
    return await desk.chart_id("Patient", "wrong"), await desk.chart_id("Patient", "right")


async def test_a_report_moves_with_its_results_and_nothing_of_the_wrong_patient(desk):
    wrong, right = await two_patients(desk)
    subject = {"reference": "Patient/wrong", "display": "Nora Udall"}
    visit = {"resourceType": "Encounter", "id": "visit", "status": "finished", "class": {"code": "AMB"}}
    hiv = {"coding": [{"system": "http://snomed.info/sct", "code": "86406008"}]}
    order = {"resourceType": "ServiceRequest", "id": "order", "status": "active", "intent": "order"}
    narrative = {"status": "generated", "div": '<div xmlns="http://www.w3.org/1999/xhtml">Nora Udall</div>'}
    result = pulse(subject, id="result", text=narrative, encounter={"reference": "Encounter/visit"})
    result |= {
        "basedOn": [{"reference": "ServiceRequest/order"}],
        "performer": [{"reference": "Practitioner/lee"}],
    }
    report = {"resourceType": "DiagnosticReport", "id": "report", "status": "final", "code": result["code"]}
    resources = [
        {"resourceType": "Practitioner", "id": "lee", "name": [{"family": "Lee"}]},
        visit | {"subject": subject},
        order | {"subject": subject, "reasonCode": [hiv]},
        result,
        report | {"subject": subject, "result": [{"reference": "Observation/result"}]},
    ]
    entries = [entry("PUT", f"{part['resourceType']}/{part['id']}", part) for part in resources]
    await desk.bundle("transaction", *entries)
    await desk.record()
    desk.log_in("portal")
    (old_result,), (old_report,) = [
        await chart(desk, wrong, kind) for kind in ("Observation", "DiagnosticReport")
    ]
    records = [record_of(old_report), record_of(old_result)]
    assert await staff(desk, "GET", f"{wrong}/{records[0]}") == {"related": records[1:]}

    # The queue's commit has everything, so a crash before the gateway's own commit loses nothing.
    with mock.patch.object(desk.writes, "save", side_effect=AssertionError):
        assert await move(desk, wrong, right, records) == {"withdrawn": []}
    assert await chart(desk, wrong, "Observation") == []
    assert await move(desk, wrong, right, records) == {"withdrawn": []}
    await desk.record()
    assert await move(desk, wrong, right, records) == {"withdrawn": []}
    await move(desk, wrong, desk.who, records, 403)

    assert await chart(desk, wrong, "Observation") == await chart(desk, wrong, "DiagnosticReport") == []
    assert len(await chart(desk, wrong, "Encounter")) == 1
    (new_result,), (new_report,) = [
        await chart(desk, right, kind) for kind in ("Observation", "DiagnosticReport")
    ]
    assert new_report["result"] == [{"reference": f"Observation/{new_result['id']}"}]
    assert (await desk.endpoint.get(new_result["performer"][0]["reference"]))["name"] == [{"family": "Lee"}]
    assert new_result.keys().isdisjoint({"text", "encounter", "basedOn"})
    for detail in ("Udall", wrong, *records):
        assert detail not in json.dumps([new_result, new_report])
    north = desk.care.north
    new_record = await north.state(RECORDS, bytes.fromhex(record_of(new_result)))
    assert new_record.compartment != (await general_compartment(north, bytes.fromhex(right)))[0]
    assert [label["code"] for label in new_result["meta"]["security"]] == ["HIV"]
    lines = {line.record.hex(): line for line in await records_of(north.rpc, bytes.fromhex(wrong))}
    assert all(lines[record].later for record in records)  # The ledger announces this as a correction.

    desk.log_in("source")
    await desk.bundle("transaction", *entries, entry("POST", "Observation", pulse(subject, 99)))
    await desk.record()
    assert [found["valueInteger"] for found in await chart(desk, wrong, "Observation")] == [99]
    assert [found["valueInteger"] for found in await chart(desk, right, "Observation")] == [61]


async def test_a_repeated_create_stays_out_and_a_text_with_the_wrong_name_is_refused(desk):
    wrong, right = await two_patients(desk)
    created = pulse("Patient/wrong")
    for resource in (created, pulse("Patient/wrong", 70, note=[{"text": "Mrs Nora Udall was anxious."}])):
        await desk.send("POST", "Observation", resource, 201)
    await desk.record()
    records = {found["valueInteger"]: record_of(found) for found in await chart(desk, wrong, "Observation")}
    assert "records.names_wrong_patient" in str(await move(desk, wrong, right, [records[70]], 422))
    await move(desk, wrong, wrong, [records[61]], 400)
    await move(desk, wrong, right, [record_of(await desk.endpoint.get("Patient/wrong"))], 400)
    await move(desk, wrong, right, ["0" * 32], 409)
    await move(desk, wrong, right, [records[61]])
    await desk.record()
    _, outcome = await desk.send("POST", "Observation", created, 200)
    assert "staff have moved it" in str(outcome)
    assert [found["valueInteger"] for found in await chart(desk, wrong, "Observation")] == [70]


async def test_a_document_takes_its_file_along(desk):
    wrong, right = await two_patients(desk)
    file = {"resourceType": "Binary", "id": "scan", "contentType": "image/png", "data": "AAEC"}
    document = {"resourceType": "DocumentReference", "id": "letter", "status": "current"}
    document |= {
        "subject": {"reference": "Patient/wrong"},
        "content": [{"attachment": {"url": "Binary/scan"}}],
    }
    await desk.bundle(
        "transaction", entry("PUT", "Binary/scan", file), entry("PUT", "DocumentReference/letter", document)
    )
    await desk.record()
    desk.log_in("portal")
    await move(desk, wrong, right, list(map(record_of, await chart(desk, wrong, "DocumentReference"))))
    await desk.record()
    old_chart, new_chart = [
        await desk.writes.open(desk.endpoint.askers.one, bytes.fromhex(account)) for account in (wrong, right)
    ]
    assert [record.type for record in old_chart] == ["Patient"]
    (new_file,), (new_document,) = new_chart.of_types(["Binary"]), new_chart.of_types(["DocumentReference"])
    assert new_file.resource["data"] == "AAEC"
    assert new_document.resource["content"][0]["attachment"]["url"] == f"Binary/{new_file.id}"


async def send_report(desk, minute, status="F", value="6.1"):
    time = f"2025010210{minute}00+0000"
    await send_message(
        desk,
        f"MSH|^~\\&|LAB|KH|HIS|KH|{time}||ORU^R01|M{minute}|P|2.5.1",
        "PID|1||70115^^^KH&2.999.7.2&ISO^MR||Udall^Nora||19610412|F",
        f"OBR|1||L77|24326-1^Electrolytes^LN|||20250102080000+0000{'|' * 15}{time}|||{status}",
        f"OBX|1|NM|2823-3^Potassium^LN||{value}|mmol/L|||||{status}",
        f"OBX|2|NM|2951-2^Sodium^LN||140|mmol/L|||||{status}",
    )


@pytest.mark.parametrize("names_wrong_patient", [True, False])
async def test_a_message_moves_as_a_whole_and_its_feed_cannot_bring_it_back(desk, names_wrong_patient):
    database = desk.writes.store.database
    wrong, right = await two_patients(desk)
    await send_report(desk, "00")
    potassium = record_of((await chart(desk, wrong, "Observation"))[0])
    (original,) = map(record_of, await chart(desk, wrong, "DocumentReference"))
    related = (await staff(desk, "GET", f"{wrong}/{potassium}"))["related"]
    if (
        not names_wrong_patient
    ):  # The message was right, but its number and name had been given to another account.
        await desk.put(
            person("right", "70116", "Udall", "1990-07-01")
            | {"identifier": [{"system": "urn:x", "value": "70115"}]},
            200,
        )
        await desk.record()
    outcome = await move(desk, wrong, right, [potassium, *related])
    assert outcome == {"withdrawn": [original] if names_wrong_patient else []}
    await desk.record()
    assert len(await chart(desk, right, "Observation")) == 2
    assert len(await chart(desk, right, "DocumentReference")) == (0 if names_wrong_patient else 1)

    for minute, status, value in (("05", "F", "6.1"), ("10", "C", "5.9")):
        await send_report(desk, minute, status, value)
        for resource_type in ("Observation", "DiagnosticReport", "DocumentReference"):
            assert await chart(desk, wrong, resource_type) == [], (minute, resource_type)
    with database.read() as transaction:
        notices = items_of(transaction, bytes.fromhex(wrong), PARTLY_CONVERTED)
    assert ["has been moved" in str(notice.description) for notice in notices] == [True, True]


async def observation_records(desk, patient):
    return {found["valueInteger"]: record_of(found) for found in await chart(desk, patient, "Observation")}


async def test_a_mistaken_move_can_be_reversed_and_the_sender_then_updates_its_record(desk):
    first, second = await two_patients(desk)
    identifier = [{"system": "urn:lab", "value": "7"}]
    await desk.put(pulse("Patient/wrong", id="result", identifier=identifier))
    await desk.record()
    desk.log_in("portal")
    for source, destination in ((first, second), (second, first)):
        await move(desk, source, destination, [(await observation_records(desk, source))[61]])
        await desk.record()
        assert await observation_records(desk, source) == {}
        assert list(await observation_records(desk, destination)) == [61]
    desk.log_in("source")
    corrected = pulse("Patient/wrong", 62, id="result", identifier=identifier)
    await desk.put(corrected, 200)
    await desk.record()
    assert list(await observation_records(desk, first)) == [62]


async def test_a_sender_that_corrects_the_patient_after_a_move_creates_no_second_copy(desk):
    wrong, right = await two_patients(desk)
    await desk.put(pulse("Patient/wrong", id="result"))
    await desk.record()
    desk.log_in("portal")
    await move(desk, wrong, right, [(await observation_records(desk, wrong))[61]])
    await desk.record()
    desk.log_in("source")
    await desk.bundle(
        "transaction", entry("PUT", "Observation/result", pulse("Patient/right", 62, id="result"))
    )
    await desk.record()
    assert list(await observation_records(desk, right)) == [62]


async def potassium_in(desk, patient):
    results = await chart(desk, patient, "Observation")
    return [found for found in results if found["code"]["coding"][0]["code"] == "2823-3"]


async def test_one_result_leaves_its_message_and_a_later_change_of_it_is_reported(desk):
    wrong, right = await two_patients(desk)
    await send_report(desk, "00")
    await move(desk, wrong, right, list(map(record_of, await potassium_in(desk, wrong))))
    await desk.record()
    await send_report(desk, "10", "C", "5.9")
    assert [found["valueQuantity"]["value"] for found in await chart(desk, wrong, "Observation")] == [140]
    assert len(await potassium_in(desk, right)) == 1
    with desk.writes.store.database.read() as transaction:
        (notice,) = items_of(transaction, bytes.fromhex(wrong), PARTLY_CONVERTED)
    assert "the chart that has it now" in notice.description.message


async def test_a_dead_patient_receives_a_record_but_an_erased_one_does_not(desk):
    wrong, dead = await two_patients(desk)
    await desk.put(person("right", "70116", "Voss", "1990-07-01") | {"deceasedBoolean": True}, 200)
    await desk.put(person("erased", "70117", "Berg", "1975-02-03"))
    await desk.put(pulse("Patient/wrong", id="result"))
    await desk.record()
    erased, wallets = await desk.chart_id("Patient", "erased"), ManagedWallets(desk.writes.store.database)
    wallet = wallets.open(wallets.of_account(bytes.fromhex(erased)), str)
    await erasure.request(desk.care.session(wallet), "consent-withdrawn")
    await desk.care.tick()
    records = await observation_records(desk, wrong)
    await move(desk, wrong, erased, [records[61]], 403)
    await desk.record()
    assert await observation_records(desk, wrong) == records
    await move(desk, wrong, dead, [records[61]])
    await desk.record()
    assert list(await observation_records(desk, dead)) == [61]


async def test_a_record_stays_if_the_right_patient_has_blocked_the_mover(desk):
    wrong, right = await two_patients(desk)
    await desk.put(pulse("Patient/wrong", id="result"))
    await desk.record()
    care, lee, wallets = desk.care, wallet_of("lee"), ManagedWallets(desk.writes.store.database)
    await enrol(care.north, "practitioner", lee)
    denial = Provision(0, "deny", [lee.identity], None, None, 0, care.north.clock_ms + 86_400_000, False)
    wallet = wallets.open(wallets.of_account(bytes.fromhex(right)), str)
    await consent.grant_provisions(care.session(wallet), [denial])
    await care.tick()
    desk.endpoint.askers.one = replace(desk.endpoint.askers.one, session=care.session(lee))
    records = await observation_records(desk, wrong)
    await move(desk, wrong, right, [records[61]], 403)
    assert await observation_records(desk, wrong) == records


@pytest.mark.parametrize("is_linked", [False, True])
async def test_a_record_moves_from_and_into_a_merged_or_linked_account(desk, is_linked):
    wrong, right = await two_patients(desk)
    await desk.put(person("second", "70117"))
    await desk.put(pulse("Patient/second", id="result"))
    await desk.record()
    second, database = await desk.chart_id("Patient", "second"), desk.writes.store.database
    accounts = [bytes.fromhex(account) for account in (wrong, second)]
    if is_linked:
        wallets = ManagedWallets(database)
        await linking.link(
            desk.care.north,
            *(wallets.open(wallets.of_account(account), str) for account in accounts),
            vaults=[desk.care.rpc],
        )
        await desk.care.tick()
    else:
        with database.write() as transaction:
            staff_merges.merge_accounts(
                transaction, *accounts, staff_merges.Decision("clerk", 1, "The same.")
            )
    desk.log_in("portal")
    # The portal shows merged accounts as one chart, but each linked account has its own.
    shown = second if is_linked else wrong
    await move(desk, shown, right, [(await observation_records(desk, second))[61]])
    await desk.record()
    assert await observation_records(desk, second) == await observation_records(desk, wrong) == {}
    await move(desk, right, second, [(await observation_records(desk, right))[61]])
    await desk.record()
    assert list(await observation_records(desk, second)) == [61]
