"""A practice's and a pharmacy's systems prescribe and dispense through their gateways."""

from __future__ import annotations

import asyncio
import base64
import json
import os
import re
import uuid
from collections.abc import AsyncIterator
from datetime import UTC, datetime
from pathlib import Path
from types import SimpleNamespace
from typing import Any

import pytest
import pytest_asyncio
from msgspec.structs import replace
from playwright.async_api import expect

from consilium import sdk
from consilium.applications.prescription import client, privacy
from consilium.applications.prescription.formats import display, orders
from consilium.applications.prescription.model import checks, slip as slips
from consilium.applications.prescription.model.document import Text, sign_text, with_account
from consilium.applications.prescription.routes import cancellations
from consilium.applications.prescription.tests.messages import of_type, order, parameters, signature
from consilium.client.operations.identity import sessions
from consilium.client.wallet import Wallet
from consilium.contracts.api import classes
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.contracts.people import identity
from consilium.database import care_relationships, open_database
from consilium.ledger import codec
from consilium.ledger.errors import Refused
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL, gateway_of
from tests.portal.at_work import log_in
from tests.portal.conftest import (
    browser_program as browser_program,
    portal_is_built as portal_is_built,
    visitor as visitor,
)
from tests.portal.visitor import CHEAP, PASSPHRASE, Visitor

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(300),
    pytest.mark.extended,
]

DATA = Path(os.environ.get("CONSILIUM_TEST_DATA", Path(__file__).parents[6] / "shared" / "data"))
PUBLISHED = DATA / "formats" / "prescriptions"
DRAFT, DISPENSE = "/fhir/MedicationRequest/$draft", "/fhir/MedicationDispense/$dispense"
REFILLS = "/apps/prescription/refills"


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def town(portal_is_built: None) -> AsyncIterator[Any]:
    async with (
        LocalCluster(3) as cluster,
        gateway_of(cluster, 0) as practice,
        gateway_of(cluster, 1) as pharmacy,
    ):
        ehr = await practice.service("prescription.prescribe", scope="system/*.cruds")
        counter = await pharmacy.service("prescription.dispense", scope="system/*.rs")
        board, until_ms = cluster.session(2), cluster.session(2).clock_ms + 365 * DAY_MS
        await asyncio.gather(
            *(
                client.accredit(board, who, task, until_ms)
                for index, caller, task in ((0, ehr, "prescribe"), (1, counter, "dispense"))
                for who in (cluster.session(index).identity, caller.wallet.identity)
            )
        )
        ada = await practice.patient("Ada", "Lovelace")
        yield SimpleNamespace(
            cluster=cluster,
            practice=practice,
            pharmacy=pharmacy,
            ehr=ehr,
            counter=counter,
            ada=ada,
            session=cluster.session(0),
        )


async def drafted(town: Any, **given: Any) -> dict[str, Any]:
    reply = await town.ehr.post(DRAFT, parameters(request=order(town.ada, town.session.clock_ms), **given))
    assert reply.status == 201, reply.text
    return of_type(reply.json, "Task")[0]


async def signed(town: Any, task: dict[str, Any]) -> str:
    reply = await town.ehr.post(
        f"/fhir/Task/{task['id']}/$sign", signature(task, town.ehr.wallet, town.session.chain_id)
    )
    assert (reply.status, reply.json.get("status"), "chart rejected" in reply.text) == (
        200,
        "ready",
        False,
    ), reply.text
    await town.cluster.wait_level()
    return reply.json["identifier"][0]["value"]


async def status(town: Any, task: dict[str, Any]) -> str:
    await town.cluster.wait_level()
    return (await town.ehr.get(f"/fhir/Task/{task['id']}/$status")).json["status"]


async def chart(reader: Any, patient: bytes, kind: str, count: int) -> list[dict[str, Any]]:
    async def search() -> list[dict[str, Any]]:
        return of_type((await reader.get(f"/fhir/{kind}?patient={patient.hex()}")).json, kind)

    return await LOCAL_POLL.poll(search, lambda found: len(found) >= count)


