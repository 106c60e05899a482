"""Parse FHIR R4 Coverage resources. Source: coverage.html."""

from __future__ import annotations

from typing import Final

from consilium.applications.claims.formats.fhir_resource import Resource, day_in, resource_in, words
from consilium.applications.claims.model.documents import ClaimDocument, CoverageDocument
from consilium.formats import bounded, parts
from consilium.ledger.api import Refused

ORDER_MAX: Final = 99
FOR_EVER: Final = 2200
"""A coverage that ends in this year or later, such as 9999, is treated as open-ended."""

_ANY_YEAR: Final = range(1, 10_000)


def cover_of(resource: Resource) -> CoverageDocument:
    """Parse a Coverage resource."""
    elements = resource.elements
    last_day = day_in(elements["period"]["end"], last=True, years=_ANY_YEAR)
    plans = [
        coverage_class for coverage_class in elements["class"] if "plan" in words(coverage_class["type"])
    ]
    plan_names = [
        text
        for coverage_class in plans
        for text in (coverage_class["value"].text(), coverage_class["name"].text())
        if text
    ]
    return CoverageDocument(
        document=resource.excerpt(("Claim", "ClaimResponse", "ExplanationOfBenefit")),
        names=resource.names(),
        patient=resource.referred(elements["beneficiary"]),
        payer=resource.referred(*elements["payor"]),
        first_day=day_in(elements["period"]["start"], years=_ANY_YEAR),
        last_day=None if last_day is None or last_day.year >= FOR_EVER else last_day,
        order=elements["order"].whole(ORDER_MAX),
        cancelled=resource.is_cancelled(),
        plan=bounded(plan_names) or resource.referred(*elements["contract"]),
    )


def is_dependant(cover: CoverageDocument) -> bool:
    """Return whether a coverage says that a person other than the patient holds the policy."""
    resource = resource_in(cover.document, "Coverage", cover.names)
    if resource is None:
        return False
    coverage = resource.entry.value
    relationships = {
        coding.get("code")
        for concept in parts(coverage.get("relationship"))
        for coding in parts(concept.get("coding"))
    }
    if relationships:
        return "self" not in relationships
    return "subscriber" in coverage and coverage["subscriber"] != coverage.get("beneficiary")


def written_member_ids(cover: CoverageDocument) -> list[str]:
    """Return the member ids that an X12 file may use for this coverage: its `subscriberId`, then its identifiers."""
    resource = resource_in(cover.document, "Coverage", cover.names)
    if resource is None:
        return []
    try:
        ids = [resource.elements["subscriberId"].text()]
        ids += [identifier["value"].text() for identifier in resource.elements["identifier"]]
    except Refused:
        return []
    return [member_id for member_id in ids if member_id]


def claimed_member_ids(bill: ClaimDocument) -> list[str]:
    """Return the member ids of the focal Coverage that came with a claim or an eligibility request."""
    kinds = ("Claim", "CoverageEligibilityRequest")
    resource = next(filter(None, (resource_in(bill.document, kind, bill.names) for kind in kinds)), None)
    if resource is None:
        return []
    focal_references = [
        insurance["coverage"]
        for insurance in resource.elements["insurance"]
        if insurance["focal"].truth() is not False
    ]
    covers = filter(None, map(resource.followed, focal_references))
    subscriber_ids = [coverage.elements["subscriberId"].text() for coverage in covers]
    return [
        member_id
        for member_id in (
            *subscriber_ids,
            *(reference["identifier"]["value"].text() for reference in focal_references),
        )
        if member_id
    ]


def member_ids(cover: CoverageDocument) -> list[str]:
    """Return a coverage's member ids, normalised for comparison."""
    return [
        normalised_id
        for member_id in written_member_ids(cover)
        if (normalised_id := plain_member_id(member_id))
    ]


def plain_member_id(member_id: str) -> str:
    """Normalise a member id by removing spaces and hyphens and converting it to upper case.

    Cards and billing systems often write the same id differently in these respects.
    """
    return "".join(member_id.replace("-", "").upper().split())
