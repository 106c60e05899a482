"""A hospital and a practice in strict mode, and a patient who has given both the default consent."""

import asyncio
import json
import secrets
from contextlib import asynccontextmanager, closing
from datetime import UTC, datetime
from urllib.parse import parse_qsl, urlsplit

import aiohttp
import hl7
from authlib.oauth2.rfc7636 import create_s256_code_challenge
from hl7.mllp import open_hl7_connection

from consilium import sdk
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.cli.patient_lists import patients_in
from consilium.client.operations.network.history import records_of
from consilium.client.wallet import Wallet
from consilium.config.portal_address import addresses
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.records.records import RECORDS
from consilium.gateway.protocols.smart.clients import PORTAL, PORTAL_SCOPE
from tests.cluster.application_gateway import LOCAL_POLL, Gateway
from tests.cluster.endpoint import endpoint_of
from tests.unit.gateway.protocols.smart.hospital import Provider, serving

HOSPITAL, PRACTICE = 0, 1
SODIUM = "2951-2^Sodium^LN"


class StrictGateway(Gateway):
    """A gateway whose staff log in through the institution's identity provider."""

    provider: Provider

    async def log_in(self, subject):
        self.provider.subject = subject
        verifier, portal = secrets.token_urlsafe(48), addresses(self.cluster.nodes[self.index].config())[0]
        client = {"client_id": PORTAL, "redirect_uri": portal}
        query = client | {
            "response_type": "code",
            "scope": PORTAL_SCOPE,
            "state": "s",
            "aud": self.endpoint.url,
        }
        query |= {"code_challenge": create_s256_code_challenge(verifier), "code_challenge_method": "S256"}
        url = f"{self.url}/smart/authorize"
        async with aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True)) as browser:
            while not url.startswith(portal):
                async with browser.get(url, params=query, allow_redirects=False) as response:
                    assert response.status in (302, 303), await response.text()
                    url, query = response.headers["Location"], None
        code = dict(parse_qsl(urlsplit(url).query))["code"]
        return await self._token(grant_type="authorization_code", code=code, code_verifier=verifier, **client)


@asynccontextmanager
async def strict_gateway(cluster, index, **settings):
    provider = Provider()
    async with serving(provider.routes()) as provider.issuer:
        login = {"issuer": provider.issuer, "client_id": "consilium"}
        async with endpoint_of(cluster, index, None, login, is_strict=True, **settings) as endpoint:
            gateway = StrictGateway(cluster, index, endpoint)
            gateway.provider = provider
            yield gateway


def now(cluster):
    return datetime.fromtimestamp(cluster.session(HOSPITAL).clock_ms // 1_000, UTC)


def segment(name, fields):
    return "|".join([name, *(fields.get(number, "") for number in range(1, max(fields) + 1))])


async def send(cluster, port, message_type, *segments):
    """Send an HL7 v2 message without any label. `{now}` in a segment stands for the current time."""
    header = f"MSH|^~\\&|HIS|North|CONSILIUM|North|{{now}}||{message_type}|{secrets.token_hex(6)}|P|2.5.1"
    person = "PID|1||81221^^^&2.999.7.2&ISO^MR||Quillon^Ada||19610412|F"
    message = "\r".join((header, person, *segments)).format(now=f"{now(cluster):%Y%m%d%H%M%S%z}")
    reader, writer = await open_hl7_connection("127.0.0.1", port, encoding="utf-8")
    with closing(writer):
        writer.writemessage(hl7.parse(message))
        acknowledgement = await reader.readmessage()
    assert str(acknowledgement.segment("MSA")).startswith("MSA|AA|"), str(acknowledgement)


def sodium_report(collected, status, value):
    order = segment("OBR", {1: "1", 3: "L1", 4: SODIUM, 7: collected, 22: "{now}", 25: status})
    return order, f"OBX|1|NM|{SODIUM}||{value}|mmol/L^^UCUM|||||{status}"


async def create(gateway, ehr, resource):
    reply = await ehr.post(f"/fhir/{resource['resourceType']}", resource)
    assert reply.status == 201, reply.text
    record_id, session = bytes.fromhex(reply.json["id"]), gateway.cluster.session(gateway.index)
    assert await LOCAL_POLL.poll(lambda: session.state(RECORDS, record_id))
    await gateway.cluster.wait_level()
    return reply.json["id"]


async def search(reader, resource_type, patient):
    """Return the matches of a search that states no reason, or None if the gateway asks for one."""
    reply = await reader.get(f"/fhir/{resource_type}?patient={patient}")
    if "gateway.reason_required" in reply.text:
        return None
    assert reply.status == 200, reply.text
    resources = [entry["resource"] for entry in reply.json.get("entry", [])]
    return [resource for resource in resources if resource["resourceType"] == resource_type]


async def expect(reader, resource_type, patient, describe, expected):
    """Wait until a search gives the expected descriptions, and check that none of its matches is unconfirmed."""

    def is_expected(resources):
        return resources is not None and sorted(map(describe, resources)) == expected

    resources = await LOCAL_POLL.poll(lambda: search(reader, resource_type, patient), is_expected)
    assert is_expected(resources), resources
    assert "unconfirmed" not in json.dumps(resources)


def result_of(observation):
    return observation["status"], observation["valueQuantity"]["value"]


def status_of(resource):
    return resource["status"]


async def enrol_and_claim(cluster, port):
    """Return the account of `claimed_session`."""
    return (await claimed_session(cluster, port)).identity


async def claimed_session(cluster, port, grantees=(HOSPITAL, PRACTICE)):
    """Register Ada at the hospital, and let her claim the account and give the grantees the default consent."""
    folder = cluster.nodes[HOSPITAL].path / "patients"
    async with strict_gateway(cluster, HOSPITAL, mllp_port=str(port)):
        await send(cluster, port, "ADT^A28^ADT_A05", "PV1|1|N")
        (account,) = await LOCAL_POLL.poll(lambda: asyncio.to_thread(patients_in, folder))
        assert await LOCAL_POLL.poll(lambda: records_of(cluster.clients[HOSPITAL], account))
    await cluster.wait_level()
    managed_wallet, saved_wallets = await asyncio.to_thread(open_wallet, folder / account.hex(), None), []
    custodians = {cluster.session(index).identity: cluster.clients[index] for index in (HOSPITAL, PRACTICE)}
    await sdk.representation.take_over(
        cluster.session(HOSPITAL, managed_wallet),
        Wallet.create("Ada", "patient"),
        saved_wallets.append,
        custodians=custodians,
    )
    ada = cluster.session(HOSPITAL, saved_wallets[-1])
    for institution in (cluster.session(index).identity for index in grantees):
        await sdk.consent.grant(ada, institution, ["TREAT"], not_after_ms=ada.clock_ms + 1_825 * DAY_MS)
    return ada
