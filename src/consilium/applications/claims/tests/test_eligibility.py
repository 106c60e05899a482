"""Whoever has a coverage and its plan says what the payer would: in force or not, and what a service costs."""

from __future__ import annotations

import json
from datetime import UTC, date, datetime
from pathlib import Path
from typing import Any
from zoneinfo import ZoneInfo

import pytest

from consilium.applications.claims.model.adjudication import Plan, decide, used
from consilium.applications.claims.model.documents import CoverageDocument
from consilium.applications.claims.model.plans import examples
from consilium.applications.claims.tests.plan_fixtures import SERVICE, bill, cover, line
from consilium.applications.claims.tests.readers import read_answer, read_answers
from consilium.applications.claims.workflows import eligibility
from consilium.applications.claims.workflows.eligibility import Eligibility, Limit, Offer, judge
from consilium.formats.fhir.strict_json import read_json
from consilium.ingest.validation.structure import check_resource
from tests.conftest import test_data as test_data

PLAN = examples()["employer"]
NOW_MS = int(datetime(2026, 3, 2, 12, tzinfo=UTC).timestamp() * 1000)


def request(*codes: str, **other: Any) -> bytes:
    """What a provider's system asks about these services."""
    items = [{"productOrService": {"coding": [{"system": SERVICE[:-1], "code": code}]}} for code in codes]
    known = {
        "resourceType": "CoverageEligibilityRequest",
        "id": "q1",
        "status": "active",
        "purpose": ["validation"],
        "patient": {"reference": "Patient/p"},
        "created": "2026-03-02",
        "provider": {"reference": "Organization/clinic"},
        "insurer": {"reference": "Organization/payer"},
        "insurance": [{"focal": True, "coverage": {"reference": "Coverage/1"}}],
        "item": items,
    }
    return json.dumps({name: one for name, one in (known | other).items() if one}).encode()


def asked(
    raw: bytes,
    covering: CoverageDocument | None,
    plan: Plan | None = PLAN,
    zone: str = "UTC",
    now_ms: int = NOW_MS,
    **other: Any,
) -> Eligibility:
    """The answer, which is the same once it was written and read again."""
    (question,) = eligibility.read_questions(raw)
    answer = judge(question, covering, plan, time_ms=now_ms, zone=ZoneInfo(zone), **other)
    written = eligibility.write_answer(question, answer)
    assert check_resource(read_json(written, 64, 10_000)).faults == []
    (back,) = read_answers(written)
    assert [
        (one.service, one.covered, one.paid, one.patient_pays, one.authorisation) for one in back.services
    ] == [
        (one.service, one.covered, one.paid, one.patient_pays, one.authorisation) for one in answer.services
    ]
    assert (back.in_force, back.day, back.errors, back.deductible, back.most) == (
        answer.in_force,
        answer.day,
        answer.errors,
        answer.deductible,
        answer.most,
    )
    return answer


@pytest.mark.parametrize(
    ("zone", "now", "said"),
    [
        ("America/New_York", "2026-04-01T03:59:00+00:00", "in force"),
        ("America/New_York", "2026-04-01T04:00:00+00:00", "not in force"),
        ("Europe/Berlin", "2026-03-31T21:59:00+00:00", "in force"),
        ("Europe/Berlin", "2026-03-31T22:00:00+00:00", "not in force"),
        ("Pacific/Auckland", "2026-03-31T11:00:00+00:00", "not in force"),
    ],
)
def test_a_coverage_ends_at_midnight_where_the_service_is_given(zone: str, now: str, said: str) -> None:
    now_ms = int(datetime.fromisoformat(now).timestamp() * 1000)
    answer = asked(request(), cover(last_day=date(2026, 3, 31)), zone=zone, now_ms=now_ms)
    assert eligibility.short_status(answer) == said


def test_eligibility_is_checked_for_the_requested_dates_instead_of_today() -> None:
    until_may = cover(last_day=date(2026, 5, 31))
    assert asked(request(servicedDate="2026-05-31"), until_may).in_force
    assert not asked(request(servicedDate="2026-06-01"), until_may).in_force
    stay = {"start": "2026-05-30", "end": "2026-06-02"}
    assert not asked(request(servicedPeriod=stay), until_may).in_force
    assert not asked(request(), cover(patient=("Patient|other",))).in_force


def test_eligibility_estimates_the_payers_and_patients_share_of_each_service() -> None:
    answer = asked(request("VISIT", "MRI", "COSMO", "PHYSIO"), cover())
    visit, scan, cosmetic, physio = answer.services
    assert (visit.called, visit.paid, visit.patient_pays) == ("Visits to a doctor", 10_000, 2_000)
    assert (scan.covered, scan.authorisation, scan.patient_pays) == (True, True, None)
    assert (cosmetic.covered, [one.rpartition("|")[2] for one in cosmetic.reasons]) == (
        False,
        ["not-covered"],
    )
    assert physio.patient_pays == 6_000
    assert (answer.deductible, answer.most) == (Limit(50_000, 0), Limit(300_000, 0))


def test_the_estimate_uses_the_stated_price_and_earlier_spending() -> None:
    before = bill(line("LAB", 40_000))
    spent = used(before, decide(PLAN, cover(), before))
    price = {"value": 300, "currency": "USD"}
    item = {"productOrService": {"coding": [{"system": SERVICE[:-1], "code": "LAB"}]}, "unitPrice": price}
    answer = asked(request(item=[item]), cover(), earlier_usage=spent)
    assert answer.deductible == Limit(50_000, 40_000)
    (found,) = answer.services
    assert (found.paid, found.patient_pays) == (16_000, 14_000)
    later = bill(line("LAB", 30_000))
    assert decide(PLAN, cover(), later, spent).lines[0].patient_pays == 14_000


def test_a_service_can_be_requested_by_category() -> None:
    item = {"category": {"coding": [{"system": SERVICE[:-1], "code": "PHYSIO"}]}}
    assert asked(request(item=[item]), cover()).services[0].called == "Physiotherapy"


def test_an_incomplete_request_gets_a_fhir_error_code() -> None:
    assert eligibility.short_status(asked(request(), None)) == "error a001"
    assert eligibility.short_status(asked(request(created=None), cover())) == "error a002"
    assert asked(request("VISIT"), cover(), None).services == ()


def test_a_price_in_another_currency_is_not_covered_and_gives_the_reason() -> None:
    item = {"productOrService": {"text": "a visit"}, "unitPrice": {"value": 10, "currency": "EUR"}}
    (found,) = asked(request(item=[item]), cover()).services
    assert found == Offer(
        service=("|a visit",),
        called="a visit",
        covered=False,
        reasons=("urn:consilium:claims|other-currency",),
    )


def test_the_published_fhir_eligibility_responses_are_parsed(test_data: Path) -> None:
    folder = test_data / "claims/fhir-r4"
    said = [
        read_answer((folder / f"CoverageEligibilityResponse-{name}.json").read_bytes())
        for name in ("E2500", "E2503")
    ]
    assert said == ["in force", "error a001"]
