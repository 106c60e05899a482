"""A stored study meets later series, orders, erasures, blocks and exports."""

import asyncio
from functools import partial

import pytest
import pytest_asyncio
from typer.testing import CliRunner

from consilium import sdk
from consilium.cli.main import app
from consilium.client.content_ids import content_ids_in
from consilium.client.operations.charts import charts, export, guests
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.records.records import RECORDS
from consilium.testkit.synthetic.studies import generate_study, study_uid
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.imaging_fixtures import (
    SCANNED_PAGE,
    expect_studies,
    first_image,
    imaging_studies,
    running_region,
)
from tests.cluster.ordinary_care_fixtures import create

pytestmark = [pytest.mark.cluster, pytest.mark.extended, pytest.mark.asyncio(loop_scope="module")]


@pytest_asyncio.fixture(scope="module", loop_scope="module")
async def region():
    async with running_region() as running:
        yield running


async def expect_protected(region, ada, seed, files):
    """Check that the clinic cannot find a study, and that its images have its compartments."""
    assert sorted(await region.hospital.retrieve(f"studies/{study_uid(seed)}")) == sorted(files)
    await region.cluster.wait_level()
    await expect_studies(region.clinic, ada, {})
    (study,) = await imaging_studies(region.ehr, ada)
    assert study["numberOfInstances"] == len(files)
    (original,) = await ada.session.states(RECORDS, [bytes.fromhex(study["id"])])
    contents = await ada.session.states(RECORDS, content_ids_in(str(study).encode()))
    (compartment,) = {record.compartment for record in contents}
    assert compartment != original.compartment


async def test_a_later_sensitive_series_protects_the_earlier_images(region):
    ada = await region.patient()
    files = [
        *generate_study(ada.resource, 2, seed=1, StudyDescription="MRI pelvis"),
        *generate_study(ada.resource, 2, seed=1, SeriesNumber=2, SeriesDescription="HASTE fetal brain"),
    ]
    for file in files:
        await region.hospital.store([file])
    await expect_protected(region, ada, 1, files)


async def test_a_study_that_is_sent_again_inherits_from_a_late_order(region):
    ada = await region.patient()
    await region.hospital.store(files := list(generate_study(ada.resource, seed=2, AccessionNumber="R2")))
    order = {"resourceType": "ServiceRequest", "status": "active", "intent": "order", "code": {"text": "CT"}}
    order |= {"identifier": [{"value": "R2"}], "reasonCode": [{"text": "HIV infection"}]}
    await create(region.hospital.gateway, region.ehr, order | {"subject": {"reference": f"Patient/{ada.id}"}})
    await region.hospital.store(files)
    await expect_protected(region, ada, 2, files)


async def test_late_and_repeated_images_keep_the_label_that_staff_gave(region):
    ada = await region.patient()
    files = list(generate_study(ada.resource, 2, seed=3))
    await region.hospital.store(files[:1])
    await expect_studies(region.clinic, ada, {3: 1})
    (study,) = await imaging_studies(region.ehr, ada)
    label = {"system": "http://terminology.hl7.org/CodeSystem/v3-Confidentiality", "code": "R"}
    reply = await region.ehr.put(f"/fhir/ImagingStudy/{study['id']}", study | {"meta": {"security": [label]}})
    assert reply.status == 200, reply.text
    await expect_studies(region.clinic, ada, {})
    await region.hospital.store(files)
    await expect_protected(region, ada, 3, files)


async def test_a_moved_study_does_not_return_to_the_wrong_chart(region):
    ada, eva = await region.patient(), await region.patient(name=[{"family": "Lund", "given": ["Eva"]}])
    await region.hospital.store(files := list(generate_study(ada.resource, seed=4)))
    (study,) = await imaging_studies(region.ehr, ada)
    doctor = await region.hospital.gateway.person("Dr Roe", "clinician", licensed=True)
    move = {"records": [study["id"]], "to": eva.id, "reason": "The wrong worklist entry was chosen."}
    reply = await doctor.post(f"/staff/moves/{ada.id}", move, headers={"Access-Reason": "Correction"})
    assert reply.status == 200, reply.text
    assert "moved" in (await region.hospital.store(files, status=409)).text
    await expect_studies(region.clinic, eva, {4: 1})
    await expect_studies(region.hospital, eva, {4: 1})
    await expect_studies(region.hospital, ada, {})
    assert (await region.ehr.get(f"/dicomweb/studies/{study_uid(4)}")).status == 409
    await region.hospital.store(corrected_files := list(generate_study(eva.resource, seed=4)))
    assert await region.hospital.retrieve(f"studies/{study_uid(4)}") == corrected_files


