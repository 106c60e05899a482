"""A patient sees what applications store and disclose about her at every member, and her erasure reaches all of it."""

import asyncio
import json

import pytest

from consilium import sdk
from consilium.client import Disclosure
from consilium.client.operations.charts import patient_data
from consilium.client.wallet import Wallet, save
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_privacy_fixtures import claim
from tests.cluster.desk import Desk
from tests.cluster.own_records_fixtures import PASSPHRASE, committed

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300), pytest.mark.extended]

CLINIC, OTHER, INSURER = 0, 1, 3


async def test_a_patient_sees_and_erases_what_applications_hold(tmp_path):
    async with LocalCluster(nodes=4) as cluster:
        desk, clinic, ada = Desk(cluster, tmp_path), cluster.session(CLINIC), Wallet.create("Ada", "patient")
        ids = [cluster.session(index).identity for index in range(4)]
        patient, her_id = cluster.session(CLINIC, ada), ada.identity.hex()
        await sdk.records.enrol(clinic, "patient", ada)
        ada = await sdk.records.open_compartments(patient, ada, clinic.identity, lambda wallet: None)
        await asyncio.to_thread(save, ada, tmp_path / "ada.wallet", PASSPHRASE)
        at_clinic, at_insurer = ("--node", desk.node(CLINIC)), ("--node", desk.node(INSURER))
        for name, content in {
            "1.json": claim("1", "VISIT"),
            "2.json": claim("2", "XRAY"),
            "reading.jsonl": {"device": "4711", "number": 1, "value": 87.654, "unit": "%"},
        }.items():
            (tmp_path / name).write_text(json.dumps(content))
        cover = ("claims", "cover", "--patient", her_id, "--plan", "north-silver", "--name", "Ada Example")
        submit = ("claims", "submit", "--card", desk.file("card.html"), *at_clinic)
        await desk.run("claims", "plan", "employer", *at_insurer)
        await desk.run(*cover, "--print", desk.file("card.html"), *at_insurer)
        await desk.run(*submit, desk.file("1.json"))
        await desk.run("claims", "answer", "--all", "--by-plan", *at_insurer)
        await desk.run("devices", "bind", "4711", "--patient", her_id, *at_clinic)
        await desk.run("devices", "gateway", desk.file("reading.jsonl"), *at_clinic)

        data = await patient_data.data_of(patient)
        assert data.errors == {}
        sections = {
            ids.index(who): [one.section for one in items] for who, items in data.items.items() if items
        }
        assert sections == {
            CLINIC: ["coverages", "claims", "devices", "readings"],
            INSURER: ["coverages", "claims"],
        }
        assert "Brittle asthma" in json.dumps(data.items[ids[INSURER]][1].value)
        assert "87.654" in json.dumps(data.items[ids[CLINIC]][3].value)

        # Logging is idempotent, spans several calls, and also works through another institution's node.
        sale = Disclosure("datasets", b"order", ids[INSURER], "HRESCH")
        others = [number.to_bytes(16, "big") for number in range(300)]
        for _ in range(2):
            await patient_data.log_disclosure(
                cluster.session(CLINIC, cluster.session(OTHER).wallet), sale, [*others, ada.identity]
            )
        await committed(cluster, 1)
        await cluster.pass_time(minutes=20)
        await committed(cluster, 0)
        await cluster.wait_height((await cluster.commit(CLINIC)).height + 1)
        accounting = await desk.run("access", "accounting", *desk.by("ada"))
        assert accounting["disclosures_errors"] == {}
        billed, sold = accounting["disclosures"]
        named = ("institution", "application", "recipient", "purpose")
        assert [billed[one] for one in named] == [ids[CLINIC].hex(), "claims", ids[INSURER].hex(), "HPAYMT"]
        assert [sold[one] for one in named] == [ids[OTHER].hex(), "datasets", ids[INSURER].hex(), "HRESCH"]
        assert billed["logged_ms"] < billed["committed_ms"]

        # The insurer holds no record or share of hers, and attests like every other member.
        ordered, _ = await sdk.erasure.request(patient, "consent-withdrawn")
        assert ordered.holders == sorted(ids)
        async with asyncio.timeout(120):
            while not (await sdk.erasure.status(patient, ordered.erasure)).complete:  # noqa: ASYNC110
                await asyncio.sleep(0.2)
        for left in (await patient_data.data_of(patient), await patient_data.disclosures_of(patient)):
            assert (left.items, left.errors) == ({one: [] for one in ids}, {})
        await desk.refused("erasure.erased", *cover, *at_insurer)
        await desk.refused("erasure.erased", *submit, desk.file("2.json"))
        with pytest.raises(Refused, match=r"erasure\.erased"):
            await patient_data.log_disclosure(clinic, sale, [ada.identity])

        await cluster.kill(INSURER)
        assert list((await patient_data.disclosures_of(patient)).errors) == [ids[INSURER]]
