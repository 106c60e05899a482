"""A gateway's write routes ask for a retry while its database is full or locked, and accept that retry afterwards."""

import asyncio
import json
from contextlib import AsyncExitStack, contextmanager

import aiohttp
import psycopg
import pytest

from consilium import sdk
from consilium.cli.gateway.database import database_of
from consilium.client.wallet import Wallet
from consilium.config.editor import change_config
from consilium.config.layout import CONFIG_FILE
from consilium.config.simulated_clock import clock_environment
from consilium.database.backends import _ADVISORY_LOCKS
from consilium.gateway.protocols.bulk.wards.list_store import PatientListStore
from consilium.gateway.protocols.subscriptions import requests, topics
from consilium.runtime.net.ports import reserve_port
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.database_faults_fixtures import acknowledgement
from tests.cluster.endpoint import endpoint_at, gateway_command
from tests.cluster.fhir_endpoint_fixtures import HOSPITAL, Ward
from tests.cluster.several_gateways_fixtures import FHIR, SITE, Balancer, create, log_in, result
from tests.unit.cli.node.database_fixtures import diagnosed
from tests.unit.gateway.protocols.smart.hospital import BACK, Provider, serving
from tests.unit.gateway.protocols.subscriptions.desk import hook
from tests.unit.ingest.readers.hl7v2 import messages

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400), pytest.mark.extended]

WRITERS_LOCK = _ADVISORY_LOCKS[None]


@contextmanager
def full(url):
    """Make every insert and update fail with the error that PostgreSQL reports for a full disk."""
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute(f"SELECT pg_advisory_lock({WRITERS_LOCK})")
        connection.execute(
            "CREATE FUNCTION no_room() RETURNS trigger AS $$ BEGIN RAISE disk_full; END $$ LANGUAGE plpgsql"
        )
        for (table,) in connection.execute("SELECT tablename FROM pg_tables WHERE schemaname = 'public'"):
            connection.execute(
                f"CREATE TRIGGER no_room BEFORE INSERT OR UPDATE ON {table} EXECUTE FUNCTION no_room()"
            )
        connection.execute("SELECT pg_advisory_unlock_all()")
        yield
        connection.execute(
            "CREATE OR REPLACE FUNCTION no_room() RETURNS trigger AS $$ BEGIN RETURN NULL; END $$ LANGUAGE plpgsql"
        )


@contextmanager
def locked(url):
    """Hold the writers' lock."""
    with psycopg.connect(url, autocommit=True) as connection:
        connection.execute(f"SELECT pg_advisory_lock({WRITERS_LOCK})")
        yield


async def writes(balancer, ward, webhook_url, refresh_token, name):
    """Return a request for each kind of write. None depends on another."""
    replaced, patched, deleted = [await create(balancer, ward, f"{name} {number}") for number in range(3)]
    subscription = requests.to_resource(
        requests.SubscriptionSettings(topics.RECORD.url, webhook_url, "id-only"), "x", "requested", ""
    )
    member = {"entity": {"reference": f"Patient/{ward.who}"}}
    group = {"resourceType": "Group", "type": "person", "actual": True, "member": [member]}
    with await asyncio.to_thread(database_of, ward.cluster.nodes[HOSPITAL].path) as database:
        PatientListStore(database).save("Group", name, {**group, "id": name})  # A user cannot write a list.
    patient = {
        "resourceType": "Patient",
        "identifier": [{"type": {"text": "MRN"}, "system": "urn:ward", "value": name}],
    }
    patch = json.dumps([{"op": "replace", "path": "/status", "value": "amended"}])

    def bundle(kind):
        entries = [
            {
                "resource": result(ward, f"{name} {kind} {number}"),
                "request": {"method": "POST", "url": "Observation"},
            }
            for number in range(2)
        ]
        return {"json": {"resourceType": "Bundle", "type": kind, "entry": entries}}

    refresh = {"grant_type": "refresh_token", "refresh_token": refresh_token, "client_id": "app"}
    return {
        "create": ("POST", f"{FHIR}/Observation", {"json": result(ward, f"{name} created")}),
        "enrol": ("POST", f"{FHIR}/Patient", {"json": patient}),
        "update": (
            "PUT",
            f"{FHIR}/Observation/{replaced}",
            {"json": result(ward, f"{name} updated") | {"id": replaced}},
        ),
        "patch": (
            "PATCH",
            f"{FHIR}/Observation/{patched}",
            {"data": patch, "headers": {"Content-Type": "application/json-patch+json"}},
        ),
        "delete": ("DELETE", f"{FHIR}/Observation/{deleted}", {}),
        "transaction": ("POST", FHIR, bundle("transaction")),
        "batch": ("POST", FHIR, bundle("batch")),
        "export": ("GET", f"{FHIR}/Group/{name}/$export", {"headers": {"Prefer": "respond-async"}}),
        "subscribe": ("POST", f"{FHIR}/Subscription", {"json": subscription}),
        "token": ("POST", f"{SITE}/smart/token", {"data": refresh}),
    }


