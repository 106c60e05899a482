"""Consents, accountings and emergencies as an application sees them: HTTP in, a network in memory behind."""

from __future__ import annotations

import base64
import json
from collections.abc import AsyncIterator
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.appkit.cli.output import Report
from consilium.cli.consent import fhir_files
from consilium.client.operations.charts import access, disclosures
from consilium.client.operations.consent import consent
from consilium.client.operations.identity import attestation, sessions
from consilium.client.operations.network import credentials
from consilium.client.session import Session
from consilium.client.wallet import Wallet
from consilium.contracts.records.records import PATIENTS
from consilium.gateway.protocols.consent.accounting import AccountingCache
from consilium.gateway.protocols.consent.drafts import DRAFTS_PER_PATIENT_MAX, Drafts
from consilium.gateway.protocols.consent.routes import routes
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.served_ids import ServedIds
from consilium.ledger.receipt import verify_receipt
from consilium.testkit.memory.network import later, network, staff
from tests.unit.gateway.protocols.consent.routes_fixtures import Endpoint, proposal

pytestmark = pytest.mark.integration


@pytest.fixture
async def endpoint(database) -> AsyncIterator[Endpoint]:
    async with network() as care:
        dora, sam = await staff(care.south, "dora"), await staff(care.south, "sam")
        for one in (dora, sam):
            await credentials.issue(care.west, one.identity, "licence", later(care), holder=one)
        shift = Wallet.create("shift")
        await sessions.begin(care.south, dora.identity, shift, later(care, 3_600_000))
        on_shift = Session(
            care.rpc,  # type: ignore[arg-type]
            care.harness.genesis,
            shift,
            clock_ms=care.node.clock.now_ms,
            sender=dora.identity,
        )
        made = Endpoint(
            care, None, {"dora": FhirRequester(on_shift), "petra": FhirRequester(care.patient)}, dora, sam
        )  # type: ignore[arg-type]
        made.accountings = AccountingCache(served_ids=ServedIds(database))
        app = application(routes(made, Drafts(database), None, made.accountings))
        async with TestClient(TestServer(app)) as made.http:
            yield made


def posted(resource: Any) -> dict[str, Any]:
    return {"data": json.dumps(resource), "headers": {"Content-Type": "application/fhir+json"}}


def matches(bundle: dict[str, Any]) -> list[dict[str, Any]]:
    return [one["resource"] for one in bundle["entry"] if one["search"]["mode"] == "match"]


@pytest.mark.extended
async def test_a_proposal_is_pending_until_the_patient_grants_it(endpoint: Endpoint, tmp_path: Path) -> None:
    care, patient = endpoint.care, endpoint.care.petra.identity.hex()
    notes = await care.import_notes(1)
    made = await endpoint.ask("POST", "Consent", 201, **posted(proposal(endpoint)))
    assert made["status"] == "proposed"
    assert f"{care.south.identity.hex()} may read your general records" in made["text"]["div"]
    assert not (await access.request(care.south, "TREAT", record_ids=notes.records)).allowed
    assert matches(await endpoint.ask("GET", f"Consent?patient={patient}")) == [made]

    file = tmp_path / "consent.json"
    file.write_bytes(await endpoint.ask("GET", f"Consent/{made['id']}/$to-sign"))
    grant = fhir_files.import_.__wrapped__  # type: ignore[attr-defined]
    answer = await grant(care.patient, Report(True), file, chosen=object())
    await care.tick()
    assert (await access.request(care.south, "TREAT", record_ids=notes.records)).allowed

    await endpoint.ask("DELETE", f"Consent/{made['id']}", 204)
    (held,) = matches(await endpoint.ask("GET", f"Consent?patient=Patient/{patient}&status=active"))
    assert held["id"] == f"granted-{answer.value['consent']}"
    assert held["provision"]["actor"] == proposal(endpoint)["provision"]["actor"]
    assert await endpoint.ask("GET", f"Consent/{held['id']}") == held


