"""Send the same FHIR requests to any server, and measure their latency and the CPU time of the server's processes.

A round posts Synthea transactions, creates single Observations, searches for them and reads them by id. A phase ends
when the server is idle again, so its CPU time includes the background work that it has caused.
"""

from __future__ import annotations

import asyncio
import itertools
import json
import os
import re
import time
import uuid
from collections.abc import Awaitable, Callable, Iterable, Sequence
from dataclasses import dataclass
from functools import partial
from pathlib import Path
from typing import Any, Final

import aiohttp

from scripts.tooling import ROOT
from scripts.tooling.benchmark.rounds import percentile

SYNTHEA: Final = Path(os.environ.get("CONSILIUM_TEST_DATA", ROOT.parent / "shared" / "data")) / "synthea"
CLIENTS: Final = 16
TRANSACTION_CLIENTS: Final = 4
PATIENTS: Final = 50
CHART_RECORDS: Final = 60
TRANSACTIONS, WRITES, SEARCHES, READS = 24, PATIENTS * CHART_RECORDS, 1_000, 3_000
"""The requests of one round at scale 1."""
CODES: Final = ("8867-4", "9279-1", "8889-8")
IDLE_WINDOW_S: Final = 0.5
IDLE_CORES: Final = 0.15
"""A server is idle if its processes together use less than this share of one core."""
IDLE_TIMEOUT_S: Final = 600.0
HEADERS: Final = {
    "Content-Type": "application/fhir+json",
    "Accept": "application/fhir+json",
    "Accept-Encoding": "identity",
    "Cache-Control": "no-cache",  # HAPI would otherwise answer a repeated search with its earlier result.
}
_UUID: Final = re.compile(r"[0-9a-f]{8}(?:-[0-9a-f]{4}){3}-[0-9a-f]{12}")

Request = Callable[[], Awaitable[object]]


async def _no_token() -> str:
    return ""


async def _do_nothing() -> None:
    return None


@dataclass(frozen=True)
class Server:
    """A running FHIR server.

    Attributes:
        cpu_s: Returns the CPU time of each group of the server's processes.
        new_token: Returns an access token that lasts for one phase.
        drain: Waits until the server has finished the writes that it has accepted.
        prepare: Does the maintenance that a server gets between rounds.
    """

    url: str
    cpu_s: Callable[[], dict[str, float]]
    new_token: Callable[[], Awaitable[str]] = _no_token
    drain: Callable[[], Awaitable[None]] = _do_nothing
    prepare: Callable[[], Awaitable[None]] = _do_nothing


class Client:
    """Sends requests to one server, and measures them."""

    def __init__(self, http: aiohttp.ClientSession, server: Server) -> None:
        self._http = http
        self.server = server
        self.headers = dict(HEADERS)

    async def log_in(self) -> None:
        """Get a new access token, if the server needs one."""
        if token := await self.server.new_token():
            self.headers["Authorization"] = f"Bearer {token}"

    async def call(self, method: str, path: str, body: bytes | None = None) -> Any:
        """Return the JSON response to a request. Raises RuntimeError if the request fails."""
        url = f"{self.server.url}/{path}".rstrip("/")
        async with self._http.request(method, url, data=body, headers=self.headers) as response:
            raw = await response.read()
        if response.status >= 300:
            raise RuntimeError(f"{method} {url}: {response.status} {raw[:500]!r}")
        return json.loads(raw)

    async def create(self, resource: dict[str, Any]) -> str:
        """Create a resource, and return its id."""
        return str((await self.call("POST", resource["resourceType"], json.dumps(resource).encode()))["id"])

    async def create_together(self, resources: Sequence[dict[str, Any]]) -> list[str]:
        """Create resources in one transaction, and return their ids."""
        response = await self.call("POST", "", transaction_of(resources))
        return [entry["response"]["location"].split("/")[1] for entry in response["entry"]]

    async def search(self, query: str, expected_count: int) -> None:
        """Run a search. Raises RuntimeError unless it returns the expected number of resources."""
        entries = (await self.call("GET", f"{query}&_count=100")).get("entry", [])
        count = sum(entry["resource"]["resourceType"] == query.partition("?")[0] for entry in entries)
        if count != expected_count:
            raise RuntimeError(f"{query} returned {count} resources instead of {expected_count}")

    async def measure(
        self, requests: Sequence[Request], clients: int = CLIENTS, units: int = 0
    ) -> dict[str, Any]:
        """Send requests from concurrent clients. Report the CPU time for each request, or for each of `units`."""
        await self.log_in()
        _, cpu_before_s = await self.wait_until_idle()
        started_s = time.perf_counter()
        durations_s = await send_all(requests, clients)
        finished_s, cpu_after_s = await self.wait_until_idle()
        units = units or len(requests)
        return {
            "per_second": units / (finished_s - started_s),
            **latency_ms(durations_s),
            "cpu_ms": {name: (cpu_after_s[name] - cpu_before_s[name]) * 1e3 / units for name in cpu_after_s},
        }

    async def wait_until_idle(self) -> tuple[float, dict[str, float]]:
        """Wait until the server is idle. Return when it became so, and its CPU times at that moment."""
        async with asyncio.timeout(IDLE_TIMEOUT_S):
            await self.server.drain()
            while True:
                window_start_s, cpu_s = time.perf_counter(), self.server.cpu_s()
                await asyncio.sleep(IDLE_WINDOW_S)
                if sum(self.server.cpu_s().values()) - sum(cpu_s.values()) < IDLE_CORES * IDLE_WINDOW_S:
                    return window_start_s, cpu_s


