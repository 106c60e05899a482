"""In strict mode, a staff member opens a chart only with a treatment relationship or a stated reason."""

from dataclasses import replace
from types import SimpleNamespace
from urllib.parse import quote

import pytest

from consilium.client.operations.consent import emergency, treatment
from consilium.client.operations.network import credentials
from consilium.database import care_relationships
from consilium.gateway.protocols.audit.events import EXPORT, Activity
from consilium.gateway.protocols.audit.reads import activity_reads, request_reads
from consilium.gateway.protocols.audit.requests import AuditedRequest, audit_events, without_query
from consilium.gateway.protocols.subscriptions import topics
from consilium.gateway.protocols.subscriptions.event_evaluator import EventEvaluator
from consilium.gateway.protocols.subscriptions.requests import SubscriptionSettings
from consilium.gateway.shared.charts.cache import OpenCharts
from consilium.gateway.shared.core import request_facts
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.gateway.shared.gate.gate import Gate
from consilium.gateway.workflows.staff import reasons
from consilium.gateway.workflows.staff.schema import SCHEMA
from consilium.ledger.errors import Refused
from consilium.testkit.memory.network import later, network, staff
from tests.unit.gateway.shared.charts.cache_fixtures import permit, record

REASON = "Rückruf wegen <Laborwert>"
NEEDS_REASON = r"gateway\.reason_required"


@pytest.fixture
async def care():
    async with network() as memory_network:
        yield memory_network


def staff_member(session):
    return FhirRequester(session, client="portal")


async def test_a_stated_reason_opens_the_chart_at_every_gateway_and_is_logged(care, database):
    await record(care, care.petra)
    await permit(care, care.petra)  # A consent is no treatment relationship.
    patient, requester = care.petra.identity, staff_member(care.south)

    def gateway():
        require_reason = reasons.AccessReasons(care.south, database).require
        return OpenCharts([care.rpc], clock_ms=care.node.clock.now_ms, require_reason=require_reason)

    charts = gateway()
    with request_facts.collecting() as facts:
        with pytest.raises(Refused, match=NEEDS_REASON):
            await charts.open_many(requester, [patient])
        with pytest.raises(Refused, match=NEEDS_REASON):
            await charts.reload(requester, patient, permitted_only=False)
    assert (facts.patients, len(charts)) == (set(), 0)

    await charts.open(replace(requester, stated_reason=quote(REASON)), patient)
    with request_facts.collecting() as facts:
        await gateway().open(requester, patient)
    request = AuditedRequest("GET", "/fhir/Patient/{id}/$everything", 200, "", "", 0, facts)
    assert [read.reason for _, read in request_reads(request, is_read=True)] == [REASON]
    (event,) = audit_events(request, care.north.identity)
    assert event["purposeOfEvent"] == [{"text": REASON}]
    assert "purposeOfEvent" not in without_query(event)

    with pytest.raises(Refused, match=NEEDS_REASON):
        await charts.open(staff_member(care.north), patient)
    database.erase(patient, [SCHEMA])
    with pytest.raises(Refused, match=NEEDS_REASON):
        await charts.open(requester, patient)


async def test_a_reason_expires_after_a_shift(care, database):
    institution = type(
        "Institution", (), {"clock_ms": 1_000, "identity": care.north.identity, "rpc": care.rpc}
    )
    access_reasons, requester = reasons.AccessReasons(institution, database), staff_member(care.north)
    await access_reasons.require(replace(requester, stated_reason="Night shift"), care.petra.identity)
    institution.clock_ms += reasons.LIMITS.life_s * 1_000
    with pytest.raises(Refused, match=NEEDS_REASON):
        await access_reasons.require(requester, care.petra.identity)


async def test_a_relationship_replaces_the_reason_until_it_ends(care, database, monkeypatch):
    monkeypatch.setattr(reasons, "FRESH_MS", 0)
    patient, requester = care.petra.identity, staff_member(care.north)
    access_reasons = reasons.AccessReasons(care.north, database)
    relationship, _ = await treatment.attest(care.north, patient, later(care), witness=care.petra)
    await care.tick()
    await access_reasons.require(requester, patient)
    with pytest.raises(Refused, match=NEEDS_REASON):
        await reasons.AccessReasons(care.south, database).require(staff_member(care.south), patient)

    async def unreachable(*arguments):
        raise Refused("rpc.unreachable")

    with monkeypatch.context() as outage:
        outage.setattr(reasons.CertifiedState, "judge", unreachable)
        await access_reasons.require(requester, patient)
        with pytest.raises(Refused, match=NEEDS_REASON):
            await reasons.AccessReasons(care.north, database).require(requester, patient)

    await treatment.end(care.north, relationship)
    await care.tick()
    with pytest.raises(Refused, match=NEEDS_REASON):
        await access_reasons.require(requester, patient)


