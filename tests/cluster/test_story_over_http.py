"""A visit, its prescription, the dispensing of a scanned pack, the claim and its payment, over HTTP alone.

The SDK only prepares the network (licences, money, stock and the doctor's hours), and signs as the doctor's device.
"""

from __future__ import annotations

import asyncio
import json
from contextlib import AsyncExitStack
from datetime import UTC, datetime
from typing import Any

import pytest

from consilium.appkit import StoreLocation
from consilium.applications.accounts import client as accounts, contract as money
from consilium.applications.claims.tests.town import published
from consilium.applications.prescription import client as prescriptions
from consilium.applications.prescription.tests.messages import of_type, order, parameters, signature
from consilium.applications.supply.tests.shelf import shelf_pack
from consilium.applications.visit import client as visits, contract as visit_contract
from consilium.client.operations.identity import carried
from consilium.client.operations.network import credentials, documents
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.ledger import codec
from consilium.runtime.retry import Retry
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import Caller, Reply, gateway_of
from tests.cluster.rotation import rotate_to

pytestmark = [pytest.mark.cluster, pytest.mark.timeout(400), pytest.mark.extended]

RETRIES = Retry(first_s=0.2, max_s=1.0, within_s=120)


async def write(caller: Caller, path: str, body: Any, key: str) -> Any:
    """Send a write as a careful client does: repeat it with the same key for as long as its outcome is unknown."""
    reply: Reply = await RETRIES.poll(lambda: caller.post(path, body, key=key), lambda one: one.status != 503)
    assert reply.status < 300, f"{path}: {reply.status} {reply.text}"
    return reply.json


async def read(caller: Caller, path: str, until: Any) -> Any:
    """Read until another institution's write has reached this one."""
    reply = await RETRIES.poll(lambda: caller.get(path), lambda one: one.status == 200 and until(one.json))
    assert reply.status == 200, f"{path}: {reply.text}"
    assert until(reply.json), reply.text
    return reply.json


