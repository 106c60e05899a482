"""Decision support at South's gateway, over the charts that North has recorded."""

import asyncio
import json
import secrets
import socket
import subprocess
import time
import uuid
from datetime import UTC, datetime
from functools import partial
from types import SimpleNamespace

import pytest
import pytest_asyncio
from joserfc import jwt
from joserfc.jwk import ECKey
from typer.testing import CliRunner

from consilium import sdk
from consilium.appkit import advise
from consilium.applications.genomes import client as genomes
from consilium.applications.genomes.demo import sample
from consilium.applications.genomes.demo.data import import_sample
from consilium.cli.main import app
from consilium.client.operations.records import corrections
from consilium.client.wallet import Wallet
from consilium.contracts.kernel.calendar import DAY_MS
from consilium.gateway.shared.core.purpose import PURPOSE_HEADER
from consilium.testkit.local_cluster import LocalCluster
from tests.cluster.application_gateway import LOCAL_POLL, RECORD_NUMBERS, Caller, gateway_of
from tests.cluster.emergencies import employ
from tests.cluster.patient_fixtures import NORTH, SOUTH, Patient
from tests.conformance import tools
from tests.unit.formats.decision_support import examples
from tests.unit.formats.decision_support.examples import allergy, order, phenotype, status, taken

pytestmark = [
    pytest.mark.cluster,
    pytest.mark.asyncio(loop_scope="session"),
    pytest.mark.timeout(300),
    pytest.mark.extended,
]

ISSUER_NODE = 2
ISSUER = "https://ehr.example"
SIGN = "/cds-services/order-sign"
POOR = phenotype("CYP2C19", "Poor Metabolizer")
ORDERS = (order("rxnorm|308191|Amoxicillin 500 MG Oral Capsule", id="a"), order("rxnorm|32968", id="c"))


@pytest_asyncio.fixture(scope="module", loop_scope="session")
async def south(tmp_path_factory):
    """Start a network, and South's gateway with its tables, a doctor, a service, and an EHR that signs tokens."""
    folder, key = tmp_path_factory.mktemp("tables"), ECKey.generate_key("P-384", auto_kid=True)
    async with LocalCluster(3) as cluster, gateway_of(cluster, SOUTH) as gateway:
        for name in ("DRUG_GENES", "INTERACTIONS", "SCHEDULE"):
            (path := folder / f"{name.lower()}.csv").write_text(getattr(examples, name))
            words = ["terminology", "load", str(path), "--node", str(cluster.nodes[SOUTH].path)]
            done = await asyncio.to_thread(CliRunner().invoke, app, words)
            assert done.exit_code == 0, done.output
        doctor, service = await gateway.person("lee"), await gateway.service(scope="system/*.rs")
        application = Wallet.create("EHR", "application")
        await sdk.records.enrol(cluster.session(SOUTH), "application", application)
        (keys := folder / "keys.json").write_text(json.dumps({"keys": [key.as_dict(private=False)]}))
        options = ("--keys", str(keys), "--answers", service.wallet.identity.hex(), "--cds-issuer", ISSUER)
        await gateway.command(
            "clients", "add", "ehr", "--name", "EHR", "--application", application.identity.hex(), *options
        )
        yield SimpleNamespace(
            cluster=cluster, gateway=gateway, doctor=doctor, service=service, key=key, application=application
        )


def hook(patient, *orders, name="order-sign", **context):
    bundle = {"resourceType": "Bundle", "type": "collection", "entry": [{"resource": one} for one in orders]}
    context = {"userId": "Practitioner/lee", "patientId": patient, "draftOrders": bundle, **context}
    return {"hook": name, "hookInstance": str(uuid.uuid4()), "context": context}


def kinds(cards):
    return [one["source"]["topic"]["code"] for one in cards]


async def cards_for(caller, request):
    reply = await caller.post(f"/cds-services/{request['hook']}", request)
    assert reply.status == 200, reply.text
    return reply.json["cards"]


