"""`scripts/bench discovery`: time an admission until the doctor sees the allergy that another hospital knows.

The holder's index has a tenth of the registrations, and then all. The benchmark stores them directly, with each key in
place of its tag, because only the size of the index matters. The admitted patients take the whole real path.
"""

from __future__ import annotations

import argparse
import asyncio
import itertools
import random
import secrets
import statistics
import time
from collections.abc import Callable, Iterator, Sequence
from datetime import date, timedelta
from functools import partial
from typing import Any, Final

import psutil

from consilium.client.discovery import queries
from consilium.database import Database, open_database
from consilium.database.exchange import registrations
from consilium.database.exchange.registrations import Registration, Source
from consilium.formats.person_matching import discovery
from consilium.formats.person_matching.discovery import Demographics
from consilium.runtime.net.ports import LOOPBACK, reserve_port
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import probe
from scripts.tooling.benchmark.report import option_values
from tests.cluster.application_gateway import Caller
from tests.cluster.ordinary_care_fixtures import strict_gateway
from tests.installed.hospitals import Patient, Staff
from tests.installed.installation import send_over_mllp

HOLDER, READER = 0, 1
QUIET: Final = {"log": {"level": "warning"}}
LATENCY_TARGET_MS: Final = 10_000
RATIO_TARGET: Final = 1.5
POLL: Final = Retry(first_s=0.2, max_s=0.2, within_s=120)
SETTLE_S: Final = 2.0
"""The pause before an admission, in which the gateways finish the previous one's work."""
ROWS_PER_TRANSACTION: Final = 250
LOOKUPS: Final = 200
_SYLLABLES: Final = [first + second for first in "bdklmnprstv" for second in "aeiou"]


def add_options(parser: argparse.ArgumentParser) -> None:
    """Add this benchmark's options."""
    add = parser.add_argument
    add("--patients", type=int, default=100_000, help="the larger number of registrations (default 100,000)")
    add("--repeats", type=int, default=10, help="admissions with each number of registrations (default 10)")


