"""One hospital stores studies by DICOMweb, and another reads them, in strict mode and with the default consent."""

import asyncio
import io
import json
import zipfile
from dataclasses import replace
from itertools import zip_longest
from urllib.parse import urlsplit

import numpy as np
import pydicom
import pytest
import pytest_asyncio
import requests
from dicomweb_client import DICOMwebClient
from PIL import Image

from consilium import sdk
from consilium.contracts.records.records import RECORDS
from consilium.formats.dicom.attributes import demographics_of
from consilium.testkit.synthetic.studies import STOW_TYPE, generate_study, stow_body, study_uid
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.imaging_fixtures import (
    SCANNED_PAGE,
    VIEWER_URL,
    Archive,
    expect_studies,
    first_image,
    imaging_studies,
    running_region,
)
from tests.cluster.ordinary_care_fixtures import create
from tests.support.dicom_samples import REFUSALS, SAMPLES, VALID, rejection_note
from tests.support.servers.orthanc import running_orthanc

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.asyncio(loop_scope="module")]
UNCOMPRESSED = 'multipart/related; type="application/octet-stream"'


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def region():
    async with running_region() as running:
        yield running


async def test_dicomweb_client_works_with_its_defaults(region):
    ada, uid = await region.patient(), study_uid(1)
    originals = [
        pydicom.dcmread(io.BytesIO(file)) for file in generate_study(ada.resource, 3, seed=1, frames=2)
    ]
    image = (uid, f"{uid}.1", f"{uid}.1.2")

    def use(client):
        assert len(client.store_instances(originals).ReferencedSOPSequence) == 3
        number = {"PatientID": ada.resource["identifier"][0]["value"]}
        (study,) = client.search_for_studies(
            search_filters=number | {"StudyDate": "2024-"}, get_remaining=True
        )
        assert pydicom.Dataset.from_json(study).PatientName == "Quillon^Ada"
        assert client.search_for_studies(search_filters=number | {"ModalitiesInStudy": "MR"}) == []
        assert len(client.search_for_studies(search_filters=number | {"BodyPartExamined": "CH*"})) == 1
        assert client.search_for_series(uid)[0]["00201209"]["Value"] == [3]
        (instance,) = client.search_for_instances(*image[:2], limit=1, offset=1, fields=["WindowWidth"])
        assert (instance["00080018"]["Value"], instance["00281051"]["Value"]) == ([image[2]], [1600])
        assert client.retrieve_study(uid) == client.retrieve_series(*image[:2]) == originals
        assert client.retrieve_instance(*image) == originals[1]
        metadata = client.retrieve_instance_metadata(*image)
        assert (
            client.retrieve_study_metadata(uid)[1]
            == client.retrieve_series_metadata(*image[:2])[1]
            == metadata
        )
        assert (
            pydicom.Dataset.from_json(metadata, lambda url: bytes(client.retrieve_bulkdata(url)[0]))
            == originals[1]
        )
        assert b"".join(client.retrieve_instance_frames(*image, [1, 2])) == originals[1].PixelData
        for picture in (
            client.retrieve_instance_rendered(*image),
            client.retrieve_instance_frames_rendered(*image, [2]),
        ):
            assert Image.open(io.BytesIO(picture)).size == (256, 256)

    with requests.Session() as session:
        session.auth = (region.hospital.name, region.hospital.password)
        await asyncio.to_thread(use, DICOMwebClient(region.hospital.url, session))


