"""`scripts/bench imaging`: move a large study and a large file from one hospital's gateway to another's.

Orthanc alone serves the same study in the same run. The memory is the largest growth of any node or gateway process.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import statistics
import time
from collections.abc import AsyncIterator, Callable, Iterator
from contextlib import asynccontextmanager
from http import HTTPStatus
from itertools import islice
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final

import aiohttp
import psutil

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic import studies
from scripts.tooling.benchmark.files import peak_resident_mib
from scripts.tooling.benchmark.report import option_values
from tests.cluster.application_gateway import Caller, gateway_of
from tests.support.servers.orthanc import running_orthanc

MIB: Final = 2**20
IMAGE_ROWS: Final = 512
ORTHANC_BATCH_IMAGES: Final = 100
TIMEOUT: Final = aiohttp.ClientTimeout(total=1_800)
IDLE_SAMPLE_S: Final = 3
IDLE_CORES_MAX: Final = 0.5
IDLE_WAIT_S: Final = 600
COPY_POLL: Final = Retry(first_s=1.0, max_s=5.0, within_s=IDLE_WAIT_S)
AS_STORED: Final = 'multipart/related; type="application/dicom"; transfer-syntax=*'


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    parser.add_argument("--images", type=int, default=2_000, help="images of 0.5 MiB (default 2,000)")
    parser.add_argument("--mebibytes", type=int, default=1_000, help="size of the file (default 1,000)")
    parser.add_argument("--rounds", type=int, default=3, help="retrievals from each server (default 3)")


async def run(arguments: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Measure both transfers. Raises SystemExit if a response fails or is too short."""
    async with (
        LocalCluster(4, settings={"log": {"level": "warning"}}) as cluster,
        gateway_of(cluster, 0) as north,
        gateway_of(cluster, 1) as south,
    ):
        patient = await _consenting_patient(cluster)
        writer, reader = [await gateway.service(scope="system/*.cruds") for gateway in (north, south)]
        processes, figures = psutil.Process().children(recursive=True), dict[str, Any]()
        async with _memory_growth(processes, figures, "study_memory_mb"):
            body = studies.stow_body(_study(patient, arguments.images))
            _, figures["study_upload_s"] = await _upload(
                writer, "/dicomweb/studies", body, {"Content-Type": studies.STOW_TYPE}
            )
            await _wait_until_idle(processes)
            progress("North has stored the study")
            figures["first_image_s"] = await _first_image_seconds(reader, patient["id"])
            figures |= await _compare_with_orthanc(reader, patient, arguments)
        progress(f"South has retrieved the study: {figures}")
        async with _memory_growth(processes, figures, "file_memory_mb"):
            headers = {
                "Content-Type": "application/octet-stream",
                "X-Security-Context": f"Patient/{patient['id']}",
            }
            pieces = (os.urandom(MIB) for _ in range(arguments.mebibytes))
            location, figures["file_upload_s"] = await _upload(writer, "/fhir/Binary", pieces, headers)
            await _wait_until_idle(processes)
            path = location[location.index("/fhir/") :].partition("/_history")[0]
            await COPY_POLL.poll(lambda: _is_served(reader, patient["id"], path))
            figures["file_download_s"] = await _download_seconds(
                reader, path, "application/octet-stream", arguments.mebibytes * MIB
            )
    return {"options": option_values(arguments), "median": figures}


