"""Build a FHIR Claim from the clerk's form.

A correction edits the original document, so it keeps the elements that the form does not show.
"""

from __future__ import annotations

import json
import re
from codecs import BOM_UTF8
from collections.abc import Sequence
from contextlib import suppress
from datetime import date
from decimal import Decimal
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.appkit import RouteError
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.contract import LINES_MAX, Use
from consilium.applications.claims.database.store import KnownClaim, KnownCover
from consilium.applications.claims.errors import BAD_MEMBER
from consilium.applications.claims.formats import fhir_builders as write, x12_names
from consilium.applications.claims.formats.fhir import read_bills
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.formats.fhir_parties import institution_reference
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.model.adjudication import Plan, Service, day_of, listed_price
from consilium.applications.claims.model.code_patterns import place_name, systems_naming
from consilium.applications.claims.model.documents import ClaimDocument, Line, Word
from consilium.applications.claims.model.drafts import MODIFIERS_MAX, VISIT_SYSTEM
from consilium.applications.claims.workflows.draft_content import CPT, ICD_10_CM
from consilium.formats import Json, Member, coded, encode_document as encoded, lean, money, parts
from consilium.ledger.api import Refused

DIAGNOSES_MAX: Final = 25

_CODE_SYSTEMS: Final = (
    (re.compile(r"[0-9]{4}[0-9FTU]"), CPT),
    (re.compile(r"D[0-9]{4}"), "http://www.ada.org/cdt"),
    (re.compile(r"[A-V][0-9]{4}"), "https://www.cms.gov/Medicare/Coding/HCPCSReleaseCodeSets"),
)
"""The code systems that the form recognises by the shape of a code."""
_DIAGNOSIS: Final = re.compile(r"([A-Z][0-9][0-9A-Z])\.?([0-9A-Z]{0,4})")
_MODIFIER: Final = re.compile(r"[0-9A-Z]{2}")