async def send_all(requests: Iterable[Request], clients: int) -> list[float]:
    """Send the requests from concurrent clients, and return the duration of each."""
    remaining_requests, durations_s = iter(requests), []

    async def client() -> None:
        for request in remaining_requests:
            sent_s = time.perf_counter()
            await request()
            durations_s.append(time.perf_counter() - sent_s)

    await asyncio.gather(*(client() for _ in range(clients)))
    return durations_s


def latency_ms(durations_s: Iterable[float]) -> dict[str, float]:
    """Return the median and the 99th percentile in milliseconds."""
    sorted_s = sorted(durations_s)
    return {
        "p50_ms": 1e3 * (percentile(sorted_s, 0.5) or 0.0),
        "p99_ms": 1e3 * (percentile(sorted_s, 0.99) or 0.0),
    }


def missing() -> str | None:
    """Return why the load cannot run here, or None if it can."""
    return None if any(SYNTHEA.glob("*.json")) else f"{SYNTHEA} has no bundles (set CONSILIUM_TEST_DATA)"


async def run_round(client: Client, scale: float) -> dict[str, Any]:
    """Run every phase on new patients, and return the figures of each.

    `scale` shortens the phases, but keeps their shape: the writes go to 50 patients in turn, and every chart that is
    searched has 60 records.
    """

    def scaled(count: int) -> int:
        return max(1, round(count * scale))

    await client.server.prepare()
    bundles = await asyncio.to_thread(synthea_bundles, scaled(TRANSACTIONS))
    posts = [partial(client.call, "POST", "", json.dumps(bundle).encode()) for bundle in bundles]
    resource_count = sum(len(bundle["entry"]) for bundle in bundles)
    figures = {"transaction": await client.measure(posts, TRANSACTION_CLIENTS, resource_count)}

    charts: dict[str, list[str]] = {await client.create(new_patient()): [] for _ in range(PATIENTS)}
    patients = list(charts)

    async def create(index: int) -> None:
        number, patient_index = divmod(index, PATIENTS)
        patient = patients[patient_index]
        charts[patient].append(await client.create(observation(patient, number)))

    figures["create"] = await client.measure([partial(create, index) for index in range(scaled(WRITES))])

    searched_patients = patients[: scaled(PATIENTS)]
    for patient in searched_patients:
        if numbers := range(len(charts[patient]), CHART_RECORDS):
            charts[patient] += await client.create_together(
                [observation(patient, number) for number in numbers]
            )
    searches = [
        partial(
            client.search,
            f"Observation?patient={patient}&code=http://loinc.org|{CODES[0]}",
            CHART_RECORDS // len(CODES),
        )
        for patient in searched_patients
    ]
    reads = [
        partial(client.call, "GET", f"Observation/{charts[patient][number]}")
        for number in range(CHART_RECORDS)
        for patient in searched_patients
    ]
    figures["first_search"] = await client.measure(searches, clients=1)
    figures["search"] = await client.measure(_repeated(searches, scaled(SEARCHES)))
    figures["read"] = await client.measure(_repeated(reads, scaled(READS)))
    return figures


def _repeated(requests: Sequence[Request], count: int) -> list[Request]:
    return list(itertools.islice(itertools.cycle(requests), count))


def synthea_bundles(count: int) -> list[dict[str, Any]]:
    """Return Synthea's bundles in turn, each as a new person."""
    paths = itertools.islice(itertools.cycle(sorted(SYNTHEA.glob("*.json"))), count)
    return [as_new_person(path.read_text(encoding="utf-8")) for path in paths]


def as_new_person(bundle_text: str) -> dict[str, Any]:
    """Return a bundle with new ids, and give its patient a new name and a record number as the only identifier."""
    salt = uuid.uuid4()
    bundle: dict[str, Any] = json.loads(_UUID.sub(lambda match: str(uuid.uuid5(salt, match[0])), bundle_text))
    patient = bundle["entry"][0]["resource"]
    patient["identifier"] = [_record_number(salt.hex[:12])]
    patient["name"][0]["family"] += salt.hex[:6].translate(str.maketrans("0123456789", "ghijklmnop"))
    return bundle


def new_patient() -> dict[str, Any]:
    """Return a Patient with a new record number."""
    number = uuid.uuid4().hex[:12]
    return {
        "resourceType": "Patient",
        "identifier": [_record_number(number)],
        "name": [{"family": f"Load{number}", "given": ["Kim"]}],
        "birthDate": "1970-01-01",
    }


def observation(patient: str, number: int) -> dict[str, Any]:
    """Return a patient's Observation with this number. Consecutive numbers have different codes."""
    return {
        "resourceType": "Observation",
        "status": "final",
        "subject": {"reference": f"Patient/{patient}"},
        "code": {"coding": [{"system": "http://loinc.org", "code": CODES[number % len(CODES)]}]},
        "effectiveDateTime": time.strftime("%Y-%m-%dT%H:%M:%SZ", time.gmtime(1_750_000_000 + 60 * number)),
        "valueQuantity": {
            "value": 20 + number % 70,
            "unit": "/min",
            "system": "http://unitsofmeasure.org",
            "code": "/min",
        },
    }


def transaction_of(resources: Sequence[dict[str, Any]]) -> bytes:
    """Return a transaction Bundle that creates these resources."""
    entries = [
        {"resource": resource, "request": {"method": "POST", "url": resource["resourceType"]}}
        for resource in resources
    ]
    return json.dumps({"resourceType": "Bundle", "type": "transaction", "entry": entries}).encode()


def _record_number(value: str) -> dict[str, Any]:
    coding = {"system": "http://terminology.hl7.org/CodeSystem/v2-0203", "code": "MR"}
    return {"type": {"coding": [coding]}, "system": "urn:oid:2.999.4.1", "value": value}