async def _consenting_patient(cluster: LocalCluster) -> dict[str, Any]:
    patient: dict[str, Any] = {
        "resourceType": "Patient",
        "name": [{"family": "Example", "given": ["Ada"]}],
        "birthDate": "1968-04-12",
    }
    bundle = json.dumps(
        {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": patient}]}
    ).encode()
    wallets = [Wallet.create("Ada", "patient")]
    await sdk.fhir.import_bundle(
        cluster.session(0), wallets[0], bundle, cluster.clients[:3], save=wallets.append
    )
    session, south = cluster.session(0, wallets[-1]), cluster.session(1).identity
    # A file that nobody can classify is restricted.
    await sdk.consent.grant(
        session, south, ["TREAT"], not_after_ms=session.clock_ms + DAY_MS, compartments=sdk.consent.EVERYTHING
    )
    await cluster.wait_level()
    return patient | {"id": session.identity.hex()}


def _study(patient: dict[str, Any], image_count: int) -> Iterator[bytes]:
    return studies.generate_study(patient, image_count, IMAGE_ROWS)


async def _first_image_seconds(reader: Caller, patient_id: str) -> float:
    """List the study and render one image, as the portal does. The reader has not opened the chart before."""
    await _authorization(reader)
    started_s, study = time.perf_counter(), f"/dicomweb/studies/{studies.study_uid()}"
    listing = await reader.get(f"{study}/instances?PatientID={patient_id}")
    series, instance = (listing.json[0][tag]["Value"][0] for tag in ("0020000E", "00080018"))
    image = await reader.get(f"{study}/series/{series}/instances/{instance}/rendered?PatientID={patient_id}")
    if image.status != HTTPStatus.OK:
        raise SystemExit(f"error: the first image: {image.text}")
    return time.perf_counter() - started_s


async def _compare_with_orthanc(
    reader: Caller, patient: dict[str, Any], arguments: argparse.Namespace
) -> dict[str, float]:
    study, pixel_bytes = f"studies/{studies.study_uid()}", arguments.images * 2 * IMAGE_ROWS**2
    with TemporaryDirectory(prefix="consilium-imaging-") as folder:
        async with running_orthanc(Path(folder), reader.url, "unused", "unused") as orthanc:
            archive, files = Caller(orthanc.http, orthanc.url), _study(patient, arguments.images)
            for _ in range(0, arguments.images, ORTHANC_BATCH_IMAGES):
                body = await asyncio.to_thread(
                    b"".join, studies.stow_body(islice(files, ORTHANC_BATCH_IMAGES))
                )
                await archive.post("/dicom-web/studies", body, content_type=studies.STOW_TYPE)
            sources = (
                (archive, f"/dicom-web/{study}"),
                (reader, f"/dicomweb/{study}?PatientID={patient['id']}"),
            )
            rounds = [
                [await _download_seconds(caller, path, AS_STORED, pixel_bytes) for caller, path in sources]
                for _ in range(arguments.rounds)
            ]
    orthanc_s, study_s = map(statistics.median, zip(*rounds, strict=True))
    return {
        "orthanc_download_s": orthanc_s,
        "study_download_s": study_s,
        "times_orthanc": study_s / orthanc_s,
    }


async def _authorization(caller: Caller) -> dict[str, str]:
    if caller.new_token is None:
        return {}
    caller.token = await caller.new_token()
    return {"Authorization": f"Bearer {caller.token}"}


async def _upload(
    caller: Caller, path: str, pieces: Iterator[bytes], headers: dict[str, str]
) -> tuple[str, float]:
    """Return the response's location, and the seconds that the upload took, including generating its content."""

    async def body() -> AsyncIterator[bytes]:
        while piece := await asyncio.to_thread(next, pieces, b""):
            yield piece

    headers, started_s = headers | await _authorization(caller), time.perf_counter()
    async with caller.http.post(caller.url + path, data=body(), headers=headers, timeout=TIMEOUT) as response:
        if not response.ok:
            raise SystemExit(f"error: {path}: {(await response.text())[:2_000]}")
        return response.headers.get("Location", ""), time.perf_counter() - started_s


async def _is_served(reader: Caller, patient_id: str, path: str) -> bool:
    """Open the chart, and return whether enough custodians have copied one of its files."""
    headers = await _authorization(reader)
    await reader.get(f"/fhir/DocumentReference?patient={patient_id}")
    async with reader.http.get(reader.url + path, headers=headers, timeout=TIMEOUT) as response:
        return response.ok


async def _download_seconds(caller: Caller, path: str, media_type: str, bytes_min: int) -> float:
    headers = {"Accept": media_type, "Accept-Encoding": "identity", **await _authorization(caller)}
    started_s, byte_count = time.perf_counter(), 0
    async with caller.http.get(
        caller.url + path, headers=headers, timeout=TIMEOUT, read_bufsize=MIB
    ) as response:
        async for piece, _ in response.content.iter_chunks():
            byte_count += len(piece)
    if byte_count < bytes_min:
        raise SystemExit(f"error: {path} gave the status {response.status} and only {byte_count} bytes")
    return time.perf_counter() - started_s


async def _wait_until_idle(processes: list[psutil.Process]) -> None:
    """Wait until the custodians have finished copying, which would otherwise compete with a download."""
    cpu_s = 0.0
    async with asyncio.timeout(IDLE_WAIT_S):
        while (
            latest_cpu_s := sum(sum(process.cpu_times()[:2]) for process in processes)
        ) - cpu_s > IDLE_CORES_MAX * IDLE_SAMPLE_S:
            cpu_s = latest_cpu_s
            await asyncio.sleep(IDLE_SAMPLE_S)


@asynccontextmanager
async def _memory_growth(
    processes: list[psutil.Process], figures: dict[str, Any], name: str
) -> AsyncIterator[None]:
    """Record by how many megabytes each process's peak resident memory exceeds its size before the block."""
    sizes_before = [process.memory_info().rss for process in processes]
    for process in processes:
        await asyncio.to_thread(
            Path(f"/proc/{process.pid}/clear_refs").write_text, "5"
        )  # Linux resets the peak.
    yield
    growths = [
        round(((peak_resident_mib(process.pid) or 0) * MIB - size) / 1e6)
        for process, size in zip(processes, sizes_before, strict=True)
    ]
    figures[name] = max(growths)
    figures[f"{name}_by_process"] = {str(index): growth for index, growth in enumerate(growths)}