async def check_sample(archive, query, path):
    """Compare a stored sample with its file, and return whether its pixels could be decoded."""
    name, dataset = path.name, pydicom.dcmread(path)
    url = f"studies/{dataset.StudyInstanceUID}/series/{dataset.SeriesInstanceUID}"
    url += f"/instances/{dataset.SOPInstanceUID}"
    assert await archive.retrieve(url + query) == [path.read_bytes()], name
    assert (await archive.get(f"{url}/metadata{query}")).json[0]["00080016"]["Value"] == [dataset.SOPClassUID]
    last_frame = f"{url}/frames/{dataset.get('NumberOfFrames') or 1}"
    try:
        pixels = pydicom.pixels.pixel_array(dataset, index=(dataset.get("NumberOfFrames") or 1) - 1)
    except AttributeError, RuntimeError, TypeError, ValueError:
        assert (await archive.get(f"{url}/rendered{query}")).code == "dicom.not_acceptable", name
        return False
    picture = await archive.get(f"{last_frame}/rendered{query}", "image/png")
    assert picture.status == 200, (name, picture.text)
    rendered = np.asarray(Image.open(io.BytesIO(picture.body)))
    if rendered.shape[:2] != pixels.shape[:2]:
        row_spacing, column_spacing = map(float, dataset.PixelSpacing)
        width = pixels.shape[1] * column_spacing / (pixels.shape[0] * row_spacing) * rendered.shape[0]
        assert row_spacing != column_spacing, name
        assert abs(rendered.shape[1] - width) <= 1, name
        return True
    if pixels.ndim == 3 and dataset.BitsStored == 8:
        assert (rendered == pixels).all(), name
    elif pixels.ndim == 2 and dataset.BitsAllocated > 1:
        (frame,) = await archive.retrieve(last_frame + query, UNCOMPRESSED)
        assert frame == pixels.astype(pixels.dtype.newbyteorder("<")).tobytes(), name
    return True


@pytest.mark.timeout(600)
@pytest.mark.filterwarnings("ignore::UserWarning:pydicom")
async def test_pydicoms_samples_return_byte_for_byte_or_get_a_clear_refusal(region):
    archive, groups, places = region.hospital, {}, asyncio.Semaphore(6)
    for name, reason in REFUSALS.items():
        assert reason in (await archive.store([SAMPLES[name].read_bytes()], status=409)).text, name
    for path in VALID.values():
        dataset = pydicom.dcmread(path)
        demographics = json.dumps(demographics_of(dataset[0x00100010:0x00100041].to_json_dict()))
        groups.setdefault(demographics, {}).setdefault(dataset.SOPInstanceUID, []).append(path)

    async def check_patient(demographics, paths_by_uid):
        decoded_count = 0
        async with places:
            # Many samples have no Patient ID, or share one.
            query = f"?PatientID={(await region.patient(**json.loads(demographics))).id}"
            for encodings in zip_longest(*paths_by_uid.values()):  # Files with one UID replace each other.
                paths = list(filter(None, encodings))
                await archive.store([path.read_bytes() for path in paths], f"studies{query}")
                decoded_count += sum([await check_sample(archive, query, path) for path in paths])
        return decoded_count

    assert sum(await asyncio.gather(*(check_patient(*group) for group in groups.items()))) > 80


async def test_the_default_consent_opens_only_ordinary_images(region):
    ada, gateway = await region.patient(), region.hospital.gateway
    ehr, subject = (
        region.ehr,
        {"subject": {"reference": f"Patient/{ada.id}"}},
    )
    order = {
        "resourceType": "ServiceRequest",
        "status": "active",
        "intent": "order",
        "code": {"text": "CT chest"},
    }
    order |= {
        "identifier": [{"system": "urn:oid:2.999.3", "value": "R77"}],
        "reasonCode": [{"text": "HIV infection"}],
    }
    visit = {"resourceType": "Encounter", "status": "in-progress", "class": {"code": "IMP"}}
    visit |= {"identifier": [{"value": "V5"}], "reasonCode": [{"text": "Schizophrenia"}]}
    for resource in (order, visit):
        await create(gateway, ehr, resource | subject)
    x_ray = list(generate_study(ada.resource, seed=10, Modality="DX", StudyDescription="XR chest"))
    await region.hospital.store(
        [
            *x_ray,
            *generate_study(ada.resource, seed=10, **SCANNED_PAGE),
            *generate_study(ada.resource, seed=11, Modality="US", StudyDescription="US OB >14 WKS"),
            *generate_study(ada.resource, seed=12, AccessionNumber="R77"),
            *generate_study(ada.resource, seed=13, AdmissionID="V5"),
        ]
    )
    await region.hospital.store(generate_study(ada.resource, seed=11, SeriesNumber=2))
    await expect_studies(region.hospital, ada, {10: 2, 11: 2, 12: 1, 13: 1})
    await region.cluster.wait_level()
    await expect_studies(region.clinic, ada, {10: 1})
    assert await region.clinic.retrieve(f"studies/{study_uid(10)}") == x_ray
    assert (await region.clinic.get(f"{first_image(11)}?PatientID={ada.id}")).status == 404

    await sdk.consent.revoke(ada.session, ada.consent)
    reply = await LOCAL_POLL.poll(
        lambda: region.clinic.get(f"{first_image(10)}/rendered"), lambda reply: reply.status != 200
    )
    assert reply.code == "gateway.denied"


