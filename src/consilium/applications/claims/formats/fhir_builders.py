"""Builders for the FHIR R4 values in claim responses: references, amounts, reasons and adjudications."""

from __future__ import annotations

from collections.abc import Iterator, Mapping
from datetime import date
from decimal import Decimal
from typing import Final

from consilium.applications.claims.model.cost_sharing import shares_of
from consilium.applications.claims.model.documents import Decided, Names, ResponseDocument
from consilium.applications.claims.model.reasons import REASONS, SYSTEM
from consilium.formats import Json, builders, coded, concept, money

HL7: Final = "http://terminology.hl7.org/CodeSystem/"
CARIN: Final = "http://hl7.org/fhir/us/carin-bb/"
PLACE_OF_SERVICE: Final = (
    "https://www.cms.gov/Medicare/Coding/place-of-service-codes/Place_of_Service_Code_Set"
)
ABSENT: Final = "http://hl7.org/fhir/StructureDefinition/data-absent-reason"

SUMS: Final = {
    "submitted": (f"{HL7}adjudication", "submitted"),
    "allowed": (f"{HL7}adjudication", "eligible"),
    "paid": (f"{HL7}adjudication", "benefit"),
    "patient_pays": (f"{CARIN}CodeSystem/C4BBAdjudication", "memberliability"),
}
"""The adjudication category (system and code) for each amount in a response."""
SHARES: Final = {
    "deductible": (f"{HL7}adjudication", "deductible"),
    "copayment": (f"{HL7}adjudication", "copay"),
    "coinsurance": (f"{CARIN}CodeSystem/C4BBAdjudication", "coinsurance"),
}
UNITS: Final = (f"{CARIN}CodeSystem/C4BBAdjudicationDiscriminator", "allowedunits")

OUTCOMES: Final = {"failed": "error", "pended": "queued"}
"""The FHIR `outcome` codes for failed and pended claims. Every other outcome is `complete`."""


def service(names: Names, display_name: str) -> Json:
    """Build a CodeableConcept for a service from its codes and display name."""
    return concept(names, display_name) or {"text": "not stated"}


def reason(reason_code: str) -> Json:
    """Build a CodeableConcept for a reason, with explanatory text if it is one of this application's codes."""
    known_reason = REASONS.get(reason_code)
    return concept([reason_code], "" if known_reason is None else known_reason.says)


def amount(minor_units: int | None, currency: str) -> Json | None:
    """Build a Money value, or return None if the amount or the currency is missing."""
    if minor_units is None or not currency:
        return None
    return {"value": Decimal(money.written(minor_units, money.digits_of(currency))), "currency": currency}


def reference(names: Names) -> Json:
    """Build a Reference from a resource's names: its URL or type and id, and one identifier."""
    return builders.reference(names) or {"display": "not stated"}


def moment(element_name: str, day: date | None) -> Json:
    """Build a required date element, using the data-absent-reason extension if the date is unknown."""
    if day is not None:
        return {element_name: day.isoformat()}
    return {f"_{element_name}": {"extension": [{"url": ABSENT, "valueCode": "unknown"}]}}


def period(first_day: date | None, last_day: date | None) -> Json:
    """Build a Period. Unknown dates are None."""
    return {"start": first_day and first_day.isoformat(), "end": last_day and last_day.isoformat()}


def adjudications(decision: Decided, currency: str) -> list[Json]:
    """Build the adjudications of one line. FHIR requires at least one."""
    entries = _amount_entries({name: getattr(decision, name) for name in SUMS}, currency)
    if (shares := shares_of(decision)) is not None:
        entries += _amount_entries({name: part or None for name, part in shares._asdict().items()}, currency)
    if decision.units is not None:
        entries.append({"category": coded(*UNITS), "value": decision.units})
    entries += verdict(decision.reasons, denied=decision.denied)
    return entries or [{"category": coded(*SUMS["submitted"])}]


def verdict(reasons: Names, *, denied: bool) -> Iterator[Json]:
    """Yield FHIR adjudication entries for a denial or a reduction, one for each reason code."""
    category = coded(SYSTEM, "denied" if denied else "reason")
    for reason_code in reasons:
        yield {"category": category, "reason": reason(reason_code)}
    if denied and not reasons:
        yield {"category": category}


def totals(reply: ResponseDocument) -> list[Json]:
    """Build a response's totals. The patient's share is included only if every line states it."""
    patient_shares = [line.patient_pays for line in reply.lines]
    amounts: dict[str, int | None] = {name: getattr(reply, name) for name in ("submitted", "allowed", "paid")}
    amounts["patient_pays"] = (
        sum(share or 0 for share in patient_shares) if patient_shares and None not in patient_shares else None
    )
    return _amount_entries(amounts, reply.currency)


def _amount_entries(units_by_name: Mapping[str, int | None], currency: str) -> list[Json]:
    """Build category and amount pairs, omitting missing amounts."""
    amounts = [(name, amount(minor_units, currency)) for name, minor_units in units_by_name.items()]
    return [
        {"category": coded(*(SUMS | SHARES)[name]), "amount": money_value}
        for name, money_value in amounts
        if money_value is not None
    ]


def overall(reply: ResponseDocument) -> Iterator[Json]:
    """Yield the FHIR adjudication entries for the reasons that apply to the whole claim instead of one line."""
    yield from verdict(reply.reasons, denied=reply.outcome == "denied" and not reply.lines)


def added_items(reply: ResponseDocument) -> list[Json]:
    """Build the `addItem` entries for lines that the payer added."""
    return [
        {
            "productOrService": {"text": "added by the payer"},
            "adjudication": adjudications(line, reply.currency),
        }
        for line in reply.lines
        if not line.number
    ]


def payment(reply: ResponseDocument) -> Json:
    """Build the `payment` element, which is empty if the response states no payment."""
    if reply.payment is None:
        return {}
    return {
        "type": coded(f"{HL7}ex-paymenttype", "complete"),
        "adjustment": amount(reply.adjustment or None, reply.currency),
        "amount": amount(reply.payment, reply.currency),
    }
