"""Readers that the tests use to inspect remittances and eligibility responses."""

from __future__ import annotations

from collections.abc import Mapping
from functools import partial

from consilium.applications.claims.formats.fhir_payments import remittance_of, remittance_of_notice
from consilium.applications.claims.formats.fhir_resource import Resource, Source, day_in, words
from consilium.applications.claims.model.documents import Names, Remittance
from consilium.applications.claims.workflows.eligibility import (
    _BENEFIT,
    _DEDUCTIBLE,
    _MOST,
    _PATIENT_PAYS,
    Eligibility,
    Limit,
    Offer,
    short_status,
)
from consilium.formats import Member


def read_answers(raw: bytes) -> list[Eligibility]:
    """Parse every CoverageEligibilityResponse in a file from any system. Raises Refused as `fhir.read_bills` does."""
    return [_parse_answer(resource) for resource in Source(raw).resources("CoverageEligibilityResponse")]


def _parse_answer(resource: Resource) -> Eligibility:
    fields = resource.elements
    insurance = fields["insurance"]
    items = [(item, _benefits(resource, item)) for item in insurance["item"]]
    limits = {
        benefit_type: amounts
        for item, benefits in items
        if not _service(item)
        for benefit_type, amounts in benefits.items()
    }
    return Eligibility(
        written=day_in(fields["created"]),
        day=day_in(fields["servicedDate"] or fields["servicedPeriod"]["start"]),
        in_force=insurance["inforce"].truth(),
        services=tuple(_parse_offer(item, benefits) for item, benefits in items if _service(item)),
        deductible=_limit_from_amounts(limits.get(_DEDUCTIBLE[1])),
        most=_limit_from_amounts(limits.get(_MOST[1])),
        errors=tuple(code for error in fields["error"] for code in error["code"].codes()),
        currency=resource.currency,
    )


def _parse_offer(item: Member, benefits: Mapping[str, tuple[int | None, int | None]]) -> Offer:
    no_amounts = (None, None)
    return Offer(
        service=_service(item),
        called=item["productOrService"]["text"].text() or item["name"].text(),
        covered=not item["excluded"].truth(),
        authorisation=bool(item["authorizationRequired"].truth()),
        paid=benefits.get(_BENEFIT[1], no_amounts)[0],
        patient_pays=benefits.get(_PATIENT_PAYS[1], no_amounts)[0],
        reasons=tuple(f"|{description}" for description in [item["description"].text()] if description),
    )


def _service(item: Member) -> Names:
    return item["productOrService"].codes() or item["category"].codes()


def _benefits(resource: Resource, item: Member) -> dict[str, tuple[int | None, int | None]]:
    """Return an item's allowed and used amounts by benefit type."""
    return {
        benefit_type: (resource.sum(benefit["allowedMoney"]), resource.sum(benefit["usedMoney"]))
        for benefit in item["benefit"]
        for benefit_type in words(benefit["type"])
    }


def _limit_from_amounts(amounts: tuple[int | None, int | None] | None) -> Limit | None:
    return None if amounts is None or amounts[0] is None else Limit(amounts[0], amounts[1] or 0)


def read_answer(raw: bytes) -> str:
    """Summarise a response file as `in force`, `not in force` or `error a001`."""
    return ", ".join(map(short_status, read_answers(raw)))


def read_remittances(raw: bytes) -> list[Remittance]:
    """Parse every PaymentReconciliation, merged with its PaymentNotices, and every standalone notice."""
    source = Source(raw)
    payments = source.resources("PaymentReconciliation")
    notices_by_payment: dict[int, list[Resource]] = {id(resource.entry): [] for resource in payments}
    standalone_notices: list[Resource] = []
    for notice in source.resources("PaymentNotice"):
        payment = source.document.follow(notice.elements["payment"].value, notice.entry)
        notices_by_payment.get(id(payment), standalone_notices).append(notice)
    return [
        resource.read(partial(remittance_of, notices=notices_by_payment[id(resource.entry)]))
        for resource in payments
    ] + [resource.read(remittance_of_notice) for resource in standalone_notices]
