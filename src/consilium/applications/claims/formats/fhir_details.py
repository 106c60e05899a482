"""Read the body sites, performers, start times and places of a Claim's lines. Source: FHIR R4 claim.html."""

from __future__ import annotations

from collections.abc import Iterator
from typing import Final

from msgspec.structs import asdict, replace

from consilium.applications.claims.formats.fhir_lines import billed_items
from consilium.applications.claims.formats.fhir_patients import names_of
from consilium.applications.claims.formats.fhir_resource import Resource, resource_in, words
from consilium.applications.claims.model.code_patterns import place_name
from consilium.applications.claims.model.documents import ClaimDocument, Names, PlacedLine
from consilium.applications.claims.model.services import LineDetail, instant
from consilium.formats import Member, bounded
from consilium.ledger.api import Refused

NOT_PERFORMING: Final = frozenset({"ordering", "pcp", "prescribing", "referring", "supervisor"})
"""The care team roles of people who did not give the service."""
NPI: Final = ("us-npi|", "2.16.840.1.113883.4.6|")


def details_of(bill: ClaimDocument) -> tuple[LineDetail, ...]:
    """Return one detail for each line of a claim, from its original document."""
    resource = resource_in(bill.document, "Claim", bill.names)
    try:
        details = () if resource is None else line_details(resource)
    except Refused:  # An earlier release stored the claim without reading these elements.
        details = ()
    return details if len(details) == len(bill.lines) else (LineDetail(),) * len(bill.lines)


def with_places(bill: ClaimDocument) -> ClaimDocument:
    """Return a claim whose lines have the places of service that its document states. Do not store the result."""
    resource = (
        resource_in(bill.document, "Claim", bill.names)
        if b"locationCodeableConcept" in bill.document
        else None
    )
    try:
        items = [] if resource is None else billed_items(resource)
        places = [sorted(map(place_name, item["locationCodeableConcept"].names())) for item in items]
        # The digits of a CMS code sort before any other system's name.
        lines = tuple(
            replace(PlacedLine(**asdict(line)), place=next(iter(names), ""))
            for line, names in zip(bill.lines, places, strict=True)
        )
    except Refused, ValueError:
        return bill
    return replace(bill, lines=lines)


def line_details(resource: Resource) -> tuple[LineDetail, ...]:
    """Return one detail for each billed line of a Claim or an ExplanationOfBenefit."""
    return tuple(
        LineDetail(
            sites=bounded(name for site in (*item["bodySite"], *item["subSite"]) for name in site.codes()),
            performers=bounded(_performers(resource, item)),
            start=_start(item["servicedPeriod"]["start"] or item["servicedDate"], resource),
        )
        for item in billed_items(resource)
    )


def _start(start: Member, resource: Resource) -> str:
    text = (start or resource.elements["billablePeriod"]["start"]).text()
    return "" if instant(text) is None else text


def _performers(resource: Resource, item: Member) -> Iterator[str]:
    """Yield the names of a line's performers.

    They are the care team members that the line links to, or the claim's whole care team if it links to none. If that
    gives no performer, the billing provider counts, provided that it is a practitioner.
    """
    team_sequences = {sequence.whole() for sequence in item["careTeamSequence"]}
    team = [
        team_member["provider"]
        for team_member in resource.elements["careTeam"]
        if NOT_PERFORMING.isdisjoint(words(team_member["role"]))
        and (team_member["sequence"].whole() in team_sequences or not team_sequences)
    ]
    provider = resource.elements["provider"]
    if not team and _may_be_practitioner(resource, provider):
        team = [provider]
    for performer in team:
        yield from _preferred_name(resource.referred(performer)) or names_of(resource, performer)[:1]


def _may_be_practitioner(resource: Resource, reference: Member) -> bool:
    """Return whether a Reference names a practitioner, or has a national provider number and no type."""
    names, target = resource.referred(reference), resource.followed(reference)
    kinds = [*names, reference["type"].text(), "" if target is None else target.entry.kind]
    if any(kind.startswith("Organization") for kind in kinds):
        return False
    return any(kind.startswith("Practitioner") or any(system in kind for system in NPI) for kind in kinds)


def _preferred_name(names: Names) -> list[str]:
    """Choose one identifier for a person: the national provider number, or else the last one that is not file-local."""
    npi_names = [name for name in names if any(system in name for system in NPI)]
    return (npi_names or [name for name in names if "|#" not in name])[-1:]
