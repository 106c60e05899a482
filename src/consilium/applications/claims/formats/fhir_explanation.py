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
from consilium.applications.claims.model.documents import ClaimDocument, Decided, Line, ResponseDocument, same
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
CLAIM_ONLY_ELEMENTS: Final = frozenset({"extension", "implicitRules", "modifierExtension", "text"})
"""Elements that describe the Claim resource itself and are therefore not copied."""
STATUS: Final = f"{CARIN}CodeSystem/C4BBPayerAdjudicationStatus"
NETWORK: Final = {
    "category": coded(f"{CARIN}CodeSystem/C4BBAdjudicationDiscriminator", "benefitpaymentstatus"),
    "reason": coded(STATUS, "other"),
}
"""The adjudication that says provider networks do not affect the benefit. CARIN requires it on each line."""


def write_explanation(bill: ClaimDocument, reply: ResponseDocument, insurer: Json | None = None) -> bytes:
    """Return an ExplanationOfBenefit for a claim and its response.

    It uses the claim's number if the payer gave none. `insurer` refers to the institution that signed the response.
    """
    if contains_resource("ExplanationOfBenefit", reply.document):
        return reply.document
    claim = original(bill)
    copied_elements = _copy_shared_elements(claim, "Claim", "ExplanationOfBenefit")
    items_by_number = {
        _sequence_number(item, position): item
        for position, item in enumerate(parts(copied_elements.get("item")), 1)
    }
    decisions_by_number, payer = (
        {decision.number: decision for decision in reply.lines},
        reply.payer or bill.payer,
    )
    identity_fields = identity("ExplanationOfBenefit", reply.names)
    numbers = identity_fields["identifier"] or identity("Claim", bill.numbers)["identifier"]
    unique_id_type = coded(f"{CARIN}CodeSystem/C4BBIdentifierType", "uc")
    statement = {
        **copied_elements,
        "resourceType": "ExplanationOfBenefit",
        "id": identity_fields["id"],
        "meta": _meta(claim, reply),
        "identifier": [
            {"type": unique_id_type, **identifier} if index == 0 else identifier
            for index, identifier in enumerate(numbers)
        ],
        "status": "cancelled" if reply.cancelled else "active",
        "type": copied_elements.get("type") or {"text": "not stated"},
        "use": "claim" if reply.use == "claim" else "preauthorization",
        "patient": copied_elements.get("patient") or write.reference(bill.patient),
        "billablePeriod": copied_elements.get("billablePeriod") or _period(bill),
        **write.moment("created", reply.written),
        "insurer": insurer
        or (copied_elements.get("insurer") if same(payer, bill.payer) else None)
        or write.reference(payer),
        "provider": copied_elements.get("provider") or write.reference(bill.provider),
        "claim": write.reference(reply.claim or bill.names),
        "claimResponse": write.reference(reply.names) if reply.names else None,
        "outcome": write.OUTCOMES.get(reply.outcome, "complete"),
        "preAuthRef": [reply.number],
        "preAuthRefPeriod": [write.period(reply.first_day, reply.last_day)],
        "insurance": copied_elements.get("insurance") or _insurance(bill),
        "item": [
            _with_adjudications(
                items_by_number.get(line.number) or _line(line),
                decisions_by_number.get(line.number),
                reply.currency,
            )
            for line in bill.lines
        ],
        "addItem": write.added_items(reply),
        "adjudication": list(write.overall(reply)),
        "total": write.totals(reply),
        "payment": _payment(reply),
    }
    return encoded(lean(statement))


def original(bill: ClaimDocument) -> Json:
    """Return the provider's original Claim resource, or an empty dict if there is none."""
    try:
        claims = Source(bill.document).resources("Claim")
    except Refused:
        return {}
    return next((resource.entry.value for resource in claims if same(resource.names(), bill.names)), {})


def contains_resource(resource_type: str, document: bytes) -> bool:
    """Return whether the document contains a resource of this type."""
    try:
        return bool(document) and bool(Source(document).resources(resource_type))
    except Refused:
        return False


