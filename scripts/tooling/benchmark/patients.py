"""`scripts/bench patients`: compare an institution that has a million patients with one that has a thousand.

Both use SQLite and belong to one cluster of four nodes. Their gateways take turns, so that load on the machine affects
both. Only the measured patients are on the ledger. The others are copies of one real patient's rows in every table
and in the key store, with distinct keys that are spread evenly over each index. The copies have the size of real rows,
and cannot be decrypted.
"""

from __future__ import annotations

import argparse
import asyncio
import json
import os
import sqlite3
import statistics
import time
from collections import defaultdict
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, closing
from pathlib import Path
from typing import Any, Final

import sqlalchemy as sa

from consilium import sdk
from consilium.appkit import plugins
from consilium.client.wallet import Wallet
from consilium.database import Database, open_database
from consilium.database.keys import PATIENT_KEYS
from consilium.database.layout import DATA_FILE, FOLDER, KEYS_FILE
from consilium.database.schema import PATIENT
from consilium.gateway.protocols.writes.schema import VERSIONS
from consilium.ingest.matching.patient_index import _version_marker
from consilium.ingest.matching.tables import ACCOUNTS, TERMS
from consilium.testkit.local_cluster import LocalCluster
from scripts.tooling.benchmark import probe
from scripts.tooling.benchmark.report import option_values
from tests.cluster.endpoint import Endpoint, endpoint_of

SMALL_PATIENT_COUNT: Final = 1_000
RATIO_MAX: Final = 1.5
MEMORY_MIB_MAX: Final = 500
ANCHOR_TIMEOUT_S: Final = 120.0
POLL_S: Final = 0.02
PREFIX_BYTES: Final = 5
QUIET: Final = {"log": {"level": "warning"}}


def options(parser: argparse.ArgumentParser) -> None:
    """Add the command's options."""
    add = parser.add_argument
    add("--patients", type=int, default=1_000_000, help="patients in the large database (default 1,000,000)")
    add("--repeats", type=int, default=20, help="measured patients at each institution (default 20)")


async def run(arguments: argparse.Namespace, progress: Callable[[str], None]) -> dict[str, Any]:
    """Run the benchmark, and return its figures."""
    async with LocalCluster(4, settings=QUIET) as cluster, AsyncExitStack() as stack:
        template = _Institution(cluster, 2)
        async with AsyncExitStack() as template_stack:
            await template.start(template_stack)
            await template.enrol(0)
        small_institution, large_institution = institutions = (
            _Institution(cluster, 0),
            _Institution(cluster, 1),
        )
        for institution in (template, *institutions):
            stack.enter_context(institution.database)
        started_s = time.perf_counter()
        for institution, count in (
            (small_institution, SMALL_PATIENT_COUNT),
            (large_institution, arguments.patients),
        ):
            progress(f"generating {count:,} patients")
            await asyncio.to_thread(
                populate, institution.database, template.database, template.accounts[0], count
            )
            await institution.start(stack)
            await institution.enrol(0)  # The first request loads the FHIR definitions.
        setup_s = time.perf_counter() - started_s
        for step in (_Institution.enrol, _Institution.record, _Institution.find, _Institution.erase):
            progress(f"measuring: {step.__name__}")
            for number in range(1, arguments.repeats + 1):
                for institution in institutions if number % 2 else reversed(institutions):
                    await institution.measure(step, number)
        figures: dict[str, Any] = {"few": small_institution.figures(), "many": large_institution.figures()}
        ratios = {name: figures["many"][name] / value for name, value in figures["few"].items() if value}
        memory_mib = max(large_institution.memory_bytes) / 2**20
        database_bytes = sum(
            file.stat().st_size for file in (large_institution.database.folder / FOLDER).iterdir()
        )
    figures |= {
        "ratio": ratios,
        "gateway_mib": memory_mib,
        "database_mib": database_bytes / 2**20,
        "setup_s": setup_s,
    }
    summary = (
        f"The largest ratio is {max(ratios.values()):.2f} (target: at most {RATIO_MAX}). "
        f"The gateway used {memory_mib:.0f} MiB (target: under {MEMORY_MIB_MAX})."
    )
    return {"options": option_values(arguments), "median": figures, "summary": summary}


