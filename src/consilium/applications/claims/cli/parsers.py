"""Build FHIR Coverage, Claim and eligibility resources from command-line options.

The same input always produces the same document and number, so a repeated command is recognised as a duplicate.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from datetime import date
from decimal import Decimal
from typing import Any, Final, NamedTuple

from consilium.applications.claims.contract import Use
from consilium.applications.claims.database.store import KnownClaim, KnownCover
from consilium.applications.claims.errors import NOTHING_ASKED
from consilium.applications.claims.formats import fhir_builders as write
from consilium.applications.claims.formats.fhir import read_bills, read_covers
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.formats.fhir_parties import institution_reference
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.model.adjudication import Plan, listed_price
from consilium.applications.claims.model.code_patterns import place_name, systems_naming
from consilium.applications.claims.model.documents import (
    WORD_CHARS_MAX,
    ClaimDocument,
    CoverageDocument,
    Decided,
    Line,
    Names,
    ResponseDocument,
)
from consilium.applications.claims.model.prior_payments import PriorPayment, prior_payments
from consilium.applications.claims.workflows.eligibility import Question, read_questions
from consilium.applications.claims.workflows.previous_payers import earlier_replies
from consilium.contracts.api import NAME_CHARS_MAX
from consilium.formats import Json, coded, encode_document as encoded, lean, money, parts, typed_dates
from consilium.ledger.api import Refused, Tag

PERSON: Final = "urn:consilium:person"
COVERAGE: Final = "urn:consilium:coverage"
CLAIM: Final = "urn:consilium:claim"
NUMBER_CHARS: Final = 10

_PAYER_SPECIFIC_ELEMENTS: Final = frozenset(
    {"id", "identifier", "insurer", "insurance", "meta", "patient", "related", "text"}
)
"""The elements of a Claim that are specific to one payer and are not copied to the next payer's claim."""
_NUMBER: Final = Tag("consilium/claims/typed-number/1")
_ID: Final = re.compile(r"[0-9a-f]{32}")
_UNITS: Final = re.compile(r"[0-9]{1,6}(?:\.[0-9]{1,3})?")


class TypedService(NamedTuple):
    """A service entered on the command line. If `charge` is None, the plan's price applies."""

    code: str
    units: Decimal
    first_day: date
    charge: str | None
    place: str | None = None


def units(text: str) -> Decimal:
    """Parse a positive quantity of a service. Raises Refused `cli.bad_value`."""
    if not _UNITS.fullmatch(text.strip()) or not Decimal(text):
        raise Refused("cli.bad_value", f"{text[:40]!r}: give a positive quantity such as 1, 6 or 0.5")
    return Decimal(text)


def place(text: str) -> str:
    """Parse a CMS place-of-service code. Raises Refused `cli.bad_value`."""
    if not (code := place_name(text)).isdecimal():
        raise Refused("cli.bad_value", f"{text[:40]!r}: give two digits, such as 11 for an office")
    return code


def day(text: str) -> date:
    """Parse a calendar date. Raises Refused `cli.bad_value`."""
    try:
        return typed_dates.parse_day(text)
    except ValueError as error:
        raise Refused("cli.bad_value", str(error)) from None


def document_name(title: str) -> str:
    """Convert a plan's title to a valid name for a published document."""
    return re.sub(r"[^a-z0-9]+", "-", title.casefold()).strip("-")[:NAME_CHARS_MAX] or "plan"


def person_in(cover: CoverageDocument) -> bytes | None:
    """Return the patient's network id from a coverage, or None if the coverage has none."""
    person_ids = [
        identifier.rpartition("|")[2] for identifier in cover.patient if identifier.startswith(f"{PERSON}|")
    ]
    return bytes.fromhex(person_ids[0]) if person_ids and _ID.fullmatch(person_ids[0]) else None


def coverage(
    payer: bytes, patient_id: bytes, patient_name: str, first_day: date | None, last_day: date | None
) -> CoverageDocument:
    """Build the Coverage for a patient. Its identifier is derived from the payer and the patient."""
    resource = {
        "resourceType": "Coverage",
        "identifier": [{"system": COVERAGE, "value": _derive_number((payer, patient_id))}],
        "status": "active",
        "beneficiary": {"identifier": {"system": PERSON, "value": patient_id.hex()}, "display": patient_name},
        "payor": [institution_reference(payer)],
        "period": write.period(first_day, last_day),
    }
    (cover,) = read_covers(encoded(lean(resource)))
    return cover


