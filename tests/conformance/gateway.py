"""The complete gateway on a loopback port, with a real ingestion queue and a network in memory."""

from __future__ import annotations

import asyncio
import json
from collections.abc import AsyncIterator
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass, replace
from pathlib import Path
from types import SimpleNamespace
from typing import Any
from unittest import mock

from aiohttp import web
from aiohttp.test_utils import TestClient, TestServer

from consilium.appkit import plugins
from consilium.client.operations.network import credentials
from consilium.client.operations.records import records
from consilium.config.loader import load_config
from consilium.config.sections.gateway import GatewaySection
from consilium.database import open_database
from consilium.gateway.app import server
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.rest.senders import SENDERS
from consilium.gateway.protocols.smart.requesters import TokenAskers
from consilium.gateway.protocols.smart.subscriber_access import SubscriberAccess
from consilium.gateway.shared.charts import records as chart_records
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.queue import wiring
from consilium.ledger.errors import Refused
from consilium.testkit.memory.chain import wallet_of
from consilium.testkit.memory.network import MemoryNetwork, later
from tests.unit.gateway.protocols.smart.hospital import hospital
from tests.unit.gateway.protocols.writes.desk import Desk, read_as_author

TOKEN = "lee"


@dataclass
class Gateway:
    """`tokens` maps access tokens to requesters, and `patient` is the id of an enrolled patient."""

    app: web.Application
    http: TestClient
    care: MemoryNetwork
    routes: list[web.RouteDef]
    declared: list[Any]
    tokens: dict[str, FhirRequester]
    patient: str

    @property
    def url(self) -> str:
        return str(self.http.make_url("/fhir"))

    async def record(self) -> None:
        """Record the queued writes on the ledger."""
        writes = self.app[SENDERS].writes
        await Desk(None, writes.queue, self.patient, self.care, writes).record()

    async def send(self, method, path, body=None, status=200, **headers) -> bytes:
        """Send a request to a path below the base URL, check the status, and return the response's body."""
        headers = {name.replace("_", "-"): value for name, value in headers.items()}
        headers = {"Authorization": f"Bearer {TOKEN}", "Content-Type": "application/fhir+json", **headers}
        data = body if isinstance(body, bytes | None) else json.dumps(body).encode()
        async with self.http.request(method, f"/fhir/{path}", data=data, headers=headers) as response:
            raw = await response.read()
            assert response.status == status, f"{method} {path}: {response.status} {raw[:1_000]!r}"
            return raw

    async def get(self, path, status=200, **headers) -> Any:
        return json.loads(await self.send("GET", path, None, status, **headers))


@asynccontextmanager
async def open_gateway(folder: Path) -> AsyncIterator[Gateway]:
    """Run `server.serve`. Test doubles replace the token lookup, the event stream and the log of local reads."""
    tokens: dict[str, FhirRequester] = {}

    async def resolve(self, token):
        if token not in tokens:
            raise Refused("gateway.unauthorised")
        return tokens[token]

    async def read_own(asker, patient, wanted):
        return await read_as_author(replace(asker, session=care.north), patient, wanted)

    async def idle(self):
        await asyncio.Event().wait()

    (folder / "consilium.toml").write_text("")
    config = load_config(folder / "consilium.toml", {})
    config.data_dir.mkdir()
    apps, build = [], server.application
    listener = SimpleNamespace(
        open=lambda: None, close=mock.AsyncMock(), record_request=lambda protocol: None
    )
    listening, stop = asyncio.Event(), asyncio.Event()
    async with AsyncExitStack() as stack:
        for owner, name, value in (
            (TokenAskers, "asker", resolve),
            (SubscriberAccess, "client_of", mock.AsyncMock(return_value="ehr")),
            (server, "application", lambda *a, **k: apps.append(build(*a, **k)) or apps[0]),
            (server, "SYNC_WAIT_S", 0),
            (server.RevocationWatcher, "run", idle),
            (server.Subscriptions, "jobs", lambda self: []),
            (server.Inbox, "jobs", lambda self: []),
            (server.Referrals, "jobs", lambda self: []),
            (server.Letters, "jobs", lambda self: []),
            (chart_records, "_read_own", read_own),
        ):
            stack.enter_context(mock.patch.object(owner, name, value))
        metadata = stack.enter_context(
            mock.patch.object(server.metadata, "routes", wraps=server.metadata.routes)
        )
        database = stack.enter_context(open_database(config, wallet_of("north")))
        north = await stack.enter_async_context(hospital(database))
        care, smart, lee = north.care, north.smart, wallet_of("lee")
        await care.admit_petra()
        await records.enrol(care.north, "practitioner", lee)
        await credentials.issue(care.west, lee.identity, "licence", later(care), holder=lee)
        await care.tick()
        tokens[TOKEN] = FhirRequester(care.session(lee), client="ehr")
        queue = await wiring.open_pipeline(config, database, care.north, ())
        context = server.InstitutionContext(
            care.north, [care.rpc], "", queue, folder, plugins.staff_actions()
        )
        arguments = (
            GatewaySection(),
            context,
            Hospital(database),
            smart.askers,
            smart.subscriber_access,
            smart,
        )
        group = await stack.enter_async_context(asyncio.TaskGroup())
        group.create_task(server.serve(*arguments, lambda _: listener, stop, listening.set))
        stack.callback(stop.set)
        await listening.wait()
        http = await stack.enter_async_context(TestClient(TestServer(apps[0])))
        declared, routes, *_ = metadata.call_args.args
        yield Gateway(apps[0], http, care, routes, declared, tokens, care.petra.identity.hex())


def flag(patient, **more):
    subject = {"reference": f"Patient/{patient}"}
    return {
        "resourceType": "Flag",
        "status": "active",
        "code": {"text": "Fall risk"},
        "subject": subject,
        **more,
    }