async def test_a_draft_stays_a_draft_until_the_doctors_own_key_signs_it(town: Any) -> None:
    request = order(town.ada, town.session.clock_ms)
    first, again = [await town.ehr.post(DRAFT, request) for _ in range(2)]
    (task,) = of_type(first.json, "Task")
    assert (first.status, again.status, of_type(again.json, "Task")[0]["id"]) == (201, 200, task["id"])
    assert (task["status"], task["for"], "identifier" in task) == (
        "draft",
        {"display": "Ada Lovelace"},
        False,
    )
    assert task["id"] in [one["id"] for one in (await town.ehr.get("/apps/prescription/drafts")).json]

    chain, path = town.session.chain_id, f"/fhir/Task/{task['id']}/$sign"
    session_key = Wallet.create("session", "practitioner")
    await sessions.begin(
        town.session, town.ehr.wallet.identity, session_key, town.session.clock_ms + 3_600_000
    )
    await town.cluster.wait_level()
    for body in (
        parameters(text=task["input"][0]["valueBase64Binary"]),
        signature(task, town.counter.wallet, chain),
        signature(task, town.session.wallet, chain),
        signature(task, session_key, chain),
        signature(await drafted(town), town.ehr.wallet, chain),
    ):
        refused = await town.ehr.post(path, body)
        assert (refused.status, refused.code) == (422, "prescription.not_signed"), refused.text
    assert await status(town, task) == "draft"

    assert await signed(town, task) == await signed(town, task)
    assert await status(town, task) == "ready"
    assert task["id"] not in [one["id"] for one in (await town.ehr.get("/apps/prescription/drafts")).json]
    duplicate = await town.ehr.post(DRAFT, request | {"note": [{"text": "Sent again."}]})
    assert (duplicate.status, duplicate.code) == (409, "prescription.duplicate_order")


async def test_a_pharmacy_dispenses_each_part_once(town: Any) -> None:
    task = await drafted(town)
    token = await signed(town, task)
    fetched = (await town.counter.post("/fhir/Task/$fetch", parameters(token=token))).json
    assert "Amoxicillin 500 mg" in of_type(fetched, "Task")[0]["description"]
    assert (
        json.loads(base64.b64decode(of_type(fetched, "Binary")[0]["data"]))["subject"]["display"]
        == "Ada Lovelace"
    )
    for _ in range(2):
        accepted = await town.counter.post("/fhir/Task/$accept", parameters(token=token))
        assert of_type(accepted.json, "Task")[0]["status"] == "in-progress"
    await town.cluster.wait_level()
    assert (await town.ehr.post(f"/fhir/Task/{task['id']}/$cancel")).code == "prescription.with_a_pharmacy"

    def part(count: int) -> dict[str, Any]:
        dispense = {"resourceType": "MedicationDispense", "id": "d1", "status": "completed"}
        product = {"medicationCodeableConcept": {"text": "Amoxicillin 500 mg"}}
        return parameters(
            token=token, dispense=dispense | product | {"quantity": {"value": count, "unit": "capsule"}}
        )

    replies = await asyncio.gather(*(town.counter.post(DISPENSE, part(5)) for _ in range(3)))
    assert [len(of_type(one.json, "MedicationDispense")) for one in replies] == [1, 1, 1], replies[0].text
    assert (await town.counter.post(DISPENSE, part(6))).code == "prescription.given_already"
    too_much = await town.counter.post(
        DISPENSE, parameters(token=token, quantity={"value": 16}), key="too much"
    )
    assert too_much.code == "prescription.more_than_prescribed"
    for _ in range(2):
        reply = await town.counter.post(
            DISPENSE, parameters(token=token, quantity={"value": 5}), key="second"
        )
        assert [one["valueQuantity"]["value"] for one in of_type(reply.json, "Task")[0]["output"]] == [10, 10]
    await town.counter.post(DISPENSE, parameters(token=token))
    assert await status(town, task) == "completed"


async def test_a_repeated_request_does_not_dispense_a_refill(town: Any) -> None:
    refills = {"quantity": {"value": 20, "unit": "capsule"}, "numberOfRepeatsAllowed": 2}
    reply = await town.ehr.post(DRAFT, order(town.ada, town.session.clock_ms, dispenseRequest=refills))
    body = parameters(token=await signed(town, of_type(reply.json, "Task")[0]))
    first, again = [await town.counter.post(DISPENSE, body) for _ in range(2)]
    assert (first.status, again.status, "Idempotency-Key" in again.text) == (200, 409, True), again.text
    refill = await town.counter.post(DISPENSE, body, key="refill")
    assert [one["valueQuantity"]["value"] for one in of_type(refill.json, "Task")[0]["output"]] == [40, 20]


