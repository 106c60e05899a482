"""Read the body sites, performers and start times of a Claim's lines. Source: FHIR R4 claim.html."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from consilium.applications.claims.formats.fhir_lines import billed_items
from consilium.applications.claims.formats.fhir_patients import names_of
from consilium.applications.claims.formats.fhir_resource import Resource, resource_in, words
from consilium.applications.claims.model.documents import Bill, Names
from consilium.applications.claims.model.services import LineDetail, instant
from consilium.formats import Member, bounded
from consilium.ledger.api import Refused

NOT_PERFORMING: Final = frozenset({"ordering", "pcp", "prescribing", "referring", "supervisor"})
"""The care team roles of people who did not give the service."""
NPI: Final = ("us-npi|", "2.16.840.1.113883.4.6|")


def details_of(bill: Bill) -> tuple[LineDetail, ...]:
    """Return one detail for each line of a claim, from its original document."""
    resource = resource_in(bill.document, "Claim", bill.names)
    try:
        found = () if resource is None else line_details(resource)
    except Refused:  # An earlier release stored the claim without reading these elements.
        found = ()
    return found if len(found) == len(bill.lines) else (LineDetail(),) * len(bill.lines)


def line_details(resource: Resource) -> tuple[LineDetail, ...]:
    """Return one detail for each billed line of a Claim or an ExplanationOfBenefit."""
    return tuple(
        LineDetail(
            sites=bounded(name for one in (*item["bodySite"], *item["subSite"]) for name in one.codes()),
            performers=bounded(_performers(resource, item)),
            start=_start(item["servicedPeriod"]["start"] or item["servicedDate"], resource),
        )
        for item in billed_items(resource)
    )


def _start(start: Member, resource: Resource) -> str:
    text = (start or resource.said["billablePeriod"]["start"]).text()
    return "" if instant(text) is None else text


def _performers(resource: Resource, item: Member) -> Iterator[str]:
    """Yield the line's performers: its own care team, or else the claim's, or else a practitioner who bills."""
    linked = {one.whole() for one in item["careTeamSequence"]}
    team = [
        one["provider"]
        for one in resource.said["careTeam"]
        if NOT_PERFORMING.isdisjoint(words(one["role"])) and (one["sequence"].whole() in linked or not linked)
    ]
    provider = resource.said["provider"]
    if not team and _may_be_practitioner(resource, provider):
        team = [provider]
    for one in team:
        yield from _preferred(resource.referred(one)) or names_of(resource, one)[:1]


def _may_be_practitioner(resource: Resource, reference: Member) -> bool:
    """Return whether a Reference names a practitioner, or has a national provider number and no type."""
    names, target = resource.referred(reference), resource.followed(reference)
    kinds = [*names, reference["type"].text(), "" if target is None else target.found.kind]
    if any(kind.startswith("Organization") for kind in kinds):
        return False
    return any(kind.startswith("Practitioner") or any(system in kind for system in NPI) for kind in kinds)


def _preferred(names: Names) -> list[str]:
    """Choose one name for a person: the national provider number, or else the last name that holds beyond the file."""
    national = [name for name in names if any(system in name for system in NPI)]
    return (national or [name for name in names if "|#" not in name])[-1:]
