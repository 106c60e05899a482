"""Whether the sums of a document agree, before money moves on it.

    require_bill(bill)                      # as its provider, before it is sent
    require_reply(bill, reply, earlier)     # as the payer, and again as the provider
    require_remittance(remittance)

A document that contradicts itself is read and shown like any other: it may be all that a patient has. Here it is
refused, with both sums. A sum that a document leaves out contradicts nothing.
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
from consilium.applications.claims.model.documents import Bill, Decided, Line, Names, Remittance, Reply
from consilium.formats import digits_of, format_money as written
from consilium.ledger.api import Refused

REASONS_SINCE: Final = date(2026, 1, 1)
"""Since then whoever denies an authorisation names a specific reason (CMS-0057-F, 42 CFR 422.122). A denied claim has
always had one (42 CFR 422.568, 45 CFR 147.136)."""

_UNITS: Final = re.compile(r"\b([0-9]{1,19}) minor units")

Owed = Callable[[Names], int | None]
"""What is to be paid for a claim, by its names: less than nothing is to be taken back. None where it is not known."""


def require_bill(bill: Bill) -> None:
    """That a claim asks for something, and that its lines add up. Raises Refused `claims.nothing_asked`,
    `claims.sums_differ`."""
    if not bill.lines:
        raise NOTHING_ASKED("it has no line")
    if bill.use == "claim" and not bill.currency:
        raise NOTHING_ASKED("it has no sum")
    for line in bill.lines:
        _require_line(line, f"line {line.number}", bill.currency)
    _require_equal("the total", bill.total, sum(line.net for line in bill.lines), bill.currency)


def require_reply(
    bill: Bill | None,
    reply: Reply,
    earlier: Sequence[Reply] = (),
    *,
    reasons_since: date | None = REASONS_SINCE,
) -> None:
    """That an answer agrees with itself and with its claim, and gives reasons. `earlier` are the answers of the payers
    before this one, in their order. Without a `bill` the answer is looked at alone.

    An authorisation is denied without a reason where that was written before `reasons_since`; None: whenever it was.

    Raises Refused `claims.sums_differ`, `claims.other_currency`, `claims.more_than_billed`,
    `claims.more_than_allowed`, `claims.no_reason`.
    """
    _require_agreeing(reply)
    if bill is not None:
        _require_fitting(bill, reply)
    for line in reply.lines:
        _require_allowed(f"line {line.number}", line.paid, line.allowed, reply.currency)
    _require_allowed("in all", reply.paid, reply.allowed, reply.currency)
    if bill is not None and earlier:
        _require_together(bill, reply, earlier)
    is_free = reply.use != "claim" and (
        reasons_since is None or (reply.written is not None and reply.written < reasons_since)
    )
    if not is_free:
        _require_reasons(reply)


def require_remittance(remittance: Remittance, owed: Owed | None = None) -> None:
    """That the parts of a payment add up to it; and where somebody knows what is `owed`, that each part is that. Raises
    Refused `claims.sums_differ`."""
    currency = remittance.currency
    _require_equal("the payment", remittance.total, sum(part.amount for part in remittance.parts), currency)
    if remittance.noticed is not None and remittance.noticed != remittance.total:
        said = f"{in_words(remittance.noticed, currency)}, and it is {in_words(remittance.total, currency)}"
        raise SUMS_DIFFER(f"a notice of the payment says {said}")
    for part in remittance.parts:
        known = owed(part.claim) if owed is not None and part.claim else None
        if known is not None and known != part.amount:
            said = f"{in_words(part.amount, currency)}, and {in_words(known, currency)} are owed"
            raise SUMS_DIFFER(f"{part.claim[0]}: {said}")


def payable(reply: Reply) -> int:
    """What a payer transfers for a claim that it granted."""
    return (reply.paid or 0) if reply.payment is None else reply.payment


# --- a claim --------------------------------------------------------------------------------------------------------


def _require_line(line: Line, place: str, currency: str) -> None:
    """That a line is its price times its units, and its details add up to it, and so on within these."""
    if line.price is not None:
        product = line.price * line.units
        # A price that was rounded is wrong by half a unit of money at most, for each unit of the service.
        if abs(product - line.net) > max(line.units, Decimal(1)) / 2:
            said = f"{line.units:f} times {in_words(line.price, currency)}"
            raise SUMS_DIFFER(f"{place} is {in_words(line.net, currency)}, and not {said}")
    if line.details:
        _require_equal(place, line.net, sum(one.net for one in line.details), currency)
    for one in line.details:
        _require_line(one, f"{place}, detail {one.number}", currency)


# --- an answer ------------------------------------------------------------------------------------------------------


def _require_agreeing(reply: Reply) -> None:
    """That all levels of an answer say the same."""
    _require_parts("in all", reply, reply.lines, reply.currency)
    for line in reply.lines:
        _require_details(f"line {line.number}", line, reply.currency)
    if (
        reply.payment is not None
        and reply.paid is not None
        and reply.payment != reply.paid - reply.adjustment
    ):
        less = f" less {in_words(reply.adjustment, reply.currency)}" if reply.adjustment else ""
        granted = f"{in_words(reply.paid, reply.currency)}{less}"
        raise SUMS_DIFFER(f"{granted} are granted, and {in_words(reply.payment, reply.currency)} paid")


def _require_details(place: str, line: Decided, currency: str) -> None:
    if line.details:
        _require_parts(place, line, line.details, currency)
    for one in line.details:
        _require_details(f"{place}, detail {one.number}", one, currency)


def _require_parts(place: str, whole: Decided | Reply, parts: Sequence[Decided], currency: str) -> None:
    """What is asked, accepted and paid, each against the same of the parts."""
    # What a payer adds was not billed. Where it denies a line and says no sums, it accepts and pays nothing.
    sums = (
        ("billed", whole.submitted, [one.submitted for one in parts if one.number]),
        (
            "accepted",
            whole.allowed,
            [0 if one.denied and one.allowed is None else one.allowed for one in parts],
        ),
        ("paid", whole.paid, [0 if one.denied and one.paid is None else one.paid for one in parts]),
    )
    for called, total, said in sums:
        known = [one for one in said if one is not None]
        is_over = total is not None and sum(known) > total
        if total is not None and (is_over or (known and len(known) == len(said))):
            _require_equal(f"{place}, {called}", total, sum(known), currency)


def _require_fitting(bill: Bill, reply: Reply) -> None:
    """That an answer is about what was billed, and grants no more."""
    if reply.currency and bill.currency and reply.currency != bill.currency:
        raise OTHER_CURRENCY(f"the claim is in {bill.currency}, and the answer in {reply.currency}")
    if reply.submitted is not None and reply.submitted != bill.total:
        said = f"{in_words(reply.submitted, reply.currency)} were billed"
        raise SUMS_DIFFER(f"the answer says that {said}, and the claim {in_words(bill.total, bill.currency)}")
    if bill.use != "claim" and not bill.currency:
        return  # an authorisation that was asked for without sums
    asked = _by_number((line.number, line.net) for line in bill.lines)
    granted = _by_number((line.number, line.paid or 0) for line in reply.lines if line.number)
    for number, paid in granted.items():
        if paid > asked.get(number, 0):
            _refuse_more(f"line {number}", paid, asked.get(number, 0), reply.currency)
    if reply.paid is not None and reply.paid > bill.total:
        _refuse_more("in all", reply.paid, bill.total, reply.currency)


def _by_number(sums: Iterable[tuple[int, int]]) -> dict[int, int]:
    found: dict[int, int] = {}
    for number, one in sums:
        found[number] = found.get(number, 0) + one
    return found


def _refuse_more(place: str, paid: int, billed: int, currency: str) -> None:
    raise MORE_THAN_BILLED(
        f"{place}: {in_words(paid, currency)} are granted, and {in_words(billed, currency)} were billed"
    )


def _require_allowed(place: str, paid: int | None, allowed: int | None, currency: str) -> None:
    if paid is not None and allowed is not None and paid > allowed:
        said = f"{in_words(paid, currency)} are granted of a price of {in_words(allowed, currency)}"
        raise MORE_THAN_ALLOWED(f"{place}: {said}")


def _require_together(bill: Bill, reply: Reply, earlier: Sequence[Reply]) -> None:
    """That several payers together pay at most the price that the first of them accepted. What that one denied is for
    the next one to judge."""
    granted = [one for one in earlier if one.outcome == "granted"]
    if not granted or granted[0].allowed is None:
        return
    denied = {line.number: line.allowed or 0 for line in granted[0].lines if line.denied}
    price = granted[0].allowed + sum(
        line.net - denied[line.number] for line in bill.lines if line.number in denied
    )
    together = sum(one.paid or 0 for one in (*granted, reply))
    if together > price:
        said = f"all payers together {in_words(together, reply.currency)}"
        raise MORE_THAN_ALLOWED(f"{said}, and the first one's price is {in_words(price, reply.currency)}")


def _require_reasons(reply: Reply) -> None:
    if reply.reasons:
        return
    for line in reply.lines:
        if line.denied and not line.reasons:
            raise NO_REASON(f"line {line.number}")
    if reply.outcome == "denied" and not any(line.denied for line in reply.lines):
        raise NO_REASON("for the whole claim")


# --- words ----------------------------------------------------------------------------------------------------------


def _require_equal(place: str, total: int, parts: int, currency: str) -> None:
    if total != parts:
        raise SUMS_DIFFER(
            f"{place}: {in_words(total, currency)}, and the parts add up to {in_words(parts, currency)}"
        )


@contextmanager
def counted_in(currency: str) -> Iterator[None]:
    """The ledger counts minor units. Whoever is refused reads sums."""
    try:
        yield
    except Refused as refusal:
        refusal.detail = _UNITS.sub(lambda found: in_words(int(found[1]), currency), refusal.detail)
        raise


def in_words(units: int | Decimal, currency: str) -> str:
    """`120.00 USD`, of minor units; a price may have more digits than its currency."""
    digits = digits_of(currency)
    whole = int(units)
    text = written(whole, digits) if whole == units else f"{Decimal(units).scaleb(-digits).normalize():f}"
    return f"{text} {currency}".strip()
