"""Build a FHIR Claim from the clerk's form.

A correction edits the original document, so it keeps the elements that the form does not show.
"""

from __future__ import annotations

import json
import re
from codecs import BOM_UTF8
from contextlib import suppress
from datetime import date
from decimal import Decimal
from typing import Annotated, Final, NamedTuple

import msgspec

from consilium.appkit import RouteError
from consilium.applications.claims.cli import parsers
from consilium.applications.claims.contract import LINES_MAX, Use
from consilium.applications.claims.database.store import KnownClaim, KnownCover
from consilium.applications.claims.formats import fhir_builders as write, x12_names
from consilium.applications.claims.formats.fhir import read_bills
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.formats.fhir_parties import institution_reference
from consilium.applications.claims.formats.fhir_patients import patient_of
from consilium.applications.claims.model.adjudication import Plan, day_of, listed_price
from consilium.applications.claims.model.documents import Bill, Line, Word
from consilium.formats import Json, coded, encode_document as encoded, lean, money, parts
from consilium.ledger.api import Refused

CPT: Final = "http://www.ama-assn.org/go/cpt"
ICD_10_CM: Final = "http://hl7.org/fhir/sid/icd-10-cm"
MODIFIERS_MAX: Final = 4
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
    """The parts of a claim that the server supplies."""

    provider: bytes
    number: str
    today: date


def bill_of(
    form: ClaimForm, header: Header, cover: KnownCover, plan: Plan | None, corrected: KnownClaim | None = None
) -> Bill:
    """Build the claim. Raises a RouteError that names the invalid field, such as `lines[0].code`."""
    if "|" in header.number:
        raise _invalid("number", "a claim number cannot contain a vertical bar")
    before = None if corrected is None else corrected.text.bill
    document, claim = _new_claim(header, cover) if before is None else _correction(before)
    use = form.use if before is None else before.use
    if before is None:
        claim["priority"] = coded(f"{write.HL7}processpriority", "stat" if use == "urgent" else "normal")
    claim["use"] = "claim" if use == "claim" else "preauthorization"
    claim["identifier"] = [{"system": parsers.CLAIM, "value": header.number}]
    claim["created"] = header.today.isoformat()
    if before is None or list(form.diagnoses) != diagnoses_of(before):
        _set_diagnoses(claim, form.diagnoses)
    for insurance in parts(claim.get("insurance")):
        if insurance.get("focal") is not False:
            insurance["preAuthRef"] = [one.strip() for one in form.authorisation.split(",")]
    claim["item"] = _items(form, plan, before, parts(claim.get("item")))
    (bill,) = read_bills(encoded(lean(document)))
    return bill


def is_correctable(bill: Bill) -> bool:
    """Return whether the form can edit a claim's document, which must be FHIR JSON without nested details.

    A claim that came as X12 has its source attached, and an edit would contradict that.
    """
    is_json = bill.document.removeprefix(BOM_UTF8).lstrip().startswith(b"{")
    return (
        is_json
        and x12_names.SOURCE.encode() not in bill.document
        and not any(line.details for line in bill.lines)
    )


def diagnoses_of(bill: Bill) -> list[str]:
    """Return a claim's diagnosis codes in order."""
    concepts = [one.get("diagnosisCodeableConcept") for one in parts(original(bill).get("diagnosis"))]
    codings = [parts(one.get("coding")) for one in parts(concepts)]
    return [str(one[0]["code"]) for one in codings if one and "code" in one[0]]


def _new_claim(header: Header, known: KnownCover) -> tuple[Json, Json]:
    cover = known.text.cover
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


def _correction(before: Bill) -> tuple[Json, Json]:
    """Return a copy of a claim's document, and the Claim within it, which now refers to the claim that it corrects."""
    document: Json = {}
    with suppress(ValueError):  # A file with one resource on each line is not one JSON value.
        document = json.loads(before.document, parse_float=Decimal) if is_correctable(before) else {}
    entries = [{"resource": document}, *parts(document.get("entry"))]
    found = [one for one in entries if one.get("resource", {}).get("resourceType") == "Claim"]
    if len(found) != 1:
        raise _invalid("corrects", "correct this claim in the system that sent it")
    found[0].pop("fullUrl", None)
    claim: Json = found[0]["resource"]
    for element in ("id", "meta", "text", "total"):
        claim.pop(element, None)
    relationship = coded(f"{write.HL7}ex-relatedclaimrelationship", "prior")
    claim["related"] = [{"claim": write.reference(before.names), "relationship": relationship}]
    return document, claim


def _set_diagnoses(claim: Json, codes: tuple[str, ...]) -> None:
    claim["diagnosis"] = []
    for sequence, code in enumerate(codes, 1):
        match = _DIAGNOSIS.fullmatch(code.upper())
        if match is None:
            raise _invalid("diagnoses", f"{code!r} is not an ICD-10 code such as J06.9")
        concept = coded(ICD_10_CM, ".".join(filter(None, match.groups())))
        claim["diagnosis"].append({"sequence": sequence, "diagnosisCodeableConcept": concept})
    for item in parts(claim.get("item")):  # The old positions would point to other diagnoses.
        item.pop("diagnosisSequence", None)


