"""The canary sweep: no personal value is readable at rest, and no institution's keys recover one after an erasure."""

import asyncio
import base64
import gzip
import zlib
from contextlib import chdir, suppress
from dataclasses import replace

import pytest

from consilium import sdk
from consilium.appkit import plugins
from consilium.applications.claims.database.tables import ClaimsTables
from consilium.cli.demo.canaries import CANARY_PREFIX, forms_of
from consilium.client.crypto.envelope import Context
from consilium.client.operations.charts import patient_data
from consilium.client.operations.records.erasure_certificate import verify_certificate
from consilium.config import institution_wallet
from consilium.config.layout import node_config
from consilium.contracts.erasure.retention_rules import rule_id
from consilium.contracts.records.records import RECORDS
from consilium.database import open_database
from consilium.node.backup.repository import JOURNAL, PACKS
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.canary_hosting import hosting as hosting
from tests.cluster.canary_scenarios import CLINIC, PAYER, SCENARIOS, WAYS_IN, Journey, demo_of
from tests.cluster.canary_search import (
    BUCKET,
    ENCRYPTED_RECORD,
    FORM_BYTES_MAX,
    TABLES,
    Canaries,
    Institution,
    Recovery,
    readable,
)
from tests.cluster.erasure_fixtures import until
from tests.cluster.founded_network import command
from tests.cluster.own_records_fixtures import PASSPHRASE
from tests.support.servers.notification_servers import notification_servers

pytestmark = pytest.mark.extended

DISCLOSURES = {
    ("claims", "HPAYMT"),
    ("claims", "PATRQT"),
    ("datasets", "HRESCH"),
    ("devices", "TREAT"),
    ("questions", "HRESCH"),
    ("trials", "CLINTRCH"),
}
EXPORTED = (
    "booking name",
    "correction request",
    "email address",
    "attachment name",
    "message subject",
    "message text",
    "refill medication",
    "name on a slip",
    "participant",
    "payment note",
    "push endpoint",
    "trial entry",
    "vaccine lot",
    "volunteer contact",
)
TRIAL_RECORDS = {"participant", "trial entry"}
"""What the site's retention rule keeps for 25 years."""


@pytest.mark.parametrize(
    "encode",
    [
        str.encode,
        lambda text: text.encode("utf-16"),
        lambda text: text.encode().hex().encode(),
        lambda text: base64.b64encode(b"x" + text.encode()),
        lambda text: b"header" + zlib.compress(text.encode() * 9),
    ],
    ids=["utf-8", "utf-16", "hex", "base64", "zlib"],
)
def test_the_search_finds_a_planted_canary(tmp_path, encode):
    canaries, file = Canaries(), tmp_path / "node.log"
    canaries.word("absent")
    file.write_bytes(encode(f"name={canaries.word('planted')}, and more"))
    institution = Institution("west", tmp_path, tmp_path / "backups", tmp_path / "key")
    assert readable([institution], canaries) == {"planted": {file}}


