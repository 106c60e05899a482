"""Provider, payer and patient work out one answer, whose sums agree, whatever the plan and the claim."""

from __future__ import annotations

from datetime import date, timedelta
from decimal import Decimal
from pathlib import Path
from typing import Any

import msgspec
import pytest
from hypothesis import given, strategies as st

from consilium.applications.claims.formats import fhir
from consilium.applications.claims.model import reasons
from consilium.applications.claims.model.adjudication import (
    Plan,
    UsedService,
    covers,
    decide,
    last_day_to_bill,
    used,
)
from consilium.applications.claims.model.documents import ClaimDocument, Decided, Line, ResponseDocument, same
from consilium.applications.claims.model.plans import examples
from consilium.applications.claims.model.totals import require_reply
from consilium.applications.claims.tests.plan_fixtures import (
    DAY,
    SERVICE,
    any_plan,
    bill,
    bills,
    cover,
    line,
    sums,
)
from consilium.applications.claims.tests.terms_fixtures import plan
from consilium.ledger import codec
from tests.conftest import test_data as test_data


def whys(answer: Decided) -> list[str]:
    return [reasons.REASONS[one].code for one in answer.reasons]


def said(reply: ResponseDocument, at: int = 0) -> tuple[int | None, int | None, list[str]]:
    """What payer and patient pay of a line, and why."""
    answer = reply.lines[at]
    return answer.paid, answer.patient_pays, whys(answer)


# --- what payer and patient pay -------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("entry", "asked", "paid", "patient", "why"),
    [
        ({}, line(), 9_600, 2_400, ["share"]),
        ({"pays_percent": 100}, line(), 12_000, 0, []),
        ({"price_per_unit": 100}, line(), 8_000, 2_000, ["price", "share"]),
        ({"price_per_unit": 50}, line(units=Decimal(2)), 8_000, 2_000, ["price", "share"]),
        ({"copay_per_line": 20}, line(units=Decimal(2)), 8_000, 4_000, ["copay", "share"]),
        ({"copay_per_unit": 20}, line(units=Decimal(2)), 6_400, 5_600, ["copay", "share"]),
        ({"copay_per_line": 500}, line(), 0, 12_000, ["copay"]),
        ({"pays_percent": 33}, line(net=100), 33, 67, ["share"]),
        ({"pays_percent": 33}, line(net=1), 1, 0, []),
        ({"price_per_unit": "0.03"}, line(units=Decimal("0.5")), 1, 0, ["price"]),
    ],
)
def test_a_lines_cost_is_split_between_payer_and_patient(
    entry: dict[str, Any], asked: Line, paid: int, patient: int, why: list[str]
) -> None:
    assert said(decide(plan(entry), cover(), bill(asked))) == (paid, patient, why)


def test_the_deductible_and_out_of_pocket_maximum_apply_per_year() -> None:
    terms = plan(deductible=150, patient_pays_at_most=180)
    first = bill(line(), line(), line())
    reply = decide(terms, cover(), first)
    assert [said(reply, at) for at in range(3)] == [
        (0, 12_000, ["deductible"]),
        (7_200, 4_800, ["deductible", "share"]),
        (10_800, 1_200, ["share", "most-paid"]),
    ]
    assert (reply.outcome, reply.submitted, reply.allowed, reply.paid, reply.payment) == (
        "granted",
        36_000,
        36_000,
        18_000,
        18_000,
    )
    assert said(decide(terms, cover(), bill(), used(first, reply))) == (12_000, 0, ["most-paid"])
    next_year = bill(line(first_day=date(2027, 1, 2)), written=date(2027, 1, 3))
    again = decide(terms, cover(last_day=None), next_year, used(first, reply))
    assert said(again) == (0, 12_000, ["deductible"])


def test_a_service_exempt_from_the_deductible_does_not_count_towards_it() -> None:
    terms = plan(
        {"codes": [SERVICE + "VISIT"], "copay_per_line": 20, "before_deductible": True}, {}, deductible=100
    )
    reply = decide(terms, cover(), bill(line(), line("LAB")))
    assert [said(reply, at)[1] for at in range(2)] == [4_000, 10_400]


def test_the_plan_limits_the_units_of_a_service_per_year() -> None:
    terms = plan({"units_a_year": 10})
    first = bill(line(net=60_000, units=Decimal(8)))
    before = used(first, decide(terms, cover(), first))
    second = bill(line(net=60_000, units=Decimal(5)), line())
    reply = decide(terms, cover(), second, before)
    # Two of five at 120.00 are covered, and the patient pays the other three.
    assert said(reply) == (19_200, 40_800, ["partly-used-up", "share"])
    assert reply.lines[0].units == 2
    assert said(reply, 1) == (0, 12_000, ["used-up"])
    assert used(second, reply) == (
        UsedService(DAY, second.lines[0].service, Decimal(2), 4_800, deductible=0),
    )


