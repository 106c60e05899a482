"""The drill: an institution that uses everything loses its folder and database, and one command restores it."""

import asyncio
import json
import os
import shlex
import shutil
from contextlib import AsyncExitStack
from string import Template

import pytest
from joserfc.jwk import ECKey

from consilium import sdk
from consilium.appkit import plugins
from consilium.client.wallet import Wallet
from consilium.config.institution_wallet import open_wallet
from consilium.config.layout import node_config
from consilium.database import open_database
from tests.cluster.backup_fixtures import consilium
from tests.cluster.deployed_network_fixtures import NAMES, PULSE, chart, permit
from tests.cluster.endpoint import endpoint_at
from tests.cluster.fhir_writing_fixtures import anchored, send
from tests.cluster.founded_network import command, founded, run, session_at, wait_healthy
from tests.cluster.subscriptions_fixtures import subscribed
from tests.cluster.walkthroughs import Walker
from tests.unit.gateway.protocols.subscriptions.desk import hook

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(1_200), pytest.mark.extended]

QUERIES = {
    "accounts": ("balance", "holds", "statement --currency USD", "currencies"),
    "claims": ("list --all", "show 4711", "show 4711-2", "remittance"),
    "datasets": ("offers", "orders"),
    "devices": ("list", "readings --patient $ADA", "gateways", "plans", "looks"),
    "gateway": ("staff list",),
    "messages": ("teams",),
    "prescription": ("list",),
    "questions": ("tables", "inquiries", "show $ASKED"),
    "recovery": ("list --patient $ADA",),
    "rewards": ("list", "show 'Kept appointments'"),
    "supply": ("stock", "incoming", "recalls"),
    "trials": ("people $TRIAL", "volunteers $TRIAL", "show $TRIAL", "counts $CALL"),
    "vaccination": ("keys",),
    "visit": ("list",),
}
CLOCK_FIELDS = {"seen_ms", "today", "missing_today"}
"""The fields that change with the time of the query."""


@pytest.fixture
def network(database_url, tmp_path_factory):
    def choose_database(folders):
        run(
            "node",
            "set",
            folders["west"],
            f"database.url={database_url}",
            "gateway.hook_networks=127.0.0.0/8",
        )

    with founded(tmp_path_factory, NAMES, NAMES[-2:], choose_database) as founded_network:
        yield founded_network


def stable(value):
    if isinstance(value, dict):
        return {key: stable(one) for key, one in value.items() if key not in CLOCK_FIELDS}
    return [stable(one) for one in value] if isinstance(value, list) else value


async def command_answers(variables):
    lines = [
        Template(f"{group} {query}").substitute(variables.get(group, {}))
        for group, queries in QUERIES.items()
        for query in queries
    ]
    return {line: stable(await command(*shlex.split(line))) for line in lines}


async def fhir_answers(endpoint, patient, subscription):
    searches = (
        f"Patient?_id={patient}",
        f"Observation?patient={patient}",
        f"Condition?patient={patient}",
    )
    found = {path: [one["resource"] for one in (await endpoint.get(path))["entry"]] for path in searches}
    return found | {"subscription": await endpoint.get(f"Subscription/{subscription}")}


def stored_rows(folder):
    """Return the rows of the applications' tables that the journal covers."""
    config = node_config(folder)
    with open_database(config, open_wallet(config)) as database, database.read() as transaction:
        return {
            schema.name: {
                table.name: [tuple(row) for page in transaction.pages(table) for row in page]
                for table in schema.tables
                if table.info["journaled"]
            }
            for schema in plugins.schemas()
            if schema.name
            in {*plugins.names(), "mailbox"} - {"messages"}  # The application messages owns the mailbox.
        }


async def record_pulse(endpoint, taker, patient, value):
    """Write a result, and return the number of the event that announces it."""
    result = {"resourceType": "Observation", "status": "final", "code": PULSE, "valueInteger": value}
    made = await send(
        endpoint, "POST", "Observation", result | {"subject": {"reference": f"Patient/{patient}"}}, 201
    )
    await anchored(endpoint, f"Observation/{made['id']}")
    return (await taker.next())["events"][0][0]