async def settled(caller, request, expected):
    """Return the cards once the gateway has learnt of a change on the ledger."""
    cards = await LOCAL_POLL.poll(lambda: cards_for(caller, request), lambda cards: kinds(cards) == expected)
    assert kinds(cards) == expected, cards
    return cards


def signed(south, path=SIGN, key=None, **claims):
    """Return a caller with a new CDS Hooks token."""
    now_s, gateway = int(time.time()), south.gateway
    claims = {
        "iss": ISSUER,
        "aud": gateway.url + path,
        "iat": now_s,
        "exp": now_s + 900,
        "jti": secrets.token_hex(),
        **claims,
    }
    token = jwt.encode({"alg": "ES384", "kid": south.key.kid}, claims, key or south.key, algorithms=["ES384"])
    return Caller(gateway.endpoint.http, gateway.url, token)


async def test_medplum_gets_only_the_cds_cards_that_the_patients_consent_allows(south, node_tools):
    ada = await Patient.new(south.cluster, allergy(), POOR)
    request, (node, environment) = hook(ada.id, *ORDERS), node_tools

    async def through_medplum(expected):
        await settled(south.service, request, expected)
        given = {"baseUrl": south.gateway.url, "accessToken": south.service.token, "request": request}
        command = [node, tools.HERE / "cds_client.cjs"]
        options = {"env": environment, "capture_output": True, "text": True, "timeout": 120}
        done = await asyncio.to_thread(subprocess.run, command, input=json.dumps(given), **options)
        assert done.returncode == 0, done.stderr[-2_000:]
        cards = json.loads(done.stdout)["cards"]
        assert kinds(cards) == expected
        return cards

    await settled(south.service, request, ["not-checked"])
    await ada.consent()
    (card,) = await through_medplum(["allergy"])
    assert "Not checked: rxnorm\\|32968 against the gene CYP2C19" in card["detail"]
    assert "oor" not in json.dumps(card)

    await ada.consent(compartments=sdk.consent.EVERYTHING)
    cards = await through_medplum(["allergy", "gene"])
    sources = [one["extension"]["consilium.card"]["records"][0] for one in cards]
    assert [one["record"] for one in sources] == [one.hex() for one in ada.records]
    assert {one["institution"] for one in sources} == {south.cluster.nodes[NORTH].name}
    assert "Use prasugrel or ticagrelor." in cards[1]["detail"]
    assert "drug_genes, row 3" in cards[1]["source"]["label"]

    (refuted,) = await ada.record(allergy(verificationStatus=status("verification", "refuted")))
    await corrections.correct(south.cluster.session(NORTH), {refuted: ada.records[0]})
    await through_medplum(["gene"])


async def test_withheld_records_change_nothing_in_the_cards(south):
    hidden = {
        "meta": {"security": [{"system": "http://terminology.hl7.org/CodeSystem/v3-ActCode", "code": "HIV"}]}
    }
    patients = [await Patient.new(south.cluster, *one) for one in ([POOR, taken("Warfarin", **hidden)], [])]
    doctor, shown = south.cluster.session(SOUTH, south.doctor.wallet), []
    for patient in patients:
        await patient.consent()
        orders = [order("Clopidogrel"), order("Aspirin")]
        cards = await settled(south.doctor, hook(patient.id, *orders), ["no-alerts"])
        by_command = await advise(doctor, patient.wallet.identity, orders)
        shown.append(([one | {"uuid": ""} for one in cards], [one.to_json() for one in by_command]))
    assert shown[0] == shown[1]


