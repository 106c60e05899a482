"""The FHIR operations and the JSON routes, between two gateways on a cluster."""

from __future__ import annotations

import asyncio
from datetime import timedelta

import pytest
import pytest_asyncio

from consilium import sdk
from consilium.applications.claims.tests.draft_fixtures import finish_encounter
from consilium.applications.claims.tests.gateways import APP, ok, partners_on
from consilium.applications.claims.tests.routes_fhir_fixtures import NUMBERS, SUBMIT, claim, item
from consilium.applications.claims.tests.x12_messages import DAY, TODAY, Person
from consilium.client.operations.charts.patient_data import staff_reads_of
from consilium.contracts.kernel.classes import HIV
from consilium.database import open_database
from consilium.ingest.validation.structure import check_resource
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL
from tests.cluster.desk import Desk
from tests.portal.visitor import CHEAP

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(300),
    pytest.mark.extended,
]


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def partners():
    async with LocalCluster(3) as cluster, partners_on(cluster) as found:
        yield found


def valid(reply):
    """Return the resource of a successful response, after checking its structure."""
    assert not check_resource(ok(reply).exact).faults
    return reply.json


async def test_a_claim_is_submitted_once_decided_paid_and_explained(partners):
    card = await partners.insure(Person("F1", "Ada"))
    answers = await asyncio.gather(*(partners.clinic.post(SUBMIT, claim(card, "F-1")) for _ in range(3)))
    first = valid(answers[0])
    assert (first["resourceType"], first["outcome"]) == ("ClaimResponse", "queued")
    assert [one.json for one in answers] == [first] * 3
    assert (await partners.clinic.get("/fhir/Claim/F-1/$explanation-of-benefit")).code == "claims.no_answer"

    decided = await partners.decide("F-1")
    assert (decided["claim"], decided["granted"], decided["patient_pays"]) == (first["id"], "100.00", "20.00")
    assert (await partners.pay("F-1"))["total"] == "100.00"
    assert ok(await partners.payer.post(f"{APP}/payments", {"claims": ["F-1"]})).json == []

    assert await partners.state("F-1") == "paid"
    status = valid(await partners.clinic.get(f"/fhir/Claim/{first['id']}/$status"))
    assert (status["outcome"], status["payment"]["amount"]["value"]) == ("complete", 100)
    explanation = valid(await partners.clinic.get("/fhir/Claim/F-1/$explanation-of-benefit"))
    assert explanation["insurer"]["display"] == "node-1"
    bundle = valid(await partners.clinic.get(f"/fhir/Patient/{card['account']}/$explanation-of-benefit"))
    assert [one["resource"] for one in bundle["entry"]] == [explanation]
    path = f"/fhir/Patient/{card['account']}/$explanation-of-benefit?_count=100"
    assert valid(await partners.clinic.get(path))["entry"] == bundle["entry"]
    (payment,) = ok(await partners.clinic.get(f"{APP}/payments")).json
    assert payment["parts"] == [{"claim": first["id"], "number": "F-1", "amount": "100.00"}]


async def test_an_invalid_claim_names_its_field_and_changes_nothing(partners):
    card = await partners.insure(Person("F2", "Bea"))
    stranger = [{"sequence": 1, "focal": True, "coverage": {"reference": "Coverage/unknown"}}]
    for changes, status, field in (
        ({"item": [item(day="soon")]}, 422, "Claim.item[0].servicedDate"),
        ({"item": [item(value=-5)]}, 422, "Claim.item[0].net"),
        ({"item": [item(day=TODAY + timedelta(days=9))]}, 422, "Claim.item.serviced"),
        ({"total": {"value": 151, "currency": "USD"}}, 422, "Claim.total"),
        ({"status": "draft"}, 422, "Claim.status"),
        ({"insurance": stranger}, 422, "Claim.insurance.coverage"),
        ({"patient": {"display": "Carl Mensah"}}, 422, "Claim.patient"),
        ({"insurer": {"display": "node-2"}}, 422, "Claim.insurer"),
        ({"resourceType": "Observation"}, 400, "Claim"),
    ):
        reply = await partners.clinic.post(SUBMIT, claim(card, "F-2", **changes))
        assert (reply.status, reply.json["issue"][0].get("expression")) == (status, [field]), reply.text
    assert await partners.state("F-2") is None

    accepted = ok(await partners.clinic.post(SUBMIT, claim(card, "F-2", accident={"date": str(DAY)})))
    assert "Claim.accident" in accepted.headers["Consilium-Notes"]
    other_content = await partners.clinic.post(SUBMIT, claim(card, "F-2", item(value=160)))
    same_service = await partners.clinic.post(SUBMIT, claim(card, "F-2b"))
    assert (other_content.status, other_content.code) == (409, "claims.sent_before")
    assert (same_service.status, same_service.code) == (409, "claims.billed_before")
    cancelled = valid(await partners.clinic.post(SUBMIT, claim(card, "F-2", status="cancelled")))
    assert (cancelled["status"], await partners.state("F-2")) == ("cancelled", "voided")


