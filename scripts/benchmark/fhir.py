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
from scripts import _portal
from scripts.benchmark.report import given
from scripts.benchmark.rounds import at
from tests.cluster.endpoint import endpoint_of

ROOT: Final = Path(__file__).resolve().parents[2]
REFERENCE: Final = Path(__file__).parent / "reference"
HOSPITAL: Final = 0
CLINIC: Final = 1
DAY_MS: Final = 86_400_000
SEARCHES: Final = 1_000
"""The maximum number of timed searches. One more runs first to build the index."""

Progress = Callable[[str], None]


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    progress("the packages of the reference server")
    _portal.install(folder=REFERENCE)
    found: dict[str, Any] = {"open_ms": await _opened(options, progress)}
    with TemporaryDirectory(prefix="consilium-fhir-") as folder:
        file = Path(folder) / "resources.ndjson"
        ours = (sys.executable, "-m", "scripts.benchmark.opened", str(options.resources))
        async with _process(ours, ROOT) as server:
            progress(f"endpoint: {options.resources} resources")
            chart = await server.resources()
            found["endpoint"] = await _measured(server, chart, options)
        file.write_text("".join(f"{json.dumps(one)}\n" for one in chart), "utf-8")
        async with _process((str(_portal.node()), "server.mjs", str(file)), REFERENCE) as server:
            progress("reference")
            server.patient = next(one["id"] for one in chart if one["resourceType"] == "Patient")
            found["reference"] = await _measured(server, chart, options)
    found["ratio"] = {
        what: {name: value / found["reference"][what][name] for name, value in figures.items()}
        for what, figures in found["endpoint"].items()
    }
    return {"options": given(options), "median": found}


async def _opened(options: argparse.Namespace, progress: Progress) -> dict[str, float]:
    """Measure the time to open a chart for the first time."""
    async with LocalCluster(4) as cluster:
        lee = Wallet.create("Lee", "practitioner")
        await sdk.records.enrol(cluster.session(CLINIC), "practitioner", lee)
        progress(f"open: {options.charts} charts of {options.records} records")
        patients = [await _chart(cluster, seed, options.records) for seed in range(options.charts)]
        async with endpoint_of(cluster, CLINIC, lee.identity) as endpoint:
            server = _Server(endpoint.http, endpoint.url, endpoint.token)
            return _latency([await server.timed(f"Patient/{one}") for one in patients])


async def _chart(cluster: LocalCluster, seed: int, records: int) -> str:
    """Create a patient with records at the hospital and a consent for the clinic. Return the patient's ID."""
    kept: list[Wallet] = []
    patient, home = Wallet.create(f"patient {seed}", "patient"), cluster.session(HOSPITAL)
    bundle = generate_bundle(seed, records)
    await sdk.fhir.import_bundle(home, patient, bundle, cluster.clients[:3], save=kept.append)
    owner = cluster.session(HOSPITAL, kept[-1])
    await sdk.consent.grant(
        owner,
        cluster.session(CLINIC).identity,
        ["TREAT"],
        not_after_ms=owner.clock_ms + DAY_MS,
        compartments=sdk.consent.EVERYTHING,
    )
    return patient.identity.hex()


class _Server:
    """A client of the endpoint or of the reference server. `patient` identifies the chart that it serves."""

    def __init__(self, http: aiohttp.ClientSession, url: str, token: str, patient: str = "") -> None:
        self._http = http
        self._url = url
        self._headers = {"Authorization": f"Bearer {token}"} if token else {}
        self.patient = patient

    async def get(self, path: str) -> bytes:
        async with self._http.get(f"{self._url}/{path}", headers=self._headers) as answer:
            raw = await answer.read()
            if answer.status != 200:
                raise RuntimeError(f"{path}: {answer.status} {raw[:500]!r}")
            return raw

    async def timed(self, path: str) -> float:
        began = time.perf_counter()
        await self.get(path)
        return time.perf_counter() - began

    async def resources(self) -> list[dict[str, Any]]:
        """Return all FHIR resources of the chart."""
        bundle = json.loads(await self.get(f"Patient/{self.patient}/$everything"))
        return [one["resource"] for one in bundle["entry"] if one["search"]["mode"] == "match"]


async def _measured(
    server: _Server, chart: Sequence[dict[str, Any]], options: argparse.Namespace
) -> dict[str, dict[str, float]]:
    drawn = random.Random(1)
    places = [f"{one['resourceType']}/{one['id']}" for one in chart]

    async def client(seconds: float) -> list[float]:
        took, until_s = [], time.perf_counter() + seconds
        while time.perf_counter() < until_s:
            took.append(await server.timed(drawn.choice(places)))
        return took

    await client(1.0)
    read = await asyncio.gather(*(client(options.seconds) for _ in range(options.clients)))
    asked = _searches(chart, server.patient, drawn)
    await server.get(asked[0])
    searched, until_s = [], time.perf_counter() + options.seconds
    for path in asked[1:]:
        searched.append(await server.timed(path))
        if time.perf_counter() > until_s:
            break
    return {"read_ms": _latency([one for took in read for one in took]), "search_ms": _latency(searched)}


def _searches(chart: Sequence[dict[str, Any]], patient: str, drawn: random.Random) -> list[str]:
    """By patient, code and date, each of which finds something."""
    dated = [
        one
        for one in chart
        if one["resourceType"] == "Observation" and "effectiveDateTime" in one and one["code"].get("coding")
    ]
    found = []
    for _ in range(SEARCHES):
        one = drawn.choice(dated)
        code = one["code"]["coding"][0]
        asked = {
            "patient": f"Patient/{patient}",
            "code": f"{code['system']}|{code['code']}",
            "date": f"ge{one['effectiveDateTime'][:10]}",
            "_count": "20",
        }
        found.append(f"Observation?{urlencode(asked)}")
    return found


def _latency(took_s: Sequence[float]) -> dict[str, float]:
    ordered = sorted(took_s)
    return {"p50": 1000 * (at(ordered, 0.5) or 0.0), "p99": 1000 * (at(ordered, 0.99) or 0.0)}


@asynccontextmanager
async def _process(command: Sequence[str], folder: Path) -> AsyncIterator[_Server]:
    """Run a server that prints its address, for the duration of the block."""
    process = subprocess.Popen(command, cwd=folder, stdin=subprocess.PIPE, stdout=subprocess.PIPE)  # noqa: ASYNC220
    try:
        told = json.loads(await asyncio.to_thread(process.stdout.readline) if process.stdout else b"")
        async with aiohttp.ClientSession() as http:
            yield _Server(http, told["url"], told.get("token", ""), told.get("patient", ""))
    finally:
        process.terminate()
        process.wait()