async def test_an_adolescents_images_have_the_compartments_of_their_study(region):
    ada = await region.patient(birthDate="2008-01-01")
    earlier_ids = await region.records(ada)
    await region.hospital.store(
        generate_study(ada.resource, seed=15, StudyDescription="Fetal MRI", PatientBirthDate="")
    )
    records = await ada.session.states(RECORDS, list(await region.records(ada) - earlier_ids))
    (compartments,) = {frozenset((record.compartment, *record.also)) for record in records}
    assert (len(records), len(compartments)) == (3, 2)


async def test_single_images_share_records_and_repeats_add_nothing(region):
    ada = await region.patient()
    files = list(generate_study(ada.resource, 40, 512, seed=20))
    for start in range(0, len(files), 4):
        await asyncio.gather(*(region.hospital.store([file]) for file in files[start : start + 5]))
    await expect_studies(region.clinic, ada, {20: 40})
    assert sorted(await region.clinic.retrieve(f"studies/{study_uid(20)}")) == sorted(files)
    record_ids = await region.records(ada)
    assert len(record_ids) < 20

    await region.hospital.store(files)
    await region.clinic.store(files, f"studies?PatientID={ada.id}")
    await expect_studies(region.hospital, ada, {20: 40})
    assert await region.records(ada) == record_ids


async def test_a_study_outlasts_the_ledgers_chain_of_versions(region):
    ada = await region.patient()
    for count, file in enumerate(files := list(generate_study(ada.resource, 35, 32, seed=25)), 1):
        await region.hospital.store([file])
        assert await region.hospital.study_sizes(ada.id) == {study_uid(25): count}
    assert await region.hospital.retrieve(f"studies/{study_uid(25)}") == files
    assert len(await imaging_studies(region.ehr, ada)) == 1


async def test_viewing_a_study_is_one_entry_in_the_log(region):
    ada, uid = await region.patient(), study_uid(30)
    files = list(generate_study(ada.resource, 3, 512, seed=30, frames=20))
    await region.hospital.store(files)
    doctor = await region.clinic.gateway.person("Dr Moss", "clinician", licensed=True)
    assert (await doctor.get(f"/dicomweb/studies?PatientID={ada.id}")).code == "gateway.reason_required"
    (study,) = await imaging_studies(doctor, ada)
    assert (study["description"], study["basedOn"]) == ("CT chest", [{"identifier": {"value": "A000030"}}])
    assert (await doctor.get("/dicomweb/viewer")).json == {"url": VIEWER_URL}

    async def log_length():
        await region.cluster.wait_level()
        return len(await sdk.history.accesses_of(region.cluster.clients[0], ada.session.identity))

    earlier_length = await log_length()
    for instance in (await doctor.get(f"/dicomweb/studies/{uid}/instances")).json:
        picture = await doctor.get(instance["00081190"]["Value"][0] + "/frames/16/rendered?viewport=64,90")
        assert Image.open(io.BytesIO(picture.body)).size == (64, 64)
    download = await doctor.get(f"/dicomweb/studies/{uid}", headers={"Accept": "application/zip"})
    with zipfile.ZipFile(io.BytesIO(download.body)) as archive:
        assert [archive.read(name) for name in archive.namelist()] == files
    assert await log_length() == earlier_length + 1


async def test_images_of_a_doubtful_or_unknown_patient_are_refused(region):
    ada = await region.patient()
    record_ids = await region.records(ada)
    for difference in (
        {"PatientName": "Quillon^Eva"},
        {"PatientBirthDate": "19610412"},
        {"PatientID": "70331"},
        {"PatientID": ""},
        {"IssuerOfPatientID": "ELSEWHERE", "PatientName": ""},
    ):
        files = list(generate_study(ada.resource, seed=40, **difference))
        assert "dicom.unmatched_patient" in (await region.hospital.store(files, status=409)).text
    await region.hospital.store(generate_study(ada.resource, seed=40), "studies/1.2.3", 409)
    assert await region.records(ada) == record_ids

    files += generate_study(ada.resource, seed=41, IssuerOfPatientID="", PatientName="QUILLON^ADA^^^")
    await region.hospital.store(files, status=202)
    await expect_studies(region.hospital, ada, {41: 1})


