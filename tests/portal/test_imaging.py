"""A doctor and a patient view and download a study, and read its report."""

import base64
import io
import zipfile
from pathlib import Path

import numpy as np
import pydicom
import pytest
from aiohttp import web
from playwright.async_api import expect

from consilium.appkit.demo_network import DemoSite
from consilium.cli.demo.roles import imaging
from consilium.cli.demo.roles.seeding import DOCTOR, PATIENT
from consilium.formats import dates
from consilium.testkit.synthetic.studies import STOW_TYPE, stow_body, study_uid
from scripts.tooling.distribution import portal_build
from tests.portal.charts import open_section
from tests.portal.demo import demo_of, few_people
from tests.support.dicom_images import drawn, shared_images
from tests.unit.gateway.protocols.smart.hospital import serving

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(600),
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.extended,
]

SAMPLES = Path(pydicom.__file__).parent / "data" / "test_files"
LOSSLESS_SAMPLES = {
    "Knee in JPEG-LS": ("MR_small_jpeg_ls_lossless.dcm", "MR_small.dcm"),
    "Hand in JPEG Lossless": ("SC_rgb_jpeg_gdcm.dcm", "SC_rgb_rle.dcm"),
}
"""The files that the gateway cannot decode, each with the same image in another encoding."""
PIXELS = """(canvas) => [...canvas.getContext("2d")
    .getImageData(0, 0, canvas.width, canvas.height).data.filter((_, at) => at % 4 === 0)]"""
DECODE = """(content) => new Promise((resolve) => {
    globalThis.decoder ??= new Worker("/workers/dicom.js", { type: "module" });
    decoder.onmessage = ({ data }) => resolve(data.problem
        ?? [data.height, data.width, [...new Uint8Array(data.pixels).filter((_, at) => at % 4 === 0)]]);
    decoder.postMessage({ file: Uint8Array.from(atob(content), (letter) => letter.charCodeAt(0)).buffer, frame: 0 });
})"""


def likeness(pixels, dataset):
    return np.corrcoef(pixels, np.atleast_3d(dataset.pixel_array)[..., 0].ravel())[0, 1]


def set_viewer(folder):
    path = folder / "node-0" / "consilium.toml"
    setting = '[gateway]\nviewer_url = "https://viewer.example/?study={study}"\n'
    text = path.read_text()
    path.write_text(
        text.replace("\n[gateway]\n", f"\n{setting}") if "\n[gateway]\n" in text else f"{text}\n{setting}"
    )


async def store_lossless_images(network, patient):
    for title, (name, _) in LOSSLESS_SAMPLES.items():
        dataset, file = pydicom.dcmread(SAMPLES / name), io.BytesIO()
        dataset.PatientID, dataset.PatientName = patient.account.hex(), f"{patient.family}^{patient.given}"
        dataset.update({"PatientSex": "", "Modality": "MR", "StudyDescription": title})
        dataset.StudyDate = f"{dates.day_of(patient.session.clock_ms):%Y%m%d}"
        dataset.save_as(file)
        await network.request(
            "doctor", "POST", "/dicomweb/studies", b"".join(stow_body([file.getvalue()])), STOW_TYPE
        )


async def view_and_download(visitor, picture):
    page = visitor.page
    await page.locator("cs-entry summary", has_text=imaging.TITLE).first.click()
    await expect(page.get_by_text(imaging.CONCLUSION)).to_be_visible()
    assert await page.evaluate("customElements.get('cs-study-viewer') === undefined")
    await page.get_by_role("button", name="Show the images").click()
    await page.get_by_role("img", name="Image 1 of 12").hover()
    await page.mouse.wheel(0, 100)
    await page.get_by_role("img", name="Image 2 of 12").wait_for()
    await page.get_by_role("slider").fill("7")
    pixels = await page.get_by_role("img", name="Image 7 of 12").evaluate(PIXELS)
    await expect(page.get_by_text("This view is not for diagnosis.")).to_be_visible()
    await page.evaluate("scrollTo(0, 0)")  # Otherwise the fixed banner covers a part of some control.
    await visitor.look(picture)

    await page.evaluate(
        "globalThis.showSaveFilePicker = undefined"
    )  # A test cannot answer the system's dialog.
    async with page.expect_download() as download:
        await page.get_by_role("button", name="Download the study").click()
    with zipfile.ZipFile(await (await download.value).path()) as archive:
        files = [archive.read(name) for name in archive.namelist()]
    closest = max(
        (pydicom.dcmread(io.BytesIO(file)) for file in files), key=lambda dataset: likeness(pixels, dataset)
    )
    assert (len(files), closest.InstanceNumber) == (imaging.IMAGE_COUNT, 7)
    assert likeness(pixels, closest) > 0.98
    return sorted(files)


async def test_a_doctor_and_the_patient_see_and_download_the_same_study(visitor, tmp_path):
    people = few_people(1, PATIENT, DOCTOR)
    async with demo_of(
        tmp_path, "imaging", nodes=[DemoSite.HOSPITAL], people=people, prepare=set_viewer
    ) as demo:
        page, patient = visitor.page, demo.network.patients[0]
        await store_lossless_images(demo.network, patient)
        await demo.log_in(visitor, "doctor", f"chart/{patient.account.hex()}")
        await open_section(page, "documents")
        doctors_files = await view_and_download(visitor, "study-doctor")
        link = page.get_by_role("link", name="Open in your institution's viewer")
        await expect(link).to_have_attribute("href", f"https://viewer.example/?study={study_uid()}")
        for title, (_, reference_name) in LOSSLESS_SAMPLES.items():
            entry = page.locator("cs-entry", has_text=title).first
            await entry.locator("summary").first.click()
            await entry.get_by_role("button", name="Show the images").click()
            pixels = await entry.get_by_role("img", name="Image 1 of 1").evaluate(PIXELS)
            assert likeness(pixels, pydicom.dcmread(SAMPLES / reference_name)) > 0.98, title

        await demo.log_in(visitor, "patient", "records")
        await page.locator("cs-entry summary", has_text=imaging.TITLE).first.wait_for()
        count_before = await decision_count(patient)
        assert await view_and_download(visitor, "study-patient") == doctors_files
        assert await decision_count(patient) == count_before + 1

        original = pydicom.dcmread(SAMPLES / "MR_small.dcm")
        for encoding in ("implicit", "bigendian", "RLE", "jp2klossless", "jpeg_ls_lossless"):
            content = base64.b64encode((SAMPLES / f"MR_small_{encoding}.dcm").read_bytes()).decode()
            assert likeness((await page.evaluate(DECODE, content))[2], original) > 0.98, encoding
        assert "Error" in await page.evaluate(DECODE, "AAAA")


async def decision_count(patient):
    parameters = {"subject": patient.account.hex(), "kinds": ["access.decided"]}
    return len((await patient.session.rpc.call("events.list", **parameters))["events"])


async def test_the_patients_viewer_draws_the_shared_images_as_the_gateway_does(visitor):
    async with serving([web.static("/", portal_build.BUILT)]) as site:
        await visitor.page.goto(f"{site}/workers/dicom.js")
        differences = {}
        for name, file in shared_images().items():
            reply, expected = (
                await visitor.page.evaluate(DECODE, base64.b64encode(file).decode()),
                drawn(file),
            )
            assert isinstance(reply, list), (name, reply)
            pixels = np.reshape(reply[2], reply[:2])
            differences[name] = np.abs(pixels - expected).mean() if pixels.shape == expected.shape else 255
    assert {name: difference for name, difference in differences.items() if difference > 2} == {}