async def test_neither_waiting_nor_repeated_images_undo_an_erasure(region):
    ada = await region.patient()
    record_ids, files = await region.records(ada), list(generate_study(ada.resource, 2, seed=5))
    await region.hospital.store(files[:1])
    (study,) = await imaging_studies(region.ehr, ada)
    await region.hospital.store(files[1:])
    await sdk.erasure.request(ada.session, "objected", record_ids=[bytes.fromhex(study["id"])])
    await expect_studies(region.hospital, ada, {})
    assert "erasure.erased" in (await region.hospital.store(files, status=409)).text
    assert await region.records(ada) == record_ids


async def test_an_erased_page_does_not_keep_the_images_out(region):
    ada = await region.patient()
    await region.hospital.store(pages := list(generate_study(ada.resource, seed=6, **SCANNED_PAGE)))
    (study,) = await imaging_studies(region.ehr, ada)
    await sdk.erasure.request(ada.session, "objected", record_ids=[bytes.fromhex(study["id"])])
    await region.hospital.store([*pages, *generate_study(ada.resource, 2, seed=6)], status=202)
    await expect_studies(region.hospital, ada, {6: 2})


async def test_withholding_a_study_withholds_its_content_records(region):
    ada = await region.patient()
    await region.hospital.store(generate_study(ada.resource, seed=7))
    (study,) = await imaging_studies(region.ehr, ada)
    await region.cluster.wait_level()

    async def read(session, purpose, record_ids):
        return [
            record
            async for part in charts.read_records(session, (), purpose, record_ids)
            for record in part.opened
        ]

    (record,) = await read(ada.session, "PATRQT", [bytes.fromhex(study["id"])])
    doctor = await region.clinic.gateway.person("Dr Ito", "clinician", licensed=True)
    reader, content_ids = region.cluster.session(1, doctor.wallet), content_ids_in(record.payload)
    assert len(await read(reader, "TREAT", content_ids)) == 2
    await sdk.consent.withhold(ada.session, record.record, record.header.fields)
    await region.cluster.wait_level()
    assert await read(reader, "TREAT", content_ids) == []


async def test_a_clerk_and_a_blocked_clinicians_archive_get_no_image(region):
    ada = await region.patient()
    await region.hospital.store(generate_study(ada.resource, seed=8))
    path = f"{first_image(8)}/rendered?PatientID={ada.id}"
    clerk = await region.hospital.gateway.person("Mr Cole", "claims.billing-clerk")
    assert (await clerk.get(f"/dicomweb/{path}", headers={"Access-Reason": "Billing"})).status in (403, 404)
    for archive in (region.hospital, region.clinic):
        await expect_studies(archive, ada, {8: 1})
        assert (await archive.get(path)).status == 200
        await sdk.consent.grant(
            ada.session, archive.clinician, effect="deny", not_after_ms=ada.session.clock_ms + DAY_MS
        )
        reply = await LOCAL_POLL.poll(partial(archive.get, path), lambda reply: reply.status != 200)
        assert reply.status in (403, 404)


async def test_an_export_and_a_share_link_give_the_dicom_files(region, tmp_path):
    ada, node = await region.patient(), region.cluster.nodes[0].path
    files = list(generate_study(ada.resource, 20, 512, seed=9))
    await region.hospital.store(files[:1])
    await region.hospital.store(files[1:])
    await region.cluster.wait_level()
    await export.create(ada.session, folder := tmp_path / "ada")
    link = await guests.invite(
        ada.session, "Dr Ames", not_after_ms=ada.session.clock_ms + DAY_MS, passcode=""
    )
    for words in (
        ("export", "images", folder, "--genesis", folder / "data" / "genesis.json"),
        ("guest", "open", "--node", node, "--", link.token),
    ):
        out = tmp_path / words[0]
        result = await asyncio.to_thread(
            CliRunner().invoke, app, [*words[:2], "--out", str(out), *map(str, words[2:])]
        )
        assert result.exit_code == 0, result.output
        assert sorted(path.read_bytes() for path in out.rglob("*.dcm")) == sorted(files)


async def test_a_scanners_abbreviations_and_a_dose_screen_stay_ordinary(region):
    ada = await region.patient()
    dose_screen = SCANNED_PAGE | {"ConversionType": "WSD", "SeriesDescription": "Dose Report"}
    files = [
        *generate_study(ada.resource, seed=10, SeriesDescription="T1 GAD"),
        *generate_study(
            ada.resource, seed=10, SeriesNumber=2, SeriesDescription="STD", ImageComments="Not pregnant"
        ),
        *generate_study(ada.resource, seed=10, **dose_screen),
    ]
    await region.hospital.store(files)
    await expect_studies(region.clinic, ada, {10: 3})
    assert await region.clinic.retrieve(f"studies/{study_uid(10)}") == files