@pytest.mark.parametrize("padding", [b"", bytes(1_000)], ids=["alone", "padded"])
def test_the_canary_search_finds_every_encoding_of_a_maximum_length_canary(padding):
    canaries, name = Canaries(), "x" * (FORM_BYTES_MAX // 2 - len(CANARY_PREFIX) - 2)
    canaries.word("absent")
    for form in forms_of(canaries.word(name)).values():
        assert canaries.found_in(padding + form + padding) == {name}


def storing_applications():
    """Return the applications that have a store, an erasure hook, or personal data that no erasure finds."""
    manifests = {name: plugin.manifest for name, plugin in plugins.installed().items()}
    return {
        name
        for name, manifest in manifests.items()
        if manifest.stores or manifest.privacy or manifest.unlinked
    }


def test_every_application_that_stores_personal_data_has_a_scenario():
    assert storing_applications()
    assert storing_applications() <= SCENARIOS.keys() <= plugins.installed().keys()


def applications_with_canaries(paths_by_canary):
    """Return the applications in whose own tables the search has found a canary."""
    tables = {path.name for paths in paths_by_canary.values() for path in paths if path.parent.name == TABLES}
    return {
        name
        for name in plugins.names()
        if any(table.name in tables for schema in plugins.schemas_of(name) for table in schema.tables)
    }


def idle_hooks(institution, patient):
    """Return the applications whose erasure hook finds nothing of the patient. The deletions are rolled back."""
    idle = set()
    with database_of(institution) as database:
        for name, hooks in plugins.privacy_hooks().items():
            if hooks.erase is None:
                continue
            tables = [table for schema in plugins.schemas_of(name) for table in schema.tables]
            with suppress(RollBack), database.write() as transaction:
                rows_before = [transaction.execute(table.select()).all() for table in tables]
                hooks.erase(transaction, patient)
                if rows_before == [transaction.execute(table.select()).all() for table in tables]:
                    idle.add(name)
                raise RollBack
    return idle


class RollBack(Exception):
    """Ends a transaction without a commit."""


async def contexts_of(session, patient):
    """Return what the ledger says about a patient's records before an erasure blanks it."""
    contexts = {}
    for line in await sdk.history.records_of(session.rpc, patient):
        known = await session.state(RECORDS, line.record)
        contexts[known.envelope] = Context(
            session.chain_id, line.record, known.compartment, known.epoch, known.author
        )
    return contexts


async def erase(patient):
    """Erase the patient, wait for all attestations, and return the verified certificate."""
    ordered, _ = await sdk.erasure.request(patient, "consent-withdrawn")
    async with asyncio.timeout(120):
        while not (await sdk.erasure.status(patient, ordered.erasure)).complete:  # noqa: ASYNC110
            await asyncio.sleep(0.2)
    return verify_certificate(await sdk.erasure.certificate(patient, ordered.erasure), patient.genesis)


def database_of(institution):
    config = node_config(institution.folder)
    return open_database(config, institution_wallet.open_wallet(config))


def has_key(database, patient, store=None):
    """Return whether the patient's own key exists, or the key of their retainable rows in a store."""
    owner = database.patient_ref(patient)
    return (
        database.keys.of_patient(owner if store is None else database.keys.owner_in(store, owner)) is not None
    )


def plant(institution, canaries):
    """Leak one canary into a compressed log, and another into a row that the institution's own key encrypts."""
    (institution.folder / "old.log.gz").write_bytes(
        gzip.compress(base64.b64encode(canaries.word("planted in a log").encode()))
    )
    with database_of(institution) as database, database.write() as transaction:
        ClaimsTables(transaction).set("planted", canaries.word("planted in a row").encode("utf-16-le"))
    return {"planted in a log", "planted in a row"}


@pytest.mark.cluster
@pytest.mark.timeout(900)
async def test_no_canary_is_readable_at_rest_or_recoverable_after_the_erasure(
    hosting, tmp_path, monkeypatch, capfd
):
    """The clinic uses PostgreSQL and S3, and the other institutions use SQLite and folders."""
    monkeypatch.chdir(tmp_path)
    async with (
        notification_servers() as servers,
        LocalCluster(
            nodes=4, settings={"notifications": servers.settings}, prepare=hosting.prepare
        ) as cluster,
    ):
        canaries = Canaries()
        journey = Journey(cluster, tmp_path, canaries)
        monkeypatch.setenv("CONSILIUM_NODE", str(journey.folders[CLINIC]))
        monkeypatch.setenv("CONSILIUM_NAMES", str(tmp_path / "names"))
        institutions = {
            name: Institution(name, folder, tmp_path / f"{name}.backups", tmp_path / f"{name}.key")
            for name, folder in journey.folders.items()
        }
        clinic = institutions[CLINIC] = replace(
            institutions[CLINIC], url=hosting.url, buckets=hosting.buckets
        )
        everyone = [*institutions.values()]
        for institution in everyone:
            target = hosting.backup_target if institution is clinic else institution.backups
            await command(
                "backup",
                "init",
                institution.folder,
                "--to",
                target,
                "--recovery-key",
                institution.recovery_key,
            )
        payers_journal = institutions[PAYER].backups / JOURNAL
        await command("backup", "create", institutions[PAYER].folder)  # This starts the payer's journal.

        for way_in in WAYS_IN:
            await way_in(journey)
        monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
        scenarios = {name: SCENARIOS.get(name, demo_of(name))(journey) for name in plugins.names()}

        async def advance_scenarios():
            """Run the next part of each scenario, and return the applications that have planted a canary in it."""
            planting = set()
            for name, scenario in scenarios.items():
                earlier_canaries = canaries.names()
                (tmp_path / name).mkdir(exist_ok=True)
                with chdir(tmp_path / name):
                    await anext(scenario, None)
                if canaries.names() != earlier_canaries:
                    planting.add(name)
            return planting

        assert storing_applications() - await advance_scenarios() == set()
        patient, payer = cluster.session(0, journey.patient), journey.sessions[PAYER]
        await cluster.wait_level()
        disclosed = (await patient_data.disclosures_of(patient)).items.values()
        logged = {
            (one.disclosure.application, one.disclosure.purpose)
            for some in disclosed
            for one in some
            if one.logged_ms
        }
        assert logged >= DISCLOSURES
        exported_items = (await patient_data.data_of(patient)).items
        exporting = {item.application for items in exported_items.values() for item in items}
        assert plugins.privacy_hooks().keys() - exporting == set()
        assert await asyncio.to_thread(idle_hooks, clinic, patient.identity) == set()
        exported = repr(exported_items)
        assert [name for name in EXPORTED if canaries.word(name) not in exported] == []
        recovery = Recovery(everyone, canaries, await contexts_of(patient, patient.identity))

        async def recoverable():
            await cluster.wait_level()
            for one in everyone:
                await command("backup", "create", one.folder)
            return await asyncio.to_thread(recovery.recoverable)

        # A backup prunes the journal, so the search reads the journal first.
        async def has_shipped_journal():
            return (await command("backup", "status", institutions[PAYER].folder))["changes_waiting"] == 0

        await until(has_shipped_journal)
        at_payer = Recovery([institutions[PAYER]], canaries, {})
        assert "claim diagnosis" in await asyncio.to_thread(at_payer.recoverable, payers_journal)

        # The keys recover every stored canary, which shows that the search reaches each store.
        stored = await recoverable()
        assert stored.keys() == canaries.names() - journey.unstored
        assert plugins.privacy_hooks().keys() - applications_with_canaries(stored) == set()
        places = [clinic.folder / TABLES, clinic.folder / BUCKET, clinic.backups / PACKS]
        paths = set().union(*stored.values())
        assert [place for place in places if not any(path.is_relative_to(place) for path in paths)] == []
        assert (await asyncio.to_thread(readable, everyone, canaries)).keys() <= {ENCRYPTED_RECORD}

        # A payer must retain its claims, and a site its trial records. The certificate names both rules.
        await journey.at(PAYER, "erasure", "retain", "claims", "--for", "2h")
        await cluster.wait_level()
        certified = await erase(patient)
        assert [(one.holder, one.hold, one.basis) for one in certified.kept] == [
            (journey.sessions[CLINIC].identity, rule_id("trials"), "legal-obligation"),
            (payer.identity, rule_id("claims"), "legal-obligation"),
        ]
        await advance_scenarios()
        retained = await recoverable()
        assert "claim diagnosis" in retained
        paths = set().union(*(retained[name] for name in retained.keys() - TRIAL_RECORDS))
        assert all(map(institutions[PAYER].has, paths)), {
            name: sorted(str(one) for one in found if not institutions[PAYER].has(one))
            for name, found in retained.items()
            if name not in TRIAL_RECORDS and not all(map(institutions[PAYER].has, found))
        }

        # The payer's node deletes the claims when the period ends.
        with await asyncio.to_thread(database_of, institutions[PAYER]) as database:
            assert (has_key(database, patient.identity), has_key(database, patient.identity, "claims")) == (
                False,
                True,
            )
            await cluster.pass_time(hours=3)
            async with asyncio.timeout(120):
                while await asyncio.to_thread(has_key, database, patient.identity, "claims"):  # noqa: ASYNC110
                    await asyncio.sleep(0.2)
        planted = await asyncio.to_thread(plant, institutions[CLINIC], canaries)
        left = await recoverable()
        assert left.keys() == planted | TRIAL_RECORDS, left
        assert all(map(institutions[CLINIC].has, left["participant"]))
        assert (await asyncio.to_thread(readable, everyone, canaries)).keys() == {"planted in a log"}
        answers = await patient_data.data_of(patient)
        applications = {one.application for items in answers.items.values() for one in items}
        assert (applications, answers.errors) == ({"trials"}, {})

    # The gateway and the connector log to this process's standard error.
    log = capfd.readouterr().err
    assert "mllp.held" in log
    assert canaries.found_in(log.encode()) == set()