async def test_a_cds_hooks_jwt_acts_as_its_user_and_a_card_override_is_saved_in_the_chart(south):
    ada = await Patient.new(south.cluster, allergy(), POOR)
    await ada.consent(south.doctor.wallet.identity, compartments=sdk.consent.EVERYTHING)
    await settled(south.service, hook(ada.id, *ORDERS), ["not-checked"])
    with socket.create_server(("127.0.0.1", 0)) as server:
        request = hook(ada.id, *ORDERS) | {"fhirServer": f"http://127.0.0.1:{server.getsockname()[1]}"}
        cards = await LOCAL_POLL.poll(
            lambda: cards_for(signed(south), request), lambda cards: len(cards) == 2
        )
        server.setblocking(False)
        with pytest.raises(BlockingIOError):
            server.accept()
    assert kinds(cards) == ["allergy", "gene"]
    assert cards[0]["suggestions"][0]["actions"][0]["resourceId"] == "MedicationRequest/a"
    assert kinds(await cards_for(signed(south), hook(ada.id, *ORDERS, userId="Practitioner/x"))) == [
        "not-checked"
    ]
    await south.cluster.wait_level()
    log = await sdk.history.accesses_of(ada.session.rpc, ada.wallet.identity)
    by_ehr = [one for one in log if one.application == south.application.identity]
    assert {(one.reader, one.automated) for one in by_ehr} == {(south.doctor.wallet.identity, True)}

    reason = {"reason": cards[0]["overrideReasons"][0], "userComment": "Desensitised in March"}
    outcome = {"outcome": "overridden", "outcomeTimestamp": "2026-05-04T10:00:00Z", "overrideReason": reason}
    body, path = {"feedback": [{"card": one["uuid"], **outcome} for one in cards]}, f"{SIGN}/feedback"
    assert (await south.doctor.post(path, body)).status == 404
    unknown = {"feedback": [*body["feedback"], {"card": str(uuid.uuid4()), **outcome}]}
    assert (await signed(south, path).post(path, unknown)).status == 404
    for _ in range(2):
        reply = await signed(south, path).post(path, body)
        assert reply.status == 200, reply.text
    found = (await south.doctor.get(f"/fhir/DetectedIssue?patient={ada.id}")).json["entry"]
    issues = {
        one["resource"]["severity"]: one["resource"] for one in found if one["search"]["mode"] == "match"
    }
    assert [one["meta"]["versionId"] for one in issues.values()] == ["1", "1"]
    # The sources are another institution's records, which the doctor's colleagues may not read.
    assert not [issue for issue in issues.values() if {"detail", "reference"} & set(issue)]
    (mitigation,) = issues["high"]["mitigation"]
    assert mitigation["action"]["text"].endswith("Desensitised in March")
    assert mitigation["author"]["identifier"]["value"] == south.doctor.wallet.identity.hex()
    metrics = (await south.gateway.anonymous.get("/metrics")).text
    for rule in ("allergy check", "sensitive"):
        assert f'consilium_cds_overrides_total{{rule="{rule}"}} 1.0' in metrics

    # A third hospital with consent for general records sees the allergy's override, and not the gene's.
    for one in issues.values():
        await south.gateway.anchored(south.doctor, f"DetectedIssue/{one['id']}")
    west = south.cluster.session(2)
    await ada.consent(west.identity)
    chart = await sdk.charts.read_chart(west, south.cluster.clients, "TREAT", ada.wallet.identity)
    assert [b"ALGY" in one.payload for one in chart.opened if b"DetectedIssue" in one.payload] == [True]
    files = await asyncio.to_thread(
        lambda: [
            one.read_bytes()
            for one in (south.cluster.nodes[SOUTH].path / "database").iterdir()
            if one.is_file()
        ]
    )
    assert files
    assert not any(text in raw for raw in files for text in (b"penicillin", b"CYP2C19", b"Desensitised"))


