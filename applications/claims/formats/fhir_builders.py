"""Values of FHIR R4 as this application writes them: references, sums, reasons, and what an answer says of a line."""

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
"""What the sums of an answer are called."""
UNITS: Final = (f"{CARIN}CodeSystem/C4BBAdjudicationDiscriminator", "allowedunits")

OUTCOMES: Final = {"failed": "error", "pended": "queued"}
"""In the words of FHIR, for which all others are complete."""


def service(names: Names, called: str) -> Json:
    """A service that goes by several codes, as a CodeableConcept."""
    return concept(names, called) or {"text": "not stated"}


def reason(name: str) -> Json:
    """A reason, with its sentence where it is one of ours."""
    known = REASONS.get(name)
    return concept([name], "" if known is None else known.says)


def amount(units: int | None, currency: str) -> Json | None:
    """A sum as Money; None where there is none, or nobody said a currency."""
    if units is None or not currency:
        return None
    return {"value": Decimal(money.written(units, money.digits_of(currency))), "currency": currency}


def reference(names: Names) -> Json:
    """A Reference to what has these names: by its address or its type and id, and by a number."""
    return builders.reference(names) or {"display": "not stated"}


def moment(member: str, day: date | None) -> Json:
    """A day that a resource must say; where nobody knows it, that."""
    if day is not None:
        return {member: day.isoformat()}
    return {f"_{member}": {"extension": [{"url": ABSENT, "valueCode": "unknown"}]}}


def period(first: date | None, last: date | None) -> Json:
    """A Period; nothing where neither day is known."""
    return {"start": first and first.isoformat(), "end": last and last.isoformat()}


def adjudications(answer: Decided, currency: str) -> list[Json]:
    """What an answer says of a line. FHIR wants something to be said."""
    found = _sums({name: getattr(answer, name) for name in SUMS}, currency)
    if answer.units is not None:
        found.append({"category": coded(*UNITS), "value": answer.units})
    found += verdict(answer.reasons, denied=answer.denied)
    return found or [{"category": coded(*SUMS["submitted"])}]


def verdict(reasons: Names, *, denied: bool) -> Iterator[Json]:
    """That something was denied, and reasons for that or for paying less."""
    category = coded(SYSTEM, "denied" if denied else "reason")
    for one in reasons:
        yield {"category": category, "reason": reason(one)}
    if denied and not reasons:
        yield {"category": category}


def totals(reply: Reply) -> list[Json]:
    """The sums of an answer; what the patient pays, where every line says it."""
    known = [one.patient_pays for one in reply.lines]
    sums: dict[str, int | None] = {name: getattr(reply, name) for name in ("submitted", "allowed", "paid")}
    sums["patient_pays"] = sum(one or 0 for one in known) if known and None not in known else None
    return _sums(sums, reply.currency)


def _sums(units: Mapping[str, int | None], currency: str) -> list[Json]:
    """Sums under what they are called."""
    said = [(name, amount(one, currency)) for name, one in units.items()]
    return [{"category": coded(*SUMS[name]), "amount": one} for name, one in said if one is not None]


def overall(reply: Reply) -> Iterator[Json]:
    """Reasons that are about no single line."""
    yield from verdict(reply.reasons, denied=reply.outcome == "denied" and not reply.lines)


def added(reply: Reply) -> list[Json]:
    """What the payer adds to the lines of a claim."""
    return [
        {
            "productOrService": {"text": "added by the payer"},
            "adjudication": adjudications(one, reply.currency),
        }
        for one in reply.lines
        if not one.number
    ]


def payment(reply: Reply) -> Json:
    """What is transferred; nothing where the answer does not say it."""
    if reply.payment is None:
        return {}
    return {
        "type": coded(f"{HL7}ex-paymenttype", "complete"),
        "adjustment": amount(reply.adjustment or None, reply.currency),
        "amount": amount(reply.payment, reply.currency),
    }
