"""Check that a document's amounts are consistent before any money moves.

    require_bill(bill)                      # as the provider, before submitting
    require_reply(bill, reply, earlier)     # as the payer, and again as the provider
    require_remittance(remittance)

An inconsistent document can still be parsed and shown, because it may be all that a patient has. These checks
reject it and report both amounts. An omitted amount is never an inconsistency.
"""

from __future__ import annotations

import re
from collections.abc import Callable, Iterable, Iterator, Sequence
from contextlib import contextmanager
from datetime import date
from decimal import Decimal
from typing import Final

from consilium.applications.claims.errors import (
    MORE_THAN_ALLOWED,
    MORE_THAN_BILLED,
    NO_REASON,
    NOTHING_ASKED,
    OTHER_CURRENCY,
    SUMS_DIFFER as SUMS_DIFFER,
)
from consilium.applications.claims.model.cost_sharing import billed_details
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    Decided,
    Line,
    Names,
    Remittance,
    ResponseDocument,
)
from consilium.formats import digits_of, format_money as written
from consilium.ledger.api import Refused

REASONS_SINCE: Final = date(2026, 1, 1)
"""The date from which a denied authorisation must give a specific reason (CMS-0057-F, 42 CFR 422.122).

A denied claim has always needed one (42 CFR 422.568, 45 CFR 147.136).
"""

_UNITS: Final = re.compile(r"\b([0-9]{1,19}) minor units")

Owed = Callable[[Names], int | None]
"""A function from a claim's names to the amount owed for it: negative for a recoupment, None if unknown."""


def require_bill(bill: ClaimDocument) -> None:
    """Check that a claim has lines and that they add up.

    Raises Refused `claims.nothing_asked`, `claims.sums_differ`.
    """
    if not bill.lines:
        raise NOTHING_ASKED("the claim has no lines")
    if bill.use == "claim" and not bill.currency:
        raise NOTHING_ASKED("the claim has no amounts")
    for line in bill.lines:
        _require_line(line, f"line {line.number}", bill.currency)
    _require_equal("the total", bill.total, sum(line.net for line in bill.lines), bill.currency)


def require_reply(
    bill: ClaimDocument | None,
    reply: ResponseDocument,
    earlier_replies: Sequence[ResponseDocument] = (),
    *,
    reasons_since: date | None = REASONS_SINCE,
) -> None:
    """Check that a response is consistent with itself and its claim, and gives reasons for denials.

    Args:
        bill: The claim, or None to check the response alone.
        earlier_replies: The previous payers' responses, in order.
        reasons_since: An authorisation denied before this date needs no reason. With None, it never needs one.

    Raises:
        Refused: `claims.sums_differ`, `claims.other_currency`, `claims.more_than_billed`,
            `claims.more_than_allowed`, `claims.no_reason`.
    """
    _require_consistent(reply)
    if bill is not None:
        _require_matches_claim(bill, reply)
    for line in reply.lines:
        _require_allowed(f"line {line.number}", line.paid, line.allowed, reply.currency)
    _require_allowed("in all", reply.paid, reply.allowed, reply.currency)
    if bill is not None and earlier_replies:
        _require_combined_limit(bill, reply, earlier_replies)
    is_exempt = reply.use != "claim" and (
        reasons_since is None or (reply.written is not None and reply.written < reasons_since)
    )
    if not is_exempt:
        _require_reasons(reply)


def require_remittance(remittance: Remittance, owed: Owed | None = None) -> None:
    """Check that a payment's lines add up to its total and match `owed`, if given.

    Raises Refused `claims.sums_differ`.
    """
    currency = remittance.currency
    _require_equal("the payment", remittance.total, sum(part.amount for part in remittance.parts), currency)
    if remittance.noticed is not None and remittance.noticed != remittance.total:
        mismatch_text = (
            f"{in_words(remittance.noticed, currency)}, but the payment is "
            f"{in_words(remittance.total, currency)}"
        )
        raise SUMS_DIFFER(f"a notice of the payment says {mismatch_text}")
    for part in remittance.parts:
        amount_owed = owed(part.claim) if owed is not None and part.claim else None
        if amount_owed is not None and amount_owed != part.amount:
            mismatch_text = (
                f"{in_words(part.amount, currency)}, but {in_words(amount_owed, currency)} is owed"
            )
            raise SUMS_DIFFER(f"{part.claim[0]}: {mismatch_text}")


