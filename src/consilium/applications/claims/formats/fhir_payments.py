"""Parse FHIR R4 PaymentReconciliation resources and the PaymentNotices that announce them to payees.

Sources: FHIR R4 paymentreconciliation.html, paymentnotice.html.
"""

from __future__ import annotations

from collections.abc import Sequence

from consilium.applications.claims.errors import TOO_MANY_LINES
from consilium.applications.claims.formats.fhir_resource import CLAIMS_RESOURCE_TYPES, Resource, day_in
from consilium.applications.claims.model.documents import (
    PARTS_MAX,
    TRANSFER_BYTES_MAX,
    Names,
    Paid,
    Remittance,
)
from consilium.formats import Member, bounded


def remittance_of(resource: Resource, notices: Sequence[Resource] = ()) -> Remittance:
    """Parse a PaymentReconciliation, merging in the payee, amount and identifiers of its notices."""
    elements = resource.elements
    details = list(elements["detail"])
    if len(details) > PARTS_MAX:
        raise TOO_MANY_LINES(f"{elements.path} has {len(details)} details; the limit is {PARTS_MAX}")
    elements["outcome"].word(
        ("complete",)
    )  # A payment that is queued, partial or failed has settled nothing.
    payee: Names = ()
    notice_amount: int | None = None
    names = [*resource.names(), *elements["paymentIdentifier"].names()]
    for notice in (payment_notice for payment_notice in notices if not payment_notice.is_cancelled()):
        payee = payee or notice.referred(notice.elements["payee"])
        notice_amount = resource.sum(notice.elements["amount"], may_be_negative=True)
        names += notice.names()
    return Remittance(
        document=resource.excerpt(CLAIMS_RESOURCE_TYPES, TRANSFER_BYTES_MAX),
        names=bounded(names),
        payer=resource.referred(elements["paymentIssuer"]),
        day=day_in(elements["paymentDate"]) or day_in(elements["created"]),
        total=_required_amount(resource, elements["paymentAmount"]),
        parts=tuple(_part(resource, detail, payee) for detail in details),
        currency=resource.currency,
        noticed=notice_amount,
        cancelled=resource.is_cancelled(),
    )


def remittance_of_notice(notice: Resource) -> Remittance:
    """Parse a standalone PaymentNotice as a payment for one claim."""
    elements = notice.elements
    amount = _required_amount(notice, elements["amount"])
    part = Paid(
        claim=notice.referred(elements["request"]),
        payee=notice.referred(elements["payee"] or elements["provider"]),
        amount=amount,
        answer=notice.referred(elements["response"]),
    )
    return Remittance(
        document=notice.excerpt(CLAIMS_RESOURCE_TYPES, TRANSFER_BYTES_MAX),
        names=bounded([*notice.referred(elements["payment"]), *notice.names()]),
        payer=(),
        day=day_in(elements["paymentDate"]) or day_in(elements["created"]),
        currency=notice.currency,
        total=amount,
        parts=(part,),
        cancelled=notice.is_cancelled(),
    )


def _part(resource: Resource, detail: Member, payee: Names) -> Paid:
    return Paid(
        claim=resource.referred(detail["request"]),
        payee=resource.referred(detail["payee"]) or payee,
        amount=_required_amount(resource, detail["amount"]),
        answer=resource.referred(detail["response"]),
    )


def _required_amount(resource: Resource, money: Member) -> int:
    """Parse a required amount. A negative amount is a recoupment."""
    units = resource.sum(money, may_be_negative=True)
    if units is None:
        raise money.refuse("missing")
    return units
