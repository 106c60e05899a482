"""The portal works through its own listener, which shows a patient's activity to nobody else."""

import asyncio
import json
from base64 import b64decode, b64encode

import aiohttp
import pytest

from consilium import sdk
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import access as reading
from consilium.client.operations.consent import representation
from consilium.client.operations.records.records import Payload
from consilium.client.rpc import RpcClient
from consilium.client.rpc.encrypted_calls import open_answer, seal_call
from consilium.client.rpc.portal_client import PortalClient
from consilium.client.wallet.pseudonyms import institutions_of
from consilium.contracts.kernel.classes import GENERAL, HIV
from consilium.contracts.records import records
from consilium.ledger.errors import Refused
from consilium.node.portal.access import token_digest
from tests.portal import links_page_fixtures
from tests.portal.portal_listener_fixtures import network_with_listener

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(300),
    pytest.mark.xdist_group("portal listener"),
    pytest.mark.extended,
]


@pytest.fixture(scope="module")
def network(tmp_path_factory):
    """Three nodes are the smallest network that replicates, so each reader needs shares from other nodes."""
    with network_with_listener(3, tmp_path_factory.mktemp("listener")) as running:
        yield running


@pytest.fixture
def cluster(network):
    with network[0].for_one_test() as running:
        yield running


def token_of(session):
    key, time_ms = session.wallet.signing, session.clock_ms
    signature = key.sign(token_digest(session.chain_id, key.public, time_ms))
    return f"{key.public.hex()}.{time_ms}.{signature.hex()}"


async def test_the_portal_listener_requires_a_token_but_the_rpc_port_does_not(network, cluster):
    ada, ben = cluster.patient, await cluster.new_patient()
    await cluster.wait_level()
    key, events = records.PATIENTS.key(ada.identity).hex(), {"subject": ada.identity.hex()}
    calls = {"events.list": events, "state.get": {"key": key}, "receipt.get": {"kind": "state", "key": key}}
    async with RpcClient(network[1]) as portal, aiohttp.ClientSession() as http:
        for method, params in calls.items():
            assert await cluster.clients[0].call(method, **params)
            assert await portal.call(method, **params, token=token_of(ada))
            for stranger in ({}, {"token": token_of(ben)}):
                with pytest.raises(Refused, match=r"portal\.unauthorised"):
                    await portal.call(method, **params, **stranger)
        institutions = await institutions_of(cluster.clients[0])
        assert len(institutions) == 3
        # The second call continues after the events that the first has read.
        assert [await institutions_of(portal), await institutions_of(portal)] == [institutions, institutions]
        with pytest.raises(Refused, match=r"rpc\.unknown_method"):
            await portal.call("block.get", height=1)
        for path in ("metrics", "backup", "vault"):
            async with http.get(f"{network[1]}/{path}") as response:
                assert response.status == 404
        async with http.ws_connect(f"{network[1]}/rpc") as socket:
            await socket.send_json(
                {"jsonrpc": "2.0", "id": 1, "method": "events.subscribe", "params": events}
            )
            assert (await socket.receive_json(timeout=60))["error"]["data"]["code"] == "portal.unauthorised"

        async def forwarded(node, params):
            institution = cluster.session(node)
            public = institution.wallet.encryption_public
            call = json.dumps({"jsonrpc": "2.0", "id": 1, "method": "events.list", "params": params}).encode()
            sealed, reply = seal_call(public, call)
            asked = {"institution": institution.identity.hex(), "sealed": b64encode(sealed).decode()}
            answer = await portal.call("institutions.ask", **asked)
            return json.loads(open_answer(reply, public, b64decode(answer["sealed"])))

        for node in (0, 1):
            assert (await forwarded(node, events))["error"]["data"]["code"] == "portal.unauthorised"
            assert (await forwarded(node, {**events, "token": token_of(ada)}))["result"]["events"]
        own_node_response = await forwarded(1, {"token": token_of(cluster.session(1))})
        assert own_node_response["error"]["data"]["code"] == "portal.unauthorised"


