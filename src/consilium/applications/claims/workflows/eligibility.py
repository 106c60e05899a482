"""Eligibility checks: whether a coverage is in force on a date, and what a service would cost.

    (question,) = read_questions(raw)                         # CoverageEligibilityRequest
    answer = judge(question, cover, plan, before, time_ms=now, zone=zone)
    raw = write_answer(question, answer)                      # CoverageEligibilityResponse

The payer is not contacted, because the coverage and the plan determine the result. Dates are local to the place of
service, whatever the date is at the payer.

Each service is estimated alone, as if it were the next one. `adjudication.decide` prices several together.

Source: FHIR R4 coverageeligibilityrequest.html, coverageeligibilityresponse.html.
"""

from __future__ import annotations

from collections.abc import Iterable, Sequence
from datetime import date, datetime, tzinfo
from typing import Annotated, Final

import msgspec
from msgspec.structs import replace

from consilium.applications.claims.contract import LINES_MAX
from consilium.applications.claims.formats import fhir_builders as write
from consilium.applications.claims.formats.fhir_builders import HL7
from consilium.applications.claims.formats.fhir_claims import bill_of
from consilium.applications.claims.formats.fhir_resource import Resource, Source, day_in
from consilium.applications.claims.model.adjudication import (
    Plan,
    PlanAccumulators,
    UsedService,
    covers,
    decide,
    listed_price,
)
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    CoverageDocument,
    Currency,
    Line,
    Names,
    Sum,
    Word,
    same,
)
from consilium.applications.claims.model.explanations import day_in_words, explained
from consilium.applications.claims.model.reasons import NO_PLACE, NOT_NEEDED, SYSTEM
from consilium.formats import Json, coded, concept, encode_document as encoded, lean
from consilium.ledger.api import codec

NO_COVERAGE: Final = f"{HL7}adjudication-error|a001"
"""The FHIR error for a request that does not identify its coverage (missing identifier)."""
NO_DAY: Final = f"{HL7}adjudication-error|a002"
"""The FHIR error for a request without a creation date."""

_PATIENT_PAYS: Final = (SYSTEM, "patient-pays")
_MOST: Final = (SYSTEM, "most-in-a-year")
_DEDUCTIBLE: Final = (f"{HL7}benefit-type", "deductible")
_BENEFIT: Final = (f"{HL7}benefit-type", "benefit")


class Question(codec.Wire, frozen=True, kw_only=True):
    """An eligibility request.

    `asked` is the prospective claim, whose prices are optional. The default date is today.
    """

    asked: ClaimDocument
    first_day: date | None = None
    last_day: date | None = None


class Offer(codec.Wire, frozen=True, kw_only=True):
    """The estimated benefit for one service. The amounts are None if its price is unknown."""

    service: Names
    called: Word = ""
    covered: bool
    authorisation: bool = False
    """Whether prior authorisation is required."""
    paid: Sum | None = None
    patient_pays: Sum | None = None
    reasons: Names = ()
    """The reasons why it is not covered or not paid in full."""


class Limit(codec.Wire, frozen=True):
    """A yearly cost-sharing limit and how much of it the patient has already paid."""

    whole: Sum
    used: Sum


class Eligibility(codec.Wire, frozen=True, kw_only=True):
    """An eligibility result. If it could not be determined, `in_force` is None and `errors` gives the reasons."""

    written: date | None
    day: date | None
    in_force: bool | None
    currency: Currency = ""
    services: Annotated[tuple[Offer, ...], msgspec.Meta(max_length=LINES_MAX)] = ()
    deductible: Limit | None = None
    most: Limit | None = None
    errors: Names = ()


def read_questions(raw: bytes) -> list[Question]:
    """Parse every CoverageEligibilityRequest in a file. Raises Refused as `fhir.read_bills` does."""
    return [resource.read(question_of) for resource in Source(raw).resources("CoverageEligibilityRequest")]


def judge(
    request: Question,
    cover: CoverageDocument | None,
    plan: Plan | None = None,
    earlier_usage: Iterable[UsedService] = (),
    *,
    time_ms: int,
    zone: tzinfo,
) -> Eligibility:
    """Evaluate an eligibility request against a coverage and the plan version that applies on its date.

    `earlier_usage` holds the services on the year's earlier claims, and `zone` is the time zone of the place of
    service.
    """
    bill = request.asked
    today = datetime.fromtimestamp(time_ms / 1000, zone).date()
    errors = [NO_COVERAGE] * (cover is None) + [NO_DAY] * (bill.written is None)
    if cover is None or errors:
        return Eligibility(written=today, day=request.first_day, in_force=None, errors=tuple(errors))
    day = request.first_day or today
    is_same_patient = not bill.patient or not cover.patient or same(bill.patient, cover.patient)
    eligibility_result = Eligibility(
        written=today,
        day=day,
        in_force=is_same_patient and covers(cover, day) and covers(cover, request.last_day or day),
    )
    if plan is None:
        return eligibility_result
    usage = tuple(earlier_usage)
    accumulators, year = PlanAccumulators(plan, usage), plan.year_of(day)
    out_of_pocket_max = plan.patient_pays_at_most
    return replace(
        eligibility_result,
        currency=plan.currency,
        services=tuple(_estimate_benefit(request, line, day, cover, plan, usage) for line in bill.lines),
        deductible=_limit(plan.deductible, accumulators.deductible[year]) if plan.deductible else None,
        most=None if out_of_pocket_max is None else _limit(out_of_pocket_max, accumulators.paid[year]),
    )


