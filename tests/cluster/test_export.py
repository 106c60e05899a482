"""A patient leaves with her data: the export verifies after her network has stopped, and another network imports it."""

import asyncio
import json
import shutil

import pytest

from consilium.client.documents import export_format as layout
from consilium.client.wallet import Wallet, save
from consilium.ledger.genesis import genesis_to_json
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.export_fixtures import (
    CLINIC,
    INSURER,
    LABORATORY,
    PATIENT,
    RESULT,
    SCAN,
    WEIGHT,
    check_manifests,
    fill_chart,
)
from tests.cluster.own_records_fixtures import PASSPHRASE

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]


def load(folder, name):
    return json.loads((folder / name).read_bytes())


async def test_an_export_outlives_its_network_and_another_network_imports_it(tmp_path):
    whole, partial, genesis = tmp_path / "whole", tmp_path / "partial", tmp_path / "genesis.json"
    async with LocalCluster(nodes=4) as cluster:
        desk = Desk(cluster, tmp_path)
        ids = [cluster.session(index).identity.hex() for index in range(4)]
        genesis.write_bytes(genesis_to_json(cluster.session(CLINIC).genesis))
        await fill_chart(cluster, desk)
        made = await desk.run("export", "create", *desk.by("ada"), "--out", str(whole))
        assert (made["records"], made["complete"], made["omissions"]) == (4, True, [])

        await cluster.kill(INSURER)
        made = await desk.run("export", "create", *desk.by("ada"), "--out", str(partial), status=1)
        assert (made["records"], made["complete"], made["error"]["code"]) == (4, False, "export.incomplete")
        lacking = [(one["part"], one["subject"]) for one in made["omissions"]]
        assert lacking == [(part, ids[INSURER]) for part in ("applications", "local reads", "disclosures")]

    check_manifests(whole)
    files = {(whole / one["file"]).read_bytes() for one in load(whole, layout.INDEX_FILE)["records"]}
    assert files == {PATIENT, WEIGHT, RESULT, SCAN}
    assert [one["purposes"] for one in load(whole, layout.CONSENTS_FILE)] == [["HPAYMT"]]
    (coverage,) = load(whole, layout.APPLICATIONS_FILE)
    assert (coverage["institution"], coverage["section"]) == (ids[INSURER], "coverages")
    assert isinstance(load(whole, layout.STAFF_READS_FILE), list)
    (sold,) = load(whole, layout.DISCLOSURES_FILE)
    assert (sold["institution"], sold["disclosure"]["recipient"]) == (ids[LABORATORY], ids[INSURER])
    assert b"PATRQT" in (whole / layout.ACCOUNTING_TABLE_FILE).read_bytes()

    async with LocalCluster(nodes=1) as cluster:
        desk, trusted = Desk(cluster, tmp_path), ("--genesis", str(genesis))
        assert (await desk.run("export", "verify", str(whole), *trusted))["complete"]
        await desk.refused("export.incomplete", "export", "verify", str(partial), *trusted)
        await asyncio.to_thread(save, Wallet.create("Ada", "patient"), tmp_path / "new.wallet", PASSPHRASE)
        into = ("--node", desk.node(0), "--patient-wallet", desk.file("new.wallet"), *trusted)

        scan = next(partial.glob("data/records/*.dcm"))
        scan.write_bytes(SCAN[:-1] + bytes([SCAN[-1] ^ 1]))
        await desk.refused("export.invalid", "records", "import", str(partial), *into, "--partial")
        # The scan is no FHIR resource, so the import leaves it out only with --partial.
        await desk.refused("bundle.malformed", "records", "import", str(whole), *into, status=2)
        imported = json.dumps(await desk.run("records", "import", str(whole), *into, "--partial"))
        assert "not imported: items of application data (1)" in imported
        # A second import, here from an archive, records nothing twice.
        archive = await asyncio.to_thread(shutil.make_archive, whole, "zip", tmp_path, whole.name)
        await desk.run("records", "import", archive, *into, "--partial")

        await desk.run("export", "create", *desk.by("new"), "--out", desk.file("again"))
    entries = load(tmp_path / "again", layout.INDEX_FILE)["records"]
    assert len(entries) == 5  # Each of the two authors has a Provenance.
    categories = {(tmp_path / "again" / one["file"]).read_bytes(): one["categories"] for one in entries}
    assert [categories.pop(one) for one in (PATIENT, WEIGHT, RESULT)] == [
        ["general"],
        ["general"],
        ["genetics"],
    ]
    authors = {
        json.loads(raw)["agent"][0]["who"]["identifier"]["value"]: one for raw, one in categories.items()
    }
    assert authors.keys() == {ids[CLINIC], ids[LABORATORY]}
    assert authors[ids[LABORATORY]] == ["genetics"]
