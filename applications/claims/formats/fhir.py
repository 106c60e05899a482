"""Coverages, claims, answers and payments of FHIR R4, as providers' and payers' systems write them.

    (bill,) = read_bills(raw)       # Claim: for money, or for an authorisation
    require_bill(bill)              # `sums.py`

Each function finds all that it is about in a file, whatever holds it, and returns nothing where there is none. What
cannot be used is refused by the name of the member; whether sums agree is not looked at here. Drafts are refused:
nobody has sent them.

All raise Refused `claims.bad_document`, `claims.bad_member`, `claims.other_currency`, `claims.too_long`,
`claims.too_many_lines`, `money.*`, `bundle.*`.
"""

from __future__ import annotations

from consilium.applications.claims.formats.fhir_claims import bill_of
from consilium.applications.claims.formats.fhir_coverages import cover_of
from consilium.applications.claims.formats.fhir_payments import noticed, remittance_of
from consilium.applications.claims.formats.fhir_resource import Resource, Source
from consilium.applications.claims.formats.fhir_responses import reply_of
from consilium.applications.claims.model.documents import Bill, Cover, Remittance, Reply


def read_covers(raw: bytes) -> list[Cover]:
    """Each Coverage."""
    return [cover_of(one) for one in Source(raw).resources("Coverage")]


def read_bills(raw: bytes) -> list[Bill]:
    """Each Claim; predeterminations count as authorisations."""
    return [bill_of(one) for one in Source(raw).resources("Claim")]


def read_replies(raw: bytes) -> list[Reply]:
    """Each ClaimResponse and ExplanationOfBenefit."""
    return [reply_of(one) for one in Source(raw).resources("ClaimResponse", "ExplanationOfBenefit")]


def read_remittances(raw: bytes) -> list[Remittance]:
    """Each PaymentReconciliation, with what a PaymentNotice adds; and each notice whose payment is not there."""
    source = Source(raw)
    payments = source.resources("PaymentReconciliation")
    notices: dict[int, list[Resource]] = {id(one.found): [] for one in payments}
    alone: list[Resource] = []
    for notice in source.resources("PaymentNotice"):
        payment = source.document.follow(notice.said["payment"].value, notice.found)
        notices.get(id(payment), alone).append(notice)
    return [remittance_of(one, notices[id(one.found)]) for one in payments] + [noticed(one) for one in alone]