async def send(balancer, planned):
    """Send all requests at once, and return each one's status and `Retry-After` header."""
    answers = await asyncio.gather(
        *(balancer.once(method, url, **options) for method, url, options in planned.values())
    )
    return {
        name: (one.status, one.headers.get("Retry-After")) for name, one in zip(planned, answers, strict=True)
    }


async def test_writes_are_retryable_while_the_database_is_full_or_locked(postgresql):
    provider, url = Provider(subject="lee"), postgresql.new_database()
    async with AsyncExitStack() as stack:
        enter = stack.enter_async_context
        stack.callback(postgresql.drop_database, url)
        provider.issuer = await enter(serving(provider.routes()))
        _, webhook_url = await enter(hook())
        port, mllp_port = (stack.enter_context(reserve_port("127.0.0.1", 0)) for _ in range(2))
        settings = {
            "database.url": url,
            "gateway.url": FHIR,
            "gateway.host": "127.0.0.1",
            "gateway.port": str(port),
            "gateway.mllp_port": str(mllp_port),
            "gateway.hook_networks": "127.0.0.1/32",
            "login.issuer": provider.issuer,
            "login.client_id": "consilium",
            "login.enrols_staff": "true",
        }

        def configure(cluster):
            change_config(cluster.nodes[HOSPITAL].path / CONFIG_FILE, settings, {})

        cluster = await enter(LocalCluster(nodes=1, prepare=configure))
        ward, node = Ward(cluster, clinic=HOSPITAL), cluster.nodes[HOSPITAL]
        await ward.admit(5)
        client = ("--name", "App", "--redirect", BACK, "--scope", "openid online_access user/*.cruds")
        await gateway_command("clients", "add", "app", "--node", str(node.path), *client)
        await enter(endpoint_at(node.path, None, clock_environment(cluster.folder, node.config())))
        balancer = Balancer(
            await enter(aiohttp.ClientSession(cookie_jar=aiohttp.CookieJar(unsafe=True))), [port]
        )
        for fault in (full, locked):
            name = fault.__name__
            _, tokens = await log_in(balancer)
            planned = await writes(balancer, ward, webhook_url, tokens["refresh_token"], name)
            with fault(url):
                diagnosis, refused, answers = await asyncio.gather(
                    asyncio.to_thread(diagnosed, node.path),
                    acknowledgement(mllp_port, messages.result()),
                    send(balancer, planned),
                )
                # Consensus does not need the database.
                await sdk.records.enrol(ward.hospital, "practitioner", Wallet.create(name, "practitioner"))
            assert diagnosis == [f"database.{name}"]
            assert "MSA|AR|" in refused
            assert f"database.{name}" in refused
            assert answers == dict.fromkeys(planned, (503, "5"))

            for method, address, options in planned.values():
                assert (await balancer.ask(method, address, None, **options)).status < 300
            assert "MSA|AA|" in await acknowledgement(mllp_port, messages.result())
            found = (await balancer.ask("GET", f"{FHIR}/Observation?patient={ward.who}&_count=100")).body
            texts = [one["resource"].get("code", {}).get("text", "") for one in found["entry"]]
            expected = ["1", "batch 0", "batch 1", "created", "transaction 0", "transaction 1", "updated"]
            assert sorted(one for one in texts if one.startswith(name)) == [
                f"{name} {one}" for one in expected
            ]
