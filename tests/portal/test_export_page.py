"""A patient saves her complete export through the portal's listener, and it equals the export of the command."""

import asyncio
import json
import shutil
import zipfile

import pytest

from consilium import sdk
from consilium.client.documents import export_format as layout
from consilium.client.wallet import Wallet, load
from consilium.contracts.access.consent import Provision
from consilium.contracts.kernel.classes import GENETICS, HIV, SUBSTANCE_USE
from consilium.contracts.kernel.conditions import Condition
from consilium.contracts.records.records import RECORDS
from consilium.ledger.genesis import genesis_to_json
from tests.cluster.desk import Desk
from tests.cluster.export_fixtures import CLINIC, INSURER, SCAN, check_manifests, fill_chart, payload
from tests.cluster.own_records_fixtures import PASSPHRASE
from tests.portal.portal_listener_fixtures import network_with_listener
from tests.portal.records_fixtures import saved
from tests.unit.client.operations.charts.export_verification_fixtures import continue_chain

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.timeout(600),
    pytest.mark.xdist_group("portal export"),
    pytest.mark.extended,
]


@pytest.fixture
def cluster(tmp_path):
    with network_with_listener(4, tmp_path) as (running, _), running.for_one_test():
        yield running


def note(name, *classes, text=b"<img src=x>"):
    return payload(b'{"resourceType": "Basic", "id": "%b", "code": {"text": "%b"}}' % (name, text), *classes)


async def add_unusual_records(cluster, ada):
    """Add erased, corrected, hidden and unconfirmed records, and JSON that parsers treat differently."""
    clinic, stranger = cluster.session(CLINIC), cluster.session(2)
    header = sdk.records.HeaderFields("Basic", "", "application/fhir+json", 'urn:x:"ü\n')
    odd = [
        b'\xef\xbb\xbf{"resourceType": "Basic"}\n',
        b'{"resourceType": "Basic", "a": 1, "a": 2}',
        b"null",
        b"\xff",
    ]
    payloads = [note(b"erased"), note(b"gone", HIV), note(b"both", SUBSTANCE_USE, GENETICS)]
    payloads += [sdk.records.Payload(raw, header) for raw in odd]
    class_map = await sdk.records.class_map_from(ada, ada.wallet)
    written = await sdk.records.import_records(clinic, ada.identity, payloads, class_map=class_map)
    await continue_chain(clinic, ada.identity)
    await cluster.wait_level()
    hidden = await sdk.records.import_records(stranger, ada.identity, [note(b"hidden")])
    await sdk.records.import_records(stranger, ada.identity, [note(b"unconfirmed")])
    await cluster.wait_level()
    await sdk.writing.hide(ada, hidden.records[0])
    await sdk.erasure.request(ada, "consent-withdrawn", record_ids=written.records[:1])
    compartment = (await ada.state(RECORDS, written.records[1])).compartment
    await sdk.erasure.request(ada, "consent-withdrawn", compartment=compartment)
    await cluster.wait_level()


async def download(visitor, target):
    shutil.copy(await saved(visitor, "Save the complete export"), target)
    with zipfile.ZipFile(target) as archive:
        archive.extractall(target.with_suffix(""))
    return target.with_suffix("") / "my-health-data"


def read(folder, name):
    return json.loads((folder / name).read_bytes())


