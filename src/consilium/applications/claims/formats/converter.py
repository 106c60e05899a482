"""Show what the claims commands would read from a FHIR or X12 file, for `consilium convert`."""

from __future__ import annotations

import re
from collections.abc import Callable
from pathlib import Path
from typing import Any, Final

import msgspec

from consilium.applications.claims.formats.fhir_claims import bill_of
from consilium.applications.claims.formats.fhir_coverages import cover_of
from consilium.applications.claims.formats.fhir_details import line_details
from consilium.applications.claims.formats.fhir_lines import billed_items, service_days
from consilium.applications.claims.formats.fhir_patients import patient_in
from consilium.applications.claims.formats.fhir_payments import noticed, remittance_of
from consilium.applications.claims.formats.fhir_resource import Resource, Source, day_in
from consilium.applications.claims.formats.fhir_responses import reply_of
from consilium.applications.claims.model.documents import TRANSFER_BYTES_MAX
from consilium.client import read_given
from consilium.formats import Json, Member, digits_of, format_money, recognition
from consilium.ledger.api import Refused

HEAD_BYTES: Final = 64 * 1024
"""How much of a file is searched for the name of a claims resource."""
AMOUNTS: Final = frozenset(
    {
        "adjustment",
        "allowed",
        "amount",
        "net",
        "noticed",
        "paid",
        "patient_pays",
        "payment",
        "submitted",
        "total",
    }
)
"""The model's fields that hold minor units."""

_ABOUT_CARE: Final = re.compile(
    rb'(?:"resourceType"\s*:\s*"|<)(?:Medication(?:Request|Dispense)|Immunization)\b'
)
"""A Coverage beside one of these resources only says who pays for it."""


def convert(path: Path) -> Json | None:
    """Return the claims resources of a file as they would be read, or None if it has none."""
    with path.open("rb") as file:
        head = file.read(HEAD_BYTES).replace(b"\0", b"")
    if b"ISA" in head and (described := _x12(path)) is not None:
        return described
    is_mentioned = any(f'"{kind}"'.encode() in head or f"<{kind}".encode() in head for kind in _READERS)
    if not is_mentioned or recognition.recognise(head) is not None:
        return None
    source = Source(read_given(path, TRANSFER_BYTES_MAX))
    resources = [one for one in source.resources(*_READERS) if one.found.container is None]
    if all(one.found.kind == "Coverage" for one in resources) and _ABOUT_CARE.search(head):
        return None
    source.note_omissions(_READERS)
    return {"resources": [_described(one) for one in resources]} if resources else None


def _x12(path: Path) -> Json | None:
    # Only X12 files need this model, so import it only here.
    from consilium.applications.claims.formats.x12 import FILE_BYTES_MAX, is_x12
    from consilium.applications.claims.formats.x12.describe import describe

    with path.open("rb") as file:
        if not is_x12(file.read(HEAD_BYTES)):
            return None
    return describe(read_given(path, FILE_BYTES_MAX))


def _described(resource: Resource) -> Json:
    found = resource.found
    try:
        return {"type": found.kind, "id": found.id, **resource.read(_READERS[found.kind])}
    except Refused as refusal:
        raise Refused(refusal.code, f"{found.place or found.kind}: {refusal.words}") from None


def _claim(resource: Resource) -> Json:
    claim = _fields(bill_of(resource))
    for line, detail in zip(claim["lines"], line_details(resource), strict=True):
        line.update(_fields(detail))
    return {**claim, "patient_names": list(patient_in(resource, "patient").names)}


def _coverage(resource: Resource) -> Json:
    classes = [one["value"].text() for one in resource.said["class"]]
    return {**_fields(cover_of(resource)), "classes": classes}


def _response(resource: Resource) -> Json:
    resource.may_omit_currency = True
    response: Json = _fields(reply_of(resource))
    return response


def _explanation(resource: Resource) -> Json:
    """Describe an ExplanationOfBenefit: the response, and the services and amounts that it repeats."""
    said = resource.said
    return {
        **_response(resource),
        "period": [_fields(day_in(said["billablePeriod"][end])) for end in ("start", "end")],
        "diagnoses": [code for one in said["diagnosis"] for code in one["diagnosisCodeableConcept"].codes()],
        "totals": _amounts(resource, said["total"]),
        "services": [
            {
                "codes": list(item["productOrService"].codes()),
                "quantity": _fields(item["quantity"]["value"].number()),
                "days": _fields(service_days(item, "serviced")),
                "amounts": _amounts(resource, item["adjudication"]),
            }
            for item in billed_items(resource)
        ],
    }


def _amounts(resource: Resource, adjudications: Member) -> list[Json]:
    return [
        {
            "category": list(one["category"].codes()),
            "amount": format_money(units, digits_of(resource.currency)),
        }
        for one in adjudications
        if (units := resource.sum(one["amount"], may_be_negative=True)) is not None
    ]


def _fields(value: Any, currency: str = "") -> Any:
    """Convert a model value to JSON values, with amounts in major units and without the original document."""
    if isinstance(value, tuple):
        return [_fields(one, currency) for one in value]
    if not isinstance(value, msgspec.Struct):
        return msgspec.to_builtins(value)
    currency = getattr(value, "currency", currency)
    digits, found = digits_of(currency), msgspec.structs.asdict(value)
    found.pop("document", None)
    if found.get("price") is not None:
        found["price"] = found["price"].scaleb(-digits)
    return {
        name: format_money(one, digits) if name in AMOUNTS and one is not None else _fields(one, currency)
        for name, one in found.items()
    }


_READERS: Final[dict[str, Callable[[Resource], Json]]] = {
    "Claim": _claim,
    "ClaimResponse": _response,
    "Coverage": _coverage,
    "ExplanationOfBenefit": _explanation,
    "PaymentNotice": lambda resource: _fields(noticed(resource)),
    "PaymentReconciliation": lambda resource: _fields(remittance_of(resource)),
}
