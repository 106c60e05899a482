"""Read the diagnoses and supporting information of a request for prior authorisation. Source: FHIR R4 claim.html."""

from __future__ import annotations

from collections.abc import Iterator
from datetime import date
from decimal import Decimal

from consilium.applications.claims.formats.fhir_lines import billed_items
from consilium.applications.claims.formats.fhir_patients import named_patient
from consilium.applications.claims.formats.fhir_resource import resource_in
from consilium.applications.claims.model.criteria import ClinicalFacts, Finding
from consilium.applications.claims.model.documents import ClaimDocument, CoverageDocument
from consilium.formats import Member, dates
from consilium.ledger.api import Refused


def clinical_facts(bill: ClaimDocument, cover: CoverageDocument) -> dict[int, ClinicalFacts]:
    """Return the facts for each line of a request, by its number. A malformed request has none."""
    resource = resource_in(bill.document, "Claim", bill.names)
    if resource is None:
        return {}
    claim, birth_date = resource.elements, _birth_date(bill, cover)
    try:
        facts = [
            ClinicalFacts(
                tuple(
                    code
                    for diagnosis in _linked(claim["diagnosis"], item["diagnosisSequence"])
                    for code in diagnosis["diagnosisCodeableConcept"].codes()
                ),
                birth_date,
                tuple(_findings(claim, item)),
            )
            for item in billed_items(resource)
        ]
        return dict(zip((line.number for line in bill.lines), facts, strict=True))
    except Refused, ValueError:
        return {}


def _linked(entries: Member, sequences: Member) -> list[Member]:
    """Return the entries that an item links to, or all if it links to none."""
    numbers = {sequence.whole() for sequence in sequences}
    return [entry for entry in entries if not numbers or entry["sequence"].whole() in numbers]


def _findings(claim: Member, item: Member) -> Iterator[Finding]:
    for entry in _linked(claim["supportingInfo"], item["informationSequence"]):
        quantity = entry["valueQuantity"]
        value = quantity["value"].value
        is_exact = type(value) in (int, Decimal) and not quantity["comparator"]
        unit = quantity["code"].text() or quantity["unit"].text()
        is_affirmed = not (entry["valueBoolean"].truth() is False or entry["valueString"] or entry["reason"])
        yield Finding(
            entry["code"].codes(), Decimal(value) if is_exact else None, unit, _day_of(entry), is_affirmed
        )


def _day_of(entry: Member) -> date | None:
    """Return an entry's date or the end of its period. A year or month counts as its first day. Raises ValueError."""
    period = entry["timingPeriod"]
    text = entry["timingDate"].text() or period["end"].text() or period["start"].text()
    return dates.parse(text).start.date() if text else None


def _birth_date(bill: ClaimDocument, cover: CoverageDocument) -> date | None:
    """Return the full birth date from the payer's own coverage, or else from the request."""
    try:
        period = dates.parse(named_patient(cover).birth_date or named_patient(bill).birth_date)
    except ValueError:
        return None
    return period.last_day if period.start.date() == period.last_day else None
