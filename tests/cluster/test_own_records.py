"""A hospital reads what it recorded without waiting for the ledger, and the patient sees the curious colleague."""

from __future__ import annotations

import asyncio
import json
from pathlib import Path

import pytest

from consilium import sdk
from consilium.client.documents import part2_notice
from consilium.client.wallet import Wallet, load, save
from consilium.contracts.access import consent
from consilium.contracts.kernel.classes import GENERAL, SUBSTANCE_USE
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk
from tests.cluster.own_records_fixtures import PASSPHRASE, committed

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

RAW = [b'{"resourceType": "AllergyIntolerance"}', b'{"resourceType": "Condition"}']


async def test_a_patient_sees_reads_by_the_authoring_institutions_own_staff(tmp_path: Path) -> None:
    async with LocalCluster(nodes=3, cuttable=True) as cluster:
        desk, hospital = Desk(cluster, tmp_path), cluster.session(0)
        lee = await desk.person("lee", "practitioner", 0)
        ada = Wallet.create("Ada", "patient")
        patient = cluster.session(0, ada)
        await sdk.records.enrol(hospital, "patient", ada)
        ada = await sdk.records.open_compartments(patient, ada, hospital.identity, lambda wallet: None)
        await asyncio.to_thread(save, ada, tmp_path / "ada.wallet", PASSPHRASE)
        fields = sdk.records.HeaderFields("Condition", "1", "application/fhir+json")
        payloads = [
            sdk.records.Payload(raw, fields, (code,))
            for raw, code in zip(RAW, (GENERAL, SUBSTANCE_USE), strict=True)
        ]
        known = await sdk.records.class_map_from(patient, ada)
        imported = await sdk.records.import_records(hospital, ada.identity, payloads, class_map=known)
        last = await cluster.commit(0)
        await cluster.wait_height(last.height)

        # With a wallet of her own nobody consents in her place.
        general, _, _ = await sdk.records.general_compartment(patient, ada.identity)
        now_ms = patient.clock_ms
        rule = consent.Provision(
            0, "permit", [cluster.session(1).identity], ["TREAT"], [general], 0, now_ms + 3_600_000, False
        )
        with pytest.raises(Refused, match=r"consent\.not_appointed"):
            await sdk.consent.grant_provisions(hospital, [rule], patient=ada.identity)

        # The ledger does not answer, and the ward goes on.
        cluster.cut_off(0)
        read = ("records", "read", "--own", *desk.by("lee"), "--patient", ada.identity.hex())
        found = await desk.run(*read, "--out", desk.file("chart"))
        assert [(tmp_path / "chart" / Path(one["file"]).name).read_bytes() for one in found["records"]] == RAW
        index = json.loads((tmp_path / "chart" / "index.json").read_bytes())
        assert [one["notice"] for one in index] == [None, part2_notice.NOTICE]
        await committed(cluster, 1)
        cluster.heal()

        # A second look, at one record; the node is killed before it has told the ledger.
        await desk.run(*read, "--record", imported.records[1].hex(), "--out", desk.file("one"))
        (before, _) = await sdk.own_records.readings_of(patient)
        assert before.committed_ms is None
        await cluster.kill(0)
        await cluster.restart(0)
        await cluster.pass_time(minutes=20)
        await committed(cluster, 0)
        last = await cluster.commit(0)
        await cluster.wait_height(last.height + 1)

        accounting = await desk.run("access", "accounting", *desk.by("ada"))
        first, second = accounting["own_readings"]
        assert (first["reader"], first["purpose"]) == (lee, "TREAT")
        assert first["records"] == [one.hex() for one in imported.records]
        assert second["records"] == [imported.records[1].hex()]
        assert first["read_ms"] < first["committed_ms"] < first["read_ms"] + 3_600_000
        (opening,) = (await desk.run("access", "list", *desk.by("ada")))["openings"]
        assert (opening["reader"], opening["outcome"], opening["records"]) == (lee, "read", len(RAW))
        # Nobody else is shown the lines, and no line stands on the chain.
        other = load(tmp_path / "lee.wallet", PASSPHRASE)
        assert await sdk.own_records.readings_of(cluster.session(0, other)) == []
        events = await cluster.clients[1].events(kinds=["readings.committed"])
        assert [len(one.event.subjects) for one in events] == [1]
        assert all(other.identity not in one.event.data for one in events)
