"""Parse FHIR R4 Coverage resources. Source: coverage.html."""

from __future__ import annotations

from typing import Final

from consilium.applications.claims.formats.fhir_resource import Resource, day_in, words
from consilium.applications.claims.model.documents import Cover
from consilium.formats import bounded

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