async def test_both_gateways_enforce_a_prescribers_suspension(
    town: Any, monkeypatch: pytest.MonkeyPatch
) -> None:
    doctor = Wallet.create("Dr Moss", "practitioner")
    await sdk.records.enrol(town.session, "practitioner", doctor)
    await town.cluster.wait_level()
    await client.accredit(
        town.cluster.session(2), doctor.identity, "prescribe", town.session.clock_ms + DAY_MS
    )
    await town.cluster.wait_level()
    task = await drafted(town, prescriber=doctor.identity.hex())
    await town.session.act("identity.suspend", identity.Suspend(doctor.identity), certified=True)
    await town.cluster.wait_level()
    reply = await town.ehr.post(
        f"/fhir/Task/{task['id']}/$sign", signature(task, doctor, town.session.chain_id)
    )
    assert (reply.status, "prescription.not_accredited" in reply.text) == (403, True), reply.text

    monkeypatch.setattr(
        checks, "require_active_doctor", lambda state, text: None
    )  # This is a modified client.
    request = json.dumps(order(town.ada, town.session.clock_ms)).encode()
    ((prescription, limits, _),) = await orders.parse_orders(town.session, request, "", None, None)
    token = (await client.issue(town.session, doctor, prescription, limits)).slip.code
    await town.cluster.wait_level()
    assert "was suspended" in (await town.counter.post("/fhir/Task/$fetch", parameters(token=token))).text
    confirmed = parameters(token=token)
    confirmed["parameter"].append({"name": "issuer-confirmed", "valueBoolean": True})
    reply = await town.counter.post(DISPENSE, confirmed)
    assert (reply.status, "prescription.prescriber_suspended" in reply.text) == (409, True), reply.text

    # The pharmacy cannot find the issue of a postdated prescription that has moved, so it dispenses with a warning.
    request = json.dumps(order(town.ada, town.session.clock_ms)).encode()
    ((prescription, limits, _),) = await orders.parse_orders(town.session, request, "", None, None)
    slip = slips.Slip(os.urandom(16))
    postdated_text = sign_text(
        doctor,
        town.session.chain_id,
        key=slip.signing.public,
        clinic=town.session.identity,
        prescription=prescription,
        limits=limits,
        signed_ms=town.session.clock_ms + DAY_MS // 2,
    )
    status = await client.issue_signed(town.session, slip, postdated_text)
    await client.resume(town.session, await client.hold(town.session, status))
    await town.cluster.wait_level()
    confirmed = parameters(token=slip.code)
    confirmed["parameter"].append({"name": "issuer-confirmed", "valueBoolean": True})
    reply = await town.counter.post(DISPENSE, confirmed)
    assert (reply.status, "has been suspended or has left" in reply.text) == (200, True), reply.text


async def test_a_changed_order_cancels_its_earlier_draft(town: Any) -> None:
    request = order(town.ada, town.session.clock_ms)
    with_chart = parameters(request=request, chart=True)
    (first,) = of_type((await town.ehr.post(DRAFT, with_chart)).json, "Task")
    changed = await town.ehr.post(DRAFT, request)
    assert f"Task/{first['id']} was an earlier draft" in changed.text
    (second,) = of_type(changed.json, "Task")
    refused = await town.ehr.post(
        f"/fhir/Task/{first['id']}/$sign", signature(first, town.ehr.wallet, town.session.chain_id)
    )
    assert refused.code == "prescription.cancelled"

    late_retry = await town.ehr.post(DRAFT, with_chart)
    assert (late_retry.status, of_type(late_retry.json, "Task")[0]["status"]) == (200, "cancelled")
    assert await status(town, second) == "draft"
    assert (await town.ehr.post(DRAFT, with_chart, key="again")).status == 201
    assert [await status(town, one) for one in (first, second)] == ["draft", "cancelled"]


async def test_the_status_operation_updates_the_chart(town: Any) -> None:
    emmy = await town.practice.patient("Emmy", "Noether")
    own = SimpleNamespace(**vars(town) | {"ada": emmy})
    task = await drafted(own, chart=True)
    await town.counter.post(DISPENSE, parameters(token=await signed(own, task)))
    assert await status(town, task) == "completed"
    entries = await LOCAL_POLL.poll(
        lambda: chart(town.ehr, emmy, "MedicationRequest", 1), lambda found: found[0]["status"] != "active"
    )
    assert [one["status"] for one in entries] == ["completed"]


async def test_only_a_patient_who_agrees_gets_chart_entries(town: Any) -> None:
    grace = await town.practice.patient("Grace", "Hopper")
    own = SimpleNamespace(**vars(town) | {"ada": grace})
    await signed(own, await drafted(own))
    task = await drafted(own, chart=True)
    assert await chart(town.ehr, grace, "MedicationRequest", 0) == []
    token = await signed(own, task)
    (entry,) = await chart(town.ehr, grace, "MedicationRequest", 1)
    assert (entry["status"], entry["medicationCodeableConcept"]["text"]) == ("active", "Amoxicillin 500 mg")
    assert token not in json.dumps(entry)

    reply = await town.counter.post(
        DISPENSE, parameters(token=token, quantity={"value": 5}, chart=True), key="k"
    )
    assert (reply.status, "chart rejected" in reply.text) == (200, False), reply.text
    (dispensed,) = await chart(town.counter, grace, "MedicationDispense", 1)
    assert dispensed["quantity"]["value"] == 5
    assert dispensed["authorizingPrescription"][0]["identifier"] == entry["identifier"][0]

    await town.cluster.wait_level()
    for _ in range(2):
        cancelled = await town.ehr.post(f"/fhir/Task/{task['id']}/$cancel")
        assert (cancelled.json.get("status"), cancelled.json.get("note")) == ("cancelled", None), (
            cancelled.text
        )
    statuses = await LOCAL_POLL.poll(
        lambda: chart(town.ehr, grace, "MedicationRequest", 1), lambda found: found[0]["status"] != "active"
    )
    assert [one["status"] for one in statuses] == ["stopped"]


