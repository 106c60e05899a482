"""An endpoint that accepts writes, with the real queue and a network in memory. Only `record` empties the queue."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from dataclasses import dataclass, replace
from functools import partial
from pathlib import Path
from typing import Any
from unittest import mock

from consilium.client.crypto.envelope import Context
from consilium.client.crypto.records import open_as_author
from consilium.client.operations.charts import access
from consilium.config.loader import load_config
from consilium.contracts.records.records import RECORDS
from consilium.database import Database, open_database
from consilium.gateway.protocols.consent import routes as consent_routes
from consilium.gateway.protocols.consent.accounting import AccountingCache
from consilium.gateway.protocols.consent.drafts import Drafts
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.protocols.writes import routes
from consilium.gateway.protocols.writes.changes import ResourceWriter
from consilium.gateway.protocols.writes.pending_writes import PendingWrites
from consilium.gateway.protocols.writes.sender_ids import SenderIds
from consilium.gateway.protocols.writes.store import WriteStore
from consilium.gateway.protocols.writes.targets import TargetFinder
from consilium.gateway.shared.charts import records
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.ingest.matching.journal import IntakeJournal
from consilium.ingest.queue import wiring
from consilium.ingest.queue.pipeline import IngestionPipeline, background_recording
from consilium.testkit.memory.network import MemoryNetwork, empty_network
from tests.unit.gateway.endpoints import FhirEndpoint, served

FHIR = {"Content-Type": "application/fhir+json"}
PATCH = {"Content-Type": "application/json-patch+json"}
MRN = "urn:oid:2.999.7.2"
RECORDED_WITHIN_S = 60.0


@dataclass
class Desk:
    endpoint: FhirEndpoint
    road: IngestionPipeline
    who: str
    care: MemoryNetwork
    writes: PendingWrites

    @property
    def patient(self) -> bytes:
        return bytes.fromhex(self.who)

    def pulse(self, beats: Any = 61, **more: Any) -> dict[str, Any]:
        return pulse(f"Patient/{self.who}", beats, **more)

    def log_in(self, client: str, scope: str = "user/*.cruds", patient: str | None = None) -> None:
        only = None if patient is None else bytes.fromhex(patient)
        self.endpoint.askers.one = FhirRequester(
            self.care.north, scopes=scopes.read(scope), patient=only, client=client
        )

    async def send(
        self, method: str, path: str, body: Any, status: int, headers: dict[str, str] | None = None
    ) -> tuple[Any, Any]:
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        answer, raw = await self.endpoint.ask(method, path, {**FHIR, **(headers or {})}, data)
        assert answer.status == status, f"{answer.status} {raw[:2_000]!r}"
        return answer.headers, json.loads(raw) if raw else None

    async def put(self, resource: dict[str, Any], status: int = 201) -> Any:
        return (await self.send("PUT", f"{resource['resourceType']}/{resource['id']}", resource, status))[1]

    async def bundle(self, kind: str, *entries: dict[str, Any], status: int = 200, **headers: str) -> Any:
        bundle = {"resourceType": "Bundle", "type": kind, "entry": list(entries)}
        return (await self.send("POST", "", bundle, status, headers))[1]

    async def search(self, path: str) -> list[dict[str, Any]]:
        entries = (await self.endpoint.get(path))["entry"]
        assert all("fullUrl" in one for one in entries)
        return [one["resource"] for one in entries if one["search"]["mode"] == "match"]

    async def chart_id(self, kind: str, own_id: str) -> str:
        return await SenderIds(self.writes).chart_id(self.endpoint.askers.one, kind, own_id)

    async def record(self) -> None:
        """Record the queue and forget the accepted versions, so that only the ledger's charts can answer."""
        store = self.writes.store
        accepted = store.expired(2**62)
        async with background_recording(self.road), asyncio.timeout(RECORDED_WITHIN_S):
            for batch in {one.batch for one in accepted}:
                assert (await self.road.settled(batch)).code == ""
        await self.care.tick()
        store.sweep(accepted, [], 0)
        self.writes.charts.close_all()


async def read_as_author(asker: FhirRequester, patient: bytes, wanted: Any) -> Any:
    """The network in memory has no log of local reads, so the author decrypts its records itself."""
    session, found = asker.session, []
    for identifier in wanted:
        record = await session.state(RECORDS, identifier)
        context = Context(session.chain_id, identifier, record.compartment, record.epoch, record.author)
        opened = open_as_author(
            await session.rpc.get_envelope(record.envelope), context, session.wallet.point_secret
        )
        found.append(access.Opened(identifier, opened.payload, opened.header, None))
    return found


def pulse(about: Any, beats: Any = 61, **more: Any) -> dict[str, Any]:
    code = {"coding": [{"system": "http://loinc.org", "code": "8867-4"}]}
    value = {"resourceType": "Observation", "status": "final", "code": code, "valueInteger": beats}
    return {**value, "subject": {"reference": about} if isinstance(about, str) else about, **more}


def person(own_id: str, number: str, family: str = "Udall", born: str = "1961-04-12") -> dict[str, Any]:
    return {
        "resourceType": "Patient",
        "id": own_id,
        "identifier": [{"type": {"text": "MRN"}, "system": MRN, "value": number}],
        "name": [{"family": family, "given": ["Nora"]}],
        "birthDate": born,
    }


def entry(method: str, url: str, resource: Any = None, full_url: str = "", **request: str) -> dict[str, Any]:
    found = {"request": {"method": method, "url": url, **request}, "resource": resource, "fullUrl": full_url}
    return {name: part for name, part in found.items() if part}


@asynccontextmanager
async def open_desk(folder: Path, charts_of: Any = None) -> AsyncIterator[Desk]:
    """`charts_of` makes the charts for the enrolled patient. By default, they are read from the ledger."""
    path = folder / "consilium.toml"
    path.write_text("")
    config = load_config(path, {})
    config.data_dir.mkdir()
    async with empty_network() as care:
        with open_database(config, care.north.wallet) as database:
            road = await wiring.open_pipeline(config, database, care.north, ())
            await care.admit_petra()
            async with desk_at(care, database, road, care.petra.identity, charts_of) as desk:
                yield desk


@asynccontextmanager
async def desk_at(
    care: MemoryNetwork, database: Database, road: IngestionPipeline, patient: bytes, charts_of: Any = None
) -> AsyncIterator[Desk]:
    """Serve the endpoint for a queue that is already open."""
    now_ms = care.node.clock.now_ms
    fingerprints_of = partial(database.query, IntakeJournal(database).recorded_by_bundle)
    charts = (
        charts_of(patient)
        if charts_of
        else OpenCharts([care.rpc], clock_ms=now_ms, fingerprints_of=fingerprints_of)
    )
    writes = PendingWrites(
        WriteStore(database), road, charts, care.north.chain_id, care.north.identity, now_ms
    )
    ids = SenderIds(writes)
    writer = ResourceWriter(ids, TargetFinder(ids, IntakeJournal(database), (), Gate()), is_shared=True)

    def all_routes(askers, _):
        create_consent, *_ = consent_routes.routes(askers, Drafts(database), writer, AccountingCache())
        return [create_consent, *routes.routes(askers, ids, writer)]

    with mock.patch.object(records, "_read_own", read_as_author):
        async with served(charts, all_routes, ids) as endpoint:
            endpoint.askers.one = replace(endpoint.askers.one, session=care.north)
            yield Desk(endpoint, road, patient.hex(), care, writes)
