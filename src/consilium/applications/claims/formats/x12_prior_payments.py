"""Read what payers outside the network have paid, as a provider's 837 reports it in loops 2320 and 2430.

A payer leaves for the next one what it assigned to the patient (adjustment group PR). The provider writes off the rest.
"""

from __future__ import annotations

import base64
from collections.abc import Sequence
from decimal import Decimal
from typing import Final

import msgspec

from consilium.applications.claims.formats import x12, x12_names
from consilium.applications.claims.formats.fhir_explanation import original
from consilium.applications.claims.model.documents import ClaimDocument, Decided, ResponseDocument
from consilium.applications.claims.model.prior_payments import apportion
from consilium.formats import coded, digits_of, minor_units, parts
from consilium.ledger.api import Refused

_RANKS: Final = "PSTABCDEFGH"
"""The values of SBR01, in the order in which the payers pay."""


class _Attachment(msgspec.Struct, frozen=True):
    claim: x12.Claim


def reported_replies(bill: ClaimDocument) -> list[ResponseDocument]:
    """Return a response for each previous payer in order, or nothing unless all of their payments are stated."""
    try:
        entries = parts(original(bill).get("supportingInfo"))
        categories = [entry.get("category") for entry in entries]
        attachment = entries[categories.index(coded(x12_names.SOURCE, "837"))]["valueAttachment"]
        claim = msgspec.json.decode(base64.b64decode(attachment["data"]), type=_Attachment).claim
        own_rank = [coded(x12_names.PRIOR_PAYMENT, rank) in categories for rank in _RANKS].index(True)
        policies = [
            policy for rank in _RANKS[:own_rank] for policy in claim.other_policies if policy.rank == rank
        ]
        if len(policies) != own_rank or [line.number for line in claim.lines] != [
            line.number for line in bill.lines
        ]:
            return []
        replies: list[ResponseDocument] = []
        for policy in policies:
            replies.append(_reply(bill, claim, policy, replies))
    except KeyError, TypeError, ValueError, Refused, msgspec.MsgspecError:
        return []
    return replies


def _reply(
    bill: ClaimDocument,
    claim: x12.Claim,
    policy: x12.OtherPolicy,
    earlier_replies: Sequence[ResponseDocument],
) -> ResponseDocument:
    """Build one payer's response. Raises ValueError if its payment is missing or negative."""

    def minor(amount: Decimal) -> int:
        return minor_units(amount, digits_of(bill.currency), by_program=True)

    def left_by(adjustments: Sequence[x12.Adjustment], amounts: Sequence[x12.Amount]) -> int | None:
        if adjustments:
            return max(sum(minor(part.amount) for part in adjustments if part.group == "PR"), 0)
        liability = x12.find(amounts, "EAF")
        return None if liability is None else max(minor(liability.value), 0)

    payer = x12.party(policy.parties, "PR") or x12.Party(role="PR")
    is_only_payer = len(claim.other_policies) == 1
    payments_by_line = [
        [payment for payment in line.prior_payments if is_only_payer or payment.payer_id == payer.id]
        for line in claim.lines
    ]
    line_payments = [sum(minor(payment.paid) for payment in payments) for payments in payments_by_line]
    stated_total = x12.find(policy.amounts, "D")
    paid = sum(line_payments) if stated_total is None else minor(stated_total.value)
    if min(paid, *line_payments) < 0 or (stated_total is None and not any(payments_by_line)):
        raise ValueError("the payment is unknown")
    # Amounts for the whole claim are divided like the lines' payments, or else like their charges.
    weights = line_payments if any(line_payments) else [line.net for line in bill.lines]
    is_itemised = any(payments_by_line)
    claim_left = left_by(policy.adjustments, () if is_itemised else policy.amounts)
    decisions = []
    for index, (line, payments, line_paid, claim_part) in enumerate(
        zip(
            bill.lines,
            payments_by_line,
            apportion(paid, weights),
            apportion(claim_left or 0, weights),
            strict=True,
        )
    ):
        line_left = left_by(
            [adjustment for payment in payments for adjustment in payment.adjustments],
            [amount for payment in payments for amount in payment.amounts],
        )
        paid_so_far = line_paid + sum(reply.lines[index].paid or 0 for reply in earlier_replies)
        is_stated = line_left is not None or (claim_left is not None and not is_itemised)
        allowed = min(paid_so_far + (line_left or 0) + claim_part, line.net) if is_stated else line.net
        decisions.append(Decided(number=line.number, allowed=max(allowed, line_paid), paid=line_paid))
    return ResponseDocument(
        document=b"",
        names=(),
        claim=bill.names,
        payer=(f"|{payer.name or payer.id}",),
        outcome="granted",
        currency=bill.currency,
        lines=tuple(decisions),
        allowed=sum(decision.allowed or 0 for decision in decisions),
        paid=paid,
    )
