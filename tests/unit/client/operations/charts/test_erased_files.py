"""An erasure keeps and reports the files that its requester cannot check."""

import json
from dataclasses import replace

import pytest

from consilium.cli.records.parts_notice import describe_parts
from consilium.client.content_ids import listing_id
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import charts, erasure
from consilium.client.operations.consent import representation
from consilium.client.operations.network.history import records_of
from consilium.client.operations.records import records
from consilium.client.session import new_id
from consilium.contracts.erasure.erasure_types import RequestErasure
from consilium.contracts.kernel.classes import HIV
from consilium.contracts.registry import operation
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import network, staff
from tests.unit.contracts.care import QUARTER_DAY


@pytest.fixture
async def care():
    async with network() as memory_network:
        yield memory_network


def record(resource_type, name="", **elements):
    content = json.dumps({"resourceType": resource_type, **elements}).encode()
    return records.Payload(
        content, HeaderFields(resource_type, name, "application/fhir+json"), record=new_id()
    )


SCAN = record("Binary", "scan", contentType="text/plain", data="AAAA")
LETTER = record("DocumentReference", content=[{"attachment": {"url": "Binary/scan"}}])
PHOTO = record("Media", content={"url": f"https://north.example/fhir/Binary/{SCAN.record.hex()}/_history/1"})


async def store(care, author, *payloads):
    class_map = await records.class_map_from(care.patient, care.petra)
    await records.import_records(author, care.petra.identity, payloads, class_map=class_map)
    await care.pass_time(1000)


async def erase(care, requester, payload=LETTER):
    """Return the result, and whether the erasure includes the scan."""
    result = await erasure.request(
        requester, "recorded-in-error", patient=care.petra.identity, record_ids=[payload.record]
    )
    return result, SCAN.record in result.erased_parts


async def test_a_guardian_keeps_the_file_of_a_sensitive_record(care):
    guardian = care.session(await staff(care.north, "mother", "patient"))
    appointment = await representation.appointment(care.patient, guardian.identity, "guardian", QUARTER_DAY)
    await representation.appoint(care.patient, appointment)
    await store(care, care.north, SCAN, LETTER, replace(PHOTO, classes=(HIV,)))
    result, includes_scan = await erase(care, guardian)
    assert (result.kept_files, includes_scan) == ((SCAN.record,), False)


async def test_an_institution_keeps_the_file_of_another_authors_record(care):
    await store(care, care.north, SCAN, LETTER)
    await store(care, care.south, PHOTO)
    result, includes_scan = await erase(care, care.north)
    assert (result.kept_files, includes_scan) == ((SCAN.record,), False)


async def test_another_authors_earlier_record_keeps_no_file(care):
    await store(care, care.south, record("Observation"))
    await store(care, care.north, SCAN, PHOTO)
    result, includes_scan = await erase(care, care.north, PHOTO)
    assert (result.kept_files, includes_scan) == ((), True)


@pytest.mark.parametrize(("unreadable", "code"), [(LETTER, "quota.patient_full"), (SCAN, "vault.unknown")])
async def test_a_failed_read_is_reported_and_prevents_no_erasure(care, monkeypatch, unreadable, code):
    await store(care, care.north, SCAN, LETTER)
    read_records = charts.read_records

    def read_others(session, custodians, purpose, record_ids):
        if unreadable.record in record_ids:
            raise Refused(code)
        return read_records(session, custodians, purpose, record_ids)

    monkeypatch.setattr(charts, "read_records", read_others)
    result, includes_scan = await erase(care, care.patient)
    assert (result[0].outcome, result.unread_records, includes_scan) == (
        "carried-out",
        (LETTER.record,),
        False,
    )


@pytest.mark.parametrize("code", ["rpc.remote_error", "rpc.unknown_method", "rpc.answer_too_large"])
async def test_a_failing_node_stops_the_erasure_so_that_no_file_is_left_out(care, monkeypatch, code):
    await store(care, care.north, SCAN, LETTER)

    def fail(*_):
        raise Refused(code)

    monkeypatch.setattr(charts, "read_records", fail)
    with pytest.raises(Refused, match=code):
        await erase(care, care.patient)


async def living_ids(care):
    return {
        line.record
        for line in await records_of(care.rpc, care.petra.identity, with_parts=True)
        if line.visible
    }


async def test_the_ledger_erases_a_listing_that_an_old_client_does_not_name(care):
    await store(
        care, care.north, LETTER, replace(record("DocumentReference"), record=listing_id(LETTER.record)), SCAN
    )
    body = RequestErasure(new_id(), care.petra.identity, [LETTER.record], None, None, "objected")
    await care.patient.submit([operation("erasure.request", body)], certified=True)
    assert await living_ids(care) == {SCAN.record}


async def test_another_authors_record_under_a_listings_id_is_not_erased(care):
    await store(care, care.north, LETTER)
    await store(care, care.south, replace(record("DocumentReference"), record=listing_id(LETTER.record)))
    result, _ = await erase(care, care.patient)
    assert await living_ids(care) == {listing_id(LETTER.record)}
    assert await erasure.remaining(care.patient, result[0].erasure) == {}


async def test_a_report_takes_more_results_than_one_request_holds(care):
    results = [record("Observation", f"result-{number}") for number in range(70)]
    report = record(
        "DiagnosticReport", result=[{"reference": f"Observation/result-{number}"} for number in range(70)]
    )
    await store(care, care.north, report, *results, SCAN)
    with pytest.raises(Refused, match=r"erasure\.unknown_record"):
        await erasure.request(care.patient, "objected", record_ids=[report.record, new_id()])
    assert len(await living_ids(care)) == 72
    await erase(care, care.patient, report)
    assert await living_ids(care) == {SCAN.record}


async def test_a_contest_also_stops_the_request_for_the_file(care):
    await store(care, care.north, SCAN, LETTER)
    result, _ = await erase(care, care.north)
    await erasure.contest(care.patient, result[0].erasure)
    await care.pass_time(1000)
    requests = await erasure.erasures_of(care.patient, care.petra.identity)
    assert [request.outcome for _, request in requests] == ["contested", "contested"]


async def test_the_command_says_which_record_keeps_a_file(care):
    await store(care, care.north, SCAN, LETTER, PHOTO)
    plan = await erasure.plan_erasure(care.patient, [LETTER.record])
    assert describe_parts(plan.family, plan.selection) == [
        f"The attached file {SCAN.record.hex()} stays, because Media {PHOTO.record.hex()} needs it."
    ]