async def run(options: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the benchmark, and return its figures. Raises TimeoutError if an allergy does not arrive."""
    with reserve_port(LOOPBACK, 0) as holder_port, reserve_port(LOOPBACK, 0) as reader_port:
        async with (
            LocalCluster(2, settings=QUIET, sharing="opt-out") as cluster,
            strict_gateway(cluster, HOLDER, mllp_port=str(holder_port)) as holder,
            strict_gateway(cluster, READER, mllp_port=str(reader_port)) as reader,
        ):
            wards = [
                _Ward(Staff(gateway.index, port), await gateway.person("Dr Moss", "clinician"))
                for gateway, port in ((holder, holder_port), (reader, reader_port))
            ]
            pids = [cluster.pid(HOLDER), cluster.pid(READER)]
            pids += [gateway.endpoint.process.pid for gateway in (holder, reader)]
            with open_database(cluster.nodes[HOLDER].config(), cluster.institution(HOLDER)) as database:
                index = _Index(database, cluster.institution(HOLDER).identity)
                figures = await _measure(wards, [*filter(None, pids)], index, options, progress)
    return {"options": option_values(options), "median": figures}


class _Ward:
    """One hospital's feed and doctor."""

    def __init__(self, feed: Staff, doctor: Caller) -> None:
        self._feed, self._doctor = feed, doctor

    async def admit(self, patient: Patient, allergy: str = "") -> float:
        """Send an admission, and return the milliseconds until the chart of her record number has an allergy."""
        started_s, account = time.perf_counter(), ""
        reply = await send_over_mllp(self._feed.admission(patient, allergy), self._feed.mllp_port)
        async for _ in POLL.schedule():
            account = account or await self._account(patient)
            path = f"/fhir/AllergyIntolerance?patient={account}"
            if account and "Penicillin" in (await self._doctor.get(path)).text:
                return (time.perf_counter() - started_s) * 1e3
        raise TimeoutError(f"the allergy did not arrive. The feed's reply was {reply!r}.")

    async def _account(self, patient: Patient) -> str:
        number = f"{self._feed.system}|{patient.record_number}"
        reply = await self._doctor.get(f"/fhir/Patient/$ihe-pix?sourceIdentifier={number}")
        parameters = reply.json["parameter"] if reply.status == 200 else ()
        references = (
            part["valueReference"]["reference"] for part in parameters if part["name"] == "targetId"
        )
        return str(next(references, "")).rpartition("/")[2]


class _Index:
    """The holder's generated registrations. Methods block."""

    def __init__(self, database: Database, member: bytes) -> None:
        self._database, self._member = database, member
        self._people = _people(random.Random(1))
        self._first_people: list[Demographics] = []
        self._size = 0

    def grow_to(self, size: int) -> None:
        """Add registrations until there are so many."""
        while self._size < size:
            with self._database.write() as transaction:
                for person in itertools.islice(self._people, min(ROWS_PER_TRANSACTION, size - self._size)):
                    demographics = discovery.demographics_of(person)
                    tags = tuple(discovery.discovery_keys(demographics))
                    new = Registration(
                        secrets.token_bytes(len(self._member)),
                        {"feed": Source(demographics)},
                        tags=tags,
                        outcome="indexed",
                        is_loaded=True,
                    )
                    registrations.change(transaction, new.account, partial(lambda value, _: value, new))
                    registrations.index(transaction, new, self._locator_ids(tags))
                    if self._size < LOOKUPS:
                        self._first_people.append(
                            discovery.demographics_of({name: person[name] for name in ("name", "birthDate")})
                        )
                    self._size += 1

    def lookup_cpu_ms(self) -> float:
        """Return the mean CPU time to find and grade a name and birth date, which also counts the names' rarity."""
        started_s = time.thread_time()
        for asked in self._first_people:
            with self._database.read() as transaction:
                found = registrations.with_locators(
                    transaction, self._locator_ids(discovery.discovery_keys(asked))
                )
                candidates = {candidate.account: candidate.demographics for candidate in found}
                if (
                    discovery.decide(asked, candidates, partial(registrations.frequency, transaction))[0]
                    == "none"
                ):
                    raise SystemExit("error: the index did not find a generated patient")
        return (time.thread_time() - started_s) * 1e3 / len(self._first_people)

    def _locator_ids(self, tags: Sequence[bytes]) -> list[bytes]:
        return [queries.locator_id(self._member, tag) for tag in tags]


def _people(generator: random.Random) -> Iterator[dict[str, Any]]:
    """Generate Patients without end. Their names follow Zipf's law, so a few are very common."""

    def names(count: int) -> Callable[[], str]:
        words = ["".join(generator.choices(_SYLLABLES, k=4)).title() for _ in range(count)]
        weights = list(itertools.accumulate(1 / (rank + 5) for rank in range(count)))
        return lambda: generator.choices(words, cum_weights=weights)[0]

    given_name, family_name, street = names(2_000), names(30_000), names(3_000)
    while True:
        line, postal_code = (
            f"{generator.randint(1, 200)} {street()} Street",
            generator.randint(10_000, 10_300),
        )
        yield {
            "name": [{"given": [given_name()], "family": family_name()}],
            "birthDate": str(date(1930, 1, 2) + timedelta(generator.randrange(33_000))),
            "address": [{"line": [line], "postalCode": str(postal_code)}],
        }


def _admitted_patients() -> Iterator[Patient]:
    generator = random.Random(2)
    for number, person in enumerate(_people(generator)):
        (name,), born = person["name"], person["birthDate"].replace("-", "")
        national_number = "-".join(
            str(generator.randint(*limits)) for limits in ((100, 665), (10, 99), (1_000, 9_999))
        )
        yield Patient(name["given"][0], name["family"], born, national_number, f"B{number + 100}")


async def _measure(
    wards: Sequence[_Ward],
    pids: Sequence[int],
    index: _Index,
    options: argparse.Namespace,
    progress: Callable[[str], None],
) -> dict[str, Any]:
    patients = _admitted_patients()

    async def admit_at_both() -> tuple[float, ...]:
        """Return the latency, the CPU time of all processes, and that of the holder's node, in milliseconds."""
        patient = next(patients)
        await wards[HOLDER].admit(patient, "Penicillin")
        await asyncio.sleep(SETTLE_S)
        before_s = [probe.tree_cpu_s(pid) for pid in pids]
        latency_ms = await wards[READER].admit(patient)
        cpu_ms = [(probe.tree_cpu_s(pid) - cpu_s) * 1e3 for pid, cpu_s in zip(pids, before_s, strict=True)]
        return latency_ms, sum(cpu_ms), cpu_ms[HOLDER]

    async def measure(size: int) -> dict[str, float]:
        progress(f"storing {size} registrations")
        await asyncio.to_thread(index.grow_to, size)
        progress(f"measuring with {size} registrations")
        await admit_at_both()  # The jobs that the filling has delayed catch up.
        latencies_ms, all_ms, holder_ms = zip(
            *[await admit_at_both() for _ in range(options.repeats)], strict=True
        )
        return {
            "p50_ms": statistics.median(latencies_ms),
            "max_ms": max(latencies_ms),
            "cpu_ms": statistics.median(all_ms),
            "holder_node_cpu_ms": statistics.median(holder_ms),
            "lookup_cpu_ms": min([await asyncio.to_thread(index.lookup_cpu_ms) for _ in range(3)]),
            "load_average": psutil.getloadavg()[0],
        }

    first_ms, *_ = await admit_at_both()  # The first admission loads code and sets up the key for tags.
    few, many = await measure(max(1, options.patients // 10)), await measure(options.patients)
    return {
        "first_admission_ms": first_ms,
        "few": few,
        "many": many,
        "latency_target_ms": LATENCY_TARGET_MS,
        "ratio": {name: many[name] / few[name] for name in ("cpu_ms", "holder_node_cpu_ms", "lookup_cpu_ms")},
        "ratio_target": RATIO_TARGET,
    }