async def test_a_bundle_may_name_the_member_id_and_each_claim_succeeds_alone(partners):
    await partners.insure(Person("F3", "Cleo"))
    own = {"patient": {"reference": "Patient/77"}, "coverage": {"reference": "Coverage/9"}}
    resources = [
        claim(own, "F-3"),
        claim(own, "F-3b", item("99214", day="never")),
        {"resourceType": "Patient", "id": "77", "name": [{"given": ["Cleo"], "family": "Okafor"}]},
        {"resourceType": "Coverage", "id": "9", "status": "active", "subscriberId": "f-3"},
    ]
    bundle = {
        "resourceType": "Bundle",
        "type": "collection",
        "entry": [{"resource": one} for one in resources],
    }
    wrapped = {"resourceType": "Parameters", "parameter": [{"name": "resource", "resource": bundle}]}
    good, bad = (one["resource"] for one in valid(await partners.clinic.post(SUBMIT, wrapped))["entry"])
    assert good["outcome"] == "queued"
    assert bad["issue"][0]["expression"] == ["Claim.item[0].servicedDate"]
    assert (await partners.decide("F-3"))["granted"] == "100.00"


async def test_eligibility_reports_a_required_authorisation_and_a_later_claim_uses_its_units(partners):
    card = await partners.insure(Person("F4", "Dora"))
    question = {
        "resourceType": "CoverageEligibilityRequest",
        "id": "q",
        "status": "active",
        "purpose": ["benefits"],
        "patient": card["patient"],
        "created": str(TODAY),
        "insurance": [{"focal": True, "coverage": card["coverage"]}],
        "item": [{"productOrService": item("70551")["productOrService"]}],
    }
    path = "/fhir/CoverageEligibilityRequest/$submit"
    (insurance,) = valid(await partners.clinic.post(path, question))["insurance"]
    assert (insurance["inforce"], insurance["item"][0]["authorizationRequired"]) == (True, True)
    other = await partners.clinic.post(path, {**question, "patient": {"display": "Carl Mensah"}})
    assert other.json["issue"][0]["expression"] == ["CoverageEligibilityRequest.patient"]

    request = claim(card, "F-4a", item("70551", 900), use="preauthorization")
    assert valid(await partners.clinic.post(SUBMIT, request))["use"] == "preauthorization"
    assert (await partners.decide("F-4a"))["state"] == "pended"
    assert (await partners.decide("F-4a", reviewed=True))["state"] == "granted"
    number = valid(await partners.clinic.post(SUBMIT, request))["preAuthRef"]
    cited = [{"sequence": 1, "focal": True, "coverage": card["coverage"], "preAuthRef": [number]}]
    ok(await partners.clinic.post(SUBMIT, claim(card, "F-4", item("70551", 900), insurance=cited)))
    assert (await partners.decide("F-4"))["granted"] == "320.00"
    assert ok(await partners.clinic.get(f"{APP}/claims/F-4a")).json["units_left"] == [0]