async def test_the_chart_that_the_prescriber_chooses_while_signing_owns_the_draft(town: Any) -> None:
    request = order(town.ada, town.session.clock_ms, subject={"display": "Augusta King"})
    (task,) = of_type((await town.ehr.post(DRAFT, parameters(request=request))).json, "Task")
    text = codec.decode(base64.b64decode(task["input"][0]["valueBase64Binary"]), Text, 64 * 1024)
    linked_text = replace(text, prescription=with_account(text.prescription, town.ada))
    task["input"][0]["valueBase64Binary"] = base64.b64encode(codec.encode(linked_text)).decode()
    accepted = await town.counter.post("/fhir/Task/$accept", parameters(token=await signed(town, task)))
    assert accepted.status == 200, accepted.text
    for index, sections in enumerate(({"prescriptions", "drafts"}, {"prescriptions"})):
        node = town.cluster.nodes[index]
        with (
            open_database(node.config(), town.cluster.session(index).wallet) as database,
            database.read() as transaction,
        ):
            items = list(privacy.export(transaction, town.ada))
        assert {section for section, item in items if "Augusta King" in str(item)} == sections


async def test_a_pharmacist_sees_no_prescription_in_a_category_that_the_patient_denied(town: Any) -> None:
    wallet = Wallet.create("Rosalind", "patient")
    await sdk.records.enrol(town.session, "patient", wallet)
    wallet = await sdk.records.open_compartments(
        town.cluster.session(0, wallet), wallet, town.session.identity, lambda _: None
    )
    patient, until_ms = town.cluster.session(0, wallet), town.session.clock_ms + DAY_MS
    pharmacist = await town.pharmacy.person("sam", "prescription.pharmacist")
    await client.accredit(town.cluster.session(2), pharmacist.wallet.identity, "dispense", until_ms)
    tokens = []
    for medicine in ("Amoxicillin 500 mg", "Dolutegravir 50 mg for HIV"):
        request = order(wallet.identity, town.session.clock_ms, medicationCodeableConcept={"text": medicine})
        reply = await town.ehr.post(DRAFT, parameters(request=request))
        tokens.append(await signed(town, of_type(reply.json, "Task")[0]))
        accepted = await town.counter.post("/fhir/Task/$accept", parameters(token=tokens[-1]))
        assert accepted.status == 200, accepted.text
    actions = "/staff/desk/prescription"
    assert "Dolutegravir" in (await pharmacist.post(f"{actions}/held", {})).text

    compartments = (await sdk.records.class_map_from(patient, wallet)).entries
    denied = [entry.compartment for entry in compartments if entry.class_code == classes.HIV]
    await sdk.consent.grant(
        patient,
        pharmacist.wallet.identity,
        ["TREAT"],
        not_after_ms=until_ms,
        compartments=denied,
        effect="deny",
    )
    refused = await LOCAL_POLL.poll(
        lambda: pharmacist.post(f"{actions}/look", {"slip": tokens[1]}), lambda reply: reply.status != 200
    )
    assert refused.status == 403
    assert (await pharmacist.post(f"{actions}/release", {"slip": tokens[1]})).status == 403
    assert (await pharmacist.post(DISPENSE, parameters(token=tokens[1]))).status == 403
    assert (await pharmacist.post(f"{actions}/look", {"slip": tokens[0]})).status == 200
    held = (await pharmacist.post(f"{actions}/held", {})).text
    assert ("Amoxicillin" in held, "Dolutegravir" in held) == (True, False)
    reads = (await sdk.patient_data.staff_reads_of(patient)).items[town.cluster.session(1).identity]
    assert {read.is_refused for read in reads if read.reader == pharmacist.wallet.identity.hex()} == {
        False,
        True,
    }
    for token in tokens:
        assert (await town.counter.post(DISPENSE, parameters(token=token))).status == 200