async def test_an_unrepresentable_proposal_is_rejected_before_signing(endpoint: Endpoint) -> None:
    for change in (
        {"status": "rejected"},
        {"patient": {"reference": "Patient/7"}},
        {"policy": [{"uri": "https://example.org/policy"}]},
        {"provision": {"type": "permit", "period": {"end": "2001-01-01"}}},
    ):
        told = await endpoint.ask("POST", "Consent", 400, **posted(proposal(endpoint, **change)))
        assert told["issue"][0]["details"]["text"].startswith("Consent.")
    for _ in range(DRAFTS_PER_PATIENT_MAX):
        await endpoint.ask("POST", "Consent", 201, **posted(proposal(endpoint)))
    told = await endpoint.ask("POST", "Consent", 400, **posted(proposal(endpoint)))
    assert told["issue"][0]["details"]["coding"][0]["code"] == "gateway.drafts_full"


async def test_only_consents_that_permit_the_requester_are_shown(endpoint: Endpoint) -> None:
    care, patient = endpoint.care, endpoint.care.petra.identity.hex()
    end_ms = later(care)
    await consent.grant(care.patient, care.west.identity, ["TREAT"], not_after_ms=end_ms)
    await consent.grant(care.patient, care.south.identity, ["TREAT"], not_after_ms=end_ms, effect="deny")
    await care.tick()
    nobody = await endpoint.ask("GET", f"Consent?patient={bytes(16).hex()}")
    silent = await endpoint.ask("GET", f"Consent?patient={patient}")
    assert silent["entry"] == nobody["entry"]
    opened = await care.patient.state(PATIENTS, care.petra.identity)
    assert opened is not None
    for places in ("everything", opened.compartments[:4]):
        await consent.grant(
            care.patient, care.south.identity, ["TREAT"], not_after_ms=end_ms, compartments=places
        )
    await care.tick()
    whole, outline = matches(await endpoint.ask("GET", f"Consent?patient={patient}"))
    assert whole["provision"] == outline["provision"]
    # which classes those are, only the patient knows
    assert "modifierExtension" in outline.keys() - whole.keys()
    assert len(matches(await endpoint.ask("GET", f"Consent?patient={patient}", token="petra"))) == 4


async def test_only_the_patient_and_auditors_can_read_the_accounting(endpoint: Endpoint) -> None:
    care, patient = endpoint.care, endpoint.care.petra.identity.hex()
    notes = await care.import_notes(1)
    denied = await endpoint.ask("GET", f"AuditEvent?patient={patient}", 403)
    assert denied == await endpoint.ask("GET", f"AuditEvent?patient={bytes(16).hex()}", 403)
    await access.request(care.south, "TREAT", record_ids=notes.records)

    found = await endpoint.ask("GET", f"AuditEvent?patient={patient}&_count=1&_sort=-date", token="petra")
    (newest,) = matches(found)
    assert (found["total"], newest["outcome"]) == (3, "0")  # the patient's own question is the last line
    following = next(one["url"] for one in found["link"] if one["relation"] == "next")
    (second,) = matches(await endpoint.ask("GET", following.partition("/fhir/")[2], token="petra"))
    assert second["purposeOfEvent"][0]["coding"][0]["code"] == "TREAT"
    assert await endpoint.ask("GET", f"AuditEvent/{second['id']}", token="petra") == second
    await endpoint.ask("GET", f"AuditEvent/{second['id']}", 404)

    only = f"AuditEvent?patient={patient}&outcome=8&agent:identifier={care.south.identity.hex()}&date=ge1970-01-01"
    assert matches(await endpoint.ask("GET", only, token="petra")) == [second]
    raw = await endpoint.ask("GET", f"AuditEvent/$proof?patient={patient}", token="petra")
    assert len(disclosures.verify(raw, care.harness.genesis).entries) == 3  # one question for all of these
    (place,) = [one["valueString"] for one in second["entity"][0]["detail"] if one["type"] == "receipt"]
    proved = verify_receipt(await endpoint.ask("GET", place, token="petra"), care.harness.genesis)
    assert proved.kind == "verdict"

    credential, _ = await credentials.issue(care.west, endpoint.dora.identity, "auditor", later(care))
    await care.tick()
    assert matches(await endpoint.ask("GET", f"AuditEvent?patient={patient}&_count=2"))
    endpoint.accountings.close_others()  # The gateway restarts.
    assert await endpoint.ask("GET", f"AuditEvent/{second['id']}") == second

    # A former auditor gets the answer for an unknown id.
    await credentials.revoke(care.west, credential)
    await care.tick()
    endpoint.accountings.close_of(endpoint.dora.identity)
    outcomes = [
        json.dumps(await endpoint.ask("GET", f"AuditEvent/{event_id}", 404)).replace(event_id, "ID")
        for event_id in (second["id"], "ab" * 32)
    ]
    assert outcomes[0] == outcomes[1]
    await endpoint.ask("GET", f"AuditEvent/{second['id']}", token="petra")

    # A token for one patient needs no earlier search.
    endpoint.accountings.close_others()
    endpoint.askers["petra"] = FhirRequester(care.patient, patient=care.petra.identity)
    assert await endpoint.ask("GET", f"AuditEvent/{second['id']}", token="petra") == second


