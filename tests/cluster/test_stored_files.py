"""A stored file follows its resource to another category or patient, in strict mode and with the default consent."""

import base64
import io
import os

import pytest
import pytest_asyncio

from consilium import sdk
from consilium.appkit.decision_support import advise
from consilium.client.content_ids import content_ids_in, is_content
from consilium.client.operations.charts import access, charts, export, files, guests, moving
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.records.records import RECORDS
from consilium.ledger.errors import Refused
from consilium.testkit.synthetic.studies import generate_study, study_uid
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.imaging_fixtures import running_region
from tests.cluster.ordinary_care_fixtures import create

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.asyncio(loop_scope="module")]
MIB = 2**20
REASON = {"Access-Reason": "Second%20opinion"}
NORMAL = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "N"}]}
PSYCHIATRY = {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "PSY"}]}


class Ward:
    """The hospital's EHR and doctor, and a reader at the clinic."""

    def __init__(self, region, doctor, reader):
        self.region, self.ehr, self.doctor, self.reader = region, region.ehr, doctor, reader
        self.hospital = region.cluster.session(0)

    async def upload(self, patient, content, label="", path="Binary", status=201):
        headers = {"Authorization": f"Bearer {self.ehr.token}", "Content-Type": "image/tiff"}
        headers |= {"X-Security-Context": f"Patient/{patient.id}"} | (
            {"X-Security-Label": label} if label else {}
        )
        method, url = "PUT" if "/" in path else "POST", f"{self.ehr.url}/fhir/{path}"
        async with self.ehr.http.request(method, url, data=io.BytesIO(content), headers=headers) as response:
            assert response.status == status, await response.text()
            return await response.json(content_type=None)

    async def describe(self, patient, attachment, **elements):
        document = {"resourceType": "DocumentReference", "status": "current", **elements}
        document |= {
            "subject": {"reference": f"Patient/{patient.id}"},
            "content": [{"attachment": attachment}],
        }
        return await create(self.region.hospital.gateway, self.ehr, document)

    async def label(self, path, meta):
        options = {"content_type": "application/merge-patch+json", "headers": REASON}
        reply = await self.doctor.request("PATCH", f"/fhir/{path}", {"meta": meta}, **options)
        assert reply.status == 200, reply.text
        return reply

    async def found(self, caller, patient, count, kind="DocumentReference"):
        async def search():
            reply = await caller.get(f"/fhir/{kind}?patient={patient.id}", headers=REASON)
            assert reply.status == 200, reply.text
            return [
                entry["resource"]
                for entry in reply.json.get("entry", [])
                if entry["search"]["mode"] == "match"
            ]

        resources = await LOCAL_POLL.poll(search, lambda resources: len(resources) == count)
        assert len(resources) == count, resources
        return resources

    async def expect_file(self, patient, content):
        (document,) = await self.found(self.reader, patient, 1)
        reply = await self.reader.get(f"/fhir/{document['content'][0]['attachment']['url']}", headers=REASON)
        assert reply.status == 200, reply.text
        is_same = reply.body == content
        assert is_same

    async def move(self, record_id, wrong, right):
        body = {"records": [record_id], "to": right.id, "reason": "Wrong label."}
        reply = await self.doctor.post(f"/staff/moves/{wrong.id}", body, headers=REASON)
        assert reply.status == 200, reply.text


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def ward():
    async with running_region() as region:
        doctor = await region.hospital.gateway.person("Dr Lee", "clinician", licensed=True)
        yield Ward(region, doctor, await region.clinic.gateway.person("Dr Kim", "clinician", licensed=True))


async def test_staff_release_a_large_scan_and_its_erasure_reaches_both_copies(ward):
    ada, scan = await ward.region.patient(), os.urandom(9 * MIB)
    binary = await ward.upload(ada, scan)
    document_id = await ward.describe(ada, {"url": f"Binary/{binary['id']}"})
    await ward.found(ward.reader, ada, 0)
    (document,) = await ward.found(ward.doctor, ada, 1)
    status = await ward.doctor.post(f"/staff/charts/{ada.id}", {"automated": False}, headers=REASON)
    assert status.status == 200, status.text
    assert set(status.json["releasable"]) == {document_id, binary["id"]}
    entries = [
        {
            "resource": resource | {"meta": NORMAL},
            "request": {"method": "PUT", "url": f"{resource['resourceType']}/{resource['id']}"},
        }
        for resource in (document, binary)
    ]
    reply = await ward.doctor.post(
        "/fhir", {"resourceType": "Bundle", "type": "transaction", "entry": entries}, headers=REASON
    )
    assert reply.status == 200, reply.text
    await ward.expect_file(ada, scan)
    assert (await ward.ehr.get(f"/fhir/Binary/{binary['id']}/_history/1")).body == scan
    assert sum(map(is_content, await ward.region.records(ada))) == 2
    await sdk.erasure.request(ada.session, "consent-withdrawn", record_ids=[bytes.fromhex(document_id)])
    assert not any(map(is_content, await ward.region.records(ada)))