async def prepare(cluster: LocalCluster, places: list[int], lee: Wallet, sam: Wallet) -> tuple[bytes, str]:
    """Return the clinic's consent form and the code of a pack on the pharmacy's shelf."""
    clinic, pharmacy, insurer, board = map(cluster.session, places)
    until_ms = board.clock_ms + 365 * DAY_MS
    accredited = (
        (clinic.identity, "prescribe"),
        (lee.identity, "prescribe"),
        (pharmacy.identity, "dispense"),
        (sam.identity, "dispense"),
    )
    (licence, _), (form, _), *_ = await asyncio.gather(
        credentials.issue(board, lee.identity, "licence", until_ms, holder=lee),
        documents.publish(clinic, b"I agree to be seen by video.", "form", 1, "text/plain"),
        visits.permit(board, lee.identity, "US", until_ms),
        accounts.open(board, "USD", 10_000_00),
        *(prescriptions.accredit(board, who, task, until_ms) for who, task in accredited),
    )
    await cluster.wait_level()
    await accounts.transfer(
        board, money.currency_of(board.identity, "USD"), [money.Part(insurer.identity, 1_000_00, None)]
    )
    await visits.form(clinic, form)
    shelf = StoreLocation(cluster.nodes[places[1]].path / "supply.sqlite")
    pack = await shelf_pack(insurer, board, pharmacy, shelf)
    begins_ms = (clinic.clock_ms // visit_contract.MINUTE_MS + 10) * visit_contract.MINUTE_MS
    await visits.offer(clinic, lee, licence, begins_ms, minutes=20, places=1)
    await cluster.wait_level()
    return form, pack


async def test_each_http_write_takes_effect_once_although_the_primary_dies() -> None:
    async with AsyncExitStack() as stack:
        cluster = await stack.enter_async_context(LocalCluster(4))
        # The pharmacy's own node will be the primary, so its gateway is cut off too. Nodes 2 and 3 are issuers.
        places, primary = [0, 1, 2, 3], 1
        at_clinic, at_pharmacy, at_insurer = [
            await stack.enter_async_context(gateway_of(cluster, one)) for one in places[:3]
        ]
        ehr, counter, payer, ada = await asyncio.gather(
            at_clinic.service(
                "visit.book",
                "visit.conduct",
                "prescription.prescribe",
                "claims.bill",
                "claims.read",
                scope="system/*.cruds",
            ),
            at_pharmacy.service("prescription.dispense"),
            at_insurer.service("claims.cover", "claims.adjudicate", "claims.pay", "claims.read"),
            at_clinic.patient("Ada", "Lovelace"),
        )
        form, pack = await prepare(cluster, places, ehr.wallet, counter.wallet)
        clinic = cluster.session(places[0])
        chain_id, today = clinic.chain_id, datetime.fromtimestamp(clinic.clock_ms / 1_000, UTC).date()

        # The visit.
        (slot,) = (await ehr.get("/apps/visit/slots")).json
        booking = {"offer": slot["offer"], "place": slot["place"], "name": "Ada Lovelace", "region": "US-CA"}
        visit = await write(ehr, "/apps/visit/visits", booking, "book")
        path, visit_id = f"/apps/visit/visits/{visit['id']}", bytes.fromhex(visit["id"])
        key = visits.derive_session_key(ehr.wallet, chain_id, bytes.fromhex(slot["offer"]))

        def signed(name: str, body: Any) -> str:
            act = carried.sign(
                key, chain_id, name, body, not_after_ms=clinic.clock_ms + 300_000, carrier=clinic.identity
            )
            return codec.encode(act.body).hex()

        await write(ehr, f"{path}/check-in", {"token": visit["token"]}, "check in")
        joining = signed("visit.join", visit_contract.Join(visit_id, "clinician", form, carried.UNSIGNED))
        await write(ehr, f"{path}/join", {"join": joining}, "join")
        ending = {"end": signed("visit.end", visit_contract.End(visit_id, False, carried.UNSIGNED))}
        for attempt in ("end", "end again"):
            assert (await write(ehr, f"{path}/end", ending, attempt))["state"] == "ended"

        # A plain POST or PUT only files the record.
        request = order(ada, clinic.clock_ms)
        plan = {**json.loads(published()), "from": f"{today.year}-01-01"}
        coverage = {"patient": ada.hex(), "name": "Ada Lovelace", "first_day": f"{today.year}-01-01"}
        coverage["plan"] = (await write(payer, "/apps/claims/plans", plan, "plan"))["name"]
        card = await write(payer, "/apps/claims/coverages", coverage, "cover")
        await cluster.wait_level()
        taken = await write(ehr, "/apps/claims/cards", {"code": card["code"]}, "card")
        claim = _claim(taken, today.isoformat())
        for resource in (request, claim | {"patient": {"reference": f"Patient/{ada.hex()}"}}):
            kind = resource["resourceType"]
            created = await ehr.post(f"/fhir/{kind}", resource)
            updated = await ehr.put(f"/fhir/{kind}/own-1", resource | {"id": "own-1"})
            assert (created.status, updated.status) == (201, 201), created.text + updated.text
            await at_clinic.anchored(ehr, f"{kind}/own-1")
        assert (await ehr.get("/apps/prescription/drafts")).json == []
        for caller in (ehr, payer):
            assert (await caller.get("/apps/claims/claims/4711")).status == 404

        # The prescription. It would be a duplicate if filing the request had issued it.
        drafts = await write(ehr, "/fhir/MedicationRequest/$draft", request, "draft")
        (task,) = of_type(drafts, "Task")
        issued = await write(
            ehr, f"/fhir/Task/{task['id']}/$sign", signature(task, ehr.wallet, chain_id), "sign"
        )
        token = issued["identifier"][0]["value"]
        await cluster.wait_level()

        # The primary dies, and the pharmacy repeats its request until its node is back.
        await rotate_to(cluster.session(primary))
        await cluster.wait_level()
        await cluster.kill(primary)
        dispensing = parameters(token=token, quantity={"value": 10}, pack=pack)
        interrupted = asyncio.create_task(
            write(counter, "/fhir/MedicationDispense/$dispense", dispensing, "dispense")
        )
        stack.callback(interrupted.cancel)

        # The claim and its payment go through without that node.
        assert (await write(ehr, "/fhir/Claim/$submit", claim, "claim"))["resourceType"] == "ClaimResponse"
        await read(payer, "/apps/claims/claims/4711", lambda one: True)
        await write(payer, "/apps/claims/claims/4711/decision", {"decision": "grant"}, "decide")
        payments = await write(payer, "/apps/claims/payments", {"from_account": "USD"}, "pay")
        assert await write(payer, "/apps/claims/payments", {"from_account": "USD"}, "pay") == payments
        await read(ehr, "/apps/claims/claims/4711", lambda one: one["state"] == "paid")

        await cluster.restart(primary)
        dispensed = await interrupted
        assert await write(counter, "/fhir/MedicationDispense/$dispense", dispensing, "dispense") == dispensed
        assert len(of_type(dispensed, "MedicationDispense")) == 1
        await cluster.wait_level()
        final = (await ehr.get(f"/fhir/Task/{task['id']}/$status")).json
        assert [one["valueQuantity"]["value"] for one in final["output"]] == [10, 10]
        sold = await counter.post("/fhir/MedicationDispense/$dispense", dispensing, key="the same pack again")
        assert sold.code == "supply.sold_already", sold.text
        assert [one.units for one in await accounts.balance(clinic, clinic.identity) if one.units] == [150_00]


def _claim(taken: dict[str, Any], today: str) -> dict[str, Any]:
    def coded(system: str, code: str) -> dict[str, Any]:
        return {"coding": [{"system": system, "code": code}]}

    item = {
        "sequence": 1,
        "productOrService": coded("https://claims.example.org/service", "VISIT"),
        "servicedDate": today,
    }
    return {
        "resourceType": "Claim",
        "identifier": [{"system": "https://clinic.example/claims", "value": "4711"}],
        "status": "active",
        "type": coded("http://terminology.hl7.org/CodeSystem/claim-type", "professional"),
        "use": "claim",
        "patient": taken["patient"],
        "created": today,
        "provider": {"display": "Riverside Clinic"},
        "priority": coded("http://terminology.hl7.org/CodeSystem/processpriority", "normal"),
        "insurance": [{"sequence": 1, "focal": True, "coverage": taken["coverage"]}],
        "item": [item | {"net": {"value": 150, "currency": "USD"}}],
    }
