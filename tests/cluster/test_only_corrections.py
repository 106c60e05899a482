"""Later messages and reused URNs leave the earlier records intact for a reader at another hospital."""

from __future__ import annotations

import asyncio
import json
from contextlib import aclosing

import hl7
import pytest
from hl7.mllp import open_hl7_connection
from typer.testing import CliRunner

from consilium import sdk
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.cli.patient_lists import patients_in
from consilium.cli.main import app
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import endpoint_of
from tests.unit.ingest.correction_cases import RIGHT_FACTS, facts, misleading_sequence, prescription

pytestmark = pytest.mark.cluster

HOSPITAL, CLINIC = 0, 1
RECORDED_S = 120.0


async def send(cluster, port, messages):
    """Send each message over MLLP, and wait until the ledger has its records."""
    reader, writer = await open_hl7_connection("127.0.0.1", port, encoding="utf-8")
    completions = cluster.clients[HOSPITAL].subscribe(None, [records.COMPLETED.name])
    async with asyncio.timeout(RECORDED_S), aclosing(completions):
        for message in messages:
            writer.writemessage(hl7.parse(message))
            assert str((await reader.readmessage()).segment("MSA")).startswith("MSA|AA|")
            await anext(completions)
    writer.close()


async def test_another_hospital_reads_every_fact_in_the_chart_and_in_the_summary(reserved_port):
    async with LocalCluster(nodes=2) as cluster:
        clinic, lee = cluster.session(CLINIC), Wallet.create("Lee", "practitioner")
        await sdk.records.enrol(clinic, "practitioner", lee)
        port, node = reserved_port(), cluster.nodes[HOSPITAL].path
        async with endpoint_of(cluster, HOSPITAL, None, mllp_port=str(port)):
            await send(cluster, port, misleading_sequence())
            (account,) = await asyncio.to_thread(patients_in, node / "patients")
            wallet = await asyncio.to_thread(open_wallet, node / "patients" / account.hex(), None)
            for drug in ("Warfarin", "Amoxicillin"):
                bundle = prescription(drug, "2026-03-10")
                await sdk.fhir.import_bundle(cluster.session(HOSPITAL), wallet, bundle, node=node)
        patient = cluster.session(HOSPITAL, wallet)
        until_ms, everything = patient.clock_ms + 86_400_000, sdk.consent.EVERYTHING
        await sdk.consent.grant(
            patient, clinic.identity, ["TREAT"], not_after_ms=until_ms, compartments=everything
        )
        await cluster.wait_level()

        async with endpoint_of(cluster, CLINIC, lee.identity) as endpoint:
            chart, summary = [
                [
                    entry["resource"]
                    for entry in (await endpoint.get(f"Patient/{account.hex()}/{path}"))["entry"]
                ]
                for path in ("$everything?_count=200", "$summary")
            ]
        assert facts(chart) == RIGHT_FACTS
        assert facts(summary) | {"notes": []} == RIGHT_FACTS | {"notes": []}
        by_reference = {f"{resource['resourceType']}/{resource['id']}": resource for resource in chart}
        orders = [resource for resource in chart if resource["resourceType"] == "MedicationRequest"]
        drugs = {by_reference[order["medicationReference"]["reference"]]["code"]["text"] for order in orders}
        assert drugs == {"Warfarin", "Amoxicillin"}
        (report,) = [resource for resource in chart if resource["resourceType"] == "DiagnosticReport"]
        assert facts(by_reference[result["reference"]] for result in report["result"])["results"] == [
            4.1,
            6.9,
        ]

        outcome = await asyncio.to_thread(
            CliRunner().invoke, app, ["records", "repair", "--node", str(node), "--json"]
        )
        assert outcome.exit_code == 0, outcome.output
        (repaired_chart,) = json.loads(outcome.stdout)["charts"]
        assert (repaired_chart["originals"], repaired_chart["changes"]) == (10, [])