def claim(
    provider: bytes,
    cover: KnownCover,
    plan: Plan | None,
    service: TypedService,
    *,
    today: date,
    use: Use = "claim",
    number: str | None = None,
    authorisation: str | None = None,
) -> ClaimDocument:
    """Build a claim or a prior authorisation request for one service.

    Raises Refused `cli.bad_value`, `money.*`, `claims.nothing_asked`.
    """
    service_code, service_title = _resolve_service(service.code, plan)
    currency, net = _resolve_charge(service, service_code, plan)
    number_inputs = (
        cover.view.look,
        service_code,
        service.first_day,
        service.units,
        net,
        use,
        *filter(None, [service.place]),
    )
    insurance = {
        "sequence": 1,
        "focal": True,
        "coverage": write.reference(cover.text.cover.names),
        "preAuthRef": [authorisation or ""],
    }
    line_item = {
        "sequence": 1,
        "productOrService": write.service((service_code,), service_title),
        "servicedDate": service.first_day.isoformat(),
        "locationCodeableConcept": service.place and coded(write.PLACE_OF_SERVICE, service.place),
        "quantity": {"value": service.units},
        "net": write.amount(net, currency),
    }
    claim_fields = {
        "use": "claim" if use == "claim" else "preauthorization",
        "priority": {"coding": [{"code": "stat" if use == "urgent" else "normal"}]},
        "created": today.isoformat(),
        "provider": institution_reference(provider),
        "item": [line_item],
    }
    return _build_bill(claim_fields, cover, [insurance], number or _derive_number(number_inputs))


def question(
    cover: KnownCover, plan: Plan | None, services: Sequence[str], first_day: date | None, today: date
) -> Question:
    """Build an eligibility request for a patient and some services. Raises Refused `cli.bad_value`."""
    resolved_services = [_resolve_service(typed_code, plan) for typed_code in services]
    resource = {
        "resourceType": "CoverageEligibilityRequest",
        "status": "active",
        "purpose": ["benefits"],
        "patient": write.reference(cover.text.cover.patient),
        "servicedDate": None if first_day is None else first_day.isoformat(),
        "created": today.isoformat(),
        "insurance": [{"focal": True, "coverage": write.reference(cover.text.cover.names)}],
        "item": [
            {"productOrService": write.service((service_code,), service_title)}
            for service_code, service_title in resolved_services
        ],
    }
    (eligibility_request,) = read_questions(encoded(lean(resource)))
    return eligibility_request


def next_payer_claim(
    previous_claim: KnownClaim, cover: KnownCover, today: date, number: str | None = None
) -> ClaimDocument:
    """Build the claim to the patient's next payer for the same services. It refers to the earlier payers' responses.

    Raises Refused `claims.nothing_asked`.
    """
    original_resource = original(previous_claim.text.bill)
    if not original_resource or previous_claim.reply is None:
        raise NOTHING_ASKED("the previous payer has not responded")
    earlier_insurances = [
        {**insurance, "focal": False} for insurance in parts(original_resource.get("insurance"))
    ]
    for insurance in earlier_insurances:
        insurance.setdefault("claimResponse", write.reference(previous_claim.reply.reply.names))
    next_insurance = {
        "sequence": len(earlier_insurances) + 1,
        "focal": True,
        "coverage": write.reference(cover.text.cover.names),
    }
    shared_elements = {
        name: element for name, element in original_resource.items() if name not in _PAYER_SPECIFIC_ELEMENTS
    }
    number_inputs = (previous_claim.id, cover.view.look)
    return _build_bill(
        {**shared_elements, "created": today.isoformat()},
        cover,
        [*earlier_insurances, next_insurance],
        number or _derive_number(number_inputs),
    )