async def test_an_event_ends_a_remembered_treatment_relationship_even_during_an_outage(
    care, database, monkeypatch
):
    patient, requester = care.petra.identity, staff_member(care.north)
    access_reasons = reasons.AccessReasons(care.north, database)
    await treatment.attest(care.north, patient, later(care), witness=care.petra)
    await care.tick()
    await access_reasons.require(requester, patient)

    async def unreachable(*arguments):
        raise Refused("rpc.unreachable")

    monkeypatch.setattr(reasons.CertifiedState, "judge", unreachable)
    OpenCharts([care.rpc], clock_ms=care.node.clock.now_ms).close_of(patient)
    with pytest.raises(Refused, match=NEEDS_REASON):
        await access_reasons.require(requester, patient)


async def test_a_declared_emergency_replaces_the_reason_for_every_purpose(care, database):
    clinician, colleague = await staff(care.south, "dora"), await staff(care.south, "sam")
    licence, second_licence = [
        (await credentials.issue(care.west, wallet.identity, "licence", later(care), holder=wallet))[0]
        for wallet in (clinician, colleague)
    ]
    patient = care.petra.identity
    await emergency.declare(
        care.session(clinician),
        patient,
        "danger-to-life",
        licence,
        later(care, 600_000),
        second=colleague,
        second_credential=second_licence,
    )
    await care.tick()
    access_reasons = reasons.AccessReasons(care.south, database)
    await access_reasons.require(staff_member(care.session(clinician)), patient)
    with pytest.raises(Refused, match=NEEDS_REASON):
        await access_reasons.require(staff_member(care.session(colleague)), patient)


async def test_a_list_names_no_member_in_its_error_and_survives_an_erased_one(care, database):
    access_reasons, requester = reasons.AccessReasons(care.south, database), staff_member(care.south)
    erased_patient, patient = b"an erased person", care.petra.identity
    with pytest.raises(Refused, match=NEEDS_REASON) as raised:
        await access_reasons.require_all(requester, [patient])
    assert patient.hex() not in str(raised.value)

    await access_reasons.require(replace(requester, stated_reason="Admission"), erased_patient)
    database.erase(erased_patient, [SCHEMA])
    with request_facts.collecting() as facts:
        await access_reasons.require_all(replace(requester, stated_reason="Audit"), [erased_patient, patient])
    assert facts.reasons[patient] == "Audit"


@pytest.mark.parametrize(("reason", "logged_reason"), [(REASON, REASON), ("", "news of record")])
async def test_a_subscription_reads_with_its_own_reason_and_opens_the_chart_for_nothing_else(
    care, database, reason, logged_reason
):
    await record(care, care.petra)
    await permit(care, care.petra)
    patient, requester = care.petra.identity, staff_member(care.south)
    access_reasons = reasons.AccessReasons(care.south, database)
    charts = OpenCharts([care.rpc], clock_ms=care.node.clock.now_ms, require_reason=access_reasons.require)
    evaluator = EventEvaluator(None, {}, "", care.node.clock.now_ms, Gate(reasons=access_reasons))
    subscription = SimpleNamespace(
        asked=SubscriptionSettings(topics.RECORD.url, "", "id-only", reason=reason),
        who=SimpleNamespace(purpose="", patient=None),
    )

    chart = await charts.open(await evaluator.requester_for(subscription, requester), patient)
    assert [entry.type for entry in chart if entry.record] == ["Condition"]
    delivery = Activity(EXPORT, "", patients=[patient], reason=evaluator.reason_of(subscription))
    assert [read.reason for _, read in activity_reads(delivery, care.south.identity, 0)] == [logged_reason]

    assert charts.opened(requester) == []
    with pytest.raises(Refused, match=NEEDS_REASON):
        await charts.open(requester, patient)
    await charts.open(replace(requester, stated_reason="Ward round"), patient)
    assert len(charts.opened(requester)) == 1


@pytest.mark.parametrize(
    "changes", [{"purpose": "BTG"}, {"purpose": "ETREAT"}, {"is_service": True}, {"is_patient_app": True}]
)
async def test_emergencies_and_software_wait_for_neither_the_node_nor_the_database(changes):
    without_connections = object.__new__(reasons.AccessReasons)
    assert await without_connections.require(replace(staff_member(None), **changes), bytes(16)) is None


@pytest.mark.parametrize("header", ["%20%20%20", "no", "x" * 201, "%FF%FE%FD", "bell%07", "abc%E2%80%AE"])
def test_a_malformed_reason_is_rejected(header):
    with pytest.raises(Refused, match="Access-Reason: expected 3 to 200"):
        reasons.parse_reason(header)


async def test_care_in_a_linked_account_replaces_the_reason_but_not_the_consent(care, database):
    await record(care, care.petra)
    patient, linked_account, requester = care.petra.identity, b"l" * 16, staff_member(care.south)

    async def linked_accounts(account):
        return {linked_account}

    require_reason = reasons.AccessReasons(care.south, database, linked_accounts).require
    charts = OpenCharts([care.rpc], clock_ms=care.node.clock.now_ms, require_reason=require_reason)
    with pytest.raises(Refused, match=NEEDS_REASON):
        await charts.open(requester, patient)
    with database.write() as transaction:
        now_ms = care.south.clock_ms
        care_relationships.note(
            transaction, linked_account, "visit", care_relationships.Care("visit", now_ms), now_ms
        )
    with pytest.raises(Refused, match=r"gateway\.denied"):
        await charts.open(requester, patient)