def populate(database: Database, template: Database, patient: bytes, count: int) -> None:
    """Fill a new SQLite database with `count` copies of the rows and the key that a patient has in `template`."""
    tables = [table for schema in plugins.schemas() for table in schema.tables if PATIENT in table.c]
    tables.remove(
        VERSIONS
    )  # Its rows expire within minutes, and the gateway could never delete their copies.
    for schema in plugins.schemas():
        for each_database in (database, template):
            each_database.prepare(schema)
    patient_ref = template.patient_ref(patient)
    for name, backend, file_tables in (
        (DATA_FILE, template.backend, tables),
        (KEYS_FILE, template.keys.backend, [PATIENT_KEYS]),
    ):
        with backend.connection() as source:
            rows_by_table = {
                table: source.execute(table.select().where(table.c[PATIENT] == patient_ref)).all()
                for table in file_tables
            }
        _copy_rows(database.folder / FOLDER / name, rows_by_table, count)
    _mark_as_indexed(database)


def _mark_as_indexed(database: Database) -> None:
    """Give the copies the search term that all indexed accounts share, or the gateway would index them forever."""
    marker = _version_marker(database)
    is_marked = sa.exists().where(TERMS.c.term == marker, TERMS.c.patient == ACCOUNTS.c.patient)
    rows = sa.select(sa.literal(marker), ACCOUNTS.c.patient).where(~is_marked)
    with database.backend.transaction(write=True) as connection:
        connection.execute(TERMS.insert().from_select(["term", "patient"], rows))


def _copy_rows(file: Path, rows_by_table: dict[sa.Table, Any], count: int) -> None:
    """Insert copies of rows in the order of their keys, which takes a fraction of the time of random order."""
    with closing(sqlite3.connect(file, isolation_level=None)) as target:
        for setting in ("synchronous = OFF", "temp_store = MEMORY", "secure_delete = OFF"):
            target.execute(f"PRAGMA {setting}")
        target.execute("CREATE TEMP TABLE prefixes (prefix BLOB)")
        step = 256**PREFIX_BYTES // count
        prefixes = (((number * step).to_bytes(PREFIX_BYTES),) for number in range(count))
        target.execute("BEGIN")
        target.executemany("INSERT INTO prefixes VALUES (?)", prefixes)
        target.execute("COMMIT")
        for table, original_rows in rows_by_table.items():
            indexed_names = {column.name for index in table.indexes for column in index.columns}
            hash_flags = [
                isinstance(column.type, sa.LargeBinary)
                and (column.primary_key or column.unique or column.name in indexed_names)
                for column in table.columns
            ]
            column_expressions = ", ".join(
                "CAST(prefix || ? AS BLOB)" if is_hash_column else "?" for is_hash_column in hash_flags
            )
            for row in original_rows:
                values = [
                    value[PREFIX_BYTES:] if is_hash_column and value else value
                    for is_hash_column, value in zip(hash_flags, row, strict=True)
                ]
                target.execute(f"INSERT INTO {table.name} SELECT {column_expressions} FROM prefixes", values)
        target.execute("PRAGMA wal_checkpoint(TRUNCATE)")
    os.sync()  # The measured commits must not wait for these writes.


