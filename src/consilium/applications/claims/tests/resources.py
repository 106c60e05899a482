"""Resources about one visit and its payment, as a provider and a payer write them; `None` leaves a member out."""

from __future__ import annotations

import json
from typing import Any

HERE = "https://claims.example.org"
HL7 = "http://terminology.hl7.org/CodeSystem"
PAS = "http://hl7.org/fhir/us/davinci-pas/StructureDefinition"

Json = dict[str, Any]


def money(value: Any, currency: str | None = "USD") -> Json:
    return {"value": value, "currency": currency} if currency else {"value": value}


def party(name: str) -> Json:
    return {"identifier": {"system": f"{HERE}/party", "value": name}}


def coded(code: str, system: str = f"{HERE}/service") -> Json:
    return {"coding": [{"system": system, "code": code}]}


def made(known: Json, other: Json) -> Json:
    return {name: value for name, value in (known | other).items() if value is not None}


def item(number: int = 1, value: Any = 120, **other: Any) -> Json:
    known = {
        "sequence": number,
        "productOrService": coded("VISIT"),
        "servicedDate": "2026-03-02",
        "quantity": {"value": 1},
        "unitPrice": money(value),
        "net": money(value),
    }
    return made(known, other)


def coverage(**other: Any) -> Json:
    known = {
        "resourceType": "Coverage",
        "id": "cov",
        "status": "active",
        "beneficiary": party("pat"),
        "payor": [party("plan")],
        "period": {"start": "2026-01-01", "end": "2026-12-31"},
        "order": 1,
    }
    return made(known, other)


def claim(*items: Json, **other: Any) -> Json:
    known = {
        "resourceType": "Claim",
        "id": "claim",
        "identifier": [{"system": f"{HERE}/claim", "value": "1"}],
        "status": "active",
        "use": "claim",
        "patient": party("pat"),
        "created": "2026-03-02",
        "insurer": party("plan"),
        "provider": party("clinic"),
        "priority": {"coding": [{"code": "normal"}]},
        "insurance": [{"sequence": 1, "focal": True, "coverage": {"reference": "Coverage/cov"}}],
        "item": list(items or [item()]),
    }
    return made(known, other)


def adjudication(**sums: Any) -> list[Json]:
    """`denied="because"` is a reason; `denied=""` gives none."""
    found = []
    for code, value in sums.items():
        said: Json = {"category": coded(code, f"{HL7}/adjudication")}
        if code == "denied":
            said |= {"reason": coded(value, f"{HERE}/reason")} if value else {}
        else:
            said["amount"] = money(value)
        found.append(said)
    return found


def answered(number: int = 1, **sums: Any) -> Json:
    return {"itemSequence": number, "adjudication": adjudication(**sums or {"eligible": 120, "benefit": 96})}


def answer(*items: Json, **other: Any) -> Json:
    known = {
        "resourceType": "ClaimResponse",
        "id": "answer",
        "status": "active",
        "use": "claim",
        "patient": party("pat"),
        "created": "2026-03-04",
        "insurer": party("plan"),
        "request": {"reference": "Claim/claim"},
        "outcome": "complete",
        "item": list(items or [answered()]),
    }
    return made(known, other)


def reviewed(number: int, code: str, *, name: str = "", reason: str = "", **extensions: Any) -> Json:
    """A line of an authorisation in the form of Da Vinci PAS."""
    said = [{"url": "code", "valueCodeableConcept": coded(code, "https://codesystem.x12.org/005010/306")}]
    said += [{"url": "number", "valueString": name}] if name else []
    said += [{"url": "reasonCode", "valueCodeableConcept": coded(reason, "x12")}] if reason else []
    review = {"url": f"{PAS}/extension-reviewAction", "extension": said}
    return {
        "itemSequence": number,
        "extension": [{"url": f"{PAS}/extension-{url}", **value} for url, value in extensions.items()],
        "adjudication": [{"category": coded("submitted", f"{HL7}/adjudication"), "extension": [review]}],
    }


def transfer(*parts: Any, total: Any, **other: Any) -> Json:
    details = [{"request": {"reference": "Claim/claim"}, "amount": money(part)} for part in parts]
    known = {
        "resourceType": "PaymentReconciliation",
        "id": "transfer",
        "status": "active",
        "created": "2026-03-07",
        "paymentIssuer": party("plan"),
        "paymentDate": "2026-03-07",
        "paymentAmount": money(total),
        "detail": details,
    }
    return made(known, other)


def bundle(*resources: Json) -> Json:
    entries = [{"fullUrl": f"{HERE}/{one['resourceType']}/{one['id']}", "resource": one} for one in resources]
    return {"resourceType": "Bundle", "type": "collection", "entry": entries}


def raw(value: Any) -> bytes:
    return json.dumps(value).encode()