async def test_an_interrupted_upload_leaves_nothing_and_no_disk_has_plaintext(region):
    ada, marker = await region.patient(), "Marker of plaintext"
    files = list(generate_study(ada.resource, 24, 512, seed=50, StudyDescription=marker))
    body, record_ids = b"".join(stow_body(files)), await region.records(ada)
    address = urlsplit(region.hospital.url)
    for declared_bytes in (len(body), len(body) - 1_000, 61 * 1024**3):
        reader, writer = await asyncio.open_connection(address.hostname, address.port)
        headers = region.hospital.headers | {"Host": address.netloc, "Content-Type": STOW_TYPE}
        lines = "".join(f"{name}: {value}\r\n" for name, value in headers.items())
        writer.write(
            f"POST /dicomweb/studies HTTP/1.1\r\n{lines}Content-Length: {declared_bytes}\r\n\r\n".encode()
        )
        writer.write(body[:-1_000] if declared_bytes <= len(body) else b"")
        if declared_bytes != len(body):
            assert (b" 400 " if declared_bytes < len(body) else b" 413 ") in await reader.readline()
        writer.close()
        await writer.wait_closed()
    assert await region.hospital.study_sizes(ada.id) == {}
    assert await region.records(ada) == record_ids

    await region.hospital.store(files[:-1])
    await region.hospital.store(files[-1:])
    assert await region.hospital.retrieve(f"studies/{study_uid(50)}") == files
    for secret in (marker, study_uid(50), "Quillon^Ada"):
        search = await asyncio.create_subprocess_exec(
            "grep", "-rlsF", secret, region.cluster.folder, stdout=asyncio.subprocess.PIPE
        )
        assert (await search.communicate())[0] == b""


async def test_erasing_a_study_erases_its_images(region):
    ada, ehr = await region.patient(), region.ehr
    record_ids, files = await region.records(ada), list(generate_study(ada.resource, 2, seed=60))
    for file in files:
        await region.hospital.store([file])
    assert await region.hospital.retrieve(f"studies/{study_uid(60)}") == files
    (study,) = await imaging_studies(ehr, ada)
    await sdk.erasure.request(ada.session, "objected", record_ids=[bytes.fromhex(study["id"])])
    assert await region.records(ada) == record_ids
    await expect_studies(region.hospital, ada, {})
    assert (await region.hospital.get(first_image(60))).status == 404


async def test_a_study_cannot_be_edited_but_can_be_deleted_and_sent_again(region):
    ada, ehr = await region.patient(), region.ehr
    await region.hospital.store(files := list(generate_study(ada.resource, 2, seed=65)))
    (study,) = await imaging_studies(ehr, ada)
    path = f"/fhir/ImagingStudy/{study['id']}"
    assert (await ehr.put(path, study | {"extension": study["extension"][:1]})).code == "policy.denied"
    assert (await ehr.delete(path)).status == 204
    await expect_studies(region.hospital, ada, {})
    await region.hospital.store(files)
    assert await region.hospital.retrieve(f"studies/{study_uid(65)}") == files


async def test_an_archives_password_serves_only_dicomweb_until_it_is_revoked(region):
    ada, gateway = await region.patient(), region.hospital.gateway
    sender, files = await Archive.register(gateway), list(generate_study(ada.resource, seed=70))
    await sender.store(files)
    for path in (f"studies?PatientID={ada.id}", first_image(70), f"{first_image(70)}/rendered"):
        assert (await sender.get(path)).code == "gateway.out_of_scope"
    headers, form = region.hospital.headers, "application/x-www-form-urlencoded"
    assert (
        await gateway.anonymous.get(f"/fhir/ImagingStudy?patient={ada.id}", headers=headers)
    ).status == 401
    reply = await gateway.anonymous.post(
        "/smart/token", "grant_type=client_credentials", content_type=form, headers=headers
    )
    assert reply.json["error"] == "invalid_client"
    await replace(sender, password=region.hospital.password).store(files, status=401)
    await gateway.command("clients", "remove", sender.name)
    await sender.store(files, status=401)


