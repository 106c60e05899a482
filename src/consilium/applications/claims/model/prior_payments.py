"""Work out what the previous payers have paid for each line of a claim, and what they have left for the next payer."""

from __future__ import annotations

from collections import defaultdict
from collections.abc import Sequence
from itertools import accumulate, pairwise
from typing import NamedTuple

from consilium.applications.claims.model.documents import ClaimDocument, Decided, Line, ResponseDocument


class PriorPayment(NamedTuple):
    """The previous payers' lowest allowed amount for a line, or else its charge, and the sum of their payments."""

    allowed: int
    paid: int

    @property
    def left(self) -> int:
        """The most that the next payer may pay."""
        return max(self.allowed - self.paid, 0)


def prior_payments(
    bill: ClaimDocument, earlier_replies: Sequence[ResponseDocument]
) -> dict[int, PriorPayment]:
    """Return the prior payment of each line by its number. A line that was denied is decided afresh."""
    decisions_by_number: defaultdict[int, list[Decided]] = defaultdict(list)
    for reply in earlier_replies:
        for decision in _line_decisions(bill, reply):
            decisions_by_number[decision.number].append(decision)
    # Lines that share a number share its decisions, so the highest of their charges is the limit.
    lines = sorted(bill.lines, key=lambda line: line.net)
    return {line.number: _prior_payment(line, decisions_by_number[line.number]) for line in lines}


def apportion(total: int, weights: Sequence[int]) -> list[int]:
    """Divide an amount in proportion to the weights, or equally if all are zero. The parts add up to the amount."""
    weights = weights if any(weights) else [1] * len(weights)
    bounds = [total * running_weight // sum(weights) for running_weight in accumulate(weights)]
    return [high - low for low, high in pairwise([0, *bounds])]


def _prior_payment(line: Line, decisions: Sequence[Decided]) -> PriorPayment:
    allowed_amounts = [
        decision.allowed for decision in decisions if decision.allowed is not None and not decision.denied
    ]
    paid = sum(max(decision.paid or 0, 0) for decision in decisions)
    return PriorPayment(max(min([line.net, *allowed_amounts]), 0), paid)


def _line_decisions(bill: ClaimDocument, reply: ResponseDocument) -> Sequence[Decided]:
    """Return a response's decisions. If it states only totals, divide them in proportion to the charges."""
    has_line_amounts = any(decision.number and decision.paid is not None for decision in reply.lines)
    if has_line_amounts or reply.outcome != "granted" or reply.paid is None:
        return reply.lines
    charges = [max(line.net, 0) for line in bill.lines]
    left = (bill.total if reply.allowed is None else reply.allowed) - reply.paid
    return [
        Decided(number=line.number, allowed=line_paid + line_left, paid=line_paid)
        for line, line_paid, line_left in zip(
            bill.lines, apportion(reply.paid, charges), apportion(max(left, 0), charges), strict=True
        )
    ]