async def test_a_prescription_gives_the_other_staff_a_care_relationship_until_it_is_cancelled(
    town: Any,
) -> None:
    patient = await town.practice.patient("Grace", "Hopper")
    reply = await town.ehr.post(DRAFT, parameters(request=order(patient, town.session.clock_ms)))
    (task,) = of_type(reply.json, "Task")
    await signed(town, task)

    def covered_readers() -> list[bool]:
        with (
            open_database(town.cluster.nodes[0].config(), town.session.wallet) as database,
            database.read() as transaction,
        ):
            (relationship,) = care_relationships.of_patients(transaction, [patient], 0)[patient]
        tomorrow_ms = town.session.clock_ms + DAY_MS
        return [relationship.covers(reader, tomorrow_ms) for reader in (town.ehr.wallet.identity, bytes(16))]

    assert await asyncio.to_thread(covered_readers) == [False, True]
    await town.ehr.post(f"/fhir/Task/{task['id']}/$cancel")
    assert await asyncio.to_thread(covered_readers) == [False, False]


async def test_cancelling_by_token_updates_the_chart(town: Any) -> None:
    mary = await town.practice.patient("Mary", "Somerville")
    own = SimpleNamespace(**vars(town) | {"ada": mary})
    token = await signed(own, await drafted(own, chart=True))
    assert [one["status"] for one in await chart(town.ehr, mary, "MedicationRequest", 1)] == ["active"]
    cancelled = await town.ehr.post("/fhir/MedicationRequest/$cancel", parameters(token=token))
    assert (cancelled.status, "chart rejected" in cancelled.text) == (200, False), cancelled.text
    entries = await LOCAL_POLL.poll(
        lambda: chart(town.ehr, mary, "MedicationRequest", 1), lambda found: found[0]["status"] != "active"
    )
    assert [one["status"] for one in entries] == ["cancelled"]


async def alerts_for(town: Any, patient: bytes, request: dict[str, Any]) -> list[str]:
    draft_orders = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": request}]}
    context = {"userId": f"Practitioner/{town.ehr.wallet.identity.hex()}", "patientId": patient.hex()}
    body = {"hook": "order-sign", "hookInstance": str(uuid.uuid4())}
    reply = await town.ehr.post(
        "/cds-services/order-sign", body | {"context": context | {"draftOrders": draft_orders}}
    )
    return [card["summary"] for card in reply.json["cards"] if card["indicator"] != "info"]


async def test_an_order_is_checked_refilled_and_cancelled_from_the_chart(town: Any) -> None:
    patient = await town.practice.patient("Sofia", "Kovalevskaya", birthDate="1950-01-15")
    request = order(patient, town.session.clock_ms)
    del request["identifier"]  # Without one, the ledger suspects every further order of the same day.
    reply = await town.ehr.post(DRAFT, parameters(request=request, chart=True))
    token = await signed(town, of_type(reply.json, "Task")[0])
    text = (await client.show(town.session, slips.read(token))).text
    assert text is not None
    assert display.person_in(text.prescription.bundle, "MedicationRequest").born == "1950-01-15"
    assert any("Duplicate" in alert for alert in await alerts_for(town, patient, request))

    (first,) = await chart(town.ehr, patient, "MedicationRequest", 1)
    query = {"patient": patient.hex(), "order": f"MedicationRequest/{first['id']}"}
    for bad_query in (query | {"patient": town.ada.hex()}, query | {"message": "0" * 32}):
        assert (await town.ehr.post(REFILLS, bad_query)).code == "prescription.no_earlier_order"
    refill = (await town.ehr.post(REFILLS, query)).json
    copy = refill["parameters"]["parameter"][0]["resource"]
    copied_elements = ("medicationCodeableConcept", "dosageInstruction", "dispenseRequest")
    assert [copy[name] for name in copied_elements] == [request[name] for name in copied_elements]
    assert refill["is_early"]
    assert not any("Duplicate" in alert for alert in await alerts_for(town, patient, copy))
    await signed(town, of_type((await town.ehr.post(DRAFT, refill["parameters"])).json, "Task")[0])
    entries = await chart(town.ehr, patient, "MedicationRequest", 2)
    (second,) = [entry for entry in entries if entry["id"] != first["id"]]
    assert second["priorPrescription"]["identifier"] == first["identifier"][0]

    for entry in (first, second, second):
        body = {"patient": patient.hex(), "order": entry["identifier"][0]["value"]}
        cancelled = await town.ehr.post("/apps/prescription/cancellations", body)
        assert cancelled.status == 204, cancelled.text
    entries = await chart(town.ehr, patient, "MedicationRequest", 2)
    assert [entry["status"] for entry in entries] == ["cancelled", "cancelled"]