async def test_another_members_employee_sees_a_chart_only_while_the_patient_consents(network, cluster):
    ada, employer = cluster.patient, cluster.session(2)
    wallet = sdk.Wallet.create("Eve", "practitioner")
    await sdk.records.enrol(employer, "practitioner", wallet)
    payloads = [Payload(b"note", HeaderFields("Observation", "1", "text/plain"))]
    await sdk.records.import_records(cluster.session(0), ada.identity, payloads)
    await cluster.wait_level()
    client = PortalClient([network[1]], ada.chain_id, wallet.signing, lambda: ada.clock_ms)
    async with client as portal, aiohttp.ClientSession() as http, asyncio.timeout(120):
        eve = sdk.Session(portal, cluster.genesis, wallet)
        for subject in (None, ada.identity, cluster.session(0).identity):
            with pytest.raises(Refused, match=r"portal\.unauthorised"):
                await portal.events(subject=subject)

        consent_id, _ = await sdk.consent.grant(
            ada, employer.identity, ["TREAT"], not_after_ms=sdk.consent.FOREVER
        )
        await cluster.wait_level()
        async with sdk.custodians(eve) as custodians:
            chart = await sdk.charts.read_chart(eve, custodians, "TREAT", ada.identity)
        assert [record.payload for record in chart] == [b"note"]

        async with http.ws_connect(f"{network[1]}/rpc") as socket:
            kinds = ["records.compartments_opened", "disclosure.attested", "consent.granted"]
            params = {"subject": ada.identity.hex(), "kinds": kinds, "token": token_of(eve)}
            await socket.send_json(
                {"jsonrpc": "2.0", "id": 1, "method": "events.subscribe", "params": params}
            )
            await socket.receive_json()
            grant, release = [(await socket.receive_json())["params"]["event"] for _ in range(2)]
            assert (grant["kind"], release["kind"]) == ("consent.granted", "disclosure.attested")
            await sdk.consent.revoke(ada, consent_id)
            await cluster.wait_level()
            await sdk.consent.grant(
                ada, cluster.session(1).identity, ["TREAT"], not_after_ms=sdk.consent.FOREVER
            )
            while (notice := await socket.receive_json())["method"] == "events.event":
                assert notice["params"]["event"]["kind"] == "disclosure.attested"
            assert notice["params"]["code"] == "portal.unauthorised"

    async with RpcClient(network[1]) as portal:
        for kind in ("transaction", "verdict"):
            query = {"kind": kind, "transaction": release["transaction"]}
            sessions = map(cluster.session, range(3))
            custodian = next(
                session for session in sessions if session.identity.hex() == release["subjects"][1]
            )
            assert await portal.call("receipt.get", **query, token=token_of(custodian))
            with pytest.raises(Refused, match=r"portal\.unauthorised"):
                await portal.call("receipt.get", **query, token=token_of(eve))


async def test_a_representative_does_not_see_a_gateways_request_for_sensitive_records(network, cluster):
    ada, ben, clinic = cluster.patient, await cluster.new_patient(), cluster.session(1)
    until_ms = await ada.tip_ms() + 86_400_000
    await representation.appoint(
        ada, await representation.appointment(ada, ben.identity, "delegate", until_ms)
    )
    class_map = await sdk.records.class_map_from(ada, ada.wallet)
    await cluster.wait_level()
    transactions = []
    for category, is_automated in ((HIV, True), (HIV, False), (GENERAL, True)):
        compartments = [class_map.compartment(category)]
        request = await reading.request(clinic, "TREAT", compartments=compartments, automated=is_automated)
        transactions.append(request.transaction.hex())
    await cluster.wait_level()
    async with RpcClient(network[1]) as portal:
        for caller, expected in ((ada, transactions), (ben, transactions[1:])):
            query = {"subject": ada.identity.hex(), "kinds": ["access.decided"], "token": token_of(caller)}
            events = (await portal.call("events.list", **query))["events"]
            assert [row["event"]["transaction"] for row in events] == expected


async def test_a_patient_and_a_guest_use_the_portal_through_the_listener(network, cluster, visitor):
    # `test_links_page.py` checks the layout of the same screens.
    await links_page_fixtures.share_by_link(cluster, visitor, checks_layout=False)
    assert visitor.page.url.startswith(network[1])


async def test_the_portal_listener_exposes_no_console_methods_or_pages(network, cluster, visitor):
    calls = {"node.history": {}, "block.find": {"hash": "0" * 64}, "readings.list": {}}
    calls |= {"block.get": {"height": 1}, "transaction.get": {"id": "0" * 64}}
    async with RpcClient(network[1]) as portal, aiohttp.ClientSession() as http:
        for method, params in calls.items():
            for caller in ({}, {"token": token_of(cluster.patient)}, {"token": token_of(cluster.session(0))}):
                with pytest.raises(Refused, match=r"rpc\.unknown_method"):
                    await portal.call(method, **params, **caller)
        async with http.get(f"{network[1]}/apps/console/blocks") as response:
            assert response.status == 404
    async with RpcClient(cluster.clients[0].urls[0]) as client_without_token:
        with pytest.raises(Refused, match=r"rpc\.unauthorised"):
            await client_without_token.call("readings.list")
    await visitor.page.goto(f"{network[1]}/#/explorer")
    await visitor.page.locator("cs-welcome h1").wait_for()
    assert await visitor.page.locator("cs-explorer").count() == 0
