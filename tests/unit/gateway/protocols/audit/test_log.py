"""The audit log: its events follow IHE BALP, and only the privacy officer can search them (ITI-81)."""

import base64
from contextlib import asynccontextmanager
from types import SimpleNamespace
from unittest.mock import AsyncMock

import pytest
from aiohttp.test_utils import TestClient, TestServer

from consilium.appkit.policy.access import Access
from consilium.appkit.policy.roles import shipped_roles
from consilium.gateway.app.server import routes_of
from consilium.gateway.protocols.audit import feed, log, routes, search, trail
from consilium.gateway.protocols.audit.requests import AuditedRequest, audit_events, without_query
from consilium.gateway.protocols.consent import routes as consent_routes
from consilium.gateway.protocols.consent.accounting import AccountingCache
from consilium.gateway.protocols.consent.drafts import Drafts
from consilium.gateway.protocols.rest.app import application
from consilium.gateway.protocols.search.cursors import Cursors
from consilium.gateway.protocols.smart import scopes
from consilium.gateway.shared.core.request_facts import RequestFacts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ledger.errors import Refused
from tests.unit.gateway.protocols.bulk.some_charts import ADA, BEN, FakeCharts, a_chart
from tests.unit.gateway.stored import count, stored_bytes

DOCTOR, OFFICER, HOSPITAL, APP, RECORD = (one * 16 for one in (b"d", b"o", b"h", b"a", b"r"))
BASE = "https://north.example/fhir"
DAY_1, DAY_2, DAY_3 = (1_700_000_000_000 + days * routes.DAY_MS for days in range(3))
"""14, 15 and 16 November 2023."""
FIRST_TWO_DAYS = "AuditEvent?date=ge2023-11-14&date=le2023-11-15"


def requester(identity, **options):
    return FhirRequester(
        SimpleNamespace(identity=identity, clock_ms=DAY_1, state=AsyncMock(return_value=None)), **options
    )


TOKENS = {
    "doctor": requester(DOCTOR, application=APP),
    "officer": requester(OFFICER),
    "officer-for-ada": requester(OFFICER, patient=ADA),
    "officers-service": requester(OFFICER, automated=True),
    "officer-without-scope": requester(OFFICER, scopes=scopes.read("user/Patient.rs")),
}


def events_of(line, status=200, patients=(ADA,), records=(), transaction=""):
    facts = RequestFacts(TOKENS["doctor"], set(patients), set(records), transaction)
    request = AuditedRequest(*line.split(), status, "192.0.2.7", BASE, DAY_1, facts, "/fhir/Flag?code=a%7Cb")
    return list(audit_events(request, HOSPITAL))


QUERY, WRITE = ("E", "110153 IRCP 110152", "1 24"), "110153 INF 110152"
PATTERNS = [
    # The request, its IHE transaction, and then the profile, subtype, action, agent types and entity roles.
    ("GET /fhir/Observation/{id}", "", "PatientRead", "read", "R", "110152 IRCP 110153", "1 4"),
    (
        "GET /fhir/Observation/{id}/_history/{version}",
        "",
        "PatientRead",
        "vread",
        "R",
        "110152 IRCP 110153",
        "1 4",
    ),
    ("POST /fhir/Observation", "", "PatientCreate", "create", "C", WRITE, "1 4"),
    ("PUT /fhir/Observation/{id}", "", "PatientUpdate", "update", "U", WRITE, "1 4"),
    ("PATCH /fhir/Observation/{id}", "", "PatientUpdate", "patch", "U", WRITE, "1 4"),
    ("DELETE /fhir/Observation/{id}", "", "PatientDelete", "delete", "D", "110150 INF custodian", "1 4"),
    ("GET /fhir/Patient/{patient}/Observation", "", "PatientQuery", "search-type", *QUERY),
    ("POST /fhir/Observation/_search", "", "", "search-type", *QUERY),
    ("GET /fhir/Patient/{id}/$everything", "", "", "operation", "E", "110153 IRCP 110152", "1 4"),
    ("POST /fhir", "ITI-65", "", "transaction", "C", WRITE, "1 4"),
    ("GET /fhir/List", "ITI-66", "PatientQuery", "search-type", *QUERY),
    ("GET /fhir/DocumentReference", "ITI-67", "PatientQuery", "search-type", *QUERY),
    ("GET /fhir/Binary/{id}", "ITI-68", "PatientRead", "read", "R", "110152 IRCP 110153", "1 3"),
    ("GET /fhir/Patient", "ITI-78", "PatientQuery", "search-type", *QUERY),
    ("GET /fhir/Patient/$ihe-pix", "ITI-83", "PatientQuery", "search", *QUERY),
    ("PUT /fhir/Patient", "ITI-104", "PatientUpdate", "update", "U", WRITE, "1 4"),
    ("POST /fhir/Patient/$match", "ITI-119", "", "search", *QUERY),
]


