"""Fixtures and sample data that `test_exporting.py` shares with other test modules."""

from __future__ import annotations

import asyncio
import json
from types import SimpleNamespace

import pytest

from consilium.contracts.access import access
from consilium.contracts.access.consent import CONSENTS
from consilium.gateway.protocols.bulk.export.jobs import Exports
from consilium.gateway.protocols.bulk.routes import bulk_export, patient_lists
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from tests.unit.gateway.protocols.bulk.some_charts import (
    ADA,
    BEN,
    CAI,
    WEST,
    FakeAskers,
    FakeSession,
    an_entry,
)

EXPORT = "/fhir/Group/ward-3/$export"
ASYNC = {"Prefer": "respond-async"}
NOW_MS = 1_750_000_000_000
CONSENT_ENDS_MS = NOW_MS + 5_000
GRANTED_MS = NOW_MS - 60_000
DECISION = (b"T" * 32, 0)
CONSENT = b"C" * 16


def a_result(number: int, **more) -> dict:
    return {
        "resourceType": "Observation",
        "id": f"o{number}",
        "status": "final",
        "code": {"coding": [{"system": "http://loinc.org", "code": "2951-2"}], "text": "Sodium"},
        "effectiveDateTime": "2024-05-01",
        "valueQuantity": {"value": 140.5, "unit": "mmol/L"},
        **more,
    }


OTHERS = an_entry(a_result(2), author=WEST, decision=DECISION)


class Ledger(FakeSession):
    """A session that knows a decision on West's record, and the consent behind it."""

    def __init__(self, basis: str = "consent") -> None:
        self.basis = basis

    async def state(self, slot, *parts):
        if slot is access.DECISIONS:
            assert parts == (DECISION[0], b"\0\0")
            verdict = SimpleNamespace(allow=True, basis=self.basis, ground=CONSENT, records=[OTHERS.record])
            return SimpleNamespace(verdicts=[verdict])
        assert (slot, parts) == (CONSENTS, (CONSENT,))
        return SimpleNamespace(granted_ms=GRANTED_MS, not_after=CONSENT_ENDS_MS)


class Clock:
    now_ms = NOW_MS

    def __call__(self) -> int:
        return self.now_ms


@pytest.fixture
async def exports_of(serve, database):
    """Serves a ward with three patients, and its exports."""
    made = SimpleNamespace(clock=Clock(), database=database)

    started = []

    async def start(charts, *, basis="consent", **more):
        askers = FakeAskers(**more)
        askers.one = type(askers.one)(Ledger(basis), **more)
        lists = PatientListStore(database)
        members = [{"entity": {"reference": f"Patient/{one.hex()}"}} for one in (ADA, BEN, CAI)]
        lists.save("Group", "ward-3", {"resourceType": "Group", "member": members})

        def routes(parts):
            made.exports = Exports(database, charts, made.clock)
            started.append(made.exports)
            return [*bulk_export.routes(parts, lists, made.exports), *patient_lists.routes(parts, lists)]

        made.askers = askers
        made.client = await serve(charts, routes, askers=askers)
        return made

    yield start
    for one in started:
        await one.close()


async def exported(made, **asked) -> tuple[str, dict]:
    async with made.client.get(EXPORT, params=asked, headers=ASYNC) as answer:
        assert answer.status == 202, await answer.text()
        address = answer.headers["Content-Location"].removeprefix("https://north.example")
    return address, await finished(made, address)


async def finished(made, address: str) -> dict:
    while True:
        async with made.client.get(address) as answer:
            if answer.status == 200:
                return await answer.json()
            assert (answer.status, "Retry-After" in answer.headers) == (202, True), await answer.text()
        await asyncio.gather(*made.exports._runs.values())


async def fetched(made, manifest: dict, name: str) -> list[dict]:
    (url,) = [one["url"] for one in manifest["output"] if one["url"].endswith(f"/{name}")]
    async with made.client.get(url.removeprefix("https://north.example")) as answer:
        assert answer.status == 200
        assert answer.content_type == "application/fhir+ndjson"
        return [json.loads(line) for line in (await answer.text()).splitlines()]


def names(manifest: dict) -> dict[str, int]:
    return {one["url"].rpartition("/")[2]: one["count"] for one in manifest["output"]}
