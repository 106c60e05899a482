"""`scripts/bench fhir`: compare the FHIR endpoint with a reference server on the same machine and data.

- *open*: a practitioner's first read of another hospital's chart on a real cluster, including decision, release and
  decryption. The reference has no equivalent.
- *read*: concurrent reads of single resources by ID from an open chart.
- *search*: one client's searches for observations by patient, code and date.

The reference is Medplum's router with its in-memory repository, which has no access control, encryption or log
(`reference/server.mjs`). Both servers get the same requests in turn, and the results are ratios.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import random
import subprocess
import sys
import time
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import asynccontextmanager
from pathlib import Path
from tempfile import TemporaryDirectory
from typing import Any, Final
from urllib.parse import urlencode

import aiohttp

from consilium import sdk
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from scripts.tooling import ROOT
from scripts.tooling.benchmark.report import option_values
from scripts.tooling.benchmark.rounds import percentile
from scripts.tooling.distribution import portal_build
from tests.cluster.endpoint import endpoint_of

REFERENCE: Final = Path(__file__).parent / "reference"
HOSPITAL: Final = 0
CLINIC: Final = 1
DAY_MS: Final = 86_400_000
SEARCHES: Final = 1_000
"""The maximum number of timed searches. One more runs first to build the index."""

Progress = Callable[[str], None]


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    progress("installing the packages of the reference server")
    portal_build.install(folder=REFERENCE)
    results: dict[str, Any] = {"open_ms": await _measure_first_open(options, progress)}
    with TemporaryDirectory(prefix="consilium-fhir-") as folder:
        file = Path(folder) / "resources.ndjson"
        endpoint_command = (sys.executable, "-m", "scripts.tooling.benchmark.opened", str(options.resources))
        async with _process(endpoint_command, ROOT) as server:
            progress(f"endpoint: {options.resources} resources")
            chart = await server.resources()
            results["endpoint"] = await _measure_server(server, chart, options)
        file.write_text("".join(f"{json.dumps(resource)}\n" for resource in chart), "utf-8")
        async with _process((str(portal_build.node()), "server.mjs", str(file)), REFERENCE) as server:
            progress("reference")
            server.patient = next(
                resource["id"] for resource in chart if resource["resourceType"] == "Patient"
            )
            results["reference"] = await _measure_server(server, chart, options)
    results["ratio"] = {
        metric: {name: value / results["reference"][metric][name] for name, value in figures.items()}
        for metric, figures in results["endpoint"].items()
    }
    return {"options": option_values(options), "median": results}


async def _measure_first_open(options: argparse.Namespace, progress: Progress) -> dict[str, float]:
    """Measure the time to open a chart for the first time."""
    async with LocalCluster(4) as cluster:
        practitioner = Wallet.create("Lee", "practitioner")
        await sdk.records.enrol(cluster.session(CLINIC), "practitioner", practitioner)
        progress(f"open: {options.charts} charts of {options.records} records")
        patients = [await _chart(cluster, seed, options.records) for seed in range(options.charts)]
        async with endpoint_of(cluster, CLINIC, practitioner.identity) as endpoint:
            server = _Server(endpoint.http, endpoint.url, endpoint.token)
            return _latency([await server.timed(f"Patient/{patient_id}") for patient_id in patients])


async def _chart(cluster: LocalCluster, seed: int, record_count: int) -> str:
    """Create a patient with records at the hospital and a consent for the clinic. Return the patient's ID."""
    saved_wallets: list[Wallet] = []
    patient, home = Wallet.create(f"patient {seed}", "patient"), cluster.session(HOSPITAL)
    bundle = generate_bundle(seed, record_count)
    await sdk.fhir.import_bundle(home, patient, bundle, cluster.clients[:3], save=saved_wallets.append)
    owner = cluster.session(HOSPITAL, saved_wallets[-1])
    await sdk.consent.grant(
        owner,
        cluster.session(CLINIC).identity,
        ["TREAT"],
        not_after_ms=owner.clock_ms + DAY_MS,
        compartments=sdk.consent.EVERYTHING,
    )
    return patient.identity.hex()


