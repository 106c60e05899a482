"""Export claims data as FHIR R4.

    write_reply(bill, reply)          # ClaimResponse; Da Vinci PAS for an authorisation
    write_explanation(bill, reply)    # ExplanationOfBenefit (CARIN Blue Button)
    write_remittance(remittance)      # PaymentReconciliation
    write_cover(cover)                # Coverage

A document that arrived in the requested format is returned byte for byte. Anything else is written so that `fhir`
parses it back to the same values, except that a FHIR Reference holds only one reference and one identifier.

Sources: FHIR R4 claimresponse.html, paymentreconciliation.html, coverage.html; Da Vinci PAS 2.2.1.
"""

from __future__ import annotations

from typing import Any, Final

from consilium.applications.claims.formats import fhir_builders as write
from consilium.applications.claims.formats.fhir_builders import HL7
from consilium.applications.claims.formats.fhir_explanation import (
    contains_resource,
    original,
    write_explanation,
)
from consilium.applications.claims.model import reasons
from consilium.applications.claims.model.cost_sharing import billed_details
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    CoverageDocument,
    Decided,
    Paid,
    Remittance,
    ResponseDocument,
)
from consilium.formats import Json, coded, encode_document as encoded, identity, lean

__all__ = ["write_cover", "write_explanation", "write_remittance", "write_reply"]

PAS: Final = "http://hl7.org/fhir/us/davinci-pas/StructureDefinition/extension-"
ACTIONS: Final = "https://codesystem.x12.org/005010/306"
"""The X12 review action codes: A1 approved, A3 denied, A4 pended, A6 modified, NA no authorisation required."""


def write_reply(bill: ClaimDocument, reply: ResponseDocument, insurer: Json | None = None) -> bytes:
    """Return the ClaimResponse for a claim or a prior authorisation request. `insurer` refers to its signer."""
    if contains_resource("ClaimResponse", reply.document):
        return reply.document
    is_request = reply.use != "claim"
    billed_lines = [decision for decision in reply.lines if decision.number]
    has_failed = reply.outcome == "failed"
    response = {
        "resourceType": "ClaimResponse",
        **identity("ClaimResponse", reply.names),
        "status": "cancelled" if reply.cancelled else "active",
        "type": original(bill).get("type") or {"text": "not stated"},
        "use": "preauthorization" if is_request else "claim",
        "patient": write.reference(reply.patient or bill.patient),
        **write.moment("created", reply.written),
        "insurer": insurer or write.reference(reply.payer or bill.payer),
        "requestor": write.reference(bill.provider),
        "request": write.reference(reply.claim or bill.names),
        "outcome": write.OUTCOMES.get(reply.outcome, "complete"),
        "preAuthRef": reply.number,
        "preAuthPeriod": write.period(reply.first_day, reply.last_day),
        "item": [
            _authorisation_item(reply, decision) if is_request else _item(reply, decision)
            for decision in billed_lines
        ],
        "addItem": write.added_items(reply),
        "adjudication": [] if has_failed else list(write.overall(reply)),
        "total": write.totals(reply),
        "payment": write.payment(reply),
        "error": [{"code": write.reason(reason_code)} for reason_code in reply.reasons] if has_failed else [],
    }
    return encoded(lean(response))


def write_remittance(remittance: Remittance) -> bytes:
    """Return the PaymentReconciliation for a payment."""
    if remittance.document:
        return remittance.document
    payment = {
        "resourceType": "PaymentReconciliation",
        **identity("PaymentReconciliation", remittance.names),
        "status": "cancelled" if remittance.cancelled else "active",
        **write.moment("created", remittance.day),
        "paymentIssuer": write.reference(remittance.payer),
        **write.moment("paymentDate", remittance.day),
        "paymentAmount": write.amount(remittance.total, remittance.currency),
        "detail": [_part(part, remittance.currency) for part in remittance.parts],
    }
    return encoded(lean(payment))


def write_cover(cover: CoverageDocument) -> bytes:
    """Return the Coverage resource for a coverage."""
    if cover.document:
        return cover.document
    plan = coded(f"{HL7}coverage-class", "plan")
    coverage = {
        "resourceType": "Coverage",
        **identity("Coverage", cover.names),
        "status": "cancelled" if cover.cancelled else "active",
        "beneficiary": write.reference(cover.patient),
        "payor": [write.reference(cover.payer)],
        "period": write.period(cover.first_day, cover.last_day),
        "order": cover.order or None,
        "class": [{"type": plan, "value": plan_name} for plan_name in cover.plan],
    }
    return encoded(lean(coverage))


# --- internals --------------------------------------------------------------------------------------------------------


def _part(part: Paid, currency: str) -> Json:
    """Build the `detail` entry for one claim's payment or recoupment."""
    kind = "payment" if part.claim and part.amount >= 0 else "adjustment"
    return {
        "type": coded(f"{HL7}payment-type", kind),
        "request": write.reference(part.claim) if part.claim else None,
        "response": write.reference(part.answer) if part.answer else None,
        "payee": write.reference(part.payee) if part.payee else None,
        "amount": write.amount(part.amount, currency),
    }


def _item(reply: ResponseDocument, decision: Decided) -> Json:
    return {
        "itemSequence": decision.number,
        "adjudication": write.adjudications(decision, reply.currency),
        "detail": [
            {
                "detailSequence": detail.number,
                "adjudication": write.adjudications(detail, reply.currency),
                "subDetail": [
                    {
                        "subDetailSequence": sub_detail.number,
                        "adjudication": write.adjudications(sub_detail, reply.currency),
                    }
                    for sub_detail in detail.details
                ],
            }
            for detail in billed_details(decision)
        ],
    }


def _authorisation_item(reply: ResponseDocument, decision: Decided) -> Json:
    """Build the Da Vinci PAS response item for a requested service."""
    adjudications = write.adjudications(decision, reply.currency)
    adjudications[0] = {"extension": [_review_action(reply, decision)], **adjudications[0]}
    first_day, last_day = decision.first_day or reply.first_day, decision.last_day or reply.last_day
    period = {} if decision.denied else write.period(first_day, last_day)
    quantity = [_extension("quantity", "valueQuantity", {"value": decision.units})]
    extensions = [
        _extension(f"{PAS}itemPreAuthPeriod", "valuePeriod", period),
        _extension(f"{PAS}itemAuthorizedDetail", "extension", quantity),
    ]
    return {**_item(reply, decision), "extension": extensions, "adjudication": adjudications}


def _review_action(reply: ResponseDocument, decision: Decided) -> Json:
    """Build the PAS reviewAction extension with the decision and the authorisation number."""
    if decision.denied:
        code = "A3"
    elif reply.outcome == "pended" and decision.paid is None:
        code = "A4"
    elif reasons.NOT_NEEDED.name in decision.reasons:
        code = "NA"
    else:
        code = "A1" if decision.units is None else "A6"
    number = "" if decision.denied else decision.authorisation or reply.number
    sub_extensions = [
        _extension("number", "valueString", number),
        _extension("code", "valueCodeableConcept", coded(ACTIONS, code)),
    ]
    return _extension(f"{PAS}reviewAction", "extension", sub_extensions)


def _extension(url: str, element_name: str, value: Any) -> Json:
    """Build an extension, or an empty dict if it has no value."""
    value_fields = lean({element_name: value})
    return {"url": url, **value_fields} if value_fields else {}
