"""Replication on real nodes: default custodians, the status *durable*, a custodian that is down, and a wiped vault."""

from __future__ import annotations

import asyncio
import json
import shutil
from pathlib import Path
from typing import Any

import pytest
from typer.testing import CliRunner

from consilium.cli.main import app
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.charts import access, files, own_records
from consilium.client.operations.network import governance
from consilium.client.operations.records import durability, records
from consilium.client.wallet import Wallet
from consilium.ledger.errors import Refused
from consilium.node.stores.disk import SHARES_FOLDER, VAULT_FOLDER, replace_lost_stores
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.backup_fixtures import consilium
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.extended]

HEADER = HeaderFields("Observation", "o", "application/fhir+json")
POLL = Retry(first_s=0.05, max_s=0.5, within_s=60)


async def enrolled(cluster: LocalCluster) -> tuple[Wallet, list[int]]:
    """Enrol a patient as a released program does, naming one custodian. Return the general compartment's nodes."""
    patient, home = Wallet.create("patient", "patient"), cluster.session(0)
    await records.enrol(home, "patient", patient)
    patient = await records.open_compartments(
        cluster.session(0, patient), patient, home.identity, lambda _: None
    )
    _, _, epoch = await records.general_compartment(home, patient.identity)
    assert epoch.threshold == 2
    institutions = [cluster.institution(index).identity for index in range(4)]
    return patient, [institutions.index(one) for one in epoch.custodians]


async def written(cluster: LocalCluster, patient: Wallet, count: int) -> list[bytes]:
    payloads = [records.Payload(b"note %d" % number, HEADER) for number in range(count)]
    return list((await records.import_records(cluster.session(0), patient.identity, payloads)).records)


async def read(cluster: LocalCluster, patient: Wallet, wanted: list[bytes], *named: int) -> list[bytes]:
    session = cluster.session(0, patient)
    asked = await access.request(session, "PATRQT", record_ids=wanted)
    return [
        one.payload for one in await access.fetch(session, asked, *(cluster.clients[one] for one in named))
    ]


async def statuses(cluster: LocalCluster, wanted: list[bytes]) -> set[tuple[str, int]]:
    return {(one.status, one.holders) for one in await durability.durability_of(cluster.clients[0], wanted)}


async def section(cluster: LocalCluster, index: int, **expected: Any) -> None:
    async def shown() -> dict[str, Any]:
        status = (await cluster.clients[index].status())["replication"]
        return {name: status[name] for name in expected}

    assert await POLL.poll(shown, expected.__eq__) == expected


async def test_records_survive_a_custodian_that_is_down_and_a_wiped_vault(tmp_path: Path) -> None:
    async with LocalCluster(4, tmp_path / "cluster") as cluster:
        patient, custodians = await enrolled(cluster)
        assert custodians == [0, 1, 2]
        second, stranger = 1, 3
        first = await written(cluster, patient, 20)
        await durability.wait_until_durable(cluster.clients[stranger], first)
        await section(cluster, 0, replicated=True, records=20, under_replicated=0)
        assert (await cluster.clients[stranger].status())["vault"]["envelopes"] == 0

        # The only named custodian cannot decrypt alone, so the reader's node relays to the others.
        notes = [b"note %d" % number for number in range(20)]
        assert await read(cluster, patient, first, 0) == await read(cluster, patient, first) == notes
        own = cluster.session(0, patient)
        found = await files.read(own, [cluster.clients[0]], "PATRQT", first[3], tmp_path / "note")
        assert found.path.read_bytes() == notes[3]

        await cluster.kill(second)
        assert await statuses(cluster, first) == {("anchored", 2)}
        await section(cluster, 0, under_replicated=20, missing=0)
        with pytest.raises(Refused, match=r"records\.not_durable.*2 of 3 custodians"):
            await durability.wait_until_durable(cluster.clients[0], first, timeout_s=0)
        later = await written(cluster, patient, 2)
        assert await read(cluster, patient, later) == notes[:2]
        other, _ = await enrolled(cluster)
        assert await read(cluster, other, await written(cluster, other, 1)) == notes[:1]

        shutil.rmtree(cluster.nodes[second].config().data_dir / VAULT_FOLDER)
        assert replace_lost_stores(cluster.nodes[second].config()) == ["vault"]
        await cluster.restart(second)
        await durability.wait_until_durable(cluster.clients[0], [*first, *later])
        await section(cluster, second, records=23, missing=0)
        desk = Desk(cluster, tmp_path)
        said = await desk.run(
            "records", "status", "--node", desk.node(0), "--patient", patient.identity.hex()
        )
        assert [one["status"] for one in said] == ["durable"] * 22
        said = await desk.run("records", "status", later[0].hex(), "0" * 32, "--node", desk.node(0))
        assert [(one["status"], one["holders"]) for one in said] == [("durable", 3), ("unknown", 0)]

        proposed = await desk.run("governance", "replication", "4", "--node", desk.node(0))
        await cluster.wait_level()
        for index in (1, 2):
            await governance.vote(cluster.session(index), bytes.fromhex(proposed["proposal"]))
        await cluster.wait_level()
        assert len((await enrolled(cluster))[1]) == 4
        assert {one.needed for one in await durability.durability_of(cluster.clients[0], first)} == {4}