def payable(reply: ResponseDocument) -> int:
    """Return the amount that the payer transfers for an approved claim."""
    return (reply.paid or 0) if reply.payment is None else reply.payment


# --- claims -----------------------------------------------------------------------------------------------------------


def _require_line(line: Line, location: str, currency: str) -> None:
    """Check recursively that a line equals its price times its units and the sum of its details."""
    if line.price is not None:
        product = line.price * line.units
        # A rounded price can be off by half a minor unit for each unit of the service.
        if abs(product - line.net) > max(line.units, Decimal(1)) / 2:
            product_text = f"{line.units:f} times {in_words(line.price, currency)}"
            raise SUMS_DIFFER(f"{location} is {in_words(line.net, currency)}, and not {product_text}")
    if line.details:
        _require_equal(location, line.net, sum(detail.net for detail in line.details), currency)
    for detail in line.details:
        _require_line(detail, f"{location}, detail {detail.number}", currency)


# --- responses --------------------------------------------------------------------------------------------------------


def _require_consistent(reply: ResponseDocument) -> None:
    """Check that a response's totals, lines, details and payment agree."""
    _require_parts("in all", reply, reply.lines, reply.currency)
    for line in reply.lines:
        _require_details(f"line {line.number}", line, reply.currency)
    if (
        reply.payment is not None
        and reply.paid is not None
        and reply.payment != reply.paid - reply.adjustment
    ):
        adjustment_text = f" less {in_words(reply.adjustment, reply.currency)}" if reply.adjustment else ""
        approved_text = f"{in_words(reply.paid, reply.currency)}{adjustment_text}"
        raise SUMS_DIFFER(
            f"{approved_text} is approved, but {in_words(reply.payment, reply.currency)} is paid"
        )


def _require_details(location: str, line: Decided, currency: str) -> None:
    if details := billed_details(line):
        _require_parts(location, line, details, currency)
    for detail in details:
        _require_details(f"{location}, detail {detail.number}", detail, currency)


def _require_parts(
    location: str, parent: Decided | ResponseDocument, parts: Sequence[Decided], currency: str
) -> None:
    """Check the billed, allowed and paid amounts against the sums of the parts."""
    # Added lines were not billed. A denied line without amounts counts as zero allowed and zero paid.
    sums = (
        ("billed", parent.submitted, [part.submitted for part in parts if part.number]),
        (
            "accepted",
            parent.allowed,
            [0 if part.denied and part.allowed is None else part.allowed for part in parts],
        ),
        ("paid", parent.paid, [0 if part.denied and part.paid is None else part.paid for part in parts]),
    )
    for amount_name, total, part_amounts in sums:
        stated_amounts = [amount for amount in part_amounts if amount is not None]
        exceeds_total = total is not None and sum(stated_amounts) > total
        if total is not None and (
            exceeds_total or (stated_amounts and len(stated_amounts) == len(part_amounts))
        ):
            _require_equal(f"{location}, {amount_name}", total, sum(stated_amounts), currency)


def _require_matches_claim(bill: ClaimDocument, reply: ResponseDocument) -> None:
    """Check that a response matches its claim and approves no more than was billed."""
    if reply.currency and bill.currency and reply.currency != bill.currency:
        raise OTHER_CURRENCY(f"the claim is in {bill.currency}, but the response is in {reply.currency}")
    if reply.submitted is not None and reply.submitted != bill.total:
        billed_text = f"{in_words(reply.submitted, reply.currency)} was billed"
        raise SUMS_DIFFER(
            f"the response says that {billed_text}, but the claim says {in_words(bill.total, bill.currency)}"
        )
    if bill.use != "claim":
        _require_units(bill, reply)
    if bill.use != "claim" and not bill.currency:
        return  # the authorisation request had no amounts
    billed_by_line = _sum_by_line((line.number, line.net) for line in bill.lines)
    paid_by_line = _sum_by_line((line.number, line.paid or 0) for line in reply.lines if line.number)
    for number, paid in paid_by_line.items():
        if paid > billed_by_line.get(number, 0):
            _refuse_more(f"line {number}", paid, billed_by_line.get(number, 0), reply.currency)
    if reply.paid is not None and reply.paid > bill.total:
        _refuse_more("in all", reply.paid, bill.total, reply.currency)


