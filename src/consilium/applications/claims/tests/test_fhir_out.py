"""What is written for other systems is valid FHIR R4, and says the same when it is read again."""

from __future__ import annotations

import json
from datetime import date
from decimal import Decimal
from pathlib import Path
from typing import Any

import pytest
from hypothesis import given
from msgspec.structs import replace

from consilium.applications.claims.formats import fhir
from consilium.applications.claims.formats.fhir_export import (
    write_cover,
    write_explanation,
    write_remittance,
    write_reply,
)
from consilium.applications.claims.model import totals as sums
from consilium.applications.claims.model.adjudication import Plan, decide
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    Decided,
    Paid,
    Remittance,
    ResponseDocument,
    same,
)
from consilium.applications.claims.model.plans import examples
from consilium.applications.claims.tests.plan_fixtures import DAY, any_plan, bill, bills, cover, line
from consilium.applications.claims.tests.readers import read_remittances
from consilium.formats.fhir.strict_json import read_json
from consilium.ingest.validation.structure import check_resource
from tests.conftest import test_data as test_data

PLAN = examples()["employer"]
NAMES = ("names", "claim", "patient", "payer")
CLAIM = {
    "resourceType": "Claim",
    "id": "c1",
    "text": {"status": "generated", "div": '<div xmlns="http://www.w3.org/1999/xhtml">the claim</div>'},
    "identifier": [{"system": "https://clinic.example/claims", "value": "77"}],
    "status": "active",
    "type": {
        "coding": [{"system": "http://terminology.hl7.org/CodeSystem/claim-type", "code": "professional"}]
    },
    "use": "claim",
    "patient": {"reference": "Patient/p", "display": "Pat Example"},
    "created": "2026-03-02",
    "insurer": {"reference": "Organization/payer", "display": "North"},
    "provider": {"reference": "Organization/clinic"},
    "priority": {"coding": [{"code": "normal"}]},
    "careTeam": [{"sequence": 1, "provider": {"reference": "Practitioner/watson"}}],
    "diagnosis": [{"sequence": 1, "diagnosisCodeableConcept": {"text": "a cough"}}],
    "supportingInfo": [
        {"sequence": 1, "category": {"text": "why"}, "reason": {"text": "other in a statement"}}
    ],
    "insurance": [{"sequence": 1, "focal": True, "coverage": {"reference": "Coverage/1"}}],
    "item": [
        {
            "sequence": 1,
            "productOrService": {
                "coding": [{"system": "https://claims.example.org/service", "code": "VISIT"}]
            },
            "servicedDate": "2026-03-02",
            "locationCodeableConcept": {"text": "office"},
            "net": {"value": 150.00, "currency": "USD"},
        }
    ],
    "total": {"value": 150.00, "currency": "USD"},
}


def read_again(raw: bytes) -> ResponseDocument:
    """An answer that was written, if it is valid."""
    findings = check_resource(read_json(raw, 64, 100_000))
    assert (findings.faults, findings.remarks) == ([], [])
    (reply,) = fhir.read_replies(raw)
    return reply


def differing(one: ResponseDocument, other: ResponseDocument) -> dict[str, Any]:
    """What two answers say otherwise. A thing has more names than can be written."""
    found = {
        name: (getattr(one, name), getattr(other, name))
        for name in one.__struct_fields__
        if name != "document" and getattr(one, name) != getattr(other, name)
    }
    return {
        name: said for name, said in found.items() if name not in NAMES or not (set(said[1]) <= set(said[0]))
    }


def answer(asked: ClaimDocument, **other: Any) -> ResponseDocument:
    """The payer's, as it is sent."""
    reply = decide(PLAN, cover(), asked, **other)
    return replace(reply, names=("https://payer.example|R1",), written=DAY)


def test_a_response_round_trips_as_both_claim_response_and_explanation_of_benefit() -> None:
    asked = bill(line(net=15_000, called="Visit"), line("MRI", 80_000), line("LAB", 7_500), line("COSMO"))
    reply = answer(asked)
    for written in (write_reply(asked, reply), write_explanation(asked, reply)):
        back = read_again(written)
        assert differing(reply, back) == {}
        sums.require_reply(asked, back)


@pytest.mark.integration
@given(any_plan(), bills)
@pytest.mark.extended
def test_amounts_round_trip_through_both_response_formats(terms: Plan, asked: ClaimDocument) -> None:
    reply = decide(terms, cover(last_day=None), asked)
    for written in (write_reply(asked, reply), write_explanation(asked, reply)):
        back = read_again(written)
        assert differing(reply, back) == {}


@pytest.mark.parametrize("reviewed", [False, True])
def test_an_exported_authorisation_has_a_review_action_code_for_each_service(reviewed: bool) -> None:
    asked = bill(
        line("MRI", 80_000), line(), line("COSMO"), line("PHYSIO", units=Decimal(30)), use="standard"
    )
    reply = replace(
        answer(asked, reviewed=reviewed), number="AUTH1", first_day=DAY, last_day=date(2026, 4, 30)
    )
    written = write_reply(asked, reply)
    actions = [
        extension["valueCodeableConcept"]["coding"][0]["code"]
        for item in json.loads(written)["item"]
        for extension in item["adjudication"][0]["extension"][0]["extension"]
        if extension["url"] == "code"
    ]
    assert actions == ["A1" if reviewed else "A4", "NA", "A3", "NA"]
    back = read_again(written)
    assert [one.authorisation for one in back.lines] == ["AUTH1", "AUTH1", "", "AUTH1"]
    assert back.lines[3].units == 20
    alone = tuple(replace(one, authorisation="", first_day=None, last_day=None) for one in back.lines)
    assert differing(reply, replace(back, lines=alone)) == {}


