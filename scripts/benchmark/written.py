"""`scripts/bench fhir --write`: measure FHIR writes while clinicians read.

Concurrent clients write single resources for several patients in turn. A resource counts when it is encrypted,
stored, synced and anchored on a real cluster of four nodes. The baseline is the rate at which all cores can only
encrypt such resources.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import time
from collections.abc import Callable
from typing import Any, Final

import aiohttp

from consilium import sdk
from consilium.client.crypto.envelope import Context, HeaderFields
from consilium.client.crypto.records import AuthorKeys, seal
from consilium.client.crypto.sharing import make_compartment
from consilium.client.wallet import Wallet
from consilium.testkit.local_cluster import LocalCluster
from consilium.testkit.synthetic.patients import generate_bundle
from scripts.benchmark.report import given
from scripts.benchmark.rounds import at
from tests.cluster.endpoint import Endpoint, endpoint_of

PATIENTS: Final = 20
READERS: Final = 2
SEALED_S: Final = 1.0
SETTLED_S: Final = 300.0

Progress = Callable[[str], None]


async def run(options: argparse.Namespace, progress: Progress) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    sealed = _sealed_a_second() * (os.cpu_count() or 1)
    async with LocalCluster(4) as cluster:
        kim = Wallet.create("Kim", "practitioner")
        await sdk.records.enrol(cluster.session(0), "practitioner", kim)
        async with endpoint_of(cluster, 0, kim.identity) as endpoint:
            progress(f"{PATIENTS} patients")
            writer = _Writer(endpoint)
            await writer.admit()
            progress(f"{options.clients} clients write for {options.seconds:g} s")
            alone = await writer.read(options.seconds / 2, lambda: False)
            found = await writer.measure(options.clients, options.seconds)
    found["read_alone_ms"] = _latency(alone)
    found["sealed_a_second"] = sealed
    found["ratio_to_sealing"] = found["anchored_a_second"] / sealed
    return {"options": given(options), "median": found}


def _sealed_a_second() -> float:
    """How many such resources one core seals in a second."""
    author, custodian = Wallet.create("author", "institution"), Wallet.create("custodian", "institution")
    place = make_compartment(1, 1).commitments[0]
    keys, header = author.author_keys, HeaderFields("Observation", "", "application/fhir+json")
    raw, began, count = _pulse("ab" * 16, 1), time.perf_counter(), 0
    while time.perf_counter() - began < SEALED_S:
        context = Context(bytes(32), count.to_bytes(16, "big"), bytes(16), 0, author.identity)
        seal(raw, context, place, AuthorKeys(*keys), (custodian.encryption_public,), header)
        count += 1
    return count / (time.perf_counter() - began)


def _pulse(patient: str, number: int) -> bytes:
    value = {
        "resourceType": "Observation",
        "status": "final",
        "code": {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]},
        "subject": {"reference": f"Patient/{patient}"},
        "effectiveDateTime": "2026-01-01T00:00:00Z",
        "valueInteger": number,
    }
    return json.dumps(value).encode()


class _Writer:
    def __init__(self, endpoint: Endpoint) -> None:
        self._endpoint = endpoint
        self._headers = {
            "Authorization": f"Bearer {endpoint.token}",
            "Content-Type": "application/fhir+json",
            "Prefer": "return=minimal",
        }
        self._patients: list[str] = []
        self._read: list[str] = []
        self._number = 0

    async def _post(self, path: str, raw: bytes) -> tuple[aiohttp.ClientResponse, bytes]:
        address = f"{self._endpoint.url}/{path}".rstrip("/")
        async with self._endpoint.http.post(address, headers=self._headers, data=raw) as answer:
            told = await answer.read()
            if answer.status not in (200, 201):
                raise RuntimeError(f"{path}: {answer.status} {told[:500]!r}")
            return answer, told

    async def admit(self) -> None:
        """Create patients, each with a small chart that is already loaded."""
        for seed in range(PATIENTS):
            _, told = await self._post("", generate_bundle(seed, 10))
            places = [
                one["response"]["location"].partition("/_history")[0] for one in json.loads(told)["entry"]
            ]
            self._patients.append(next(one for one in places if one.startswith("Patient/")).partition("/")[2])
            await self._anchored(places[-1])
            self._read += places

    async def _anchored(self, place: str) -> None:
        async with asyncio.timeout(SETTLED_S):
            while True:
                told = await self._endpoint.get(f"{place}/$anchor")
                if told["parameter"][0]["valueCode"] != "pending":
                    return
                await asyncio.sleep(0.02)

    async def measure(self, clients: int, seconds: float) -> dict[str, Any]:
        """Write resources while clients read, and wait until the ledger has committed all writes."""
        began, last, took = time.perf_counter(), {}, []  # type: ignore[var-annotated]
        is_over = False

        async def client(number: int) -> None:
            while time.perf_counter() - began < seconds:
                self._number += 1
                patient, asked_s = self._patients[self._number % PATIENTS], time.perf_counter()
                answer, _ = await self._post("Observation", _pulse(patient, self._number))
                took.append(time.perf_counter() - asked_s)
                last[patient] = answer.headers["Location"].partition("/fhir/")[2].partition("/_history")[0]

        reading = asyncio.create_task(self.read(SETTLED_S, lambda: is_over))
        await asyncio.gather(*map(client, range(clients)))
        written_s = time.perf_counter() - began
        for place in last.values():
            await self._anchored(place)
        anchored_s = time.perf_counter() - began
        is_over = True
        return {
            "accepted_a_second": len(took) / written_s,
            "anchored_a_second": len(took) / anchored_s,
            "accepted_ms": _latency(took),
            "read_ms": _latency(await reading),
        }

    async def read(self, seconds: float, is_over: Callable[[], bool]) -> list[float]:
        """Read individual resources from the loaded charts."""
        took: list[float] = []
        began = time.perf_counter()

        async def client(place: int) -> None:
            while time.perf_counter() - began < seconds and not is_over():
                place = (place + 7) % len(self._read)
                asked_s = time.perf_counter()
                await self._endpoint.get(self._read[place])
                took.append(time.perf_counter() - asked_s)
                await asyncio.sleep(0.01)

        await asyncio.gather(*map(client, range(READERS)))
        return took


def _latency(took_s: list[float]) -> dict[str, float]:
    ordered = sorted(took_s)
    return {"p50": 1000 * (at(ordered, 0.5) or 0.0), "p99": 1000 * (at(ordered, 0.99) or 0.0)}