async def test_the_payers_system_decides_an_appeal_and_pays_with_fhir(partners):
    card = await partners.insure(Person("F5", "Edna"))
    ok(await partners.clinic.post(SUBMIT, claim(card, "F-5")))
    await partners.cluster.wait_level()
    assert (await partners.payer.post(f"{APP}/claims/F-5/decision", {"decision": "deny"})).status == 422
    assert (await partners.decide("F-5", decision="deny", reason="No referral."))["state"] == "denied"
    assert ok(await partners.clinic.post(f"{APP}/claims/F-5/appeal", {"reason": "It was urgent."})).json[
        "appealed"
    ]
    await partners.cluster.wait_level()

    named = {"identifier": {"system": NUMBERS, "value": "F-5"}}

    def response(value):
        total = {"category": {"coding": [{"code": "benefit"}]}, "amount": {"value": value, "currency": "USD"}}
        return {
            "resourceType": "ClaimResponse",
            "status": "active",
            "outcome": "complete",
            "request": named,
            "total": [total],
        }

    too_much = await partners.payer.post("/fhir/ClaimResponse/$submit", response(151))
    assert (too_much.status, too_much.code) == (422, "claims.more_than_billed")
    ok(await partners.payer.post("/fhir/ClaimResponse/$submit", response(90)))
    amount = {"value": 90, "currency": "USD"}
    payment = {
        "resourceType": "PaymentReconciliation",
        "id": "p5",
        "status": "active",
        "paymentDate": str(TODAY),
        "paymentAmount": amount,
        "detail": [{"request": named, "amount": amount}],
    }
    first, second = [
        ok(await partners.payer.post("/fhir/PaymentReconciliation/$submit", payment)) for _ in range(2)
    ]
    assert first.json == second.json
    await partners.cluster.wait_level()
    assert await partners.state("F-5") == "paid"


async def test_a_denied_appeal_leaves_the_approved_amount_payable(partners):
    ok(await partners.clinic.post(SUBMIT, claim(await partners.insure(Person("F7", "Gia")), "F-7")))
    await partners.decide("F-7")
    ok(await partners.clinic.post(f"{APP}/claims/F-7/appeal", {"reason": "The fee is too low."}))
    upheld = await partners.decide("F-7", decision="deny", reason="The fee schedule applies.")
    assert (upheld["state"], upheld["appealed"], upheld["granted"]) == ("granted", False, "100.00")
    assert (await partners.pay("F-7"))["total"] == "100.00"


async def test_billing_needs_its_own_scope(partners):
    card = await partners.insure(Person("F6", "Fay"))
    filer = await partners.gateway.service("claims.read", scope="system/*.cruds")
    assert (await filer.post(SUBMIT, claim(card, "F-6"))).status == 403
    assert (await partners.clinic.post(f"{APP}/payments", {})).status == 403
    assert await partners.state("F-6") is None


async def test_a_denied_category_hides_the_claims_in_it(partners):
    card, cluster = await partners.insure(Person("F8", "Hal")), partners.cluster
    clerk = await partners.gateway.person("Pat", "claims.billing-clerk")
    concept = {"coding": [{"system": "http://hl7.org/fhir/sid/icd-10-cm", "code": "B20"}]}
    diagnosis = [{"sequence": 1, "diagnosisCodeableConcept": concept}]
    ok(await partners.clinic.post(SUBMIT, claim(card, "F-8", diagnosis=diagnosis)))
    ok(await partners.clinic.post(SUBMIT, claim(card, "F-9", item("99214", day=DAY - timedelta(days=1)))))
    await partners.decide("F-8")
    assert "B20" in ok(await clerk.get("/fhir/Claim/F-8/$explanation-of-benefit")).text

    wallet = await sdk.records.open_compartments(
        cluster.session(1, card["wallet"]), card["wallet"], cluster.session(1).identity, lambda _: None
    )
    patient = cluster.session(1, wallet)
    compartments = [(await sdk.records.class_map_from(patient, wallet)).compartment(HIV)]
    options = {"not_after_ms": sdk.consent.FOREVER, "effect": "deny", "compartments": compartments}
    await sdk.consent.grant(patient, clerk.wallet.identity, ["TREAT", "HPAYMT"], **options)
    reply = await LOCAL_POLL.poll(lambda: clerk.get(f"{APP}/claims/F-8"), lambda reply: reply.status != 200)
    assert reply.code == "claims.not_permitted"
    assert (await clerk.get("/fhir/Claim/F-8/$explanation-of-benefit")).status == 403
    assert "B20" not in ok(await clerk.get(f"/fhir/Patient/{card['account']}/$explanation-of-benefit")).text
    assert (await clerk.get(f"{APP}/desk/claims/F-8")).status == 404
    ok(await clerk.get(f"{APP}/desk/claims/F-9"))
    ok(await partners.clinic.get(f"{APP}/claims/F-8"))