async def test_bad_requests_get_the_standards_statuses(region):
    ada, image = await region.patient(), first_image(80)
    await region.hospital.store(generate_study(ada.resource, seed=80))
    searches = (f"studies?PatientID={ada.id}&{key}" for key in ("limit=-1", "Colour=red", "StudyDate=today"))
    pictures = (f"{image}/rendered?{option}" for option in ("window=1,0", "viewport=0,1", "quality=101"))
    for path in ("studies", "studies?PatientID=*", f"{image}/frames/0", *searches, *pictures):
        assert (await region.hospital.get(path)).status == 400, path
    for path in ("studies/1.2.3", f"{image}9", f"{image}/frames/2", f"{image}/bulkdata/00100010"):
        assert (await region.hospital.get(path)).status == 404, path
    for accept in ("text/html", "application/dicom; transfer-syntax=1.2.840.10008.1.2.4.50"):
        assert (await region.hospital.get(image, accept)).status == 406


async def test_a_rejected_image_is_hidden_and_an_implicit_file_is_converted(region):
    ada, study = await region.patient(), f"studies/{study_uid(81)}"
    datasets = [pydicom.dcmread(io.BytesIO(file)) for file in generate_study(ada.resource, 3, seed=81)]
    files = []
    for dataset, height in zip(datasets, (20, 0, 10), strict=True):
        dataset.update({"InstanceNumber": None, "ImagePositionPatient": [0, 0, height]})
        dataset.ImageOrientationPatient = [1, 0, 0, 0, 1, 0]
        dataset.file_meta.TransferSyntaxUID = pydicom.uid.ImplicitVRLittleEndian
        dataset.save_as(file := io.BytesIO())
        files.append(file.getvalue())
    highest, lowest, rejected = (dataset.SOPInstanceUID for dataset in datasets)
    await region.hospital.store(files)
    await region.hospital.store([rejection_note(files[0], rejected)])
    series = f"{study}/series/{datasets[0].SeriesInstanceUID}"
    rows = (await region.hospital.get(f"{series}/instances")).json
    assert [row["00080018"]["Value"][0] for row in rows] == [lowest, highest]
    assert rows[0]["00200020"]["Value"] == ["L", "P"]
    assert (await region.hospital.get(f"{series}/instances/{rejected}")).status == 404
    accept = "application/dicom; transfer-syntax=1.2.840.10008.1.2.1"
    converted = pydicom.dcmread(
        io.BytesIO((await region.hospital.get(f"{series}/instances/{lowest}", accept)).body)
    )
    assert (converted.is_implicit_VR, converted.PixelData) == (False, datasets[1].PixelData)


async def test_one_orthanc_sends_a_study_and_another_retrieves_it(region, tmp_path):
    ada, server = await region.patient(), "/dicom-web/servers/consilium"
    files = list(generate_study(ada.resource, 24, 512, seed=90, IssuerOfPatientID=""))
    ultrasound = generate_study(ada.resource, seed=91, Modality="US", StudyDescription="Obstetric ultrasound")

    def orthanc_of(archive):
        return running_orthanc(tmp_path / archive.name, archive.gateway.url, archive.name, archive.password)

    async with orthanc_of(region.hospital) as sender, orthanc_of(region.clinic) as receiver:
        for file in (*files, *ultrasound):
            await sender.call("POST", "/instances", file)
        await sender.call("POST", f"{server}/stow", {"Resources": await sender.call("GET", "/studies")})
        await region.cluster.wait_level()
        search = {"Uri": "/studies", "Arguments": {"00100020": ada.id}}
        (study,) = await receiver.call("POST", f"{server}/qido", search)
        await receiver.call(
            "POST", f"{server}/retrieve", {"Resources": [{"Study": study["0020000D"]["Value"]}]}
        )
        copies = [
            await receiver.call("GET", f"/instances/{name}/file")
            for name in await receiver.call("GET", "/instances")
        ]
        assert sorted(copies) == sorted(files)
        assert (
            await receiver.call("POST", f"{server}/qido", search | {"Arguments": {"00100020": "70331"}}) == []
        )

        record_ids = await region.records(ada)
        await sender.call("POST", f"{server}/stow", {"Resources": await sender.call("GET", "/studies")})
        assert await region.records(ada) == record_ids
        (stranger,) = generate_study(ada.resource, seed=92, PatientID="70331")
        instance = await sender.call("POST", "/instances", stranger)
        await sender.call("POST", f"{server}/stow", {"Resources": [instance["ID"]]}, status=500)