@pytest.mark.parametrize(
    ("operation", "task_status"), [("/fhir/Task/$accept", "on-hold"), (DISPENSE, "completed")]
)
async def test_a_prescriber_stops_a_prescription_that_has_reached_a_pharmacy(
    town: Any, operation: str, task_status: str
) -> None:
    patient = await town.practice.patient("Lise", f"Meitner-{task_status}")
    own = SimpleNamespace(**vars(town) | {"ada": patient})
    token = parameters(token=await signed(own, await drafted(own, chart=True)))
    assert (await town.counter.post(operation, token)).status == 200
    await town.cluster.wait_level()
    (entry,) = await chart(town.ehr, patient, "MedicationRequest", 1)
    for _ in range(2):
        body = {"patient": patient.hex(), "order": entry["identifier"][0]["value"]}
        reply = await town.ehr.post("/apps/prescription/cancellations", body)
        assert reply.status == 204, reply.text
    await town.cluster.wait_level()
    assert (
        of_type((await town.counter.post("/fhir/Task/$fetch", token)).json, "Task")[0]["status"]
        == task_status
    )
    assert [entry["status"] for entry in await chart(town.ehr, patient, "MedicationRequest", 1)] == [
        "stopped"
    ]
    query = {"patient": patient.hex(), "order": f"MedicationRequest/{entry['id']}"}
    assert (await town.ehr.post(REFILLS, query)).json["was_stopped"]


async def refilled(town: Any, patient: bytes, entry: dict[str, Any], dosage: str = "") -> Any:
    """Sign a copy of a chart's order as the portal does, twice, and return the second Task."""
    query = {"patient": patient.hex(), "order": f"MedicationRequest/{entry['id']}"}
    refill = (await town.ehr.post(REFILLS, query)).json
    if dosage:
        refill["parameters"]["parameter"][0]["resource"]["dosageInstruction"] = [{"text": dosage}]
    (task,) = of_type((await town.ehr.post(DRAFT, refill["parameters"])).json, "Task")
    body = signature(task, town.ehr.wallet, town.session.chain_id)
    for _ in range(2):
        reply = await town.ehr.post(f"/fhir/Task/{task['id']}/$sign", body)
        assert (reply.status, reply.json.get("status")) == (200, "ready"), reply.text
    await town.cluster.wait_level()
    return SimpleNamespace(refill=refill, token=reply.json["identifier"][0]["value"], text=reply.text)


async def test_a_change_of_dosage_ends_the_prescription_and_its_plain_refills(town: Any) -> None:
    patient = await town.practice.patient("Rosalind", "Franklin")
    own = SimpleNamespace(**vars(town) | {"ada": patient})
    first_token = await signed(own, await drafted(own, chart=True))
    (entry,) = await chart(town.ehr, patient, "MedicationRequest", 1)
    plain = await refilled(town, patient, entry)
    assert (plain.refill["ends_on_change"], plain.refill["has_other_orders"]) == (True, False)
    assert (await client.look(town.session, slips.read(first_token))).state.state == "issued"

    changed = await refilled(town, patient, entry, "Two capsules three times a day.")
    replies = [
        await town.counter.post(DISPENSE, parameters(token=token))
        for token in (first_token, plain.token, changed.token)
    ]
    assert [reply.code for reply in replies[:2]] == ["prescription.replaced", "prescription.cancelled"]
    assert replies[2].status == 200
    entries = await chart(town.ehr, patient, "MedicationRequest", 3)
    old_entries = [one for one in entries if one["dosageInstruction"] == entry["dosageInstruction"]]
    assert [one["status"] for one in old_entries] == ["cancelled", "cancelled"]


async def test_a_change_of_dosage_suspends_a_prescription_that_a_pharmacy_holds(town: Any) -> None:
    patient = await town.practice.patient("Dorothy", "Hodgkin")
    own = SimpleNamespace(**vars(town) | {"ada": patient})
    token = parameters(token=await signed(own, await drafted(own, chart=True)))
    assert (await town.counter.post("/fhir/Task/$accept", token)).status == 200
    await town.cluster.wait_level()
    (entry,) = await chart(town.ehr, patient, "MedicationRequest", 1)
    changed = await refilled(town, patient, entry, "Two capsules three times a day.")
    assert "A pharmacy holds the earlier prescription" in changed.text
    assert "can still be dispensed" not in changed.text
    assert (await town.counter.post(DISPENSE, token)).code == "prescription.on_hold"


async def test_a_change_of_dosage_ends_a_colleagues_prescription(town: Any) -> None:
    colleague = await town.practice.service("prescription.prescribe", scope="system/*.cruds")
    board = town.cluster.session(2)
    await client.accredit(board, colleague.wallet.identity, "prescribe", board.clock_ms + 365 * DAY_MS)
    patient = await town.practice.patient("Lise", "Meitner")
    own = SimpleNamespace(**vars(town) | {"ada": patient, "ehr": colleague})
    token = parameters(token=await signed(own, await drafted(own, chart=True)))
    (entry,) = await chart(town.ehr, patient, "MedicationRequest", 1)
    changed = await refilled(town, patient, entry, "Two capsules three times a day.")
    assert "arlier prescription" not in changed.text
    assert (await town.counter.post(DISPENSE, token)).code == "prescription.replaced"


