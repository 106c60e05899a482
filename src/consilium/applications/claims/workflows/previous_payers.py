"""Find the responses of the payers that pay before a claim's own payer, inside or outside the network."""

from __future__ import annotations

from typing import NamedTuple

from consilium.applications.claims.formats.fhir_prior_payments import attached_reply
from consilium.applications.claims.formats.x12_names import reports_prior_payment
from consilium.applications.claims.model.documents import ClaimDocument, ResponseDocument, same
from consilium.applications.claims.model.prior_payments import prior_payments
from consilium.applications.claims.model.private_data import BillText


class PreviousPayer(NamedTuple):
    """What one previous payer paid, and what remained afterwards, in minor units.

    `is_signed` is false if only the provider reports the amounts. `name` is empty unless it does.
    """

    name: str
    paid: int
    left: int
    is_signed: bool


def earlier_replies(claim_content: BillText) -> list[ResponseDocument]:
    """Return the signed responses that a claim includes, with the payments that its provider reports."""
    signed_replies = [signed_reply.reply for signed_reply in claim_content.earlier]
    if not reports_prior_payment(claim_content.bill):
        return _with_attached(claim_content.bill, signed_replies)
    # The X12 model is slow to import, and most commands never need it.
    from consilium.applications.claims.formats.x12_prior_payments import reported_replies

    return max(signed_replies, reported_replies(claim_content.bill), key=len)


def payer_rank(bill: ClaimDocument) -> int:
    """Return the number of coverages that a claim lists before the one that it bills."""
    return next((rank for rank, insurance in enumerate(bill.insurance) if insurance.is_this), 0)


def _with_attached(bill: ClaimDocument, signed_replies: list[ResponseDocument]) -> list[ResponseDocument]:
    """Insert the responses of outside payers. An attachment never takes the place of a signed response."""
    replies = list(signed_replies)
    for rank, insurance in enumerate(bill.insurance[: payer_rank(bill)]):
        is_known = any(same(insurance.answer, reply.names) for reply in replies)
        if not is_known and (outside_reply := attached_reply(bill, insurance)) is not None:
            replies.insert(rank, outside_reply)
    return replies


def previous_payers(claim_content: BillText) -> list[PreviousPayer]:
    """Summarise each previous payer's response for a reviewer."""
    replies = earlier_replies(claim_content)
    is_signed = len(replies) == len(claim_content.earlier)
    return [
        PreviousPayer(
            "" if is_signed else next(iter(reply.payer), "").rpartition("|")[2],
            reply.paid or 0,
            sum(payment.left for payment in prior_payments(claim_content.bill, replies[:count]).values()),
            is_signed,
        )
        for count, reply in enumerate(replies, 1)
    ]