def write_answer(request: Question, eligibility_result: Eligibility) -> bytes:
    """Encode the result as a CoverageEligibilityResponse."""
    bill = request.asked
    coverage_names = next((insurance.coverage for insurance in bill.insurance if insurance.is_this), ())
    items = [_item(estimate, eligibility_result.currency) for estimate in eligibility_result.services]
    response = {
        "resourceType": "CoverageEligibilityResponse",
        "status": "active",
        "purpose": ["validation", *(["benefits", "auth-requirements"] if items else [])],
        "patient": write.reference(bill.patient),
        "servicedDate": eligibility_result.day and eligibility_result.day.isoformat(),
        **write.moment("created", eligibility_result.written),
        "requestor": write.reference(bill.provider) if bill.provider else None,
        "request": write.reference(bill.names),
        "outcome": "error" if eligibility_result.errors else "complete",
        "disposition": sentence(eligibility_result),
        "insurer": write.reference(bill.payer),
        "insurance": []
        if eligibility_result.in_force is None
        else [
            {
                "coverage": write.reference(coverage_names),
                "inforce": eligibility_result.in_force,
                "item": [*items, *_yearly_limits_item(eligibility_result)],
            }
        ],
        "error": [{"code": concept([error])} for error in eligibility_result.errors],
    }
    return encoded(lean(response))


def short_status(eligibility_result: Eligibility) -> str:
    """Summarise an eligibility result in a few words."""
    if eligibility_result.errors:
        return f"error {' '.join(error.rpartition('|')[2] for error in eligibility_result.errors)}"
    return (
        "no answer"
        if eligibility_result.in_force is None
        else "in force"
        if eligibility_result.in_force
        else "not in force"
    )


# --- internals --------------------------------------------------------------------------------------------------------


def sentence(eligibility_result: Eligibility) -> str:
    """Return a sentence that says whether the coverage is in force, and on which date."""
    if eligibility_result.in_force is None:
        return "The request does not identify its coverage or has no creation date."
    date_phrase = "" if eligibility_result.day is None else f" on {day_in_words(eligibility_result.day)}"
    return f"The coverage is {short_status(eligibility_result)}{date_phrase}."


def question_of(resource: Resource) -> Question:
    """Parse a CoverageEligibilityRequest."""
    fields, bill = resource.elements, bill_of(resource)
    day, period = fields["servicedDate"], fields["servicedPeriod"]
    # A request may name a category of services, such as dental care.
    lines = [
        replace(line, service=line.service or item["category"].codes())
        for line, item in zip(bill.lines, fields["item"], strict=True)
    ]
    return Question(
        asked=replace(bill, lines=tuple(lines)),
        first_day=day_in(day or period["start"]),
        last_day=day_in(day or period["end"], last=True),
    )


def _estimate_benefit(
    request: Question,
    line: Line,
    day: date,
    cover: CoverageDocument,
    plan: Plan,
    earlier_usage: Sequence[UsedService],
) -> Offer:
    """Estimate the benefit for one service alone, assuming that the payer authorises it."""
    service_index = plan.entry_of(line)
    plan_service = None if service_index is None else plan.services[service_index]
    price = line.net or listed_price(plan_service, line.units)
    trial_bill = replace(
        request.asked,
        use="standard",
        cancelled=False,
        currency=request.asked.currency or plan.currency,
        lines=(replace(line, first_day=day, last_day=request.last_day, net=price or 0),),
        total=price or 0,
    )
    reply = decide(plan, cover, trial_bill, earlier_usage, reviewed=True)
    title = line.called or ("" if plan_service is None else plan_service.title)
    if not reply.lines:
        return Offer(service=line.service, called=title, covered=False, reasons=reply.reasons)
    if plan.lacks_place(line) and covers(cover, day):
        return Offer(service=line.service, called=line.called, covered=True, reasons=(NO_PLACE.name,))
    (decision,) = reply.lines
    return Offer(
        service=line.service,
        called=title,
        covered=not decision.denied,
        authorisation=plan_service is not None and plan_service.authorisation,
        paid=None if price is None else decision.paid,
        patient_pays=None if price is None else decision.patient_pays,
        reasons=tuple(reason for reason in decision.reasons if reason != NOT_NEEDED.name),
    )


def _item(estimate: Offer, currency: str) -> Json:
    """Build the FHIR item for a service's benefit."""
    amounts = ((_BENEFIT, estimate.paid), (_PATIENT_PAYS, estimate.patient_pays))
    return {
        "productOrService": write.service(estimate.service, estimate.called),
        "excluded": not estimate.covered,
        "description": " ".join(explained(reason) for reason in estimate.reasons),
        "benefit": [
            {"type": coded(*benefit_type), "allowedMoney": write.amount(amount, currency)}
            for benefit_type, amount in amounts
            if amount is not None
        ],
        "authorizationRequired": estimate.authorisation,
    }


def _yearly_limits_item(eligibility_result: Eligibility) -> list[Json]:
    """Build the FHIR item for the yearly deductible and out-of-pocket maximum."""
    limits = [
        (benefit_type, limit)
        for benefit_type, limit in (
            (_DEDUCTIBLE, eligibility_result.deductible),
            (_MOST, eligibility_result.most),
        )
        if limit
    ]
    benefits = [
        {
            "type": coded(*benefit_type),
            "allowedMoney": write.amount(limit.whole, eligibility_result.currency),
            "usedMoney": write.amount(limit.used, eligibility_result.currency),
        }
        for benefit_type, limit in limits
    ]
    annual = coded(f"{HL7}benefit-term", "annual")
    return (
        [{"name": "What the patient pays in a year", "term": annual, "benefit": benefits}] if benefits else []
    )


def _limit(maximum: int, used_amount: int) -> Limit:
    return Limit(maximum, min(used_amount, maximum))
