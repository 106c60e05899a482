"""A complete gateway on a loopback port and an in-memory ledger, with a patient, their portal and an application."""

import asyncio
import json
import secrets
import socket
import time
from contextlib import AsyncExitStack, asynccontextmanager
from dataclasses import dataclass
from functools import partial
from types import SimpleNamespace
from unittest import mock
from urllib.parse import parse_qsl, urlsplit

import aiohttp
from authlib.oauth2.rfc7636 import create_s256_code_challenge

from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import guests
from consilium.client.operations.records import records
from consilium.config.sections.gateway import GatewaySection, LoginSection
from consilium.config.simulated_clock import reach
from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.gateway.app import server
from consilium.gateway.protocols.applications.roles import StaffRoles
from consilium.gateway.protocols.bulk.wiring import Hospital
from consilium.gateway.protocols.patient_apps.guests import PASSCODE, approval_digest
from consilium.gateway.protocols.patient_apps.routes import PortalApps
from consilium.gateway.protocols.smart.client_registry import Clients
from consilium.gateway.protocols.smart.clients import PATIENT_APP_SCOPE, PATIENT_REQUEST, Client
from consilium.gateway.protocols.smart.signing_key import save_signing_key
from consilium.gateway.protocols.smart.wiring import open_smart_server
from consilium.testkit.memory.network import DAY_MS, EVERY_ROLE, MemoryNetwork, empty_network, later
from tests.unit.gateway.protocols.smart.hospital import RSA

PORTAL = "http://127.0.0.1/portal/"
REDIRECT = "http://127.0.0.1/app"
JSON = "application/fhir+json"
SCOPE = "launch/patient openid fhirUser offline_access patient/*.rs"
CATEGORY = "http://terminology.hl7.org/CodeSystem/observation-category"
PROBLEMS = "http://terminology.hl7.org/CodeSystem/condition-category"


def patient_app(identifier="diary", **changed):
    fields = {"scope": PATIENT_APP_SCOPE, "purposes": (PATIENT_REQUEST,), "for_patients": True, **changed}
    return Client(identifier, "Health diary", (REDIRECT,), **fields)


def record(resource_type, text, category=None, class_code=GENERAL):
    resource = {
        "resourceType": resource_type,
        "id": text,
        "code": {"text": text},
        "subject": {"reference": "Patient/p"},
    }
    if category:
        system = CATEGORY if resource_type == "Observation" else PROBLEMS
        resource["category"] = [{"coding": [{"system": system, "code": category}]}]
    return resource, class_code


CHART = (
    ({"resourceType": "Patient", "id": "p", "name": [{"family": "Petra"}]}, GENERAL),
    record("Observation", "glucose", "laboratory"),
    record("Observation", "pulse", "vital-signs"),
    record("Observation", "viral-load", "laboratory", HIV),
    record("Condition", "asthma", "problem-list-item"),
    record("Condition", "sprain", "encounter-diagnosis"),
    record("Procedure", "suture"),
)


@dataclass
class Gateway:
    """The gateway of the institution that wrote the chart. `http` is the patient's browser."""

    url: str
    care: MemoryNetwork
    clients: Clients
    http: aiohttp.ClientSession
    guest: bytes = b""
    """The guest of the latest approval."""

    @property
    def fhir(self):
        return f"{self.url}/fhir"

    @property
    def patient(self):
        return self.care.petra.identity.hex()

    async def forward(self, ms):
        self.care.node.clock.wall_ms += ms
        await reach([self.care.north], self.care.node.clock.now_ms())

    async def launch(self, scope=SCOPE, method="GET", client_id="diary"):
        """Send an authorisation request. Return the id that the portal receives, and the PKCE verifier."""
        verifier = secrets.token_urlsafe(48)
        parameters = {
            "response_type": "code",
            "client_id": client_id,
            "redirect_uri": REDIRECT,
            "scope": scope,
            "state": "state-1",
            "aud": self.fhir,
            "code_challenge": create_s256_code_challenge(verifier),
            "code_challenge_method": "S256",
        }
        sent = {"params" if method == "GET" else "data": parameters}
        url = f"{self.url}/smart/authorize"
        async with self.http.request(method, url, allow_redirects=False, **sent) as response:
            portal, _, request = response.headers["Location"].partition("#/apps/")
        assert portal == PORTAL
        return request, verifier

    async def portal(self, method, request, body=None):
        async with self.http.request(
            method, f"{self.url}/smart/apps/requests/{request}", json=body
        ) as response:
            return response.status, await response.json()

    async def approval(self, request, scope, *, classes=(GENERAL,), days=30, signer=None, endpoint=None):
        """Invite a guest and sign the approval, as the portal does."""
        care, endpoint = self.care, endpoint or self.fhir
        until_ms = later(care, days * DAY_MS)
        link = await guests.invite(
            care.patient, "Health diary", not_after_ms=until_ms, classes=classes, passcode=PASSCODE
        )
        self.guest, key = link.guest, (signer or care.petra).signing
        signed = {"endpoint": endpoint, "link": link.token, "scope": scope}
        digest = approval_digest(chain_id=care.north.chain_id, request=request, **signed)
        return {**signed, "key": key.public.hex(), "signature": key.sign(digest).hex()}

    async def returned(self, decision):
        """Follow a decision back to the application, and return the parameters that it receives."""
        async with self.http.get(decision["next"], allow_redirects=False) as response:
            assert response.status == 302, await response.text()
            location = response.headers["Location"]
        assert location.startswith(f"{REDIRECT}?")
        return dict(parse_qsl(urlsplit(location).query))

    async def code(self, chosen="offline_access patient/*.rs", scope=SCOPE, client_id="diary", **options):
        """Approve a request, and return the parameters of the token request."""
        request, verifier = await self.launch(scope, options.pop("method", "GET"), client_id)
        status, decision = await self.portal("POST", request, await self.approval(request, chosen, **options))
        assert status == 200, decision
        returned = await self.returned(decision)
        assert returned["state"] == "state-1"
        fixed = {"grant_type": "authorization_code", "redirect_uri": REDIRECT}
        return {**fixed, "code": returned["code"], "code_verifier": verifier}

    async def tokens(self, *arguments, **options):
        status, tokens = await self.oauth("token", **await self.code(*arguments, **options))
        assert status == 200, tokens
        return tokens

    async def oauth(self, name, **data):
        async with self.http.post(
            f"{self.url}/smart/{name}", data={"client_id": "diary", **data}
        ) as response:
            return response.status, await response.json()

    async def refresh(self, tokens, **more):
        return await self.oauth(
            "token", grant_type="refresh_token", refresh_token=tokens["refresh_token"], **more
        )

    async def request(self, tokens, path, method="GET", body=None, **headers):
        headers["Authorization"] = f"Bearer {tokens['access_token']}"
        async with self.http.request(method, f"{self.fhir}/{path}", headers=headers, json=body) as response:
            return response.status, await response.json()

    async def status(self, tokens, path, method="GET", body=None, **headers):
        return (await self.request(tokens, path, method, body, **headers))[0]

    async def found(self, tokens, resource_type):
        """Search the patient's resources of a type, and return their ids by the texts of their codes."""
        status, bundle = await self.request(tokens, f"{resource_type}?patient={self.patient}")
        assert status == 200, bundle
        matches = [one["resource"] for one in bundle["entry"] if one["search"]["mode"] == "match"]
        return {one["code"]["text"]: one["id"] for one in matches}