def test_a_response_without_lines_exports_its_reasons() -> None:
    for outcome in ("denied", "failed", "pended"):
        reply = ResponseDocument(
            document=b"",
            names=(),
            claim=("Claim|c1",),
            outcome=outcome,
            currency="USD",
            lines=(),
            reasons=("https://payer.example/why|7", "|in words"),
        )
        back = read_again(write_reply(bill(), reply))
        assert (back.outcome, back.reasons, back.written) == (outcome, reply.reasons, None)


def test_added_lines_and_line_details_round_trip() -> None:
    inner = Decided(number=1, submitted=5_000, allowed=5_000, paid=4_000)
    whole = Decided(number=1, submitted=5_000, allowed=5_000, paid=4_000, details=(inner,))
    added = Decided(number=0, allowed=1_000, paid=1_000)
    reply = replace(
        answer(bill(line(net=5_000))),
        lines=(whole, added),
        allowed=6_000,
        paid=5_000,
        payment=4_500,
        adjustment=500,
    )
    back = read_again(write_reply(bill(line(net=5_000)), reply))
    assert differing(reply, back) == {}
    sums.require_reply(None, back)


def test_an_explanation_of_benefit_copies_the_claims_clinical_elements() -> None:
    (asked,) = fhir.read_bills(json.dumps(CLAIM).encode())
    reply = answer(asked)
    raw = write_explanation(asked, reply)
    assert differing(reply, read_again(raw)) == {}
    statement = json.loads(raw)
    for name in ("careTeam", "diagnosis", "insurer", "patient", "provider", "type"):
        assert statement[name] == CLAIM[name]
    assert statement["supportingInfo"] == [{"sequence": 1, "category": {"text": "why"}}]
    assert statement["insurance"] == [{"focal": True, "coverage": {"reference": "Coverage/1"}}]
    assert statement["item"][0]["locationCodeableConcept"] == {"text": "office"}
    assert "text" not in statement


def test_an_explanation_of_benefit_has_the_elements_that_carin_requires() -> None:
    """CARIN Blue Button 2.2.0, C4BB-ExplanationOfBenefit and its professional profile."""
    (asked,) = fhir.read_bills(json.dumps(CLAIM).encode())
    statement = json.loads(write_explanation(asked, answer(asked)))
    carin = "http://hl7.org/fhir/us/carin-bb/"
    assert statement["meta"] == {
        "lastUpdated": "2026-03-02T00:00:00Z",
        "profile": [f"{carin}StructureDefinition/C4BB-ExplanationOfBenefit-Professional-NonClinician|2.2.0"],
    }
    assert statement["identifier"][0]["type"]["coding"][0]["code"] == "uc"
    assert statement["billablePeriod"]["start"] == "2026-03-02"
    assert statement["payment"]["type"]["coding"][0]["code"] == "paid"
    said = [one["category"]["coding"][0]["code"] for one in statement["item"][0]["adjudication"]]
    assert said.count("benefitpaymentstatus") == 1
    assert {"submitted", "eligible", "benefit", "memberliability"} <= set(said)
    totals = {one["category"]["coding"][0]["code"]: one["amount"]["value"] for one in statement["total"]}
    assert totals == {"submitted": 150, "eligible": 120, "benefit": 100, "memberliability": 20}


def test_a_received_claim_response_is_exported_byte_for_byte() -> None:
    reply = answer(bill())
    raw = write_reply(bill(), reply) + b"\n"
    (back,) = fhir.read_replies(raw)
    assert write_reply(bill(), back) == raw
    assert json.loads(write_explanation(bill(), back))["resourceType"] == "ExplanationOfBenefit"


def test_payments_and_coverages_round_trip_as_valid_fhir() -> None:
    payment = Remittance(
        document=b"",
        names=("PaymentReconciliation|p1", "https://payer.example|9"),
        payer=("Organization|payer",),
        day=DAY,
        currency="JPY",
        total=700,
        parts=(
            Paid(
                claim=("Claim|c1",), payee=("Organization|clinic",), amount=1_000, answer=("ClaimResponse|r",)
            ),
            Paid(claim=("Claim|c2",), amount=-200),
            Paid(claim=(), amount=-100),
        ),
    )
    written = write_remittance(payment)
    assert check_resource(read_json(written, 64, 1_000)).faults == []
    (back,) = read_remittances(written)
    assert replace(back, document=b"") == payment
    known = cover(
        document=b"", order=2, plan=("B37", "Full"), names=("Coverage|1", "https://payer.example|5")
    )
    for one in (known, replace(known, cancelled=True, last_day=None, order=0, plan=())):
        written = write_cover(one)
        assert check_resource(read_json(written, 64, 1_000)).faults == []
        (again,) = fhir.read_covers(written)
        assert replace(again, document=b"") == one


def test_sample_responses_are_rewritten_without_loss(test_data: Path) -> None:
    count = 0
    for path in sorted((test_data / "claims/own").glob("*.json")):
        asked = fhir.read_bills(path.read_bytes())
        for reply in fhir.read_replies(path.read_bytes()):
            mine = next(one for one in asked if same(one.names, reply.claim))
            back = read_again(write_reply(mine, replace(reply, document=b"")))
            alone = tuple(replace(one, authorisation="", first_day=None, last_day=None) for one in back.lines)
            assert differing(reply, replace(back, lines=alone)) == {}
            statement = read_again(write_explanation(mine, replace(reply, document=b"")))
            assert (statement.outcome, statement.paid) == (reply.outcome, reply.paid)
            count += 1
    assert count > 20