def test_a_service_repeated_too_soon_is_denied() -> None:
    terms = plan({"once_in_days": 180})
    before = used(bill(), decide(terms, cover(), bill()))
    days = [DAY + timedelta(days=days) for days in (179, 180, -179)]
    found = [
        decide(terms, cover(first_day=None), bill(line(first_day=day)), before) for day in days if day >= DAY
    ]
    assert [one.outcome for one in found] == ["denied", "granted"]
    assert said(found[0]) == (0, 12_000, ["too-soon"])


# --- what is denied -------------------------------------------------------------------------------------------------


@pytest.mark.parametrize(
    ("entry", "covering", "asked", "why", "patient"),
    [
        ({"pays_percent": 0}, {}, {}, "not-covered", 12_000),
        ({"codes": ["s|other"]}, {}, {}, "not-covered", 12_000),
        ({}, {"last_day": DAY - timedelta(days=1)}, {}, "not-in-force", 12_000),
        ({}, {"cancelled": True}, {}, "not-in-force", 12_000),
        ({}, {"patient": ("Patient|q",)}, {}, "another-person", 0),
        ({}, {"payer": ("Organization|q",)}, {}, "another-payer", 0),
        ({}, {}, {"written": date(2027, 3, 3)}, "too-late", 0),
        ({"authorisation": True}, {}, {}, "no-authorisation", 0),
        ({"evidence": ["claims.confirmed"]}, {}, {}, "no-evidence", 0),
    ],
)
def test_a_denial_says_why_and_who_pays(
    entry: dict[str, Any], covering: dict[str, Any], asked: dict[str, Any], why: str, patient: int
) -> None:
    reply = decide(plan(entry), cover(**covering), bill(**asked))
    assert (reply.outcome, reply.paid, reply.payment) == ("denied", 0, 0)
    assert said(reply) == (0, patient, [why])
    assert reply.lines[0].denied


def test_a_service_of_several_days_is_covered_on_all_of_them() -> None:
    stay = bill(line(first_day=DAY, last_day=DAY + timedelta(days=3)))
    assert decide(plan(), cover(last_day=DAY + timedelta(days=3)), stay).outcome == "granted"
    assert whys(decide(plan(), cover(last_day=DAY + timedelta(days=2)), stay).lines[0]) == ["not-in-force"]


def test_the_filing_deadline_uses_the_day_on_which_the_ledger_got_the_claim() -> None:
    last = last_day_to_bill(plan(), DAY)
    assert last == date(2027, 3, 2)
    assert last_day_to_bill(plan(bill_within={"months": 1, "days": 1}), date(2026, 1, 31)) == date(2026, 3, 1)
    assert (
        last_day_to_bill(plan(), date.max)
        == last_day_to_bill(plan(bill_within={"days": 9}), date.max)
        == date.max
    )
    assert decide(plan(), cover(), bill(), received_day=last).outcome == "granted"
    assert decide(plan(), cover(), bill(), received_day=last + timedelta(days=1)).outcome == "denied"


def test_a_service_is_approved_only_with_an_accepted_kind_of_evidence() -> None:
    terms = plan({"authorisation": True, "evidence": ["claims.confirmed", "prescription.filled"]})
    asked = bill(authorisations=("AUTH1",))
    assert decide(terms, cover(), asked, evidence="prescription.filled").outcome == "granted"
    assert decide(terms, cover(), asked, evidence="accounts.paid").outcome == "denied"


@pytest.mark.parametrize(
    ("asked", "why"),
    [
        ({"cancelled": True}, "cancelled"),
        ({"currency": "EUR"}, "other-currency"),
        ({"lines": (), "total": 0}, "no-lines"),
        ({"total": 1}, "sums-differ"),
        ({"lines": (line(net=-1),), "total": -1}, "no-amount"),
        ({"lines": (line(units=Decimal(0)),)}, "no-amount"),
        ({"lines": (line(units=Decimal("1E+999999999")),)}, "no-amount"),
        ({"lines": (line(units=Decimal("NaN")),)}, "no-amount"),
        ({"lines": (line(first_day=None),), "written": None}, "no-day"),
        ({"lines": (line(first_day=date(2025, 12, 31)),)}, "other-version"),
    ],
)
def test_a_claim_that_cannot_be_adjudicated_fails_instead_of_being_denied(
    asked: dict[str, Any], why: str
) -> None:
    reply = decide(plan(), cover(), bill(**asked))
    assert (reply.outcome, reply.paid, reply.reasons) == ("failed", None, (f"{reasons.SYSTEM}|{why}",))


# --- other payers, and authorisations -------------------------------------------------------------------------------


def test_a_second_payer_pays_what_the_first_one_left() -> None:
    first = decide(plan(), cover(), bill())
    second = decide(plan(), cover(), bill(), earlier=[first])
    assert said(second) == (2_400, 0, ["share", "earlier-payer"])
    cheaper = decide(plan({"price_per_unit": 100}), cover(), bill(), earlier=[first])
    assert said(cheaper) == (400, 0, ["price", "share", "earlier-payer"])
    denied = decide(plan({"pays_percent": 0}), cover(), bill())
    assert said(decide(plan(), cover(), bill(), earlier=[denied])) == (9_600, 2_400, ["share"])