async def test_a_finished_visit_becomes_one_claim_and_then_the_patients_balance(partners, tmp_path):
    card, cluster = await partners.insure(Person("F10", "Ada"), shows_card=False), partners.cluster
    patient, provider = cluster.session(0, card["wallet"]), cluster.session(0).identity
    clerk, config = await partners.gateway.person("Kim", "claims.billing-clerk"), cluster.nodes[0].config()
    with open_database(config, cluster.institution(0)) as database:
        await asyncio.to_thread(finish_encounter, database, patient.identity, DAY, price=None, currency="")
    (draft,) = ok(await clerk.get(f"{APP}/drafts")).json["drafts"]
    path = f"{APP}/drafts/{draft['id']}"

    async def post(route, draft, **changes):
        return await clerk.post(f"{path}/{route}", {"version": draft["version"], **changes})

    assert draft["problems"] == ["coverage", "charge"]
    assert (await post("submit", draft)).code == "claims.draft_incomplete"
    commands = Desk(cluster, tmp_path)
    await asyncio.to_thread(
        (tmp_path / "ada.wallet").write_bytes, card["wallet"].sealed("a sentence of several words", CHEAP)
    )
    await commands.run("claims", "share", card["patient_code"], "--with", provider.hex(), *commands.by("ada"))
    assert (await post("discard", draft)).code == "claims.draft_changed"
    draft = ok(await post("discard", ok(await clerk.get(path)).json)).json
    assert (draft["status"], ok(await clerk.get(f"{APP}/drafts")).json["drafts"]) == ("discarded", [])
    assert (await post("changes", draft, diagnoses=["a cold"])).status == 422
    assert (await post("changes", draft, coverage="unknown")).status == 422

    draft = ok(await post("changes", draft, lines=[{"code": "99213", "charge": "150"}])).json
    (visit,) = (await sdk.claims.billing_status(patient, provider)).visits
    await sdk.claims.choose_payment(patient, provider, visit, "self")
    assert (await post("submit", draft)).code == "claims.draft_changed"
    assert (await post("changes", ok(await clerk.get(path)).json, is_self_paid=False)).status == 403
    (visit,) = (await sdk.claims.billing_status(patient, provider)).visits
    await sdk.claims.choose_payment(patient, provider, visit, "insurer")
    (draft,) = ok(await clerk.get(f"{APP}/drafts")).json["drafts"]
    for reply in await asyncio.gather(post("submit", draft), post("submit", draft)):
        assert [claim["number"] for claim in ok(reply).json["claims"]] == [draft["id"]]

    await cluster.wait_level()
    assert "HI*ABK:J069" in ok(await partners.payer.get(f"{APP}/claims/{draft['id']}/837")).text
    await partners.decide(draft["id"])
    assert ok(await clerk.get(f"{APP}/drafts")).json["drafts"] == []
    assert valid(await clerk.get(f"/fhir/Patient/{card['account']}/$balance"))["parameter"] == [
        {"name": "owed", "valueMoney": {"value": 20, "currency": "USD"}},
        {"name": "undetermined", "valueInteger": 0},
    ]

    async def readers():
        reads_by_institution = (await staff_reads_of(patient)).items
        return {
            read.reader
            for reads in reads_by_institution.values()
            for read in reads
            if read.source == "claims"
        }

    expected_readers = {clerk.wallet.identity.hex(), partners.payer.wallet.identity.hex()}
    assert await LOCAL_POLL.poll(readers, expected_readers.issubset) >= expected_readers
    await sdk.consent.grant(
        patient, clerk.wallet.identity, ["TREAT", "HPAYMT"], not_after_ms=sdk.consent.FOREVER, effect="deny"
    )
    assert (await LOCAL_POLL.poll(lambda: clerk.get(path), lambda reply: reply.status != 200)).status == 403


async def test_a_gateway_in_unattended_mode_approves_a_claim_and_names_the_rule(partners):
    card, path = (
        await partners.insure(Person("F99", "Una")),
        partners.cluster.nodes[1].path / "applications.toml",
    )
    settings = path.read_text()
    unattended = 'unattended = {currency = "USD", claim_max = "100.00", daily_max = "9000.00"}'
    path.write_text(settings.replace("claims = {", f"claims = {{{unattended}, "))
    try:
        valid(await partners.clinic.post(SUBMIT, claim(card, "F-99")))
        response = await LOCAL_POLL.poll(
            lambda: partners.clinic.get("/fhir/Claim/F-99/$status"),
            lambda reply: reply.json["outcome"] != "queued",
        )
    finally:
        path.write_text(settings)
    reasons = [entry["reason"]["coding"][0]["code"] for entry in valid(response)["adjudication"]]
    assert (reasons[0], reasons[1].partition(":")[0]) == ("automatic", "Northstar Gold v1")