# --- internals --------------------------------------------------------------------------------------------------------


def _copy_shared_elements(source_element: Mapping[str, Any], source_type: str, target_type: str) -> Json:
    """Copy the elements that two FHIR types share with the same name, type and cardinality."""
    source_members, target_members = types()[source_type].members, types()[target_type].members
    copied_elements: Json = {}
    for name, element in source_element.items():
        if name in CLAIM_ONLY_ELEMENTS or name not in source_members or name not in target_members:
            continue
        if source_members[name].many != target_members[name].many:
            continue
        source_kind, target_kind = source_members[name].type, target_members[name].type
        if source_kind == target_kind:
            copied_elements[name] = element
        elif "." in source_kind and "." in target_kind:
            children = [_copy_shared_elements(item, source_kind, target_kind) for item in parts(element)]
            copied_elements[name] = children if source_members[name].many else children[0]
    return copied_elements


def _sequence_number(item: Json, position: int) -> int:
    return item["sequence"] if isinstance(item.get("sequence"), int) else position


def _meta(claim: Json, reply: ResponseDocument) -> Json:
    """Build `meta` with the CARIN profile for the claim's type."""
    elements = Member(claim, "Claim", BAD_MEMBER)
    profile_name = next((PROFILES[word] for word in words(elements["type"]) if word in PROFILES), None)
    if profile_name == PROFILES["institutional"] and "inpatient" in words(elements["subType"]):
        profile_name = "Inpatient-Institutional"
    profile = f"{CARIN}StructureDefinition/C4BB-ExplanationOfBenefit-{profile_name}|{VERSION}"
    return {
        "lastUpdated": None if reply.written is None else f"{reply.written}T00:00:00Z",
        "profile": [profile] if profile_name else [],
    }


def _period(bill: ClaimDocument) -> Json:
    """Return the period from the first to the last date of service."""
    first_days = [day for line in bill.lines if (day := day_of(bill, line))]
    last_days = [day for line in bill.lines if (day := line.last_day or day_of(bill, line))]
    return write.period(min(first_days, default=None), max(last_days, default=None))


def _insurance(bill: ClaimDocument) -> list[Json]:
    return [
        {
            "focal": insurance.is_this,
            "coverage": write.reference(insurance.coverage),
            "preAuthRef": list(insurance.authorisations),
        }
        for insurance in bill.insurance
    ] or [{"focal": True, "coverage": write.reference(())}]


def _line(line: Line) -> Json:
    """Build an item for a line that is not in the original Claim resource."""
    return {
        "sequence": line.number,
        "productOrService": write.service(line.service, line.called),
        "modifier": [concept([modifier]) for modifier in line.modifiers],
        "servicedPeriod": write.period(line.first_day, line.last_day),
        "quantity": {"value": line.units},
    }


def _with_adjudications(
    item: Json, decision: Decided | None, currency: str, detail_key: str = "detail"
) -> Json:
    """Add the payer's adjudications to an item and, recursively, to its details."""
    decisions_by_number = (
        {}
        if decision is None
        else {detail_decision.number: detail_decision for detail_decision in decision.details}
    )
    details = [
        _with_adjudications(
            detail, decisions_by_number.get(_sequence_number(detail, position)), currency, "subDetail"
        )
        for position, detail in enumerate(parts(item.get(detail_key)), 1)
    ]
    return {
        **item,
        detail_key: details,
        "adjudication": [] if decision is None else [*write.adjudications(decision, currency), NETWORK],
    }


def _payment(reply: ResponseDocument) -> Json:
    """Build the `payment` element with its CARIN status and amount."""
    if reply.outcome not in ("denied", "granted") or reply.use != "claim":
        return {}
    has_denied_line = any(line.denied for line in reply.lines)
    code = "denied" if reply.outcome == "denied" else "partiallypaid" if has_denied_line else "paid"
    return {**write.payment(reply), "type": coded(STATUS, code)}