async def test_a_new_order_with_another_dosage_names_the_prescription_that_stays_valid(town: Any) -> None:
    patient = await town.practice.patient("Emmy", "Noether")
    is_warned = []
    for dosage in ("One capsule a day.", "One capsule a day.", "Two capsules a day."):
        request = order(patient, town.session.clock_ms, dosageInstruction=[{"text": dosage}])
        body = parameters(request=request, chart=True, **{"not-duplicate": "The patient is travelling."})
        (task,) = of_type((await town.ehr.post(DRAFT, body)).json, "Task")
        body = signature(task, town.ehr.wallet, town.session.chain_id)
        reply = await town.ehr.post(f"/fhir/Task/{task['id']}/$sign", body)
        assert reply.status == 200, reply.text
        is_warned.append("can still be dispensed" in reply.text)
    assert is_warned == [False, False, True]


async def test_a_refill_says_that_an_order_from_another_system_cannot_be_ended(town: Any) -> None:
    patient = await town.practice.patient("Barbara", "McClintock")
    assert (
        await town.ehr.post("/fhir/MedicationRequest", order(patient, town.session.clock_ms))
    ).status == 201
    (entry,) = await chart(town.ehr, patient, "MedicationRequest", 1)
    refill = (await refilled(town, patient, entry, "Two capsules three times a day.")).refill
    assert (refill["ends_on_change"], refill["has_other_orders"]) == (False, True)


async def test_only_a_declined_order_keeps_its_dispense_out_of_the_chart(town: Any) -> None:
    patient = await town.practice.patient("Tu", "Youyou")
    own = SimpleNamespace(**vars(town) | {"ada": patient})
    request = order(patient, town.session.clock_ms)
    assert (await town.ehr.post(DRAFT, parameters(request=request, chart=True, declined=True))).status == 400
    for quantity, choice in ((5, {"declined": True}), (6, {"chart": False})):
        body = parameters(
            token=await signed(own, await drafted(own, **choice)), quantity={"value": quantity}, chart=True
        )
        assert (await town.counter.post(DISPENSE, body, key=f"declined-{quantity}")).status == 200
    dispenses = await chart(town.counter, patient, "MedicationDispense", 1)
    assert [dispense["quantity"]["value"] for dispense in dispenses] == [6]
    assert await chart(town.ehr, patient, "MedicationRequest", 0) == []


async def test_a_cancellation_by_the_patient_reaches_the_chart(town: Any) -> None:
    patient = await town.practice.patient("Dorothy", "Hodgkin")
    own = SimpleNamespace(**vars(town) | {"ada": patient})
    slip = slips.read(await signed(own, await drafted(own, chart=True)))
    await client.cancel(town.cluster.session(1), slip, as_patient=True)
    await town.cluster.wait_level()
    with open_database(town.cluster.nodes[0].config(), town.session.wallet) as database:
        job: Any = SimpleNamespace(session=town.session, database=database, state={})
        await cancellations.follow(job)
    await LOCAL_POLL.poll(
        lambda: chart(town.ehr, patient, "MedicationRequest", 1),
        lambda entries: entries[0]["status"] == "cancelled",
    )


async def test_a_cancelled_draft_or_prescription_cannot_be_used(town: Any) -> None:
    task = await drafted(town)
    assert (await town.ehr.post(f"/fhir/Task/{task['id']}/$cancel")).json["status"] == "cancelled"
    refused = await town.ehr.post(
        f"/fhir/Task/{task['id']}/$sign", signature(task, town.ehr.wallet, town.session.chain_id)
    )
    assert refused.code == "prescription.cancelled"
    token = await signed(town, await drafted(town))
    assert (await town.counter.post("/fhir/MedicationRequest/$cancel", parameters(token=token))).status == 403
    for _ in range(2):
        cancelled = await town.ehr.post("/fhir/MedicationRequest/$cancel", parameters(token=token))
        assert of_type(cancelled.json, "Task")[0]["status"] == "cancelled", cancelled.text
    await town.cluster.wait_level()
    assert (await town.counter.post(DISPENSE, parameters(token=token))).code == "prescription.cancelled"