def _require_units(bill: ClaimDocument, reply: ResponseDocument) -> None:
    """Check that a response authorises no more units of a service than were requested."""
    for line in bill.lines:
        decisions = [
            decision for decision in reply.lines if decision.number == line.number and not decision.denied
        ]
        units = sum(line.units if decision.units is None else decision.units for decision in decisions)
        if units > line.units:
            raise MORE_THAN_BILLED(
                f"line {line.number}: {units:f} units are authorised, but {line.units:f} were requested"
            )


def _sum_by_line(line_amounts: Iterable[tuple[int, int]]) -> dict[int, int]:
    totals_by_line: dict[int, int] = {}
    for number, amount in line_amounts:
        totals_by_line[number] = totals_by_line.get(number, 0) + amount
    return totals_by_line


def _refuse_more(location: str, paid: int, billed: int, currency: str) -> None:
    raise MORE_THAN_BILLED(
        f"{location}: {in_words(paid, currency)} is approved, but {in_words(billed, currency)} was billed"
    )


def _require_allowed(location: str, paid: int | None, allowed: int | None, currency: str) -> None:
    if paid is not None and allowed is not None and paid > allowed:
        mismatch_text = (
            f"{in_words(paid, currency)} is approved, but the allowed amount is {in_words(allowed, currency)}"
        )
        raise MORE_THAN_ALLOWED(f"{location}: {mismatch_text}")


def _require_combined_limit(
    bill: ClaimDocument, reply: ResponseDocument, earlier_replies: Sequence[ResponseDocument]
) -> None:
    """Check that all payers together pay at most the first payer's allowed amount.

    Lines that the first payer denied count at their full charge, because the next payer decides them afresh.
    """
    granted_replies = [payer_reply for payer_reply in earlier_replies if payer_reply.outcome == "granted"]
    if not granted_replies or granted_replies[0].allowed is None:
        return
    allowed_by_denied_line = {
        line.number: line.allowed or 0 for line in granted_replies[0].lines if line.denied
    }
    allowed_total = granted_replies[0].allowed + sum(
        line.net - allowed_by_denied_line[line.number]
        for line in bill.lines
        if line.number in allowed_by_denied_line
    )
    total_paid = sum(payer_reply.paid or 0 for payer_reply in (*granted_replies, reply))
    if total_paid > allowed_total:
        paid_text = f"all payers together pay {in_words(total_paid, reply.currency)}"
        raise MORE_THAN_ALLOWED(
            f"{paid_text}, but the first payer allowed {in_words(allowed_total, reply.currency)}"
        )


def _require_reasons(reply: ResponseDocument) -> None:
    if reply.reasons:
        return
    for line in reply.lines:
        if line.denied and not line.reasons:
            raise NO_REASON(f"line {line.number}")
    if reply.outcome == "denied" and not any(line.denied for line in reply.lines):
        raise NO_REASON("for the whole claim")


# --- messages ---------------------------------------------------------------------------------------------------------


def _require_equal(location: str, total: int, parts_total: int, currency: str) -> None:
    if total != parts_total:
        raise SUMS_DIFFER(
            f"{location}: {in_words(total, currency)}, but the parts add up to {in_words(parts_total, currency)}"
        )


@contextmanager
def formatted_amounts(currency: str) -> Iterator[None]:
    """Rewrite minor units in the details of ledger errors as formatted amounts in this currency."""
    try:
        yield
    except Refused as refusal:
        refusal.detail = _UNITS.sub(
            lambda units_match: in_words(int(units_match[1]), currency), refusal.detail
        )
        raise


def in_words(minor_units: int | Decimal, currency: str) -> str:
    """Format minor units as `120.00 USD`. A unit price can have more decimal places than its currency."""
    digits = digits_of(currency)
    whole_units = int(minor_units)
    text = (
        written(whole_units, digits)
        if whole_units == minor_units
        else f"{Decimal(minor_units).scaleb(-digits).normalize():f}"
    )
    return f"{text} {currency}".strip()