@pytest.mark.parametrize("pattern", PATTERNS, ids=lambda one: one[0])
def test_each_interaction_follows_its_ihe_audit_pattern(pattern):
    line, transaction, profile, subtype, action, agents, roles = pattern
    (event,) = events_of(line, records=[RECORD], transaction=transaction)
    claimed = [one.rpartition("IHE.BasicAudit.")[2] for one in event.get("meta", {}).get("profile", ())]
    assert claimed == ([profile] if profile else [])
    assert [one["code"] for one in event["subtype"]] == [subtype, *filter(None, [transaction])]
    assert (event["type"]["code"], event["action"]) == (
        "110107" if transaction == "ITI-65" else "rest",
        action,
    )
    assert [one["type"]["coding"][0]["code"] for one in event["agent"]] == agents.split()
    assert [("who" in one, "network" in one, one["requestor"]) for one in event["agent"]] == [
        (True, True, False),
        (True, False, True),
        (True, True, False),
    ]
    assert [one["role"]["code"] for one in event["entity"]] == roles.split()


def test_removing_the_query_from_an_audit_event_also_removes_its_ihe_profile():
    (logged,) = events_of("GET /fhir/Flag")
    assert [
        (base64.b64decode(one["entity"][1]["query"]), "meta" in one)
        for one in (logged, without_query(logged))
    ] == [
        (b"GET /fhir/Flag?code=a%7Cb", True),
        (b"GET /fhir/Flag", False),
    ]


def test_a_multi_patient_search_logs_one_event_per_patient_without_the_query():
    events = events_of("GET /fhir/Observation", patients=[ADA, BEN])
    assert [one["entity"][0]["what"]["reference"] for one in events] == [
        f"Patient/{one.hex()}" for one in (ADA, BEN)
    ]
    assert {base64.b64decode(one["entity"][1]["query"]) for one in events} == {b"GET /fhir/Observation"}
    assert not [one for one in (*events, *events_of("GET /fhir/Observation", patients=[])) if "meta" in one]


def test_a_failed_or_incomplete_audit_event_claims_no_ihe_profile():
    (denied,), (unnamed,) = events_of("GET /fhir/Observation", 403), events_of("GET /fhir/Observation/{id}")
    assert (denied["outcome"], "meta" in denied, "meta" in unnamed) == ("4", False, False)


@pytest.mark.extended
async def test_the_events_are_valid_fhir(fhir_validator):
    events = [events_of(line, records=[RECORD], transaction=code)[0] for line, code, *_ in PATTERNS]
    entries = [{"fullUrl": f"{BASE}/AuditEvent/{one['id']}", "resource": one} for one in events]
    assert (
        await fhir_validator.errors({"resourceType": "Bundle", "type": "collection", "entry": entries}) == []
    )


class Tokens:
    async def asker(self, token):
        if token not in TOKENS:
            raise Refused("gateway.unauthorised")
        return TOKENS[token]