async def test_a_prescriber_cannot_cancel_what_the_institutions_own_pharmacy_holds(town: Any) -> None:
    pharmacist = await town.practice.service("prescription.dispense")
    for subject in (town.session.identity, pharmacist.wallet.identity):
        await client.accredit(town.cluster.session(2), subject, "dispense", town.session.clock_ms + DAY_MS)
    task = await drafted(town)
    body = parameters(token=await signed(town, task))
    assert (await pharmacist.post("/fhir/Task/$accept", body)).status == 200
    assert (await town.ehr.post(f"/fhir/Task/{task['id']}/$cancel")).code == "prescription.with_a_pharmacy"
    assert (await pharmacist.post("/fhir/MedicationRequest/$cancel", body)).status == 200


async def test_bad_input_names_its_element_and_stores_nothing(town: Any) -> None:
    before, now_ms = (await town.ehr.get("/apps/prescription/drafts")).json, town.session.clock_ms
    stranger = order(town.ada, now_ms, subject={"display": "A Stranger"})
    for caller, path, body, element in (
        (town.ehr, DRAFT, order(town.ada, now_ms, doNotPerform=True), "doNotPerform"),
        (town.ehr, DRAFT, order(town.ada, now_ms, dispenseRequest={}), "dispenseRequest.quantity"),
        (town.ehr, DRAFT, parameters(request=stranger, chart=True), "chart"),
        (town.ehr, DRAFT, parameters(request=stranger, colour="red"), "colour"),
        (town.ehr, "/fhir/Task/unknown/$sign", parameters(text="not base64"), "text"),
        (town.counter, "/fhir/Task/$fetch", parameters(token="/etc/hostname"), "token"),
        (town.counter, DISPENSE, parameters(), "token"),
    ):
        reply = await caller.post(path, body)
        assert reply.status in (400, 422), reply.text
        assert element in reply.json["issue"][0]["details"]["text"], reply.text
    assert [one["id"] for one in (await town.ehr.get("/apps/prescription/drafts")).json] == [
        one["id"] for one in before
    ]
    assert (await town.ehr.get("/fhir/Task/unknown/$status")).status == 404
    assert (await town.counter.post(DRAFT, order(town.ada, now_ms))).code == "gateway.no_permission"


async def test_the_doctor_signs_a_draft_in_the_portal(town: Any, visitor: Visitor, tmp_path: Path) -> None:
    await town.practice.person(doctor := town.ehr.wallet, "prescription.prescriber", licensed=True)
    request = order(town.ada, town.session.clock_ms, medicationCodeableConcept={"text": "Cefalexin 250 mg"})
    (task,) = of_type((await town.ehr.post(DRAFT, request)).json, "Task")
    await log_in(visitor, town.cluster, 0, doctor.label)
    await visitor.turn_to("prescribe")
    page, file = visitor.page, tmp_path / "doctor.wallet"
    await expect(waiting := page.get_by_role("button", name="Ada Lovelace: Cefalexin 250 mg")).to_be_visible()
    await visitor.look("prescribe-drafts")
    await waiting.click()
    await asyncio.to_thread(file.write_bytes, doctor.sealed(PASSPHRASE, CHEAP))
    await page.locator("input[type=file]").set_input_files(file)
    await page.locator("input[type=password]").fill(PASSPHRASE)
    await page.keyboard.press("Enter")
    token = await page.locator("p.slip").inner_text()
    assert await status(town, task) == "ready"
    assert "Cefalexin" in (await town.counter.post("/fhir/Task/$fetch", parameters(token=token))).text


@pytest.mark.skipif(not PUBLISHED.is_dir(), reason="set CONSILIUM_TEST_DATA to the folder of test data")
async def test_the_draft_route_parses_published_sample_prescriptions_like_the_issue_command(
    town: Any, tmp_path: Path
) -> None:
    count, today = 0, datetime.fromtimestamp(town.session.clock_ms / 1_000, UTC).date().isoformat()
    for name in json.loads((PUBLISHED / "expected.json").read_text())["files"]:
        # The published orders have expired.
        raw = re.sub(rb"20[12][0-9]-[01][0-9]-[0-3][0-9]", today.encode(), (PUBLISHED / name).read_bytes())
        (file := tmp_path / Path(name).name).write_bytes(raw)
        reply = await town.ehr.post(DRAFT, raw, content_type=f"application/fhir+{name.rpartition('.')[2]}")
        try:
            expected = await orders.parse_orders(town.session, file, "", None, None)
        except Refused as refusal:
            assert (name, reply.code) == (name, refusal.code)  # noqa: PT017
            continue
        assert reply.status in (200, 201), f"{name}: {reply.text}"
        drafts = [
            base64.b64decode(one["input"][0]["valueBase64Binary"]) for one in of_type(reply.json, "Task")
        ]
        texts = [codec.decode(one, Text, 2**24) for one in drafts]
        assert [(replace(one.prescription, bundle=b""), one.limits) for one in texts] == [
            (replace(one.prescription, bundle=b""), one.limits) for one in expected
        ], name
        count += 1
    assert count >= 15