@pytest.mark.parametrize(
    "database_url",
    [pytest.param("postgresql", id="postgresql-then-sqlite"), pytest.param("sqlite", marks=pytest.mark.soak)],
    indirect=True,
)
async def test_a_lost_institution_is_restored_with_one_command(
    network, database_url, tmp_path, monkeypatch, request
):
    """Using every application is the expensive part, so one institution is lost once on each database engine."""
    west, backups, recovery_key = network.folders["west"], tmp_path / "backups", tmp_path / "recovery.key"
    monkeypatch.setenv("CONSILIUM_NODE", str(west))
    monkeypatch.setenv("CONSILIUM_NAMES", str(tmp_path / "names"))
    monkeypatch.setenv("CONSILIUM_PASSPHRASE", "a sentence of several words")
    environment = {key: value for key, value in os.environ.items() if key != "CONSILIUM_PASSPHRASE"}
    environment["CONSILIUM_GATEWAY_PORT"] = "0"
    doctor = Wallet.create("Kim", "practitioner")
    keys = tmp_path / "client.jwks"
    public_key = ECKey.generate_key("P-384", {"kid": "1", "alg": "ES384"}).as_dict(private=False)
    keys.write_text(json.dumps({"keys": [public_key]}))

    async def add_client(name):
        access = ("--keys", keys, "--answers", doctor.identity.hex(), "--scope", "system/*.rs")
        await command("gateway", "clients", "add", name, "--name", name, *access)

    async def lose_and_restore(taker, address, first):
        """Add a patient and a backup before the loss, and another of each after them. `first` numbers the former."""
        await add_client(f"stolen-{first}")
        async with endpoint_at(west, doctor.identity, environment) as endpoint:
            written = await send(endpoint, "POST", "", chart(first), 200)
            places = [one["response"]["location"].split("/_history")[0] for one in written["entry"]]
            for place in places[1:]:
                await anchored(endpoint, place)
            patient = places[0].split("/")[1]
            await permit(west, patient, "west")
            subscription = await subscribed(endpoint, address)
            await taker.next("handshake")
            last_event = await record_pulse(endpoint, taker, patient, 80)
            resources = await fhir_answers(endpoint, patient, subscription)

            await command("vaccination", "rotate-key", "--node", west)
            # The node and the endpoint keep running during the backup.
            answers = await command_answers(walker.variables)
            if first == 1:
                await command("backup", "init", west, "--to", backups, "--recovery-key", recovery_key)
            assert (await command("backup", "create", west, "--verify"))["intact"] == [*range(1, first + 1)]

            # Only the journal knows of these changes.
            written = await send(endpoint, "POST", "", chart(first + 1), 200)
            newcomer = written["entry"][0]["response"]["location"].split("/")[1]
            lost = written["entry"][1]["response"]["location"].split("/")[1]
            await anchored(endpoint, f"Observation/{lost}")
            durable = ("records", "status", lost, "--node", west, "--wait", "120")
            await command(*durable)
        await asyncio.to_thread(network.kill, "west")
        # With the node down, the command ships the change.
        await command("gateway", "clients", "remove", f"stolen-{first}")
        clients = await command("gateway", "clients", "list")
        rows = await asyncio.to_thread(stored_rows, west)
        assert [store for store, tables in rows.items() if tables and not any(tables.values())] == []

        is_postgresql = bool(node_config(west).database.url)
        shutil.rmtree(west)
        if is_postgresql:
            server = request.getfixturevalue("postgresql")
            server.drop_database(database_url)
            server.execute(f"CREATE DATABASE {database_url.rsplit('/', 1)[1]}")

        report = await command("backup", "restore", west, "--from", backups, "--recovery-key", recovery_key)

        assert (report["journal"]["gaps"], report["missing_envelopes"], report["skipped"]) == ([], [], [])
        assert await asyncio.to_thread(stored_rows, west) == rows
        await asyncio.to_thread(network.start, "west")
        await wait_healthy(west)
        assert await command_answers(walker.variables) == answers
        assert await command("gateway", "clients", "list") == clients
        assert "kept" in json.dumps(clients)
        assert "stolen" not in json.dumps(clients)
        async with endpoint_at(west, doctor.identity, environment) as endpoint:
            assert await fhir_answers(endpoint, patient, subscription) == resources
            assert await record_pulse(endpoint, taker, patient, 90) > last_event
            # The other custodians supply the envelope and the key share that the backup lacks.
            await command(*durable)
            _, listed = await consilium("backup", "missing", str(west))
            assert lost not in {one["record"] for one in listed["missing"]}
            again = await send(endpoint, "POST", "", chart(first + 1), 200)
            assert again["entry"][0]["response"]["location"].split("/")[1] == newcomer
        await command("database", "check", west)
        assert (await command("backup", "create", west, "--verify"))["intact"] == [*range(1, first + 2)]

    async with AsyncExitStack() as stack:
        sessions = [
            await stack.enter_async_context(session_at(folder)) for folder in network.folders.values()
        ]
        walker = Walker(network.folders, sessions, tmp_path)
        assert await walker.use_every_application() == {*plugins.names()}
        await sdk.records.enrol(sessions[0], "practitioner", doctor)
    await add_client("kept")

    async with hook() as first_hook, hook() as second_hook:
        await lose_and_restore(*first_hook, first=1)
        if database_url:
            await asyncio.to_thread(network.kill, "west")
            await command("database", "copy", west, "--to", "sqlite")
            await asyncio.to_thread(network.start, "west")
            await wait_healthy(west)
            await lose_and_restore(*second_hook, first=3)