async def assert_lists_name_the_linked_account(south, listed_id, linked_id):
    service, path = await south.gateway.service(scope="system/*.cruds"), "/fhir/Group/linked"
    member = {"entity": {"reference": f"Patient/{listed_id}"}}
    group = {"resourceType": "Group", "type": "person", "actual": True, "member": [member]}
    assert (await service.request("PUT", path, group)).status == 201
    notice = f"linked account {linked_id}, which this result does not include"
    assert notice in (await service.get(f"{path}/$everything")).text
    started = await service.get(f"{path}/$export", headers={"Prefer": "respond-async"})
    status_path = started.headers["Content-Location"]
    await LOCAL_POLL.poll(lambda: service.get(status_path), lambda reply: reply.status != 202)
    assert notice in (await service.get(f"{status_path}/notes.ndjson")).text


async def test_linked_accounts_share_their_alerts_and_blocks(south):
    first, second = await Patient.new(south.cluster), await Patient.new(south.cluster, allergy())
    north, request = south.cluster.session(NORTH), hook(first.id, ORDERS[0])
    await sdk.linking.link(north, first.wallet, second.wallet, vaults=south.cluster.clients)
    await first.consent()
    doctor = south.cluster.session(SOUTH, south.doctor.wallet)

    (card,) = await LOCAL_POLL.poll(
        lambda: cards_for(south.doctor, request), lambda cards: second.id in json.dumps(cards)
    )
    assert f"linked account {second.id}, which was not checked" in card["detail"]
    assert second.id in (await south.doctor.get(f"/fhir/AllergyIntolerance?patient={first.id}")).text
    assert second.id in (await advise(doctor, first.wallet.identity, ORDERS[:1]))[0].to_json()["detail"]

    await second.consent()
    (card,) = await settled(south.doctor, request, ["allergy"])
    assert "in a linked account" in json.dumps(card)
    assert [card.kind for card in await advise(doctor, first.wallet.identity, ORDERS[:1])] == ["allergy"]

    person = await sdk.charts.person_of(first.session)
    assert (person.accounts, person.unreached) == (
        (first.wallet.identity, second.wallet.identity),
        (second.wallet.identity,),
    )
    for path in (f"AllergyIntolerance?patient={first.id}", f"Patient/{first.id}/$summary"):
        chart_text = (await south.doctor.get(f"/fhir/{path}")).text
        assert ("penicillin" in chart_text.lower(), "linked account" in chart_text) == (True, False)
    await assert_lists_name_the_linked_account(south, first.id, second.id)

    # A token that may not read the link still gets the linked account's alert.
    narrow_token = await south.gateway.service(scope="system/AllergyIntolerance.rs system/Patient.rs")
    cards_json = json.dumps(await cards_for(narrow_token, request))
    assert "in a linked account" in cards_json
    assert second.id not in cards_json

    await first.consent(doctor.identity, effect="deny")
    path = f"/fhir/AllergyIntolerance?patient={second.id}"
    assert (
        await LOCAL_POLL.poll(lambda: south.doctor.get(path), lambda reply: reply.status != 200)
    ).status == 403
    assert (await south.service.get(path)).status == 200

    # An emergency overrides the block that the link carried.
    licence_end_ms = await north.tip_ms() + DAY_MS
    colleague = await employ(south.cluster, SOUTH, ISSUER_NODE, "sam")
    licence, _ = await sdk.credentials.issue(
        south.cluster.session(ISSUER_NODE), doctor.identity, "licence", licence_end_ms, holder=doctor.wallet
    )
    await south.cluster.wait_level()
    await sdk.emergency.declare(
        doctor,
        second.wallet.identity,
        "danger-to-life",
        licence,
        await doctor.tip_ms() + DAY_MS // 24,
        second=colleague.wallet,
        second_credential=colleague.licence,
    )
    urgent_read = partial(south.doctor.get, path, headers={PURPOSE_HEADER: sdk.emergency.PURPOSE})
    assert (await LOCAL_POLL.poll(urgent_read, lambda reply: reply.status == 200)).status == 200