class _Listener:
    def __init__(self, bound, web_server):
        self._starting = asyncio.create_task(asyncio.get_running_loop().create_server(web_server, sock=bound))

    def open(self):
        """Do nothing, because the socket is already listening."""

    def record_request(self, protocol):
        """Do nothing, because no test has idle connections."""

    async def close(self):
        (await self._starting).close()


async def _idle(*_):
    await asyncio.Event().wait()


def _watcher_without_events(rpc, chain_id, charts):
    """Never evict a chart, so that the tests show that a cached chart does not outlive a revocation."""
    told = asyncio.Event()
    told.set()
    return SimpleNamespace(ready=told, run=_idle)


async def add_records(care, chart):
    payloads = [
        records.Payload(json.dumps(one).encode(), HeaderFields(one["resourceType"], one["id"], JSON), (code,))
        for one, code in chart
    ]
    class_map = await records.class_map_from(care.patient, care.petra)
    await records.import_records(care.north, care.petra.identity, payloads, class_map=class_map)
    await care.tick()


@asynccontextmanager
async def running_gateway(database, folder):
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        stack.enter_context(mock.patch.object(server, "RevocationWatcher", _watcher_without_events))
        stack.enter_context(mock.patch.object(server.Subscriptions, "jobs", return_value=[]))
        stack.enter_context(mock.patch.object(server.Inbox, "jobs", return_value=[]))
        stack.enter_context(mock.patch.object(server.Referrals, "jobs", return_value=[]))
        stack.enter_context(mock.patch.object(server.Letters, "jobs", return_value=[]))
        care = await enter(empty_network(EVERY_ROLE))
        care.node.clock.wall_ms = int(time.time() * 1_000)  # Clients check an ID token against the real time.
        await reach([care.north], care.node.clock.now_ms())
        await care.admit_petra()
        await add_records(care, CHART)
        clients = Clients(database)
        clients.add(patient_app())
        with database.write() as transaction:
            save_signing_key(transaction, RSA)
        bound = stack.enter_context(socket.create_server(("127.0.0.1", 0)))
        url, hospital = f"http://127.0.0.1:{bound.getsockname()[1]}", Hospital(database)
        apps = partial(PortalApps, care.north, PORTAL)
        smart = await enter(
            open_smart_server(
                LoginSection(),
                care.north,
                hospital,
                StaffRoles(database),
                fhir=f"{url}/fhir",
                host="127.0.0.1",
                patient_apps=apps,
            )
        )
        context = server.InstitutionContext(
            care.north, [care.rpc], f"{url}/fhir", mock.AsyncMock(), folder, {}
        )
        listening, stop = asyncio.Event(), asyncio.Event()
        arguments = (GatewaySection(), context, hospital, smart.askers, smart.subscriber_access, smart)
        group = await enter(asyncio.TaskGroup())
        group.create_task(server.serve(*arguments, partial(_Listener, bound), stop, listening.set))
        stack.callback(stop.set)
        await listening.wait()
        http = await enter(aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)))
        yield Gateway(url, care, clients, http)
