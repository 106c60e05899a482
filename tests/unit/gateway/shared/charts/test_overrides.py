"""An overridden alert about a sensitive record is shown only to those who may read that record."""

import json
from dataclasses import replace
from types import SimpleNamespace
from unittest.mock import AsyncMock

from consilium.appkit import sensitivity
from consilium.appkit.sensitivity import security_labels
from consilium.client.documents.overrides import SENSITIVE_CODES
from consilium.client.operations.charts.moving import open_own
from consilium.client.operations.charts.scope import Scope
from consilium.client.operations.consent import consent
from consilium.client.operations.records import records
from consilium.contracts.kernel.classes import RESTRICTED, SENSITIVE
from consilium.contracts.records.records import RECORDS
from consilium.gateway.protocols.cds import feedback
from consilium.gateway.protocols.cds.messages import Outcome
from consilium.gateway.protocols.writes.filed_policy import FiledEntryPolicy
from consilium.gateway.shared.charts.chart import OpenChart
from consilium.gateway.shared.charts.overrides import hidden_overrides
from consilium.gateway.shared.core.requester import FhirRequester
from consilium.ingest.classification.classifier import UNCLASSIFIED_LABEL, SourcedResource, classify
from consilium.testkit.memory.network import network
from tests.unit.gateway.shared.charts.cache_fixtures import charts_of, permit, record


def override_of(patient, source_id):
    card = feedback.ShownCard("interaction", "critical", "", "rule", "", [source_id.hex()], is_sensitive=True)
    outcome = Outcome("0" * 32, "overridden", "2026-05-04T10:00:00Z")
    return feedback.detected_issue(feedback.ShownResponse(b"", "", bytes(16), patient, [card]), card, outcome)


def test_a_sensitive_override_needs_every_category_but_names_none():
    issue = override_of(bytes(16), bytes(16))
    assert set(classify([SourcedResource(None, issue)])[0].classes) == set(SENSITIVE)
    assert [label["code"] for label in issue["meta"]["security"]] == ["unclassified"]
    assert issue["code"] == {"text": "Decision support alert"}


def test_the_labels_of_every_releases_overrides_count_as_sensitive():
    labels = (UNCLASSIFIED_LABEL, *sensitivity.security_labels(sensitivity.UNCLASSIFIED))
    assert {label["code"] for label in labels} == SENSITIVE_CODES


async def read_own(requester, patient, record_ids):
    session = requester.session
    return [
        await open_own(session, record_id, await session.state(RECORDS, record_id))
        for record_id in record_ids
    ]


async def test_a_colleague_sees_the_override_only_with_a_consent_for_its_source(monkeypatch):
    monkeypatch.setattr("consilium.gateway.shared.charts.records._read_own", read_own)
    async with network() as care:

        async def has_override():
            chart = await charts_of(care).open(FhirRequester(care.south), care.petra.identity)
            return bool(chart.of_types(["DetectedIssue"]))

        patient = care.petra.identity
        issue = override_of(patient, await record(care, care.petra, "MedicationRequest", RESTRICTED))
        await permit(care, care.petra)
        header = records.HeaderFields("DetectedIssue", issue["id"], "application/fhir+json")
        await records.import_records(
            care.south, patient, [records.Payload(json.dumps(issue).encode(), header)]
        )
        await care.tick()
        assert not await has_override()
        await permit(care, care.petra, compartments=consent.EVERYTHING)
        assert await has_override()


def test_conditions_and_unnamed_sources_hide_an_override_from_all_but_its_author():
    source_id, compartment, colleague = b"s" * 16, b"c" * 16, b"k" * 16
    line = SimpleNamespace(record=source_id, author=b"other", compartment=compartment, also=())
    permitted = Scope((b"g",), (compartment, b"h"), permitted=frozenset({b"g", compartment}))
    issue = override_of(bytes(16), source_id)
    released_issue = issue | {"meta": {"security": security_labels(SENSITIVE)}}

    def is_hidden(resource, scope, reader=colleague):
        entry = SimpleNamespace(type="DetectedIssue", record=b"o", resource=resource)
        return bool(hidden_overrides([entry], [line], scope, reader, b"own"))

    assert not is_hidden(issue, permitted)
    assert is_hidden(issue, replace(permitted, conditional=frozenset({compartment})))
    assert is_hidden(issue | {"evidence": []}, permitted)
    assert not is_hidden(issue | {"evidence": []}, permitted, reader=bytes(16))
    assert is_hidden(released_issue, Scope())
    assert is_hidden(issue | {"code": {"text": "Warnung"}}, Scope())
    assert not is_hidden(issue | {"mitigation": [{"author": {"display": "An EHR's user"}}]}, Scope())
    assert not is_hidden(issue | {"meta": {"security": security_labels(())}}, Scope())
    assert not is_hidden(issue | {"meta": {}}, Scope())


async def test_a_colleague_does_not_see_an_override_that_waits_for_its_batch():
    original = json.dumps(override_of(bytes(16), b"s" * 16)).encode()
    version = SimpleNamespace(kind="DetectedIssue", original=original, record=b"o", categories=())
    policy = FiledEntryPolicy(None, AsyncMock(return_value={}))
    policy._classify = AsyncMock(side_effect=lambda chart, versions: versions)
    for reader, expected in ((b"k" * 16, []), (bytes(16), [version])):
        requester = SimpleNamespace(session=SimpleNamespace(identity=reader))
        assert await policy.readable(requester, OpenChart(bytes(16), [], 0), [version]) == expected


async def test_the_own_institutions_override_needs_no_reason_on_the_ledger(monkeypatch):
    monkeypatch.setattr("consilium.gateway.shared.charts.records._read_own", read_own)
    async with network() as care:
        patient = care.petra.identity
        issue = override_of(patient, await record(care, care.petra, "MedicationRequest", RESTRICTED))
        for name, changes in (("own", {}), ("plain", {"identifier": [{"value": "7"}]})):
            content = json.dumps(issue | {"id": name, "detail": name} | changes).encode()
            header = records.HeaderFields("DetectedIssue", name, "application/fhir+json")
            await records.import_records(care.south, patient, [records.Payload(content, header)])
        await permit(care, care.petra, compartments=consent.EVERYTHING)
        chart = await charts_of(care).open(FhirRequester(care.south), patient)
        issues = [entry.resource for entry in chart.of_types(["DetectedIssue"])]
        assert {issue["detail"]: "tag" in issue["meta"] for issue in issues} == {"own": False, "plain": True}