class _Institution:
    """One institution with its gateway, and the times of its measured operations."""

    def __init__(self, cluster: LocalCluster, index: int) -> None:
        self._cluster, self._index = cluster, index
        self.database = open_database(cluster.nodes[index].config(), cluster.session(index).wallet)
        self.accounts: dict[int, bytes] = {}
        self.memory_bytes: list[int] = []
        self._durations_s: dict[str, list[float]] = defaultdict(list)
        self._cpu_s: dict[str, list[float]] = defaultdict(list)
        self._endpoint: Endpoint

    async def start(self, stack: AsyncExitStack) -> None:
        """Start the gateway."""
        practitioner = Wallet.create("Kim", "practitioner")
        await sdk.records.enrol(self._cluster.session(self._index), "practitioner", practitioner)
        endpoint_context = endpoint_of(self._cluster, self._index, practitioner.identity)
        self._endpoint = await stack.enter_async_context(endpoint_context)

    async def measure(
        self, step: Callable[[_Institution, int], Awaitable[None]], patient_number: int
    ) -> None:
        """Run a step for a patient, and note its duration and the gateway's CPU time and memory."""
        usage_before, started_s = probe.usage(self._endpoint.process.pid), time.perf_counter()
        await step(self, patient_number)
        self._durations_s[step.__name__].append(time.perf_counter() - started_s)
        usage_after = probe.usage(self._endpoint.process.pid)
        self._cpu_s[step.__name__].append(usage_after.cpu_s - usage_before.cpu_s)
        self.memory_bytes.append(usage_after.rss_bytes)

    def figures(self) -> dict[str, float]:
        """Return each step's median duration, and the gateway's mean CPU time for enrolling and recording."""
        durations = {
            f"{name}_ms": 1_000 * statistics.median(durations_s)
            for name, durations_s in self._durations_s.items()
        }
        return durations | {
            f"{name}_cpu_ms": 1_000 * statistics.mean(self._cpu_s[name]) for name in ("enrol", "record")
        }

    async def enrol(self, patient_number: int) -> None:
        """Send a new patient with one result, and wait until both are on the ledger."""
        urls = [f"urn:uuid:{patient_number:08d}-0000-4000-8000-00000000000{suffix}" for suffix in (1, 2)]
        entries = [
            {
                "fullUrl": url,
                "resource": resource,
                "request": {"method": "POST", "url": resource["resourceType"]},
            }
            for url, resource in zip(urls, (_patient(patient_number), _pulse(urls[0], 60)), strict=True)
        ]
        response = await self._post("", {"resourceType": "Bundle", "type": "transaction", "entry": entries})
        patient_reference, observation_reference = (
            bundle_entry["response"]["location"].partition("/_history")[0]
            for bundle_entry in response["entry"]
        )
        self.accounts[patient_number] = bytes.fromhex(patient_reference.partition("/")[2])
        await self._wait_until_anchored(observation_reference)

    async def record(self, patient_number: int) -> None:
        """Send a result for a known patient, and wait until it is on the ledger."""
        response = await self._post(
            "Observation", _pulse(f"Patient/{self.accounts[patient_number].hex()}", 61)
        )
        await self._wait_until_anchored(f"Observation/{response['id']}")

    async def find(self, patient_number: int) -> None:
        """Find a patient by record number and demographics."""
        query = {
            "resourceType": "Parameters",
            "parameter": [{"name": "resource", "resource": _patient(patient_number)}],
        }
        if self.accounts[patient_number].hex() not in json.dumps(await self._post("Patient/$match", query)):
            raise RuntimeError(f"patient {patient_number} was not found")

    async def erase(self, patient_number: int) -> None:
        """Erase a patient from every store, as the node does after the ledger's erasure."""
        if not await asyncio.to_thread(self.database.erase, self.accounts[patient_number], plugins.schemas()):
            raise RuntimeError(f"patient {patient_number} had no rows")

    async def _post(self, path: str, resource: dict[str, Any]) -> Any:
        headers = {
            "Authorization": f"Bearer {self._endpoint.token}",
            "Content-Type": "application/fhir+json",
            "Prefer": "return=representation",
        }
        address = f"{self._endpoint.url}/{path}".rstrip("/")
        async with self._endpoint.http.post(address, headers=headers, data=json.dumps(resource)) as response:
            body = await response.read()
        if response.status not in (200, 201):
            raise RuntimeError(f"{path}: {response.status} {body[:500]!r}")
        return json.loads(body)

    async def _wait_until_anchored(self, reference: str) -> None:
        async with asyncio.timeout(ANCHOR_TIMEOUT_S):
            while True:
                status = (await self._endpoint.get(f"{reference}/$anchor"))["parameter"][0]["valueCode"]
                if status != "pending":
                    break
                await asyncio.sleep(POLL_S)
        if status != "anchored":
            raise RuntimeError(f"{reference} is {status}")


def _patient(patient_number: int) -> dict[str, Any]:
    identifier = {"type": {"text": "MRN"}, "system": "urn:bench", "value": f"A-{7_000 + patient_number}"}
    name = {"family": "Example", "given": ["Ada"]}
    return {"resourceType": "Patient", "identifier": [identifier], "name": [name], "birthDate": "1980-01-02"}


def _pulse(subject: str, beats: int) -> dict[str, Any]:
    code = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}
    resource = {"resourceType": "Observation", "status": "final", "code": code}
    return resource | {"subject": {"reference": subject}, "valueInteger": beats}
