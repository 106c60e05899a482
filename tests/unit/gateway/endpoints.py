"""The FHIR endpoint over charts that stand in memory: no network, no wallet, the same ids for the same input.

    async with served(FakeCharts([chart_of(bundle)])) as endpoint:
        person = await endpoint.get(f"Patient/{PATIENT.hex()}")

`parts` adds the routes of a part that `running` does not know yet: `parts=lambda askers, charts: search.routes(…)`.
"""

from __future__ import annotations

import hashlib
import json
from collections.abc import AsyncIterator, Callable, Iterable, Sequence
from contextlib import asynccontextmanager
from dataclasses import dataclass, field
from typing import Any, cast

import aiohttp
from aiohttp import web

from consilium.client.session import Session
from consilium.gateway.app.server import routes_of
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.rest.senders import SENDERS, SenderView
from consilium.gateway.shared.charts.assembly import ChartRecord, assemble_chart
from consilium.gateway.shared.charts.chart import Entry, OpenChart
from consilium.gateway.shared.charts.provenance import NO_INSTITUTIONS, Institutions
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.readers.input_files import read_chart
from consilium.ledger.errors import Refused

CHAIN = bytes(32)
PATIENT = bytes(range(16))
HOSPITAL, CLINIC = b"H" * 16, b"C" * 16
"""Who wrote, and who reads."""
RECORDED_MS = 1_700_000_000_000
UNTIL_MS = 4_000_000_000_000
TOKEN = "the-practitioner's"
DECISION = (b"D" * 32, 0)


def record_id(*of: object) -> bytes:
    """An id that is the same in every run."""
    return hashlib.sha256(repr(of).encode()).digest()[:16]


def written_of(bundle: bytes, author: bytes = HOSPITAL, at_ms: int = RECORDED_MS) -> list[ChartRecord]:
    """The records of a bundle, as if an institution had recorded it."""
    return [
        ChartRecord(
            record=record_id(author, at_ms, number),
            author=author,
            recorded_ms=at_ms,
            payload=entry.raw,
            type=entry.resource_type,
            full_url=entry.full_url or "",
            decision=None if author == CLINIC else DECISION,
        )
        for number, entry in enumerate(read_chart(bundle).entries)
    ]


def chart_of(*bundles: bytes | Sequence[ChartRecord], patient: bytes = PATIENT) -> OpenChart:
    """An open chart with all of them, read by CLINIC; bundles are HOSPITAL's."""
    found = [one for given in bundles for one in (written_of(given) if isinstance(given, bytes) else given)]
    arranged = assemble_chart(CHAIN, patient, CLINIC, found)
    return OpenChart(patient, arranged.entries, UNTIL_MS, arranged.older)


class FakeSession:
    """Who asks, for tests in which nobody talks to a node."""

    identity = b"P" * 16
    chain_id = CHAIN
    clock_ms = RECORDED_MS + 1_000

    async def state(self, table: object, key: bytes) -> None:
        """Return nothing, because the ledger is empty."""


class FakeAskers:
    """One token, one asker: change `one` to try another."""

    def __init__(self) -> None:
        self.one = FhirRequester(cast(Session, FakeSession()))

    async def asker(self, token: str) -> FhirRequester:
        if token != TOKEN:
            raise Refused("gateway.unauthorised", "nobody has this token")
        return self.one


class FakeCharts:
    """Implements `Charts`: these open, every other patient denies."""

    def __init__(self, charts: Iterable[OpenChart]) -> None:
        self.by_patient = {one.patient: one for one in charts}
        self.open_now: list[bytes] = []

    async def open(self, asker: FhirRequester, patient: bytes) -> OpenChart:
        if patient not in self.by_patient or asker.patient not in (None, patient):
            raise Refused("gateway.denied")
        if patient not in self.open_now:
            self.open_now.insert(0, patient)
        return self.by_patient[patient]

    async def open_many(self, asker: FhirRequester, patients: Sequence[bytes]) -> list[OpenChart]:
        return [await self.open(asker, one) for one in patients if one in self.by_patient]

    def opened(self, asker: FhirRequester) -> list[OpenChart]:
        return [self.by_patient[one] for one in self.open_now]


@dataclass
class FhirEndpoint:
    """`url` ends in `/fhir`. `charts` and `askers` may be changed by the test."""

    url: str
    charts: FakeCharts
    askers: FakeAskers
    http: aiohttp.ClientSession
    headers: dict[str, str] = field(default_factory=lambda: {"Authorization": f"Bearer {TOKEN}"})

    @property
    def chart(self) -> OpenChart:
        """The first one."""
        return next(iter(self.charts.by_patient.values()))

    async def get(self, path: str, status: int = 200, **headers: str) -> Any:
        """The JSON at a path below `/fhir`."""
        answer, raw = await self.ask("GET", path, headers=headers)
        assert answer.status == status, f"{path}: {answer.status} {raw[:2_000]!r}"
        return json.loads(raw) if raw else None

    async def ask(
        self, method: str, path: str, headers: dict[str, str] | None = None, data: Any = None
    ) -> tuple[aiohttp.ClientResponse, bytes]:
        """Any request, and the bytes of its answer. An empty header is left out."""
        given = {name: value for name, value in {**self.headers, **(headers or {})}.items() if value}
        async with self.http.request(method, f"{self.url}/{path}", headers=given, data=data) as answer:
            return answer, await answer.read()


Parts = Callable[[FakeAskers, FakeCharts], Iterable[web.RouteDef]]


@asynccontextmanager
async def served(
    charts: FakeCharts,
    parts: Parts = lambda askers, charts: (),
    senders: SenderView | None = None,
    institutions: Institutions = NO_INSTITUTIONS,
) -> AsyncIterator[FhirEndpoint]:
    """The endpoint on a port of this machine."""
    askers = FakeAskers()

    async def health() -> dict[str, Any]:
        return {"healthy": True}

    routes = [*parts(askers, charts), *routes_of(askers, charts, health, institutions=institutions)]
    app = application(routes, origins=["https://app.example"])
    if senders is not None:
        app[SENDERS] = senders
    runner = web.AppRunner(app, access_log=None)
    await runner.setup()
    try:
        site = web.TCPSite(runner, "127.0.0.1", 0)
        await site.start()
        port = runner.addresses[0][1]
        async with aiohttp.ClientSession(auto_decompress=True) as http:
            yield FhirEndpoint(f"http://127.0.0.1:{port}/fhir", charts, askers, http)
    finally:
        await runner.cleanup()


def ids(entries: Iterable[Entry]) -> list[str]:
    """Where entries are, as `Type/id`."""
    return [f"{one.type}/{one.id}" for one in entries]