@pytest.mark.parametrize("size", [999, 4 * MIB, 9 * MIB])
async def test_an_uploaded_file_follows_the_label_of_its_document(ward, size):
    ada, scan = await ward.region.patient(), os.urandom(size)
    path = f"Binary/{(await ward.upload(ada, scan))['id']}"
    document_id = await ward.describe(ada, {"url": path}, meta=NORMAL)
    await ward.expect_file(ada, scan)
    await ward.found(ward.doctor, ada, 1)
    await ward.label(f"DocumentReference/{document_id}", PSYCHIATRY)
    await ward.found(ward.reader, ada, 0)
    assert (await ward.reader.get(f"/fhir/{path}", headers=REASON)).status == 404
    assert (await ward.doctor.get(f"/fhir/{path}", headers=REASON)).body == scan


async def test_a_general_document_does_not_lift_the_label_of_its_file(ward):
    ada = await ward.region.patient()
    path = f"Binary/{(await ward.upload(ada, b'scan', 'R'))['id']}"
    await ward.describe(ada, {"url": path}, meta=NORMAL)
    await ward.found(ward.reader, ada, 1)
    assert (await ward.reader.get(f"/fhir/{path}", headers=REASON)).status == 404


async def test_the_file_of_a_deleted_document_does_not_return_to_the_list(ward):
    ada = await ward.region.patient()
    binary = await ward.upload(ada, b"scan", "N")
    document_id = await ward.describe(ada, {"url": f"Binary/{binary['id']}"}, meta=NORMAL)
    await ward.expect_file(ada, b"scan")
    assert (await ward.ehr.delete(f"/fhir/DocumentReference/{document_id}")).status == 204
    await ward.found(ward.reader, ada, 0)


@pytest.mark.filterwarnings("ignore:Sending a large body:ResourceWarning")
@pytest.mark.parametrize("route", ["inline", "uploaded", "sent"])
async def test_staff_move_a_large_file(ward, route, tmp_path):
    wrong, right, scan = await ward.region.patient(), await ward.region.patient(), os.urandom(9 * MIB)
    if route == "sent":
        (tmp_path / "scan.tiff").write_bytes(scan)
        record_id = (
            await files.send(ward.hospital, wrong.session.identity, tmp_path / "scan.tiff")
        ).record.hex()
    elif route == "uploaded":
        binary = await ward.upload(wrong, scan, "N")
        record_id = await ward.describe(wrong, {"url": f"Binary/{binary['id']}"}, meta=NORMAL)
    else:
        scan = scan[: 4 * MIB]
        attachment = {"contentType": "image/tiff", "data": base64.b64encode(scan).decode()}
        record_id = await ward.describe(wrong, attachment, meta=NORMAL)
    await ward.expect_file(wrong, scan)
    await ward.move(record_id, wrong, right)
    await ward.found(ward.reader, wrong, 0)
    await ward.found(ward.reader, right, 1)
    await sdk.erasure.request(wrong.session, "consent-withdrawn")
    await ward.expect_file(right, scan)


