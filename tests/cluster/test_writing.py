"""A stranger writes into a chart: whoever reads it lawfully sees that nobody asked for it, and the patient hides it."""

from __future__ import annotations

import json
from pathlib import Path

import pytest

from consilium import sdk
from consilium.client.crypto.envelope import HeaderFields
from consilium.client.operations.records.records import Payload
from consilium.client.wallet import Wallet, save
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.desk import Desk

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(300)]

HOSPITAL, READER, STRANGER = 0, 1, 2
PHRASE = "a sentence of several words"


def allergy(substance: str, status: str) -> Payload:
    """An AllergyIntolerance, as a hospital has it."""
    raw = {
        "resourceType": "AllergyIntolerance",
        "clinicalStatus": {"coding": [{"code": status}]},
        "code": {"text": substance},
    }
    header = HeaderFields("AllergyIntolerance", substance, "application/fhir+json")
    return Payload(json.dumps(raw).encode(), header)


async def test_an_unconfirmed_no_known_allergies_record_ranks_below_a_confirmed_allergy(
    tmp_path: Path,
) -> None:
    async with LocalCluster(nodes=4) as cluster:
        desk = Desk(cluster, tmp_path)
        hospital, stranger = cluster.session(HOSPITAL), cluster.session(STRANGER)
        ada = Wallet.create("Ada", "patient")
        patient = cluster.session(HOSPITAL, ada)
        await sdk.records.enrol(hospital, "patient", ada)

        def keep(wallet: Wallet) -> None:
            save(wallet, tmp_path / "ada.wallet", PHRASE)

        await sdk.records.open_compartments(patient, ada, hospital.identity, keep)
        node, whose = desk.node(READER), ("--patient", ada.identity.hex())

        # The stranger knows the patient's id and nothing else, and is faster than the hospital.
        vaults = [cluster.clients[HOSPITAL]]
        unasked = allergy("No known allergies", "active")
        written = await sdk.records.deliver(stranger, ada.identity, [unasked], vaults=vaults)
        penicillin = allergy("Penicillin", "active")
        await sdk.records.import_records(hospital, ada.identity, [penicillin])
        await cluster.wait_height(await cluster.height(HOSPITAL), nodes=[READER])
        reader = cluster.institution(READER).identity.hex()
        grant = ("consent", "grant", *desk.by("ada", HOSPITAL), "--grantee", reader, "--until", "1d")
        await desk.run(*grant)

        read = ("records", "read", "--node", node, "--custodian", desk.node(HOSPITAL), *whose)
        await desk.run(*read, "--out", desk.file("chart"))
        index = json.loads((tmp_path / "chart" / "index.json").read_text())
        assert [(one["resource_id"], one["confirmed"], one["reason"]) for one in index] == [
            ("Penicillin", True, "representative"),
            ("No known allergies", False, "none"),
        ]
        assert index[1]["why"].startswith("not confirmed")
        assert (tmp_path / "chart" / index[1]["file"]).read_bytes() == unasked.raw

        (counted,) = await desk.run("governance", "unfounded", "--node", node)
        assert (counted["institution"], counted["written"]) == (stranger.identity.hex(), 1)
        strange = written.records[0].hex()
        await desk.refused("writing.not_yours", "records", "confirm", strange, "--node", desk.node(STRANGER))
        await desk.run("records", "hide", strange, *desk.by("ada", HOSPITAL))

        await cluster.wait_height(await cluster.height(HOSPITAL), nodes=[READER, STRANGER])
        await desk.run(*read, "--out", desk.file("later"))
        index = json.loads((tmp_path / "later" / "index.json").read_text())
        assert [one["resource_id"] for one in index] == ["Penicillin"]
        listed = await desk.run("records", "list", "--node", node, *whose)
        assert [one["reason"] for one in listed] == ["representative"]
        listed = await desk.run("records", "list", "--hidden", "--node", node, *whose)
        assert [(one["record"] == strange, one["hidden"]) for one in listed] == [(False, False), (True, True)]
        told = await cluster.clients[STRANGER].events(kinds=["writing.hidden"], subject=stranger.identity)
        assert len(told) == 1

        # A laboratory that was asked writes with a reason, and one that is stopped without any does not.
        order = ("records", "order", "--node", desk.node(HOSPITAL), *whose, "--until", "30d")
        await desk.run(*order, "--author", stranger.identity.hex())
        await sdk.records.deliver(stranger, ada.identity, [allergy("Latex", "active")], vaults=vaults)
        for one in (HOSPITAL, READER, 3):
            await desk.run("governance", "stop", stranger.identity.hex(), "--node", desk.node(one))
        await sdk.records.deliver(stranger, ada.identity, [allergy("Nuts", "active")], vaults=vaults)
        bob = Wallet.create("Bob", "patient")
        await sdk.records.enrol(hospital, "patient", bob)
        await sdk.records.open_compartments(
            cluster.session(HOSPITAL, bob), bob, hospital.identity, lambda _: None
        )
        with pytest.raises(Refused, match=r"writing\.stopped"):
            await sdk.records.deliver(stranger, bob.identity, [unasked], vaults=vaults)
