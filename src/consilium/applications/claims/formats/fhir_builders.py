"""Builders for the FHIR R4 values in claim responses: references, amounts, reasons and adjudications."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import date
from decimal import Decimal
from typing import Final

from consilium.applications.claims.model.documents import Decided, Names, Reply
from consilium.applications.claims.model.reasons import REASONS, SYSTEM
from consilium.formats import Json, builders, coded, concept, money

HL7: Final = "http://terminology.hl7.org/CodeSystem/"
CARIN: Final = "http://hl7.org/fhir/us/carin-bb/"
ABSENT: Final = "http://hl7.org/fhir/StructureDefinition/data-absent-reason"

SUMS: Final = {
    "submitted": (f"{HL7}adjudication", "submitted"),
    "allowed": (f"{HL7}adjudication", "eligible"),
    "paid": (f"{HL7}adjudication", "benefit"),
    "patient_pays": (f"{CARIN}CodeSystem/C4BBAdjudication", "memberliability"),
}
"""The adjudication category (system and code) for each amount in a response."""
UNITS: Final = (f"{CARIN}CodeSystem/C4BBAdjudicationDiscriminator", "allowedunits")

OUTCOMES: Final = {"failed": "error", "pended": "queued"}
"""The FHIR `outcome` codes for failed and pended claims. Every other outcome is `complete`."""


def service(names: Names, called: str) -> Json:
    """Build a CodeableConcept for a service from its codes and display name."""
    return concept(names, called) or {"text": "not stated"}


def reason(name: str) -> Json:
    """Build a CodeableConcept for a reason, with explanatory text if it is one of this application's codes."""
    known = REASONS.get(name)
    return concept([name], "" if known is None else known.says)


def amount(units: int | None, currency: str) -> Json | None:
    """Build a Money value, or return None if the amount or the currency is missing."""
    if units is None or not currency:
        return None
    return {"value": Decimal(money.written(units, money.digits_of(currency))), "currency": currency}


def reference(names: Names) -> Json:
    """Build a Reference from a resource's names: its URL or type and id, and one identifier."""
    return builders.reference(names) or {"display": "not stated"}


def moment(member: str, day: date | None) -> Json:
    """Build a required date element, using the data-absent-reason extension if the date is unknown."""
    if day is not None:
        return {member: day.isoformat()}
    return {f"_{member}": {"extension": [{"url": ABSENT, "valueCode": "unknown"}]}}


def period(first: date | None, last: date | None) -> Json:
    """Build a Period. Unknown dates are None."""
    return {"start": first and first.isoformat(), "end": last and last.isoformat()}


def adjudications(answer: Decided, currency: str) -> list[Json]:
    """Build the adjudications of one line. FHIR requires at least one."""
    found = _sums({name: getattr(answer, name) for name in SUMS}, currency)
    if answer.units is not None:
        found.append({"category": coded(*UNITS), "value": answer.units})
    found += verdict(answer.reasons, denied=answer.denied)
    return found or [{"category": coded(*SUMS["submitted"])}]


def verdict(reasons: Names, *, denied: bool) -> Iterator[Json]:
    """Yield the adjudications that state a denial, and the reasons for a denial or a reduction."""
    category = coded(SYSTEM, "denied" if denied else "reason")
    for one in reasons:
        yield {"category": category, "reason": reason(one)}
    if denied and not reasons:
        yield {"category": category}


def totals(reply: Reply) -> list[Json]:
    """Build a response's totals. The patient's share is included only if every line states it."""
    known = [one.patient_pays for one in reply.lines]
    sums: dict[str, int | None] = {name: getattr(reply, name) for name in ("submitted", "allowed", "paid")}
    sums["patient_pays"] = sum(one or 0 for one in known) if known and None not in known else None
    return _sums(sums, reply.currency)


def _sums(units: Mapping[str, int | None], currency: str) -> list[Json]:
    """Build category and amount pairs, omitting missing amounts."""
    said = [(name, amount(one, currency)) for name, one in units.items()]
    return [{"category": coded(*SUMS[name]), "amount": one} for name, one in said if one is not None]


def overall(reply: Reply) -> Iterator[Json]:
    """Yield the adjudications for reasons that apply to the whole claim."""
    yield from verdict(reply.reasons, denied=reply.outcome == "denied" and not reply.lines)


def added(reply: Reply) -> list[Json]:
    """Build the `addItem` entries for lines that the payer added."""
    return [
        {
            "productOrService": {"text": "added by the payer"},
            "adjudication": adjudications(one, reply.currency),
        }
        for one in reply.lines
        if not one.number
    ]


def payment(reply: Reply) -> Json:
    """Build the `payment` element, which is empty if the response states no payment."""
    if reply.payment is None:
        return {}
    return {
        "type": coded(f"{HL7}ex-paymenttype", "complete"),
        "adjustment": amount(reply.adjustment or None, reply.currency),
        "amount": amount(reply.payment, reply.currency),
    }
