"""The FHIR Bundle for payer-to-payer exchange: a patient's coverage, adjudicated claims and authorisations.

The Bundle omits allowed amounts, payments and the patient's cost sharing. Responses are therefore rewritten, with
reasons only for denials, while each claim stays as its provider wrote it.

Different providers may use `Patient/1` for different people, so each claim contains the resources that it refers
to.

Sources: 42 CFR 422.121(b)(4)(ii), as published in 89 FR 8974; FHIR R4 bundle.html, references.html.
"""

from __future__ import annotations

from collections.abc import Collection, Iterable
from decimal import Decimal
from typing import Any, Final, NamedTuple
from uuid import uuid4

import msgspec
from msgspec.structs import replace

from consilium.applications.claims.formats import fhir, fhir_builders as write
from consilium.applications.claims.formats.fhir_builders import HL7
from consilium.applications.claims.formats.fhir_export import write_cover, write_reply
from consilium.applications.claims.formats.fhir_resource import ABOUT_CLAIMS, Source
from consilium.applications.claims.model.documents import Bill, Cover, Decided, Line, Reply, same
from consilium.formats import Found, Json, coded, concept, encode_document as encoded, identity, lean
from consilium.ledger.api import Refused

OF_OTHERS: Final = frozenset({"implicitRules", "insurance", "related"})
"""The elements of a Claim that are dropped because they lead to other coverages and claims."""


class AdjudicatedClaim(NamedTuple):
    """A claim or prior authorisation request with the payer's response."""

    bill: Bill
    reply: Reply


def write_bundle(cover: Cover, answered: Iterable[AdjudicatedClaim]) -> bytes:
    """Build the transfer Bundle, without the amounts that the payer or the patient paid."""
    about = _address()
    entries = [(about, write_cover(replace(cover, document=b"")))]
    for bill, reply in answered:
        claim = _address()
        entries.append((claim, encoded(_claim(bill, about))))
        told = _without_sums(bill, reply)
        told = replace(told, claim=(claim,), patient=cover.patient, payer=reply.payer or cover.payer)
        entries.append((_address(), write_reply(bill, told)))
    listed = [{"fullUrl": address, "resource": msgspec.Raw(raw)} for address, raw in entries]
    return encoded({"resourceType": "Bundle", "type": "collection", "entry": listed})


def read_bundle(raw: bytes) -> list[AdjudicatedClaim]:
    """Return the claims in a transfer Bundle with their responses. Raises Refused as `fhir.read_bills` does."""
    bills = {name: one for one in fhir.read_bills(raw) for name in one.names}
    pairs = [
        (next((bills[name] for name in one.claim if name in bills), None), one)
        for one in fhir.read_replies(raw)
    ]
    return [AdjudicatedClaim(bill, reply) for bill, reply in pairs if bill is not None]


# --- internals --------------------------------------------------------------------------------------------------------


def _address() -> str:
    """Return a random `fullUrl` for an entry. Ledger ids are not used because they would link one person's claims."""
    return uuid4().urn


def _claim(bill: Bill, cover: str) -> Json:
    """Return the provider's Claim, rewritten to refer only to this coverage."""
    plain = {
        "resourceType": "Claim",
        **identity("Claim", (*bill.names, *bill.numbers)),
        "status": "active",
        "type": {"text": "not stated"},
        "use": "claim" if bill.use == "claim" else "preauthorization",
        "patient": write.reference(bill.patient),
        **write.moment("created", bill.written),
        "insurer": write.reference(bill.payer),
        "provider": write.reference(bill.provider),
        "priority": coded(f"{HL7}processpriority", "stat" if bill.use == "urgent" else "normal"),
        "item": [_item(one, bill.currency) for one in bill.lines],
        "total": write.amount(bill.total, bill.currency),
    }
    numbers = [number for one in bill.insurance if one.is_this for number in one.authorisations]
    insurance = {"sequence": 1, "focal": True, "coverage": {"reference": cover}, "preAuthRef": numbers}
    found: Json = lean({**plain, **_as_written(bill), "insurance": [insurance]})
    return found


def _item(line: Line, currency: str) -> Json:
    return {
        "sequence": line.number,
        "productOrService": write.service(line.service, line.called),
        "modifier": [concept([one]) for one in line.modifiers],
        "servicedPeriod": write.period(line.first_day, line.last_day),
        "quantity": {"value": line.units},
        "net": write.amount(line.net, currency),
    }


def _as_written(bill: Bill) -> Json:
    """Return the original Claim with its referenced resources contained, or an empty dict if there is no original."""
    try:
        source = Source(bill.document)
    except Refused:
        return {}
    claims = [one.found for one in source.resources("Claim") if same(one.names(), bill.names)]
    if not claims:
        return {}
    inside: dict[int, tuple[str, Found]] = {}

    def taken(value: Any, at: Found, without: Collection[str] = ("contained",)) -> Any:
        if isinstance(value, list):
            return [taken(one, at) for one in value]
        if not isinstance(value, dict):
            return value
        if "valueMoney" in value:
            return {}  # a Money extension could reveal what the patient paid
        target = source.document.follow(value, at)
        if target is not None and target.kind not in ABOUT_CLAIMS:
            name, _ = inside.setdefault(id(target), (f"{len(inside) + 1}", target))
            value = {**value, "reference": f"#{name}"}
        return {name: taken(one, at) for name, one in value.items() if name not in without}

    claim: Json = taken(claims[0].value, claims[0], {"contained", *OF_OTHERS})
    contained: list[Json] = []
    while len(contained) < len(inside):
        name, one = list(inside.values())[len(contained)]
        contained.append({**taken(one.value, one, ("contained", "meta", "text")), "id": name})
    return {**claim, "contained": contained}


def _without_sums(bill: Bill, reply: Reply) -> Reply:
    """Strip a response down to what another payer may see: the approvals, and the reasons for denials."""
    units = {one.number: one.units for one in bill.lines}
    return replace(
        reply,
        document=b"",
        names=(),
        lines=tuple(_line(one, units[one.number]) for one in reply.lines if one.number in units),
        submitted=None,
        allowed=None,
        paid=None,
        payment=None,
        adjustment=0,
        reasons=() if reply.outcome == "granted" else reply.reasons,
    )


def _line(answer: Decided, asked: Decimal) -> Decided:
    units = None if answer.denied else asked if answer.units is None else answer.units
    return Decided(
        number=answer.number,
        denied=answer.denied,
        reasons=answer.reasons if answer.denied else (),
        units=units,
        first_day=answer.first_day,
        last_day=answer.last_day,
        authorisation=answer.authorisation,
    )