def test_a_service_that_needs_authorisation_is_pended_until_reviewed() -> None:
    scan, visit = line("MRI", net=80_000), line()
    asked = bill(scan, visit, use="standard")
    terms = examples()["employer"]
    waiting = decide(terms, cover(), asked)
    assert (waiting.outcome, waiting.paid) == ("pended", None)
    assert [whys(one) for one in waiting.lines] == [["review"], ["copay", "not-needed"]]
    granted = decide(terms, cover(), asked, reviewed=True)
    assert (granted.outcome, granted.payment) == ("granted", None)
    assert [one.allowed for one in granted.lines] == [80_000, 12_000]
    assert used(asked, granted) == ()


# --- for any plan and claim -----------------------------------------------------------------------------------------


@pytest.mark.integration
@given(any_plan(), st.lists(bills, min_size=1, max_size=4), st.randoms())
@pytest.mark.extended
def test_adjudication_is_deterministic_and_its_amounts_add_up(
    terms: Plan, claims: list[ClaimDocument], chance: Any
) -> None:
    before: list[UsedService] = []
    for one in claims:
        reply = decide(terms, cover(last_day=None), one, before)
        assert codec.decode(codec.encode(reply), ResponseDocument, 1 << 20) == reply
        require_reply(one, reply)
        shuffled = chance.sample(before, len(before))
        turned = [msgspec.structs.replace(line, service=line.service[::-1]) for line in one.lines]
        assert decide(terms, cover(last_day=None), bill(*turned, written=one.written), shuffled) == reply
        for billed, answer in zip(one.lines, reply.lines, strict=True):
            assert 0 <= answer.paid <= answer.allowed <= billed.net
            assert 0 <= answer.patient_pays <= billed.net
            assert answer.denied or answer.paid + answer.patient_pays == answer.allowed
            assert answer.denied <= bool(answer.reasons)
        assert reply.paid == sum(answer.paid for answer in reply.lines)
        assert reply.allowed == sum(answer.allowed for answer in reply.lines)
        before += used(one, reply)
    for year in (2026, 2027):
        own = [one for one in before if one.day.year == year]
        if terms.patient_pays_at_most is not None:
            assert sum(one.patient_pays for one in own) <= terms.patient_pays_at_most


@pytest.mark.integration
@given(any_plan(), any_plan(), bills)
@pytest.mark.extended
def test_two_payers_pay_no_more_than_the_first_one_accepts(
    one: Plan, other: Plan, asked: ClaimDocument
) -> None:
    first = decide(one, cover(last_day=None), asked)
    second = decide(other, cover(last_day=None), asked, earlier=[first])
    require_reply(asked, second, [first])
    for billed, before, after in zip(asked.lines, first.lines, second.lines, strict=True):
        assert before.paid + after.paid + after.patient_pays <= (
            billed.net if before.denied else before.allowed
        )


@given(st.integers(1, 100), sums)
def test_rounding_favours_the_patient(percent: int, net: int) -> None:
    answer = decide(plan({"pays_percent": percent}), cover(), bill(line(net=net))).lines[0]
    exact = Decimal(net) * (100 - percent) / 100
    assert exact - 1 < answer.patient_pays <= exact


def test_a_request_without_amounts_gets_the_plans_price() -> None:
    asked = bill(line("PHYSIO", net=0, units=Decimal(10)), use="standard", currency="")
    reply = decide(examples()["employer"], cover(), asked)
    assert (reply.currency, reply.allowed) == ("USD", 60_000)


@pytest.mark.parametrize(
    ("name", "at"),
    [("c01-paid", 0), ("c06-second-payer-pays-the-rest", 0), ("c15-paid-twice", 0), ("c17-partly-denied", 0)],
)
def test_adjudication_reproduces_the_sample_responses(name: str, at: int, test_data: Path) -> None:
    """Of claims that were written for this project: visits at 80 percent, two tests at 40.00, and no braces."""
    terms = plan(
        {"codes": [f"{SERVICE}LAB"], "price_per_unit": 40},
        {"codes": [f"{SERVICE}BRACE"], "pays_percent": 0},
        {},
    )
    raw = (test_data / f"claims/own/{name}.json").read_bytes()
    known = next(one for one in fhir.read_covers(raw) if one.order == 1)
    asked = fhir.read_bills(raw)[at]
    theirs = next(one for one in fhir.read_replies(raw) if same(one.claim, asked.names))
    mine = decide(terms, known, asked)
    assert (mine.outcome, mine.paid) == (theirs.outcome, theirs.paid)
    assert [(one.paid, one.denied) for one in mine.lines] == [
        (one.paid or 0, one.denied) for one in theirs.lines
    ]


def test_a_coverage_is_in_force_only_between_its_first_and_last_day() -> None:
    assert [covers(cover(last_day=DAY), DAY + timedelta(days=days)) for days in (-90, 0, 1)] == [
        False,
        True,
        False,
    ]