async def test_staff_move_and_restrict_a_study(ward):
    region = ward.region
    wrong, right = await region.patient(), await region.patient()
    await region.hospital.store(list(generate_study(wrong.resource, 2, seed=7)))
    (study,) = await ward.found(ward.doctor, wrong, 1, "ImagingStudy")
    await ward.move(study["id"], wrong, right)
    (study,) = await ward.found(ward.reader, right, 1, "ImagingStudy")
    await ward.found(ward.reader, wrong, 0, "ImagingStudy")
    assert (await ward.reader.get(f"/dicomweb/studies/{study_uid(7)}?PatientID={right.id}")).status == 409

    await ward.found(ward.doctor, right, 1, "ImagingStudy")
    copy_ids = content_ids_in((await ward.label(f"ImagingStudy/{study['id']}", PSYCHIATRY)).body)
    await ward.found(ward.reader, right, 0, "ImagingStudy")
    general_id, *_ = await sdk.records.general_compartment(ward.hospital, right.session.identity)
    assert general_id not in {entry.compartment for entry in await ward.hospital.states(RECORDS, copy_ids)}
    for patient, expected_ids in ((wrong, []), (right, copy_ids)):
        slices = charts.read_patient(patient.session, (), "PATRQT", patient.session.identity, with_files=True)
        record_ids = [record.record async for part in slices for record in part.opened]
        assert sorted(filter(is_content, record_ids)) == sorted(expected_ids)


@pytest.mark.parametrize("mover", [0, 1])
async def test_the_sdk_moves_content_with_its_record(ward, mover):
    wrong, right, scan = await ward.region.patient(), await ward.region.patient(), os.urandom(9 * MIB)
    binary = await ward.upload(wrong, scan, "N")
    await ward.expect_file(wrong, scan)
    session = ward.region.cluster.session(mover)
    await moving.move(
        session,
        bytes.fromhex(binary["id"]),
        wallet=wrong.session.wallet,
        to=right.session.wallet,
        custodians=ward.region.cluster.clients,
    )
    assert not any(map(is_content, await ward.region.records(wrong)))
    await ward.expect_file(right, scan)


async def test_large_files_do_not_make_a_prescription_check_incomplete(ward, tmp_path):
    ada = await ward.region.patient()
    for size in (5 * MIB, 16 * MIB):
        (tmp_path / "scan.tiff").write_bytes(bytes(size))
        await files.send(ward.hospital, ada.session.identity, tmp_path / "scan.tiff")
    await ward.found(ward.reader, ada, 2)
    order = {"resourceType": "MedicationRequest", "medicationCodeableConcept": {"text": "Amoxicillin"}}
    for node, doctor in enumerate((ward.doctor, ward.reader)):
        cards = await advise(ward.region.cluster.session(node, doctor.wallet), ada.session.identity, [order])
        assert "no-alerts" in [card.kind for card in cards], cards


async def test_a_link_an_export_and_a_withholding_cover_the_content(ward, tmp_path):
    ada, scan, cluster = await ward.region.patient(), os.urandom(9 * MIB), ward.region.cluster
    binary_id = bytes.fromhex((await ward.upload(ada, scan, "N"))["id"])
    await ward.expect_file(ada, scan)
    (content_id,) = filter(is_content, await ward.region.records(ada))
    link = await guests.invite(ada.session, "Dr Roy", not_after_ms=ada.session.clock_ms + DAY_MS)
    opened_link = await guests.open_link(ward.hospital, link.token, link.passcode)
    slices = [part async for part in guests.read(ward.hospital, (), opened_link, with_files=True)]
    assert slices[-1].files == (content_id,)

    index = await export.create(ada.session, tmp_path / "export", only=[binary_id])
    assert any((tmp_path / "export" / entry.file).read_bytes() == scan for entry in index.records)

    reader = cluster.session(1, ward.reader.wallet)

    async def release():
        return await files.release(
            reader, await access.request(reader, "TREAT", record_ids=[content_id]), (), content_id
        )

    assert (await release()).key.header.payload_bytes == len(scan)
    (binary,) = (record for record in slices[0].opened if record.record == binary_id)
    await sdk.consent.withhold(ada.session, binary_id, binary.header.fields)
    await ward.found(ward.reader, ada, 0)
    with pytest.raises(Refused):
        await release()


async def test_a_write_cannot_take_the_content_or_the_id_of_another_file(ward):
    ada, bea = await ward.region.patient(), await ward.region.patient()
    binary = await ward.upload(ada, bytes(9 * MIB), path="Binary/scan")
    await ward.upload(bea, b"scan", path="Binary/scan", status=400)
    media = {"resourceType": "Media", "status": "completed", "subject": {"reference": f"Patient/{ada.id}"}}
    reply = await ward.ehr.post("/fhir/Media", media | {"content": binary["_data"]})
    assert (reply.status, "not its own" in reply.text) == (400, True)