class _Server:
    """A client of the endpoint or of the reference server. `patient_id` identifies the chart that it serves."""

    def __init__(self, http: aiohttp.ClientSession, url: str, token: str, patient_id: str = "") -> None:
        self._http = http
        self._url = url
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self.patient = patient_id

    async def get(self, path: str) -> bytes:
        async with self._http.get(f"{self._url}/{path}", headers=self._headers) as response:
            raw = await response.read()
            if response.status != 200:
                raise RuntimeError(f"{path}: {response.status} {raw[:500]!r}")
            return raw

    async def timed(self, path: str) -> float:
        started_s = time.perf_counter()
        await self.get(path)
        return time.perf_counter() - started_s

    async def resources(self) -> list[dict[str, Any]]:
        """Return all FHIR resources of the chart."""
        bundle = json.loads(await self.get(f"Patient/{self.patient}/$everything"))
        return [
            bundle_entry["resource"]
            for bundle_entry in bundle["entry"]
            if bundle_entry["search"]["mode"] == "match"
        ]


async def _measure_server(
    server: _Server, chart: Sequence[dict[str, Any]], options: argparse.Namespace
) -> dict[str, dict[str, float]]:
    rng = random.Random(1)
    resource_paths = [f"{resource['resourceType']}/{resource['id']}" for resource in chart]

    async def client(seconds: float) -> list[float]:
        durations_s, until_s = [], time.perf_counter() + seconds
        while time.perf_counter() < until_s:
            durations_s.append(await server.timed(rng.choice(resource_paths)))
        return durations_s

    await client(1.0)
    read_durations_s = await asyncio.gather(*(client(options.seconds) for _ in range(options.clients)))
    search_paths = _searches(chart, server.patient, rng)
    await server.get(search_paths[0])
    search_durations_s, until_s = [], time.perf_counter() + options.seconds
    for path in search_paths[1:]:
        search_durations_s.append(await server.timed(path))
        if time.perf_counter() > until_s:
            break
    return {
        "read_ms": _latency([duration_s for durations_s in read_durations_s for duration_s in durations_s]),
        "search_ms": _latency(search_durations_s),
    }


def _searches(chart: Sequence[dict[str, Any]], patient_id: str, rng: random.Random) -> list[str]:
    """Return random searches by patient, code and date, each of which matches at least one observation."""
    observations = [
        observation
        for observation in chart
        if observation["resourceType"] == "Observation"
        and "effectiveDateTime" in observation
        and observation["code"].get("coding")
    ]
    search_paths = []
    for _ in range(SEARCHES):
        observation = rng.choice(observations)
        code = observation["code"]["coding"][0]
        query = {
            "patient": f"Patient/{patient_id}",
            "code": f"{code['system']}|{code['code']}",
            "date": f"ge{observation['effectiveDateTime'][:10]}",
            "_count": "20",
        }
        search_paths.append(f"Observation?{urlencode(query)}")
    return search_paths


def _latency(durations_s: Sequence[float]) -> dict[str, float]:
    sorted_s = sorted(durations_s)
    return {
        "p50": 1000 * (percentile(sorted_s, 0.5) or 0.0),
        "p99": 1000 * (percentile(sorted_s, 0.99) or 0.0),
    }


@asynccontextmanager
async def _process(command: Sequence[str], folder: Path) -> AsyncIterator[_Server]:
    """Run a server that prints its address, for the duration of the block."""
    process = subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)  # noqa: ASYNC220
    try:
        server_info = json.loads(await asyncio.to_thread(process.stdout.readline) if process.stdout else b"")
        async with aiohttp.ClientSession() as http:
            yield _Server(
                http, server_info["url"], server_info.get("token", ""), server_info.get("patient", "")
            )
    finally:
        process.terminate()
        process.wait()