def _items(form: ClaimForm, plan: Plan | None, before: Bill | None, items: list[Json]) -> list[Json]:
    """Build the claim's items. A corrected line starts from its original item."""
    lines = {} if before is None else {line.number: line for line in before.lines}
    originals = {one.get("sequence", place): one for place, one in enumerate(items, 1)}
    currency = (before and before.currency) or ("" if plan is None else plan.currency)
    built = []
    for place, line in enumerate(form.lines):
        was = None if line.number is None else lines.get(line.number)
        item = {**({} if was is None else originals.get(was.number, {})), "sequence": place + 1}
        field = f"lines[{place}]"
        service = _set_service(item, line, was, plan, field)
        _set_amounts(item, line, was, _Pricing(plan, service, currency), field)
        if before is None or was is None or line.day != day_of(before, was):
            item |= {"servicedDate": line.day.isoformat(), "servicedPeriod": None}
        built.append(item)
    return built


def _set_service(
    item: Json, line: FormLine, was: Line | None, plan: Plan | None, field: str
) -> tuple[str, ...]:
    """Set an item's code, description and modifiers, and return its codes."""
    is_same = was is not None and [line.code] == [one.rpartition("|")[2] for one in was.service[:1]]
    service = (
        was.service if was is not None and is_same else (_service(line.code.strip(), plan, f"{field}.code"),)
    )
    if was is None or not is_same or line.description != was.called:
        entry = None if plan is None else plan.entry_for(service)
        title = (
            ""
            if plan is None or entry is None or not plan.services[entry].codes
            else plan.services[entry].title
        )
        item["productOrService"] = write.service(service, line.description or title)
    if was is None or list(line.modifiers) != [one.rpartition("|")[2] for one in was.modifiers]:
        if not all(_MODIFIER.fullmatch(one.upper()) for one in line.modifiers):
            raise _invalid(f"{field}.modifiers", "a modifier has two letters or digits, such as LT or 76")
        item["modifier"] = [coded(CPT, one.upper()) for one in line.modifiers]
    return service


def _service(code: str, plan: Plan | None, field: str) -> str:
    """Resolve a typed code to `system|code`, by the plan's codes or else by its shape."""
    if all(code.rpartition("|")):
        return code
    code = code.upper()
    for entry in () if plan is None else plan.services:
        for system, _, listed in (one.rpartition("|") for one in entry.codes):
            if listed.upper() == code:
                return f"{system}|{listed}"
            if len(listed) > 1 and listed.endswith("*") and code.startswith(listed[:-1].upper()):
                return f"{system}|{code}"
    for shape, system in _CODE_SYSTEMS:
        if shape.fullmatch(code):
            return f"{system}|{code}"
    raise _invalid(field, f"{code!r} is not a code of the plan, or a CPT, HCPCS or CDT code")


class _Pricing(NamedTuple):
    plan: Plan | None
    service: tuple[str, ...]
    currency: str


def _set_amounts(item: Json, line: FormLine, was: Line | None, pricing: _Pricing, field: str) -> None:
    """Set an item's quantity and charge."""
    try:
        units = parsers.units(line.units)
    except Refused as error:
        raise RouteError(error, 422, field=f"{field}.units") from None
    try:
        net, currency = _charge(line.charge, units, pricing)
    except Refused as error:
        raise RouteError(error, 422, field=f"{field}.charge") from None
    if was is None or (units, net) != (was.units, was.net):
        quantity = {**item.get("quantity", {}), "value": units}
        item |= {"quantity": quantity, "net": write.amount(net, currency), "unitPrice": None, "factor": None}


def _charge(typed: str, units: Decimal, pricing: _Pricing) -> tuple[int, str]:
    """Return a line's charge in minor units, and its currency. Raises Refused `money.*`, `cli.bad_value`."""
    plan, service, currency = pricing
    if not typed.strip():
        entry = None if plan is None else plan.entry_for(service)
        price = None if plan is None or entry is None else listed_price(plan.services[entry], units)
        if price is None:
            raise Refused("cli.bad_value", "the plan has no price for this service, so enter the charge")
        return price, currency
    amount, code = money.with_currency(typed)
    if not (currency := code or currency):
        raise Refused("money.bad_currency", f"add a currency code, such as {amount} USD")
    net = money.minor_units(amount, money.digits_of(currency))
    if net <= 0:
        raise Refused("money.not_positive", typed)
    return net, currency


def _invalid(field: str, detail: str) -> RouteError:
    return RouteError(Refused("cli.bad_value", detail), 422, field=field)
