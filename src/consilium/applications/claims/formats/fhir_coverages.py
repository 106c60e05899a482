"""Parse FHIR R4 Coverage resources. Source: coverage.html."""

from __future__ import annotations

from typing import Final

from consilium.applications.claims.formats.fhir_resource import Resource, day_in, resource_in, words
from consilium.applications.claims.model.documents import Bill, Cover
from consilium.formats import bounded
from consilium.ledger.api import Refused

ORDER_MAX: Final = 99
FOR_EVER: Final = 2200
"""A coverage that ends in this year or later, such as 9999, is treated as open-ended."""

_ANY_YEAR: Final = range(1, 10_000)


def cover_of(resource: Resource) -> Cover:
    """Parse a Coverage resource."""
    said = resource.said
    last = day_in(said["period"]["end"], last=True, years=_ANY_YEAR)
    plans = [one for one in said["class"] if "plan" in words(one["type"])]
    called = [text for one in plans for text in (one["value"].text(), one["name"].text()) if text]
    return Cover(
        document=resource.taken(("Claim", "ClaimResponse", "ExplanationOfBenefit")),
        names=resource.names(),
        patient=resource.referred(said["beneficiary"]),
        payer=resource.referred(*said["payor"]),
        first_day=day_in(said["period"]["start"], years=_ANY_YEAR),
        last_day=None if last is None or last.year >= FOR_EVER else last,
        order=said["order"].whole(ORDER_MAX),
        cancelled=resource.is_cancelled(),
        plan=bounded(called) or resource.referred(*said["contract"]),
    )


def written_member_ids(cover: Cover) -> list[str]:
    """Return the ids by which X12 may name the member: `subscriberId`, and then the coverage's identifiers."""
    resource = resource_in(cover.document, "Coverage", cover.names)
    if resource is None:
        return []
    try:
        found = [resource.said["subscriberId"].text()]
        found += [one["value"].text() for one in resource.said["identifier"]]
    except Refused:
        return []
    return [one for one in found if one]


def claimed_member_ids(bill: Bill) -> list[str]:
    """Return the member ids of the focal Coverage that came with a claim or an eligibility request."""
    kinds = ("Claim", "CoverageEligibilityRequest")
    resource = next(filter(None, (resource_in(bill.document, one, bill.names) for one in kinds)), None)
    if resource is None:
        return []
    focal = [one["coverage"] for one in resource.said["insurance"] if one["focal"].truth() is not False]
    covers = filter(None, map(resource.followed, focal))
    found = [one.said["subscriberId"].text() for one in covers]
    return [one for one in (*found, *(one["identifier"]["value"].text() for one in focal)) if one]


def member_ids(cover: Cover) -> list[str]:
    """Return a coverage's member ids in the form in which they are compared."""
    return [plain for one in written_member_ids(cover) if (plain := plain_member_id(one))]


def plain_member_id(written: str) -> str:
    """Remove the case, spaces and hyphens of a member id, which differ between a card and a billing system."""
    return "".join(written.replace("-", "").upper().split())