class FormLine(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A service line. `charge` is for all units, and defaults to the plan's price.

    In a correction, `number` is the sequence number of the original line.
    """

    code: Word
    day: date
    description: Word = ""
    units: Word = "1"
    charge: Word = ""
    modifiers: Annotated[tuple[Word, ...], msgspec.Meta(max_length=MODIFIERS_MAX)] = ()
    number: int | None = None


class ClaimForm(msgspec.Struct, frozen=True, forbid_unknown_fields=True, kw_only=True):
    """A claim or prior authorisation. If `number` is empty, one is generated. `corrects` is an earlier claim's id."""

    lines: Annotated[tuple[FormLine, ...], msgspec.Meta(min_length=1, max_length=LINES_MAX)]
    use: Use = "claim"
    number: Word = ""
    diagnoses: Annotated[tuple[Word, ...], msgspec.Meta(max_length=DIAGNOSES_MAX)] = ()
    authorisation: Word = ""
    corrects: Word = ""


class Header(NamedTuple):
    """The parts of a claim that the server supplies. `item_elements` are added to every service line."""

    provider: bytes
    number: str
    today: date
    item_elements: Json | None = None


def bill_of(
    form: ClaimForm, header: Header, cover: KnownCover, plan: Plan | None, corrected: KnownClaim | None = None
) -> ClaimDocument:
    """Build the claim. Raises a RouteError that names the invalid field, such as `lines[0].code`."""
    if "|" in header.number:
        raise _invalid("number", "a claim number cannot contain a vertical bar")
    original_bill = None if corrected is None else corrected.text.bill
    document, claim = _new_claim(header, cover) if original_bill is None else _correction(original_bill)
    use = form.use if original_bill is None else original_bill.use
    if original_bill is None:
        claim["priority"] = coded(f"{write.HL7}processpriority", "stat" if use == "urgent" else "normal")
    claim["use"] = "claim" if use == "claim" else "preauthorization"
    claim["identifier"] = [{"system": parsers.CLAIM, "value": header.number}]
    claim["created"] = header.today.isoformat()
    if original_bill is None or list(form.diagnoses) != diagnoses_of(original_bill):
        _set_diagnoses(claim, form.diagnoses)
    for insurance in parts(claim.get("insurance")):
        if insurance.get("focal") is not False:
            insurance["preAuthRef"] = [number.strip() for number in form.authorisation.split(",")]
    items = _items(form, plan, original_bill, parts(claim.get("item")))
    visit_elements = _visit_elements(parts(claim.get("item")))
    claim["item"] = [visit_elements | item | (header.item_elements or {}) for item in items]
    (bill,) = read_bills(encoded(lean(document)))
    return bill


def normalised_diagnoses(codes: Sequence[str]) -> tuple[str, ...]:
    """Return ICD-10 codes in their standard spelling. Raises a RouteError for the field `diagnoses`."""
    normalised_codes = []
    for code in codes:
        if (match := _DIAGNOSIS.fullmatch(code.upper())) is None:
            raise _invalid("diagnoses", f"{code!r} is not an ICD-10 code such as J06.9")
        normalised_codes.append(".".join(filter(None, match.groups())))
    return tuple(normalised_codes)


def require_lines(lines: tuple[FormLine, ...], plan: Plan | None) -> None:
    """Check new service lines. Raises a RouteError that names the invalid field."""
    _items(ClaimForm(lines=lines), plan, None, [])


def is_correctable(bill: ClaimDocument) -> bool:
    """Return whether the form can edit a claim's document, which must be FHIR JSON without nested details.

    A claim that came as X12 has its source attached, and an edit would contradict that.
    """
    is_json = bill.document.removeprefix(BOM_UTF8).lstrip().startswith(b"{")
    return (
        is_json
        and x12_names.SOURCE.encode() not in bill.document
        and not any(line.details for line in bill.lines)
    )


def diagnoses_of(bill: ClaimDocument) -> list[str]:
    """Return a claim's diagnosis codes in order."""
    concepts = [
        diagnosis.get("diagnosisCodeableConcept") for diagnosis in parts(original(bill).get("diagnosis"))
    ]
    codings = [parts(concept.get("coding")) for concept in parts(concepts)]
    return [
        str(coding_list[0]["code"]) for coding_list in codings if coding_list and "code" in coding_list[0]
    ]


def _new_claim(header: Header, known_cover: KnownCover) -> tuple[Json, Json]:
    cover = known_cover.text.cover
    claim: Json = {
        "resourceType": "Claim",
        "status": "active",
        "type": coded(f"{write.HL7}claim-type", "professional"),
        "patient": {**write.reference(cover.patient), "display": patient_of(cover)},
        "provider": institution_reference(header.provider),
        "insurer": write.reference(cover.payer) if cover.payer else None,
        "insurance": [{"sequence": 1, "focal": True, "coverage": write.reference(cover.names)}],
    }
    return claim, claim


def _correction(original_bill: ClaimDocument) -> tuple[Json, Json]:
    """Return a copy of a claim's document, and the Claim within it, which now refers to the claim that it corrects."""
    document: Json = {}
    with suppress(ValueError):  # A file with one resource on each line is not one JSON value.
        document = (
            json.loads(original_bill.document, parse_float=Decimal) if is_correctable(original_bill) else {}
        )
    entries = [{"resource": document}, *parts(document.get("entry"))]
    claim_entries = [entry for entry in entries if entry.get("resource", {}).get("resourceType") == "Claim"]
    if len(claim_entries) != 1:
        raise _invalid("corrects", "correct this claim in the system that sent it")
    claim_entries[0].pop("fullUrl", None)
    claim: Json = claim_entries[0]["resource"]
    for element in ("id", "meta", "text", "total"):
        claim.pop(element, None)
    relationship = coded(f"{write.HL7}ex-relatedclaimrelationship", "prior")
    claim["related"] = [{"claim": write.reference(original_bill.names), "relationship": relationship}]
    return document, claim


def _visit_elements(items: list[Json]) -> Json:
    """Return the elements that tie a claim to a draft. If a correction lost them, the visit would look unbilled."""
    for item in items:
        identifiers = parts([reference.get("identifier") for reference in parts(item.get("encounter"))])
        if any(identifier.get("system") == VISIT_SYSTEM for identifier in identifiers):
            return {name: item[name] for name in ("encounter", "locationCodeableConcept") if name in item}
    return {}


def _set_diagnoses(claim: Json, codes: tuple[str, ...]) -> None:
    claim["diagnosis"] = [
        {"sequence": sequence, "diagnosisCodeableConcept": coded(ICD_10_CM, code)}
        for sequence, code in enumerate(normalised_diagnoses(codes), 1)
    ]
    for item in parts(claim.get("item")):  # The old positions would point to other diagnoses.
        item.pop("diagnosisSequence", None)


def _items(
    form: ClaimForm, plan: Plan | None, original_bill: ClaimDocument | None, items: list[Json]
) -> list[Json]:
    """Build the claim's items. A corrected line starts from its original item."""
    lines_by_number = {} if original_bill is None else {line.number: line for line in original_bill.lines}
    items_by_number = {
        original_item.get("sequence", sequence): original_item
        for sequence, original_item in enumerate(items, 1)
    }
    currency = (original_bill and original_bill.currency) or ("" if plan is None else plan.currency)
    new_items = []
    for index, line in enumerate(form.lines):
        original_line = None if line.number is None else lines_by_number.get(line.number)
        item = {
            **({} if original_line is None else items_by_number.get(original_line.number, {})),
            "sequence": index + 1,
        }
        field_path = f"lines[{index}]"
        service = _set_service(item, line, original_line, plan, field_path)
        _set_amounts(
            item, line, original_line, _Pricing(_plan_entry(plan, service, line, item), currency), field_path
        )
        if original_bill is None or original_line is None or line.day != day_of(original_bill, original_line):
            item |= {"servicedDate": line.day.isoformat(), "servicedPeriod": None}
        new_items.append(item)
    return new_items


def _set_service(
    item: Json, line: FormLine, original_line: Line | None, plan: Plan | None, field_path: str
) -> tuple[str, ...]:
    """Set an item's code, description and modifiers, and return its codes."""
    is_same_code = original_line is not None and [line.code] == [
        service_code.rpartition("|")[2] for service_code in original_line.service[:1]
    ]
    service = (
        original_line.service
        if original_line is not None and is_same_code
        else (_resolve_code(line.code.strip(), plan, f"{field_path}.code"),)
    )
    if original_line is None or not is_same_code or line.description != original_line.called:
        service_index = None if plan is None else plan.entry_for(service)
        title = (
            ""
            if plan is None or service_index is None or not plan.services[service_index].codes
            else plan.services[service_index].title
        )
        item["productOrService"] = write.service(service, line.description or title)
    if original_line is None or list(line.modifiers) != [
        modifier.rpartition("|")[2] for modifier in original_line.modifiers
    ]:
        if not all(_MODIFIER.fullmatch(modifier.upper()) for modifier in line.modifiers):
            raise _invalid(
                f"{field_path}.modifiers", "a modifier has two letters or digits, such as LT or 76"
            )
        item["modifier"] = [coded(CPT, modifier.upper()) for modifier in line.modifiers]
    return service


def _resolve_code(code: str, plan: Plan | None, field_path: str) -> str:
    """Resolve a typed code to `system|code`, by the plan's codes or else by its shape."""
    if all(code.rpartition("|")):
        return code
    code = code.upper()
    for plan_service in () if plan is None else plan.services:
        for system, _, listed_code in (plan_code.rpartition("|") for plan_code in plan_service.codes):
            if listed_code.upper() == code:
                return f"{system}|{listed_code}"
            if (
                len(listed_code) > 1
                and listed_code.endswith("*")
                and code.startswith(listed_code[:-1].upper())
            ):
                return f"{system}|{code}"
        for system in systems_naming(code, plan_service.codes):
            return f"{system}|{code}"
    for pattern, system in _CODE_SYSTEMS:
        if pattern.fullmatch(code):
            return f"{system}|{code}"
    raise _invalid(field_path, f"{code!r} is not a code of the plan, or a CPT, HCPCS or CDT code")


class _Pricing(NamedTuple):
    plan_service: Service | None
    currency: str


def _plan_entry(plan: Plan | None, service: tuple[str, ...], line: FormLine, item: Json) -> Service | None:
    """Return the plan's entry for a line's codes, modifiers and place of service."""
    places = Member(item, "item", BAD_MEMBER)["locationCodeableConcept"].names()
    modifiers = frozenset(map(str.upper, line.modifiers))
    index = (
        None if plan is None else plan.entry_for(service, modifiers, min(map(place_name, places), default=""))
    )
    return None if plan is None or index is None else plan.services[index]


def _set_amounts(
    item: Json, line: FormLine, original_line: Line | None, pricing: _Pricing, field_path: str
) -> None:
    """Set an item's quantity and charge."""
    try:
        units = parsers.units(line.units)
    except Refused as error:
        raise RouteError(error, 422, field=f"{field_path}.units") from None
    try:
        net, currency = _charge(line.charge, units, pricing)
    except Refused as error:
        raise RouteError(error, 422, field=f"{field_path}.charge") from None
    if original_line is None or (units, net) != (original_line.units, original_line.net):
        quantity = {**item.get("quantity", {}), "value": units}
        item |= {"quantity": quantity, "net": write.amount(net, currency), "unitPrice": None, "factor": None}


def _charge(charge_text: str, units: Decimal, pricing: _Pricing) -> tuple[int, str]:
    """Return a line's charge in minor units, and its currency. Raises Refused `money.*`, `cli.bad_value`."""
    plan_service, currency = pricing
    if not charge_text.strip():
        price = listed_price(plan_service, units)
        if price is None:
            raise Refused("cli.bad_value", "the plan has no price for this service, so enter the charge")
        return price, currency
    amount, code = money.with_currency(charge_text)
    if not (currency := code or currency):
        raise Refused("money.bad_currency", f"add a currency code, such as {amount} USD")
    net = money.minor_units(amount, money.digits_of(currency))
    if net <= 0:
        raise Refused("money.not_positive", charge_text)
    return net, currency


def _invalid(field: str, detail: str) -> RouteError:
    return RouteError(Refused("cli.bad_value", detail), 422, field=field)