async def test_the_portals_export_verifies_and_says_what_it_lacks(cluster, visitor, tmp_path):
    desk, page = Desk(cluster, tmp_path), visitor.page
    await fill_chart(cluster, desk)
    ada = cluster.session(CLINIC, await asyncio.to_thread(load, tmp_path / "ada.wallet", PASSPHRASE))
    await add_unusual_records(cluster, ada)
    await desk.person("lee", "practitioner", CLINIC)
    await desk.run(
        "records",
        "read",
        "--own",
        *desk.by("lee"),
        "--patient",
        ada.identity.hex(),
        "--out",
        desk.file("own"),
    )
    # The command goes first, because it waits for custodians that are still copying a new record.
    expected = await sdk.export.create(ada, tmp_path / "command")
    await visitor.log_in(cluster, ada.wallet, "download")
    folder = await download(visitor, tmp_path / "whole.zip")
    await page.get_by_text("Your export is saved.").wait_for()

    (tmp_path / "genesis.json").write_bytes(genesis_to_json(ada.genesis))
    trusted = ("--genesis", desk.file("genesis.json"))
    await desk.run("export", "verify", desk.file("whole.zip"), *trusted)
    await asyncio.to_thread(check_manifests, folder)
    index = await asyncio.to_thread(sdk.export_verification.verify, folder, ada.genesis)
    assert set(index.records) == set(expected.records)
    assert {one.status for one in index.records} == {"current", "superseded", "hidden", "unconfirmed"}
    assert set(index.omissions) == set(expected.omissions)
    assert [one.code for one in index.omissions] == [layout.ERASED] * 2
    assert next(folder.glob("data/records/*.dcm")).read_bytes() == SCAN
    for name in (
        layout.CONSENTS_FILE,
        layout.APPLICATIONS_FILE,
        layout.DISCLOSURES_FILE,
        layout.LOCAL_READS_FILE,
    ):
        ours, theirs = read(folder, name), read(tmp_path / "command", name)
        assert len(ours) == len(theirs) == 1
        # The ledger may commit to a log between the two exports.
        fields = theirs[0].keys() - {"committed_ms", "proof", "transaction", "stands"}
        assert {one: ours[0][one] for one in fields} == {one: theirs[0][one] for one in fields}
    text = (folder / layout.PAGE_FILE).read_text("utf-8")
    assert "<img" not in text
    assert all(one in text for one in ("Weight", "Ada Example", "HRESCH", "replaced by a correction"))

    other = Wallet.create("Ada", "patient")
    clinic = cluster.session(CLINIC)
    await sdk.records.enrol(clinic, "patient", other)
    other = await sdk.records.open_compartments(
        cluster.session(CLINIC, other), other, clinic.identity, lambda _: None
    )
    await sdk.linking.link(clinic, ada.wallet, other)
    rule = Provision(0, "permit", [clinic.identity], ["TREAT"], None, 0, sdk.consent.FOREVER, True)
    await sdk.consent.grant_provisions(ada, [rule], conditions=[Condition(0, resource_types=["Condition"])])
    await sdk.preferences.set_preferences(ada, opt_out=True)
    await sdk.death.name_executor(ada, other.identity, days=30)
    await cluster.wait_level()
    await cluster.kill(INSURER)
    expected = await sdk.export.create(ada, tmp_path / "second")
    assert [one.subject for one in expected.omissions if one.part == "account"] == [other.identity.hex()]
    folder = await download(visitor, tmp_path / "partial.zip")
    for line in ("but it is incomplete", "1 linked account", "data or logs from"):
        await page.get_by_text(line).wait_for()
    await visitor.look("export")
    ours, theirs = (
        read(one, layout.CONSENTS_FILE)[-1]["conditions"] for one in (folder, tmp_path / "second")
    )
    assert ours == theirs
    assert ours[0]["resource_types"] == ["Condition"]
    assert read(folder, layout.ACCOUNT_FILE)["preferences"]["opt_out"]
    assert read(folder, layout.DEATH_FILE)["executor"]["identity"] == other.identity.hex()
    index = await asyncio.to_thread(sdk.export_verification.verify, tmp_path / "partial.zip", ada.genesis)
    lacking = {one.part for one in index.omissions if one.code != layout.ERASED}
    assert set(index.records) == set(expected.records)
    assert lacking == {"account", "applications", "local reads", "disclosures"}

    await page.evaluate("location.hash = '#/erase'")
    await page.get_by_role("button", name="Erase everything").click()
    await page.locator(".linked-accounts").get_by_text(other.identity.hex()).wait_for()