async def test_records_open_although_the_only_named_custodian_has_lost_its_shares(tmp_path: Path) -> None:
    async with LocalCluster(4, tmp_path / "cluster") as cluster:
        patient, _ = await enrolled(cluster)
        doctor = Wallet.create("doctor", "practitioner")
        await records.enrol(cluster.session(0), "practitioner", doctor)
        wanted, notes = await written(cluster, patient, 2), [b"note 0", b"note 1"]
        await durability.wait_until_durable(cluster.clients[0], wanted)
        await cluster.stop_node(0)
        shutil.rmtree(cluster.nodes[0].config().data_dir / SHARES_FOLDER)
        assert replace_lost_stores(cluster.nodes[0].config()) == ["shares"]
        await cluster.restart(0)
        others = {("anchored", 2)}
        assert await POLL.poll(lambda: statuses(cluster, wanted), others.__eq__) == others

        assert await read(cluster, patient, wanted, 0) == notes
        own, named = cluster.session(0, patient), cluster.clients[0]
        general, _, _ = await records.general_compartment(own, patient.identity)
        asked = await access.request(own, "PATRQT", compartments=[general])
        assert [one.payload for one in await access.fetch(own, asked, named)] == notes
        found = await files.read(own, [named], "PATRQT", wanted[1], tmp_path / "note")
        assert found.path.read_bytes() == notes[1]

        # The author needs neither a share nor any other node.
        for index in (1, 2, 3):
            await cluster.kill(index)
        opened = await own_records.read_own(cluster.session(0, doctor), "TREAT", patient.identity, wanted)
        assert [one.payload for one in opened] == notes


async def test_a_network_of_two_works_and_says_that_it_does_not_replicate(tmp_path: Path) -> None:
    async with LocalCluster(2, tmp_path) as cluster:
        patient, home = Wallet.create("patient", "patient"), cluster.session(0)
        await records.enrol(home, "patient", patient)
        await records.open_compartments(cluster.session(0, patient), patient, home.identity, lambda _: None)
        wanted = await written(cluster, patient, 1)
        assert await read(cluster, patient, wanted, 0) == [b"note 0"]
        assert await statuses(cluster, wanted) == {("anchored", 1)}
        await section(cluster, 0, replicated=False, members=2, under_replicated=0)
        with pytest.raises(Refused, match=r"records\.not_durable.*not replicated"):
            await durability.wait_until_durable(home.rpc, wanted)


async def test_importing_a_file_again_restores_the_records_that_no_node_has(tmp_path: Path) -> None:
    async with LocalCluster(1, tmp_path / "cluster") as cluster:
        desk = Desk(cluster, tmp_path)
        subject = {"reference": "urn:uuid:00000000-0000-4000-8000-000000000000"}
        resources = [
            {
                "resourceType": "Patient",
                "identifier": [{"system": "https://north.example/mrn", "value": "7"}],
            },
            {"resourceType": "Observation", "status": "final", "code": {"text": "Pulse"}, "subject": subject},
        ]
        entries = [
            {"fullUrl": f"urn:uuid:00000000-0000-4000-8000-00000000000{number}", "resource": resource}
            for number, resource in enumerate(resources)
        ]
        (tmp_path / "chart.json").write_text(
            json.dumps({"resourceType": "Bundle", "type": "collection", "entry": entries})
        )
        importing = ("records", "import", desk.file("chart.json"), "--node", desk.node(0))
        importing += ("--patients", desk.file("patients"))
        (first,) = await desk.run(*importing)
        await desk.refused("records.imported_before", *importing, status=2)
        await cluster.stop_node(0)
        for name in (VAULT_FOLDER, SHARES_FOLDER):
            shutil.rmtree(cluster.nodes[0].config().data_dir / name)
        resynced = await asyncio.to_thread(CliRunner().invoke, app, ["node", "resync", desk.node(0)])
        assert "created empty: vault, shares" in resynced.output
        await cluster.restart(0)
        await section(cluster, 0, missing=2, overdue=True)
        status = ("records", "status", "--node", desk.node(0), "--patient", first["patient"])
        assert [one["lost"] for one in await desk.run(*status)] == [True, True]
        code, listed = await consilium("backup", "missing", desk.node(0))
        assert code == 1
        assert [(one["patient"], one["lacks"]) for one in listed["missing"]] == [
            (first["patient"], ["envelope", "key share"])
        ] * 2

        (second,) = await desk.run(*importing)
        assert "restored as new versions: 2" in " ".join(second["notes"])
        await section(cluster, 0, missing=0)
        assert [one["lost"] for one in await desk.run(*status)] == [True, True, False, False]
        code, listed = await consilium("backup", "missing", desk.node(0))
        assert (code, listed["missing"]) == (0, [])
        reading = (
            "records",
            "read",
            "--node",
            desk.node(0),
            "--wallet",
            first["wallet"],
            "--out",
            desk.file("out"),
        )
        assert (
            len((await desk.run(*reading, "--patient", first["patient"], "--purpose", "PATRQT"))["records"])
            == 2
        )
        await desk.refused("records.imported_before", *importing, status=2)
