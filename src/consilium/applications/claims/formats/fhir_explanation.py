"""Write an adjudicated claim as an ExplanationOfBenefit for the patient's own apps.

The provider's Claim supplies the practitioner, place and diagnosis, and the payer's response supplies the amounts.
CARIN Blue Button requires more than some claims contain. Missing data is never invented: the resource names the
profile for its type and is only as complete as its claim.

Sources: FHIR R4 explanationofbenefit.html; CARIN Blue Button 2.2.0.
"""

from __future__ import annotations

from collections.abc import Mapping
from typing import Any, Final

from consilium.applications.claims.errors import BAD_MEMBER
from consilium.applications.claims.formats import fhir_builders as write
from consilium.applications.claims.formats.fhir_builders import CARIN
from consilium.applications.claims.formats.fhir_resource import Source, words
from consilium.applications.claims.model.adjudication import day_of
from consilium.applications.claims.model.documents import Bill, Decided, Line, Reply, same
from consilium.formats import (
    Json,
    Member,
    coded,
    concept,
    encode_document as encoded,
    fhir_types as types,
    identity,
    lean,
    parts,
)
from consilium.ledger.api import Refused

PROFILES: Final = {
    "institutional": "Outpatient-Institutional",
    "oral": "Oral",
    "pharmacy": "Pharmacy",
    "professional": "Professional-NonClinician",
    "vision": "Professional-NonClinician",
}
"""The CARIN profile for each claim type."""
VERSION: Final = "2.2.0"
OF_THE_CLAIM: Final = frozenset({"extension", "implicitRules", "modifierExtension", "text"})
"""Elements that describe the Claim resource itself and are therefore not copied."""
STATUS: Final = f"{CARIN}CodeSystem/C4BBPayerAdjudicationStatus"
NETWORK: Final = {
    "category": coded(f"{CARIN}CodeSystem/C4BBAdjudicationDiscriminator", "benefitpaymentstatus"),
    "reason": coded(STATUS, "other"),
}
"""The adjudication that says provider networks do not affect the benefit. CARIN requires it on each line."""


def write_explanation(bill: Bill, reply: Reply, insurer: Json | None = None) -> bytes:
    """Return an ExplanationOfBenefit for a claim and its response.

    It uses the claim's number if the payer gave none. `insurer` refers to the institution that signed the response.
    """
    if contains_resource("ExplanationOfBenefit", reply.document):
        return reply.document
    claim = original(bill)
    known = _taken_over(claim, "Claim", "ExplanationOfBenefit")
    said = {_number(one, place): one for place, one in enumerate(parts(known.get("item")), 1)}
    answers, payer = {one.number: one for one in reply.lines}, reply.payer or bill.payer
    named = identity("ExplanationOfBenefit", reply.names)
    numbers = named["identifier"] or identity("Claim", bill.numbers)["identifier"]
    unique = coded(f"{CARIN}CodeSystem/C4BBIdentifierType", "uc")
    statement = {
        **known,
        "resourceType": "ExplanationOfBenefit",
        "id": named["id"],
        "meta": _meta(claim, reply),
        "identifier": [{"type": unique, **one} if at == 0 else one for at, one in enumerate(numbers)],
        "status": "cancelled" if reply.cancelled else "active",
        "type": known.get("type") or {"text": "not stated"},
        "use": "claim" if reply.use == "claim" else "preauthorization",
        "patient": known.get("patient") or write.reference(bill.patient),
        "billablePeriod": known.get("billablePeriod") or _period(bill),
        **write.moment("created", reply.written),
        "insurer": insurer
        or (known.get("insurer") if same(payer, bill.payer) else None)
        or write.reference(payer),
        "provider": known.get("provider") or write.reference(bill.provider),
        "claim": write.reference(reply.claim or bill.names),
        "claimResponse": write.reference(reply.names) if reply.names else None,
        "outcome": write.OUTCOMES.get(reply.outcome, "complete"),
        "preAuthRef": [reply.number],
        "preAuthRefPeriod": [write.period(reply.first_day, reply.last_day)],
        "insurance": known.get("insurance") or _insurance(bill),
        "item": [
            _answered(said.get(line.number) or _line(line), answers.get(line.number), reply.currency)
            for line in bill.lines
        ],
        "addItem": write.added(reply),
        "adjudication": list(write.overall(reply)),
        "total": write.totals(reply),
        "payment": _payment(reply),
    }
    return encoded(lean(statement))


