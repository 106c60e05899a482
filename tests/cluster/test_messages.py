"""A laboratory sends an HL7 v2 message to its hospital's node, and an application at another hospital has the result:
decided on the ledger, logged there, and proved."""

from __future__ import annotations

import asyncio
import json
import time
from contextlib import aclosing
from pathlib import Path

import hl7
from hl7.mllp import open_hl7_connection

from consilium import sdk
from consilium.appkit.cli.inputs import open_wallet
from consilium.appkit.cli.patient_lists import patients_in
from consilium.client.rpc import Cursor
from consilium.client.wallet import Wallet
from consilium.contracts.records import records
from consilium.gateway.protocols.subscriptions import requests, topics
from consilium.ledger.receipt import verify_receipt
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.endpoint import Endpoint, endpoint_of
from tests.unit.gateway.protocols.subscriptions.desk import hook
from tests.unit.ingest.readers.hl7v2.messages import admission, result

HOSPITAL, CLINIC = 0, 1
RECORDED_S = 60.0


def wallet_in(folder: Path) -> Wallet:
    """The only one there."""
    (account,) = patients_in(folder)
    return open_wallet(folder / account.hex(), None)


async def recorded(
    cluster: LocalCluster, patient: bytes, after: Cursor | None = None
) -> tuple[Cursor, float]:
    """Wait until records of a patient are on the ledger. Return the event's position and when it arrived."""
    async with asyncio.timeout(RECORDED_S):
        kinds = [records.COMPLETED.name]
        async with aclosing(cluster.clients[CLINIC].subscribe(after, kinds, patient)) as events:
            return (await anext(events)).cursor, time.monotonic()


async def subscribed(endpoint: Endpoint, address: str) -> None:
    """To results in every chart that the practitioner may read."""
    wanted = requests.SubscriptionSettings(
        topics.RECORD.url, address, requests.FULL, ("Observation?code=718-7",)
    )
    headers = {"Authorization": f"Bearer {endpoint.token}", "Content-Type": "application/fhir+json"}
    body = json.dumps(requests.to_resource(wanted, "x", "requested", ""))
    async with endpoint.http.post(f"{endpoint.url}/Subscription", data=body, headers=headers) as answer:
        assert answer.status == 201, await answer.text()


async def test_an_hl7v2_laboratory_result_reaches_an_application_at_another_institution(
    measured, reserved_port
):
    async with LocalCluster(nodes=2) as cluster, hook() as (taker, address):
        clinic, lee = cluster.session(CLINIC), Wallet.create("Lee", "practitioner")
        await sdk.records.enrol(clinic, "practitioner", lee)
        port = reserved_port()
        async with (
            endpoint_of(cluster, HOSPITAL, None, mllp_port=str(port)),
            endpoint_of(cluster, CLINIC, lee.identity) as endpoint,
        ):
            reader, writer = await open_hl7_connection("127.0.0.1", port, encoding="utf-8")

            async def send(text: str) -> None:
                writer.writemessage(hl7.parse(text))
                assert str((await reader.readmessage()).segment("MSA")).startswith("MSA|AA|")

            await send(admission("A01"))
            folder = cluster.nodes[HOSPITAL].path / "patients"
            ada = await asyncio.to_thread(wallet_in, folder)
            admitted, _ = await recorded(cluster, ada.identity)
            patient = cluster.session(HOSPITAL, await asyncio.to_thread(wallet_in, folder))
            until_ms = patient.clock_ms + 86_400_000
            every = sdk.consent.EVERYTHING
            await sdk.consent.grant(
                patient, clinic.identity, ["TREAT"], not_after_ms=until_ms, compartments=every
            )
            await cluster.wait_level()
            await subscribed(endpoint, address)
            await taker.next("handshake")

            anchored = asyncio.create_task(recorded(cluster, ada.identity, admitted))
            begun_s = time.monotonic()
            await send(result("13.20", number=2))
            measured("accepted after (s)", round(time.monotonic() - begun_s, 3))
            measured("on the ledger after (s)", round((await anchored)[1] - begun_s, 3))
            told = await taker.next()
            measured("at the application after (s)", round(time.monotonic() - begun_s, 3))
            found = told["bundle"]["entry"][1]["resource"]
            assert found["valueQuantity"]["value"] == 13.2

            await cluster.wait_level()
            lines = await sdk.history.accesses_of(cluster.clients[HOSPITAL], ada.identity)
            read = [one for one in lines if one.allow and one.reader == lee.identity]
            proof = await cluster.clients[HOSPITAL].verdict_receipt(read[-1].transaction)
            assert verify_receipt(proof, cluster.genesis).kind == "verdict"
            writer.close()