def reply(claim: KnownClaim, denial_reason: str | None, today: date) -> ResponseDocument:
    """Build a response that approves all that previous payers have left, or that denies for `denial_reason`."""
    bill = claim.text.bill
    payments_by_line = prior_payments(bill, earlier_replies(claim.text))
    lines = tuple(_decide_line(line, payments_by_line[line.number], denial_reason) for line in bill.lines)
    total_paid = sum(decided_line.paid or 0 for decided_line in lines)
    return ResponseDocument(
        document=b"",
        names=(),
        claim=bill.names,
        patient=bill.patient,
        payer=bill.payer,
        written=today,
        outcome="granted" if denial_reason is None else "denied",
        use=bill.use,
        currency=bill.currency,
        lines=lines,
        submitted=bill.total,
        allowed=sum(decided_line.allowed or 0 for decided_line in lines),
        paid=total_paid,
        payment=total_paid if bill.use == "claim" else None,
        number=""
        if bill.use == "claim" or denial_reason is not None
        else claim.id.hex()[:NUMBER_CHARS].upper(),
    )


# --- internals --------------------------------------------------------------------------------------------------------


def _decide_line(line: Line, prior_payment: PriorPayment, denial_reason: str | None) -> Decided:
    if denial_reason is not None:
        reasons = (f"|{denial_reason}"[:WORD_CHARS_MAX],)
        return Decided(
            number=line.number, submitted=line.net, allowed=0, paid=0, denied=True, reasons=reasons
        )
    price = min(line.net, prior_payment.allowed)
    unpaid_amount = min(price, prior_payment.left)
    return Decided(number=line.number, submitted=line.net, allowed=price, paid=unpaid_amount, patient_pays=0)


def _build_bill(
    claim_fields: Json, cover: KnownCover, insurance: Sequence[Json], number: str
) -> ClaimDocument:
    coverage_document = cover.text.cover
    resource = {
        **claim_fields,
        "resourceType": "Claim",
        "identifier": [{"system": CLAIM, "value": number}],
        "status": "active",
        "patient": {**write.reference(coverage_document.patient), "display": patient_of(coverage_document)},
        "insurer": write.reference(coverage_document.payer) if coverage_document.payer else None,
        "insurance": list(insurance),
    }
    (bill,) = read_bills(encoded(lean(resource)))
    return bill


def _derive_number(inputs: Sequence[Any]) -> str:
    """Derive a deterministic document number from the given values."""
    return _NUMBER.digest(repr(inputs).encode()).hex()[:NUMBER_CHARS].upper()


def _resolve_service(code: str, plan: Plan | None) -> tuple[str, str]:
    """Resolve a typed service code to `system|code` and the plan's title for the service."""
    plan_codes: Names = (
        ()
        if plan is None
        else tuple(plan_code for plan_service in plan.services for plan_code in plan_service.codes)
    )
    matching_codes = [
        plan_code for plan_code in plan_codes if plan_code.rpartition("|")[2].casefold() == code.casefold()
    ]
    matching_codes = matching_codes or [f"{system}|{code}" for system in systems_naming(code, plan_codes)]
    if "|" not in code and len(matching_codes) != 1:
        code_list = ", ".join(plan_code.rpartition("|")[2] for plan_code in plan_codes)
        raise Refused(
            "cli.bad_value", f"{code[:80]!r}: give SYSTEM|CODE, or one of the plan's codes: {code_list[:200]}"
        )
    full_code = code if "|" in code else matching_codes[0]
    service_index = None if plan is None else plan.entry_for_code(full_code)
    return full_code, "" if plan is None or service_index is None else plan.services[service_index].title


def _resolve_charge(service: TypedService, service_code: str, plan: Plan | None) -> tuple[str, int]:
    """Return the currency and the charge in minor units, using the plan's price if no charge was given."""
    if service.charge is None:
        service_index = None if plan is None else plan.entry_for_code(service_code, place=service.place or "")
        plan_price = (
            None
            if plan is None or service_index is None
            else listed_price(plan.services[service_index], service.units)
        )
        if plan is None or plan_price is None:
            raise NOTHING_ASKED("the plan has no price for this service: give one with `--sum`")
        return plan.currency, plan_price
    amount_text, code = money.with_currency(service.charge)
    currency = code or ("" if plan is None else plan.currency)
    if not currency:
        raise Refused("money.bad_currency", f"{service.charge}: add a currency code")
    charge = money.minor_units(amount_text, money.digits_of(currency))
    if charge <= 0:
        raise Refused("money.not_positive", service.charge)
    return currency, charge