async def test_break_glass_needs_two_signers_and_the_purpose_header(endpoint: Endpoint) -> None:
    care, patient = endpoint.care, endpoint.care.petra.identity
    notes = await care.import_notes(1)
    given = [
        {"name": "reason", "valueCode": "danger-to-life"},
        {"name": "second", "valueReference": {"reference": f"Practitioner/{endpoint.sam.identity.hex()}"}},
    ]
    asked = posted({"resourceType": "Parameters", "parameter": given})
    told = await endpoint.ask("POST", f"Patient/{patient.hex()}/$break-the-glass", **asked)
    (file,) = [one["resource"] for one in told["parameter"] if one["name"] == "draft"]
    draft = attestation.draft_from_json(base64.b64decode(file["data"]))
    await attestation.submit_draft(care.session(endpoint.dora), attestation.sign_draft(draft, endpoint.sam))
    await care.tick()
    asker = endpoint.askers["dora"]
    assert not (await access.request(asker.session, "TREAT", record_ids=notes.records)).allowed
    assert (await access.request(asker.session, "BTG", record_ids=notes.records)).allowed

    wrong = {"headers": {"Purpose-Of-Use": "HMARKT"}}
    await endpoint.ask("GET", f"Consent?patient={patient.hex()}", 400, **wrong)
    await endpoint.ask("GET", f"Consent?patient={patient.hex()}", headers={"Purpose-Of-Use": "BTG"})


@pytest.mark.parametrize("body", [["x"], "x", 1, None])
async def test_break_glass_refuses_a_body_that_is_no_resource(endpoint: Endpoint, body) -> None:
    path = f"Patient/{endpoint.care.petra.identity.hex()}/$break-the-glass"
    outcome = await endpoint.ask("POST", path, 400, **posted(body))
    assert "must be a Parameters resource" in outcome["issue"][0]["details"]["text"]


async def test_a_single_patient_token_cannot_access_another_patient(endpoint: Endpoint) -> None:
    endpoint.askers["dora"] = replace(endpoint.askers["dora"], patient=bytes(16))
    patient = endpoint.care.petra.identity.hex()
    for method, path, given in (
        ("GET", f"Consent?patient={patient}", {}),
        ("GET", f"AuditEvent?patient={patient}", {}),
        ("POST", "Consent", posted(proposal(endpoint))),
        ("POST", f"Patient/{patient}/$break-the-glass", posted({})),
    ):
        await endpoint.ask(method, path, 403, **given)


async def test_the_error_names_an_unknown_parameter(endpoint: Endpoint) -> None:
    path = f"Consent?patient={endpoint.care.petra.identity.hex()}&colour=blue"
    told = await endpoint.ask("GET", path, 400)
    assert "colour" in told["issue"][0]["details"]["text"]
    await endpoint.ask("GET", path, headers={"Prefer": "handling=lenient"})
    await endpoint.ask("GET", "Consent", 400)
    await endpoint.ask("GET", "Consent", 401, token="nobody")


async def test_an_operation_refuses_a_parameter_that_it_would_ignore(endpoint):
    patient = endpoint.care.patient.identity.hex()
    headers = {"Authorization": "Bearer petra"}
    for query, reason in (("date=2027", "date: unknown parameter"), (f"patient={patient}", "given 2 times")):
        response = await endpoint.http.get(
            f"/fhir/AuditEvent/$proof?patient={patient}&{query}", headers=headers
        )
        assert (response.status, reason in await response.text()) == (400, True)
    body = {"resourceType": "Parameters", "parameter": [{"name": "untill", "valueString": "2027-01-01"}]}
    headers = {"Authorization": "Bearer dora", "Content-Type": "application/fhir+json"}
    response = await endpoint.http.post(
        f"/fhir/Patient/{patient}/$break-the-glass", json=body, headers=headers
    )
    assert (response.status, "untill" in await response.text()) == (400, True)