async def test_invalid_tokens_and_requests_are_refused(south):
    request, once, now_s = hook("nobody", *ORDERS), signed(south), int(time.time())
    assert kinds(await cards_for(once, request)) == ["not-checked"]
    changes = (
        {"iss": "ehr"},
        {"aud": south.gateway.url},
        {"exp": now_s - 600},
        {"exp": now_s + 9_000},
        {"jti": None},
    )
    callers = [once, south.gateway.anonymous, signed(south, key=ECKey.generate_key("P-384"))]
    for caller in (*callers, *(signed(south, **one) for one in changes)):
        assert (await caller.post(SIGN, request)).status == 401
    for path, body in (
        (SIGN, b"{"),
        (SIGN, hook("p", name="patient-view")),
        (SIGN, hook("p", draftOrders=None)),
        (SIGN, hook("p", draftOrders={"resourceType": "Bundle", "entry": [7]})),
        (SIGN, hook("p", *ORDERS * 101)),
        (
            "/cds-services/order-select",
            hook("p", *ORDERS, name="order-select", selections=["MedicationRequest/x"]),
        ),
        (f"{SIGN}/feedback", {"feedback": []}),
    ):
        assert (await south.doctor.post(path, body)).status == 400


async def test_decision_support_covers_own_patients_shared_charts_and_patient_groups(south):
    """South's own patient has not shared other hospitals' records, and North's patient has."""
    gateway, ada = south.gateway, await Patient.new(south.cluster, allergy(), taken("Warfarin"))
    await ada.consent()
    number = {"type": {"coding": [{"code": "MR"}]}, "system": RECORD_NUMBERS, "value": "4711"}
    bob = (
        await gateway.patient("Bob", "Example", identifier=[number], birthDate="1970", gender="male")
    ).hex()
    stranger = await Patient.new(south.cluster)

    await settled(south.doctor, hook(ada.id, name="patient-view"), ["allergy", "overdue"])
    selection = hook(
        ada.id, *ORDERS, order("Ibuprofen", id="i"), name="order-select", selections=["MedicationRequest/i"]
    )
    cards = await cards_for(south.doctor, selection)
    assert kinds(cards) == ["interaction", "interaction"]
    assert [card["extension"]["consilium.card"]["rule"]["name"] for card in cards] == [
        "interactions",
        "built-in rules",
    ]
    other = hook(ada.id, order("Ibuprofen", subject={"reference": f"Patient/{bob}"}))
    assert (await south.doctor.post(SIGN, other)).status == 400
    narrow = await gateway.service(scope="system/Patient.rs system/MedicationRequest.rs system/Group.u")
    (card,) = await cards_for(narrow, hook(ada.id, ORDERS[0]))
    assert "scopes exclude some or all of these records: AllergyIntolerance" in card["detail"]

    by_number = hook("4711", name="patient-view")
    assert kinds(await cards_for(south.doctor, by_number)) == ["not-checked"]
    by_number["prefetch"] = {"patient": {"resourceType": "Patient", "id": "4711", "identifier": [number]}}
    *cards, limit = await cards_for(south.doctor, by_number)
    assert kinds(cards)[-1] == "overdue"
    assert (limit["indicator"], limit["extension"]["consilium.card"]["coverage"]) == (
        "info",
        "standing-limit",
    )

    members = [{"entity": {"reference": f"Patient/{one}"}} for one in (ada.id, stranger.id)]
    group = {"resourceType": "Group", "type": "person", "actual": True, "member": members}
    assert (await narrow.put("/fhir/Group/practice", group)).status == 201
    listed = (await south.doctor.get("/cds-services/overdue/Group/practice")).json
    assert [kinds(one["cards"]) for one in listed["patients"]] == [["overdue"], ["not-checked"]]
    assert (
        len((await south.doctor.get("/cds-services/overdue/Group/practice?offset=1")).json["patients"]) == 1
    )


