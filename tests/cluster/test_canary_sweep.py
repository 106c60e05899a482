"""The canary sweep: no personal value is readable at rest, and no institution's keys recover one after an erasure."""

import asyncio
import base64
import gzip
import zlib
from contextlib import chdir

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
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.canary_scenarios import CLINIC, PAYER, SCENARIOS, WAYS_IN, Journey, demo_of
from tests.cluster.canary_search import (
    ENCRYPTED_RECORD,
    FORM_BYTES_MAX,
    Canaries,
    Institution,
    Recovery,
    readable,
)
from tests.cluster.founded_network import command
from tests.cluster.own_records_fixtures import PASSPHRASE
from tests.notification_servers import notification_servers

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


def test_every_application_that_stores_personal_data_has_a_scenario():
    manifests = {name: plugin.manifest for name, plugin in plugins.installed().items()}
    storing = {name for name, one in manifests.items() if one.privacy or one.unlinked}
    assert storing
    assert storing <= SCENARIOS.keys() <= manifests.keys()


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


def has_key(institution, patient):
    config = node_config(institution.folder)
    with open_database(config, institution_wallet.open_wallet(config)) as database:
        return database.keys.of_patient(database.patient_ref(patient)) is not None


def plant(institution, canaries):
    """Leak one canary into a compressed log, and another into a row that the institution's own key encrypts."""
    (institution.folder / "old.log.gz").write_bytes(
        gzip.compress(base64.b64encode(canaries.word("planted in a log").encode()))
    )
    config = node_config(institution.folder)
    with (
        open_database(config, institution_wallet.open_wallet(config)) as database,
        database.write() as transaction,
    ):
        ClaimsTables(transaction).set("planted", canaries.word("planted in a row").encode("utf-16-le"))
    return {"planted in a log", "planted in a row"}


@pytest.mark.cluster
@pytest.mark.timeout(900)
async def test_no_canary_is_readable_at_rest_or_recoverable_after_the_erasure(tmp_path, monkeypatch, capfd):
    monkeypatch.chdir(tmp_path)
    async with (
        notification_servers() as servers,
        LocalCluster(nodes=4, settings={"notifications": servers.settings}) as cluster,
    ):
        canaries = Canaries()
        journey = Journey(cluster, tmp_path, canaries)
        monkeypatch.setenv("CONSILIUM_NODE", str(journey.folders[CLINIC]))
        monkeypatch.setenv("CONSILIUM_NAMES", str(tmp_path / "names"))
        institutions = {
            name: Institution(name, folder, tmp_path / f"{name}.backups", tmp_path / f"{name}.key")
            for name, folder in journey.folders.items()
        }
        everyone = [*institutions.values()]
        for one in everyone:
            await command(
                "backup", "init", one.folder, "--to", one.backups, "--recovery-key", one.recovery_key
            )

        for way_in in WAYS_IN:
            await way_in(journey)
        monkeypatch.setenv("CONSILIUM_PASSPHRASE", PASSPHRASE)
        scenarios = {name: SCENARIOS.get(name, demo_of(name))(journey) for name in plugins.names()}

        async def advance_scenarios():
            for name, scenario in scenarios.items():
                (tmp_path / name).mkdir(exist_ok=True)
                with chdir(tmp_path / name):
                    await anext(scenario, None)

        await advance_scenarios()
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
        exported = repr((await patient_data.data_of(patient)).items)
        assert [name for name in EXPORTED if canaries.word(name) not in exported] == []
        recovery = Recovery(everyone, canaries, await contexts_of(patient, patient.identity))

        async def recoverable():
            await cluster.wait_level()
            for one in everyone:
                await command("backup", "create", one.folder)
            return await asyncio.to_thread(recovery.recoverable)

        # The keys recover every stored canary, which shows that the search reaches each store.
        assert (await recoverable()).keys() == canaries.names() - journey.unstored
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
        await cluster.pass_time(hours=3)
        async with asyncio.timeout(120):
            while await asyncio.to_thread(has_key, institutions[PAYER], patient.identity):  # noqa: ASYNC110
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
