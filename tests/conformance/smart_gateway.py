"""A complete gateway on a loopback port, with real SMART logins and one patient's chart on a ledger in memory."""

import asyncio
import base64
import json
from contextlib import asynccontextmanager
from dataclasses import replace
from unittest import mock

from consilium.appkit import plugins
from consilium.client.operations.records import records
from consilium.client.operations.records.records import HeaderFields, Payload
from consilium.config.sections.gateway import GatewaySection
from consilium.gateway.app import server
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.shared.charts import records as chart_records
from tests.unit.gateway.protocols.smart.hospital import hospital
from tests.unit.gateway.protocols.writes.desk import read_as_author

CATEGORIES = "http://terminology.hl7.org/CodeSystem/observation-category"
LABORATORY = f"Observation.rs?category={CATEGORIES}|laboratory"
SECRET = 'p+ss/w:rd %41&="\\ 0123456789'
SUBJECT = {"subject": {"reference": "Patient/1"}}


def observation(name, category, code):
    return {
        "resourceType": "Observation",
        "id": name,
        "status": "final",
        "category": [{"coding": [{"system": CATEGORIES, "code": category}]}],
        "code": {"coding": [{"system": "http://loinc.org", "code": code}], "text": name},
        "encounter": {"reference": "Encounter/visit"},
        "effectiveDateTime": "2020-01-01",
        **SUBJECT,
    }


CHART = [
    {"resourceType": "Patient", "id": "1", "name": [{"family": "Example"}]},
    {"resourceType": "Encounter", "id": "visit", "status": "finished", "class": {"code": "AMB"}, **SUBJECT},
    {"resourceType": "Condition", "id": "asthma", "code": {"text": "asthma"}, **SUBJECT},
    observation("glucose", "laboratory", "2345-7"),
    observation("pulse", "vital-signs", "8867-4"),
]


class Listener:
    """Serves the gateway on a socket that is already listening."""

    def __init__(self, protocols, bound):
        self._serving = asyncio.ensure_future(asyncio.get_running_loop().create_server(protocols, sock=bound))

    def open(self):
        pass

    def record_request(self, protocol):
        pass

    async def close(self):
        (await self._serving).close()


@asynccontextmanager
async def smart_gateway(database, folder, **settings):
    """Yield a `Hospital` whose patient has CHART and the record number 12."""

    async def idle(self):
        await asyncio.Event().wait()

    async def watch(self):
        self._charts.is_receiving_events = True
        await idle(self)

    async with hospital(database, serves=False, **settings) as north, asyncio.TaskGroup() as group:
        care, smart = north.care, north.smart
        await care.admit_petra()
        payloads = [
            Payload(
                json.dumps(one).encode(),
                HeaderFields(one["resourceType"], one["id"], "application/fhir+json"),
            )
            for one in CHART
        ]
        await records.import_records(care.north, care.petra.identity, payloads)
        await care.tick()

        async def read_own(asker, patient, wanted):
            return await read_as_author(replace(asker, session=care.north), patient, wanted)

        queue = mock.AsyncMock(**{"find.return_value": None})
        context = server.InstitutionContext(
            care.north, [care.rpc], north.fhir, queue, folder, plugins.staff_actions()
        )
        arguments = (
            GatewaySection(),
            context,
            Hospital(database),
            smart.askers,
            smart.subscriber_access,
            smart,
        )
        listening, stop = asyncio.Event(), asyncio.Event()
        # The network in memory has no event stream and no log of local reads.
        with (
            mock.patch.object(server, "SYNC_WAIT_S", 0),
            mock.patch.object(server.RevocationWatcher, "run", watch),
            mock.patch.object(server.Subscriptions, "jobs", return_value=[]),
            mock.patch.object(server.Inbox, "jobs", return_value=[]),
            mock.patch.object(server.Referrals, "jobs", return_value=[]),
            mock.patch.object(server.Letters, "jobs", return_value=[]),
            mock.patch.object(chart_records, "_read_own", read_own),
        ):
            group.create_task(
                server.serve(
                    *arguments, lambda protocols: Listener(protocols, north.bound), stop, listening.set
                )
            )
            await listening.wait()
            try:
                yield north
            finally:
                stop.set()


def basic(client, secret):
    return "Basic " + base64.b64encode(f"{client}:{secret}".encode()).decode()


async def fhir(north, tokens, path, status=200):
    """Return the JSON at a path below the FHIR base."""
    headers = {"Authorization": f"Bearer {tokens['access_token']}", "Accept": "application/fhir+json"}
    async with north.http.get(f"{north.fhir}/{path}", headers=headers) as response:
        assert response.status == status, await response.text()
        return await response.json(content_type=None)


def resources(bundle, kind):
    return [one["resource"] for one in bundle.get("entry", ()) if one["resource"]["resourceType"] == kind]