def original(bill: Bill) -> Json:
    """Return the provider's original Claim resource, or an empty dict if there is none."""
    try:
        found = Source(bill.document).resources("Claim")
    except Refused:
        return {}
    return next((one.found.value for one in found if same(one.names(), bill.names)), {})


def contains_resource(kind: str, document: bytes) -> bool:
    """Return whether the document contains a resource of this type."""
    try:
        return bool(document) and bool(Source(document).resources(kind))
    except Refused:
        return False


# --- internals --------------------------------------------------------------------------------------------------------


def _taken_over(value: Mapping[str, Any], theirs: str, ours: str) -> Json:
    """Copy the elements that two FHIR types share with the same name, type and cardinality."""
    known, wanted = types()[theirs].members, types()[ours].members
    taken: Json = {}
    for name, one in value.items():
        if name in OF_THE_CLAIM or name not in known or name not in wanted:
            continue
        if known[name].many != wanted[name].many:
            continue
        kind, other = known[name].type, wanted[name].type
        if kind == other:
            taken[name] = one
        elif "." in kind and "." in other:
            inner = [_taken_over(item, kind, other) for item in parts(one)]
            taken[name] = inner if known[name].many else inner[0]
    return taken


def _number(item: Json, place: int) -> int:
    return item["sequence"] if isinstance(item.get("sequence"), int) else place


def _meta(claim: Json, reply: Reply) -> Json:
    """Build `meta` with the CARIN profile for the claim's type."""
    said = Member(claim, "Claim", BAD_MEMBER)
    kind = next((PROFILES[word] for word in words(said["type"]) if word in PROFILES), None)
    if kind == PROFILES["institutional"] and "inpatient" in words(said["subType"]):
        kind = "Inpatient-Institutional"
    profile = f"{CARIN}StructureDefinition/C4BB-ExplanationOfBenefit-{kind}|{VERSION}"
    return {
        "lastUpdated": None if reply.written is None else f"{reply.written}T00:00:00Z",
        "profile": [profile] if kind else [],
    }


def _period(bill: Bill) -> Json:
    """Return the period from the first to the last date of service."""
    first = [day for line in bill.lines if (day := day_of(bill, line))]
    last = [day for line in bill.lines if (day := line.last_day or day_of(bill, line))]
    return write.period(min(first, default=None), max(last, default=None))


def _insurance(bill: Bill) -> list[Json]:
    return [
        {
            "focal": one.is_this,
            "coverage": write.reference(one.coverage),
            "preAuthRef": list(one.authorisations),
        }
        for one in bill.insurance
    ] or [{"focal": True, "coverage": write.reference(())}]


def _line(line: Line) -> Json:
    """Build an item for a line that is not in the original Claim resource."""
    return {
        "sequence": line.number,
        "productOrService": write.service(line.service, line.called),
        "modifier": [concept([one]) for one in line.modifiers],
        "servicedPeriod": write.period(line.first_day, line.last_day),
        "quantity": {"value": line.units},
    }


def _answered(item: Json, answer: Decided | None, currency: str, inner: str = "detail") -> Json:
    """Add the payer's adjudications to an item and, recursively, to its details."""
    answers = {} if answer is None else {one.number: one for one in answer.details}
    details = [
        _answered(one, answers.get(_number(one, place)), currency, "subDetail")
        for place, one in enumerate(parts(item.get(inner)), 1)
    ]
    return {
        **item,
        inner: details,
        "adjudication": [] if answer is None else [*write.adjudications(answer, currency), NETWORK],
    }


def _payment(reply: Reply) -> Json:
    """Build the `payment` element with its CARIN status and amount."""
    if reply.outcome not in ("denied", "granted") or reply.use != "claim":
        return {}
    denied = any(one.denied for one in reply.lines)
    code = "denied" if reply.outcome == "denied" else "partiallypaid" if denied else "paid"
    return {**write.payment(reply), "type": coded(STATUS, code)}