async def test_decision_support_also_works_from_the_client_without_a_gateway(south):
    ada = await Patient.new(south.cluster, allergy(), POOR)
    doctor = south.cluster.session(SOUTH, south.doctor.wallet)

    async def alerts():
        return [one.kind for one in await advise(doctor, ada.wallet.identity, ORDERS)]

    assert await alerts() == ["not-checked"]
    await ada.consent(compartments=sdk.consent.EVERYTHING)
    assert await alerts() == ["allergy", "gene"]


async def test_an_unconfirmed_allergy_is_labelled_in_its_alert_until_the_patient_hides_it(south):
    ada, doctor = await Patient.new(south.cluster), south.cluster.session(SOUTH, south.doctor.wallet)
    await ada.consent()
    header = sdk.records.HeaderFields("AllergyIntolerance", "", "application/fhir+json")
    payload = sdk.records.Payload(json.dumps(allergy()).encode(), header)
    (record,) = (
        await sdk.records.import_records(south.cluster.session(2), ada.wallet.identity, [payload])
    ).records
    await south.cluster.wait_level()
    request = hook(ada.id, ORDERS[0])
    (card,) = await settled(south.doctor, request, ["allergy"])
    (by_command,) = await advise(doctor, ada.wallet.identity, ORDERS[:1])
    assert card["summary"] == by_command.summary
    assert card["summary"].startswith("Unconfirmed allergy")
    await sdk.writing.hide(ada.session, record)
    await south.cluster.wait_level()
    await settled(south.doctor, request, ["no-alerts"])
    assert [one.kind for one in await advise(doctor, ada.wallet.identity, ORDERS[:1])] == ["no-alerts"]


async def test_consent_for_one_gene_shows_its_alert_and_reveals_nothing_about_other_genes(south):
    ada, doctor = await Patient.new(south.cluster), south.cluster.session(SOUTH, south.doctor.wallet)
    await import_sample(south.cluster.session(NORTH), ada.session, sample.vcf())
    await ada.consent()
    await genomes.permit(ada.session, doctor.identity, ["CYP2C19"], ada.session.clock_ms + DAY_MS)
    await south.cluster.wait_level()
    orders = (order("Clopidogrel"), order("Azathioprine"))
    (card,) = await settled(south.doctor, hook(ada.id, *orders), ["gene"])
    (by_command,) = await advise(doctor, ada.wallet.identity, orders)
    assert card["summary"] == by_command.summary == "Drug-gene result: Clopidogrel (CYP2C19 poor metabolizer)"
    assert "Not checked: Azathioprine against the gene TPMT" in card["detail"]


async def test_results_and_the_patients_reports_reach_the_hook_and_the_command(south):
    potassium = examples.result(6.9, day=datetime.now(UTC).date().isoformat())
    ada = await Patient.new(south.cluster, potassium)
    subject = {"reference": f"Patient/{ada.id}"}
    medicine = {
        "resourceType": "MedicationStatement",
        "status": "active",
        "subject": subject,
        "medicationCodeableConcept": {"text": "St John's wort"},
    }
    payloads = [
        sdk.records.Payload(
            json.dumps(report).encode(),
            sdk.records.HeaderFields(report["resourceType"], "", "application/fhir+json"),
        )
        for report in (allergy(patient=subject), medicine)
    ]
    for payload in payloads:
        await sdk.contributions.contribute(ada.session, ada.wallet.identity, payload)
    await ada.consent()
    await south.cluster.wait_level()
    orders = [order(name) for name in ("Ramipril", "Amoxicillin", "Apixaban")]
    cards = await settled(south.doctor, hook(ada.id, *orders), ["result", "allergy", "interaction"])
    by_command = await advise(south.cluster.session(SOUTH, south.doctor.wallet), ada.wallet.identity, orders)
    assert [card["summary"] for card in cards] == [card.summary for card in by_command]
    assert {card["indicator"] for card in cards} == {"critical"}
    assert ["The patient reported" in card["detail"] for card in cards] == [False, True, True]