@asynccontextmanager
async def hospital(database, monkeypatch):
    """Yield an endpoint at which the doctor made three requests on two days. It is now the third day."""
    now = SimpleNamespace(ms=DAY_1)
    for module in (feed, routes):
        monkeypatch.setattr(module, "wall_ms", lambda: now.ms)
    monkeypatch.setattr(trail, "STORE_WAIT_S", 60)
    audit = feed.AuditFeed(database, None, HOSPITAL, has_log=True)
    handler = routes.AuditLogRoutes(database, Tokens(), Cursors(bytes(32)), [OFFICER.hex()], 1)
    own = handler.routes(consent_routes.routes(Tokens(), Drafts(database), None, AccountingCache()))
    served = routes_of(Tokens(), FakeCharts(a_chart(), a_chart(patient=BEN)), None, own)
    async with TestClient(TestServer(application(served, base=BASE, audit=audit.middleware))) as client:

        async def get(path, token="officer", status=200):
            url = f"/fhir/{path.removeprefix(BASE + '/')}"
            async with client.get(url, headers={"Authorization": f"Bearer {token}"}) as response:
                assert response.status == status, await response.text()
                return await response.json()

        await get(f"Patient/{ADA.hex()}", "doctor")
        now.ms = DAY_2
        await get(f"Observation?patient={BEN.hex()}&code=canary", "doctor")
        now.ms += 1
        await get(f"Patient/{'0' * 32}", "doctor", 403)
        now.ms = DAY_3
        yield SimpleNamespace(get=get, sweep=handler.sweep)


def matches(bundle):
    return [one["resource"] for one in bundle.get("entry", ()) if one["search"]["mode"] == "match"]


def lines(bundle):
    return [one["outcomeDesc"] for one in matches(bundle)]


READ, SEARCH, DENIED = "GET /fhir/Patient/{id} 200", "GET /fhir/Observation 200", "GET /fhir/Patient/{id} 403"


@pytest.mark.integration
async def test_a_privacy_officer_can_search_the_audit_log_by_every_parameter(database, monkeypatch):
    async with hospital(database, monkeypatch) as north:
        for criteria, expected in {
            "": [DENIED, SEARCH, READ],
            "_sort=date": [READ, SEARCH, DENIED],
            "date=2023-11-14": [READ],
            "date=gt2023-11-14": [DENIED, SEARCH],
            "date=ge2023-11-15T23:00:00+01:00": [DENIED, SEARCH],
            "date=lt2023-11-15T22:13:20.001Z": [SEARCH, READ],
            f"patient.identifier=urn:consilium:identity|{BEN.hex()}": [SEARCH],
            f"entity.identifier={ADA.hex()}": [READ],
            f"agent.identifier={DOCTOR.hex()}": [DENIED, SEARCH, READ],
            f"agent.identifier={APP.hex()}": [DENIED, SEARCH, READ],
            f"agent.identifier={OFFICER.hex()}": [],
            f"source.identifier={HOSPITAL.hex()}&outcome=4,8": [DENIED],
            "address=127.0.0.1&type=rest&subtype=http://hl7.org/fhir/restful-interaction|read": [
                DENIED,
                READ,
            ],
            "address=192.0.2.7": [],
            "entity-type=2&entity-role=24": [SEARCH],
        }.items():
            found = await north.get(f"{FIRST_TWO_DAYS}&{criteria}")
            assert (lines(found), found["total"]) == (expected, len(expected)), criteria
        for count_only in ("_summary=count", "_count=0"):
            assert (await north.get(f"{FIRST_TWO_DAYS}&{count_only}"))["total"] == 3
        (query,) = matches(await north.get(f"{FIRST_TWO_DAYS}&entity-role=24"))
        assert base64.b64decode(query["entity"][1]["query"]).endswith(b"&code=canary")
        (entry, *_) = (await north.get(FIRST_TWO_DAYS))["entry"]
        assert await north.get(entry["fullUrl"]) == entry["resource"]
        (own, *_) = matches(
            await north.get("AuditEvent?date=2023-11-16&subtype=urn:ihe:event-type-code|ITI-81")
        )
        assert (own["type"]["code"], own["agent"][1]["who"]["identifier"]["value"]) == (
            "110101",
            OFFICER.hex(),
        )
    stored = stored_bytes(database)
    assert not [
        one for one in (b"canary", b"127.0.0.1", ADA.hex().encode(), DOCTOR.hex().encode()) if one in stored
    ]


