"""Parse FHIR R4 PaymentReconciliation resources and the PaymentNotices that announce them to payees.

Sources: FHIR R4 paymentreconciliation.html, paymentnotice.html.
"""

from __future__ import annotations

from collections.abc import Sequence

from consilium.applications.claims.errors import TOO_MANY_LINES
from consilium.applications.claims.formats.fhir_resource import ABOUT_CLAIMS, Resource, day_in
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
    said = resource.said
    details = list(said["detail"])
    if len(details) > PARTS_MAX:
        raise TOO_MANY_LINES(f"{said.path} has {len(details)} details; the limit is {PARTS_MAX}")
    said["outcome"].word(("complete",))  # A payment that is queued, partial or failed has settled nothing.
    payee: Names = ()
    noticed: int | None = None
    names = [*resource.names(), *said["paymentIdentifier"].names()]
    for notice in (one for one in notices if not one.is_cancelled()):
        payee = payee or notice.referred(notice.said["payee"])
        noticed = resource.sum(notice.said["amount"], may_be_negative=True)
        names += notice.names()
    return Remittance(
        document=resource.taken(ABOUT_CLAIMS, TRANSFER_BYTES_MAX),
        names=bounded(names),
        payer=resource.referred(said["paymentIssuer"]),
        day=day_in(said["paymentDate"]) or day_in(said["created"]),
        total=_sum(resource, said["paymentAmount"]),
        parts=tuple(_part(resource, one, payee) for one in details),
        currency=resource.currency,
        noticed=noticed,
        cancelled=resource.is_cancelled(),
    )


def noticed(notice: Resource) -> Remittance:
    """Parse a standalone PaymentNotice as a payment for one claim."""
    said = notice.said
    amount = _sum(notice, said["amount"])
    part = Paid(
        claim=notice.referred(said["request"]),
        payee=notice.referred(said["payee"] or said["provider"]),
        amount=amount,
        answer=notice.referred(said["response"]),
    )
    return Remittance(
        document=notice.taken(ABOUT_CLAIMS, TRANSFER_BYTES_MAX),
        names=bounded([*notice.referred(said["payment"]), *notice.names()]),
        payer=(),
        day=day_in(said["paymentDate"]) or day_in(said["created"]),
        currency=notice.currency,
        total=amount,
        parts=(part,),
        cancelled=notice.is_cancelled(),
    )


def _part(resource: Resource, detail: Member, payee: Names) -> Paid:
    return Paid(
        claim=resource.referred(detail["request"]),
        payee=resource.referred(detail["payee"]) or payee,
        amount=_sum(resource, detail["amount"]),
        answer=resource.referred(detail["response"]),
    )


def _sum(resource: Resource, money: Member) -> int:
    """Parse a required amount. A negative amount is a recoupment."""
    units = resource.sum(money, may_be_negative=True)
    if units is None:
        raise money.refuse("missing")
    return units
