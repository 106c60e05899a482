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
from consilium.applications.claims.formats.fhir_resource import CLAIMS_RESOURCE_TYPES, Source
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    CoverageDocument,
    Decided,
    Line,
    ResponseDocument,
    same,
)
from consilium.formats import (
    Json,
    LocatedResource,
    coded,
    concept,
    encode_document as encoded,
    identity,
    lean,
)
from consilium.ledger.api import Refused

DROPPED_ELEMENTS: Final = frozenset({"implicitRules", "insurance", "related"})
"""The elements of a Claim that are dropped because they lead to other coverages and claims."""


class AdjudicatedClaim(NamedTuple):
    """A claim or prior authorisation request with the payer's response."""

    bill: ClaimDocument
    reply: ResponseDocument


def write_bundle(cover: CoverageDocument, adjudicated_claims: Iterable[AdjudicatedClaim]) -> bytes:
    """Build the transfer Bundle, without the amounts that the payer or the patient paid."""
    coverage_url = _random_url()
    entries = [(coverage_url, write_cover(replace(cover, document=b"")))]
    for bill, reply in adjudicated_claims:
        claim_url = _random_url()
        entries.append((claim_url, encoded(_claim(bill, coverage_url))))
        redacted_reply = _without_amounts(bill, reply)
        redacted_reply = replace(
            redacted_reply, claim=(claim_url,), patient=cover.patient, payer=reply.payer or cover.payer
        )
        entries.append((_random_url(), write_reply(bill, redacted_reply)))
    bundle_entries = [{"fullUrl": address, "resource": msgspec.Raw(raw)} for address, raw in entries]
    return encoded({"resourceType": "Bundle", "type": "collection", "entry": bundle_entries})


def read_bundle(raw: bytes) -> list[AdjudicatedClaim]:
    """Return the claims in a transfer Bundle with their responses. Raises Refused as `fhir.read_bills` does."""
    bills_by_name = {name: bill for bill in fhir.read_bills(raw) for name in bill.names}
    pairs = [
        (next((bills_by_name[name] for name in reply.claim if name in bills_by_name), None), reply)
        for reply in fhir.read_replies(raw)
    ]
    return [AdjudicatedClaim(bill, reply) for bill, reply in pairs if bill is not None]


# --- internals --------------------------------------------------------------------------------------------------------


def _random_url() -> str:
    """Return a random `fullUrl` for an entry. Ledger ids are not used because they would link one person's claims."""
    return uuid4().urn


def _claim(bill: ClaimDocument, coverage_url: str) -> Json:
    """Return the provider's Claim, rewritten to refer only to this coverage."""
    default_fields = {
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
        "item": [_item(line, bill.currency) for line in bill.lines],
        "total": write.amount(bill.total, bill.currency),
    }
    numbers = [
        number
        for claim_insurance in bill.insurance
        if claim_insurance.is_this
        for number in claim_insurance.authorisations
    ]
    insurance = {"sequence": 1, "focal": True, "coverage": {"reference": coverage_url}, "preAuthRef": numbers}
    claim: Json = lean({**default_fields, **_original_claim(bill), "insurance": [insurance]})
    return claim


def _item(line: Line, currency: str) -> Json:
    return {
        "sequence": line.number,
        "productOrService": write.service(line.service, line.called),
        "modifier": [concept([modifier]) for modifier in line.modifiers],
        "servicedPeriod": write.period(line.first_day, line.last_day),
        "quantity": {"value": line.units},
        "net": write.amount(line.net, currency),
    }


def _original_claim(bill: ClaimDocument) -> Json:
    """Return the original Claim with its referenced resources contained, or an empty dict if there is no original."""
    try:
        source = Source(bill.document)
    except Refused:
        return {}
    claims = [resource.entry for resource in source.resources("Claim") if same(resource.names(), bill.names)]
    if not claims:
        return {}
    referenced_resources: dict[int, tuple[str, LocatedResource]] = {}

    def copy_element(
        value: Any, parent_entry: LocatedResource, omitted_names: Collection[str] = ("contained",)
    ) -> Any:
        if isinstance(value, list):
            return [copy_element(child, parent_entry) for child in value]
        if not isinstance(value, dict):
            return value
        if "valueMoney" in value:
            return {}  # a Money extension could reveal what the patient paid
        target = source.document.follow(value, parent_entry)
        if target is not None and target.kind not in CLAIMS_RESOURCE_TYPES:
            name, _ = referenced_resources.setdefault(
                id(target), (f"{len(referenced_resources) + 1}", target)
            )
            value = {**value, "reference": f"#{name}"}
        return {
            name: copy_element(child, parent_entry)
            for name, child in value.items()
            if name not in omitted_names
        }

    claim: Json = copy_element(claims[0].value, claims[0], {"contained", *DROPPED_ELEMENTS})
    contained: list[Json] = []
    while len(contained) < len(referenced_resources):
        name, referenced_entry = list(referenced_resources.values())[len(contained)]
        contained.append(
            {
                **copy_element(referenced_entry.value, referenced_entry, ("contained", "meta", "text")),
                "id": name,
            }
        )
    return {**claim, "contained": contained}


def _without_amounts(bill: ClaimDocument, reply: ResponseDocument) -> ResponseDocument:
    """Strip a response down to what another payer may see: the approvals, and the reasons for denials."""
    units_by_number = {line.number: line.units for line in bill.lines}
    return replace(
        reply,
        document=b"",
        names=(),
        lines=tuple(
            _redact_decision(decision, units_by_number[decision.number])
            for decision in reply.lines
            if decision.number in units_by_number
        ),
        submitted=None,
        allowed=None,
        paid=None,
        payment=None,
        adjustment=0,
        reasons=() if reply.outcome == "granted" else reply.reasons,
    )


def _redact_decision(decision: Decided, requested_units: Decimal) -> Decided:
    units = None if decision.denied else requested_units if decision.units is None else decision.units
    return Decided(
        number=decision.number,
        denied=decision.denied,
        reasons=decision.reasons if decision.denied else (),
        units=units,
        first_day=decision.first_day,
        last_day=decision.last_day,
        authorisation=decision.authorisation,
    )