@pytest.mark.extended
@pytest.mark.integration
@pytest.mark.parametrize("database_url", ["sqlite"], indirect=True)
async def test_a_page_of_the_log_is_valid_fhir(database, monkeypatch, fhir_validator):
    async with hospital(database, monkeypatch) as north:
        assert await fhir_validator.errors(await north.get(f"{FIRST_TWO_DAYS}&_count=2")) == []


@pytest.mark.integration
@pytest.mark.parametrize("scanned_max", [1, 100])
async def test_paging_neither_skips_nor_repeats_events(database, monkeypatch, scanned_max):
    monkeypatch.setattr(search, "BATCH_EVENTS", 1)
    monkeypatch.setattr(search, "SCANNED_MAX", scanned_max)
    async with hospital(database, monkeypatch) as north:
        found, links = [], [f"{FIRST_TWO_DAYS}&subtype=read&_count=1"]
        while links:
            page = await north.get(links[0])
            found += lines(page)
            links = [one["url"] for one in page["link"] if one["relation"] == "next"]
            assert "total" not in page
        assert found == [DENIED, READ]


@pytest.mark.integration
async def test_only_officers_search_across_patients_and_errors_name_the_bad_parameter(database, monkeypatch):
    async with hospital(database, monkeypatch) as north:
        page = await north.get(f"{FIRST_TWO_DAYS}&_count=1")
        for path in (FIRST_TWO_DAYS, page["link"][1]["url"]):
            for token in ("doctor", "officers-service"):
                assert (await north.get(path, token, 400))["resourceType"] == "OperationOutcome"
        await north.get(FIRST_TWO_DAYS, "officer-without-scope", 403)
        for token in ("doctor", "officer-for-ada", "officers-service"):
            await north.get(page["entry"][0]["fullUrl"], token, 404)
        for path, named in {
            "AuditEvent?outcome=0": "date",
            "AuditEvent?date=lately": "lately",
            f"{FIRST_TWO_DAYS}&colour=red": "colour",
            f"{FIRST_TWO_DAYS}&patient.identifier=urn:mrn|12": "patient.identifier",
            f"{FIRST_TWO_DAYS}&_include=AuditEvent:patient": "_include",
            f"{FIRST_TWO_DAYS}&_sort=outcome": "_sort",
        }.items():
            assert named in (await north.get(path, status=400))["issue"][0]["details"]["text"]


@pytest.mark.integration
async def test_erasure_and_the_retention_period_delete_events(database, monkeypatch):
    async with hospital(database, monkeypatch) as north:
        await north.sweep()
        database.erase(BEN, [log.SCHEMA])
        assert lines(await north.get(FIRST_TWO_DAYS)) == [DENIED]


@pytest.mark.integration
async def test_requests_without_a_token_cannot_fill_the_log(database, monkeypatch):
    limiter = trail.RateLimiter(1, clock_ms=lambda: 0)
    monkeypatch.setattr(trail, "RateLimiter", lambda limit, name: limiter)
    async with hospital(database, monkeypatch) as north:
        for _ in range(3):
            await north.get(f"Patient/{ADA.hex()}", "unknown", 401)
        assert count(database, log.EVENTS) == 4
        (event,) = matches(await north.get("AuditEvent?date=2023-11-16&type=110114"))
        assert "entity" not in event


def test_the_role_opens_the_log_only_if_the_setting_says_so(database):
    def with_role(role):
        return requester(DOCTOR, access=Access(((role, shipped_roles()[role]),)))

    for admits_role in (False, True):
        handler = routes.AuditLogRoutes(database, Tokens(), Cursors(bytes(32)), [], 1, admits_role)
        assert handler._is_officer(with_role("privacy-officer")) == admits_role
        for other in (with_role("clinician"), with_role("audit.auditor"), requester(DOCTOR)):
            assert not handler._is_officer(other)
