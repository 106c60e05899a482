"""Deterministic adjudication of a claim under a published benefit plan.

    plan = read(raw)                                   # one version of the plan
    reply = decide(plan, cover, bill, before)          # before: `used` of the year's earlier claims

A provider or patient can run it for an estimate. A payer can send the result unchanged or edit it.

For each line the patient pays, in order: the remaining deductible, the copay, and coinsurance on the rest. The
price and the patient's share are rounded down to a minor unit and the payer pays the remainder, so the two shares
always add up to the price. A provider that bills under a plan accepts its prices, so there is no balance billing.

The patient's payments for covered services count towards the out-of-pocket maximum. Each decision records which part
of them was deductible, and only that part counts towards the deductible.
"""

from __future__ import annotations

import calendar
from collections import Counter, defaultdict
from collections.abc import Iterable, Mapping, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Final, Literal

from msgspec.structs import replace

from consilium.applications.claims.model import cost_sharing, reasons
from consilium.applications.claims.model.cost_sharing import CostShares
from consilium.applications.claims.model.criteria import ClinicalFacts, first_met
from consilium.applications.claims.model.documents import (
    ClaimDocument,
    CoverageDocument,
    Decided,
    Line,
    Names,
    ResponseDocument,
    Sum,
    is_replaced,
    same,
)
from consilium.applications.claims.model.plan_terms import (
    Criterion,
    Period as Period,
    Plan as Plan,
    Service as Service,
    place_of,
    read as read,
    version_for as version_for,
)
from consilium.applications.claims.model.prior_payments import PriorPayment, prior_payments
from consilium.applications.claims.model.reasons import Reason
from consilium.applications.claims.model.services import modifiers_of
from consilium.formats import bounded
from consilium.ledger.api import codec

UNITS_MAX: Final = 10**12
UNIT_PLACES_MAX: Final = 6
"""The maximum number of decimal places in a quantity."""


class UsedService(codec.Wire, frozen=True):
    """A covered service from an earlier claim, with the patient's share of its cost."""

    day: date
    service: Names
    units: Decimal
    patient_pays: Sum
    deductible: Sum | None = None
    """The part of `patient_pays` that was deductible, or None if the response does not say."""
    covered_amount: Sum | None = None
    """The covered part of the price, if the plan's terms can recover an unrecorded deductible from it."""
    modifiers: frozenset[str] = frozenset()
    place: str = ""


class PlanAccumulators:
    """The accumulators for a plan's limits: out-of-pocket spending, deductible, units and dates of service."""

    def __init__(self, plan: Plan, earlier_usage: Iterable[UsedService] = ()) -> None:
        self.paid: Counter[int] = Counter()
        """The patient's out-of-pocket spending, by plan year."""
        self.deductible: Counter[int] = Counter()
        """The spending that counts towards the deductible, by plan year."""
        self.units: defaultdict[tuple[int | None, int], Decimal] = defaultdict(Decimal)
        """The units used, by plan entry and year."""
        self.days: defaultdict[int | None, list[date]] = defaultdict(list)
        """The dates of service, by plan entry."""
        self._plan = plan
        for usage in earlier_usage:
            self.add(usage)

    def add(self, usage: UsedService) -> None:
        """Add one service to the accumulators."""
        service_index = self._plan.entry_for(usage.service, usage.modifiers, usage.place)
        year = self._plan.year_of(usage.day)
        self.paid[year] += usage.patient_pays
        self.deductible[year] += _deductible_of(
            usage, None if service_index is None else self._plan.services[service_index]
        )
        self.units[service_index, year] += usage.units
        self.days[service_index].append(usage.day)


def covers(cover: CoverageDocument, day: date) -> bool:
    """Return whether the coverage is in force on a date, in the local calendar of the place of service."""
    has_begun = cover.first_day is None or cover.first_day <= day
    return not cover.cancelled and has_begun and (cover.last_day is None or day <= cover.last_day)


def last_day_to_bill(plan: Plan, day: date) -> date:
    """Return the filing deadline for a service on `day`. Adding months clamps to the end of a shorter month."""
    months = day.month - 1 + plan.bill_within.months
    year, month = day.year + months // 12, months % 12 + 1
    try:
        end = date(year, month, min(day.day, calendar.monthrange(year, month)[1]))
        return end + timedelta(days=plan.bill_within.days)
    except ValueError, OverflowError:
        return date.max


def used(bill: ClaimDocument, reply: ResponseDocument) -> tuple[UsedService, ...]:
    """Return the services of an approved claim that count towards plan limits. Callers must omit voided and replaced
    claims.
    """
    if bill.use != "claim" or reply.outcome != "granted":
        return ()
    decisions_by_number = {decision.number: decision for decision in reply.lines if not decision.denied}
    decided_lines = [(day_of(bill, line), line, decisions_by_number.get(line.number)) for line in bill.lines]
    return tuple(
        _used(bill, line, day, decision) for day, line, decision in decided_lines if day and decision
    )


def patient_pays(bill: ClaimDocument, decision: Decided) -> int | None:
    """Return the patient's share of a line: as stated, or else allowed minus paid. Return None if it is unknown."""
    if decision.patient_pays is not None:
        return decision.patient_pays
    # With several payers, each response covers only that payer's share.
    if decision.denied or decision.allowed is None or decision.paid is None or len(bill.insurance) > 1:
        return None
    return max(decision.allowed - decision.paid, 0)


def listed_price(plan_service: Service | None, units: Decimal) -> int | None:
    """Return the plan's price for a quantity, or None.

    It is at least 1, because an allowed amount of 0 is a denial.
    """
    if plan_service is None or plan_service.price_per_unit is None:
        return None
    return max(_times(plan_service.price_per_unit, units), 1)


def day_of(bill: ClaimDocument, line: Line) -> date | None:
    """Return a line's first date of service, falling back to its last date and then to the claim's date."""
    return line.first_day or line.last_day or bill.written


def decide(
    plan: Plan,
    cover: CoverageDocument,
    bill: ClaimDocument,
    earlier_usage: Iterable[UsedService] = (),
    *,
    earlier: Sequence[ResponseDocument] = (),
    evidence: str = "",
    received_day: date | None = None,
    reviewed: bool = False,
    review_reason: Reason | None = None,
    is_other_patient: bool = False,
    facts: Mapping[int, ClinicalFacts] | None = None,
) -> ResponseDocument:
    """Adjudicate a claim under the plan version that applied on its dates of service.

    Args:
        earlier_usage: The services on the patient's earlier claims.
        earlier: The previous payers' responses.
        evidence: The kind of attestation that supports the claim, such as `claims.confirmed`.
        received_day: The day on which the ledger received the claim. Defaults to the claim's own date.
        reviewed: Whether the payer has reviewed the request and approves services that need authorisation.
            It also lets a line without a place of service fall under a less specific entry.
        review_reason: Why the claim needs manual review. It is then pended, unless the plan denies it anyway.
        is_other_patient: Whether the claim's document describes someone other than the covered person.
        facts: What a request states for each line, by its number. A line that meets a criterion needs no review.
    """
    fault = _fault(plan, bill)
    if fault is not None:
        return _reply(plan, bill, cover, "failed", (), (fault.name,))
    if is_other_patient or is_replaced(cover):
        denial_reason = reasons.ANOTHER_PERSON if is_other_patient else reasons.CARD_REPLACED
        denied_lines = tuple(_denied(line, denial_reason, 0) for line in bill.lines)
        return _reply(plan, bill, cover, "denied", denied_lines)
    criteria = _met_criteria(plan, bill, facts or {})
    case = _Case(
        plan,
        cover,
        bill,
        PlanAccumulators(plan, earlier_usage),
        prior_payments(bill, earlier),
        evidence,
        received_day or bill.written,
        reviewed,
        criteria,
    )
    if bill.use == "claim" and not reviewed and any(map(plan.lacks_place, bill.lines)):
        return _reply(plan, bill, cover, "pended", (), ((review_reason or reasons.NO_PLACE).name,))
    lines = tuple(case.answer(line) for line in bill.lines)
    if all(decision.denied for decision in lines):
        return _reply(plan, bill, cover, "denied", lines)
    if review_reason is not None:
        return _reply(plan, bill, cover, "pended", (), (review_reason.name,))
    needs_review = any(reasons.REVIEW.name in decision.reasons for decision in lines)
    if needs_review:
        return _reply(plan, bill, cover, "pended", lines)
    rules = (
        reasons.rule(plan.name, plan.version, criteria[decision.number].rule)
        for decision in lines
        if decision.number in criteria and not decision.denied
    )
    return _reply(plan, bill, cover, "granted", lines, bounded(rules))


# --- the whole claim --------------------------------------------------------------------------------------------------


def _fault(plan: Plan, bill: ClaimDocument) -> Reason | None:
    """Return the reason why the claim cannot be adjudicated under this plan, or None."""
    days = [day_of(bill, line) for line in bill.lines]
    known_days = [day for day in days if day is not None]
    faults = {
        reasons.CANCELLED: bill.cancelled,
        reasons.NO_LINES: not bill.lines,
        reasons.OTHER_CURRENCY: bill.currency != plan.currency and (bill.currency or bill.use == "claim"),
        reasons.NO_AMOUNT: not all(line.net >= 0 and _is_amount(line.units) for line in bill.lines),
        reasons.SUMS_DIFFER: sum(line.net for line in bill.lines) != bill.total,
        reasons.NO_DAY: len(known_days) < len(days),
        reasons.OTHER_VERSION: any(day < plan.from_day for day in known_days),
    }
    return next((reason for reason, applies in faults.items() if applies), None)


def _met_criteria(
    plan: Plan, bill: ClaimDocument, facts: Mapping[int, ClinicalFacts]
) -> dict[int, Criterion]:
    """Return the criterion that each line of a request meets. The lines that meet the same one share its units."""
    criteria: dict[int, Criterion] = {}
    units: defaultdict[Criterion, Decimal] = defaultdict(Decimal)
    for line in bill.lines:
        index, day = plan.entry_of(line), day_of(bill, line)
        if bill.use == "claim" or index is None or day is None or line.number not in facts:
            continue
        if criterion := first_met(plan.services[index].criteria, line, day, facts[line.number]):
            criteria[line.number] = criterion
            units[criterion] += line.units
    return {
        number: criterion for number, criterion in criteria.items() if units[criterion] <= criterion.units_max
    }


def _reply(
    plan: Plan,
    bill: ClaimDocument,
    cover: CoverageDocument,
    outcome: Literal["denied", "failed", "granted", "pended"],
    lines: tuple[Decided, ...],
    reason_codes: Names = (),
) -> ResponseDocument:
    is_decided = outcome in ("denied", "granted")
    paid = sum(decision.paid or 0 for decision in lines)
    return ResponseDocument(
        document=b"",
        names=(),
        claim=bill.names,
        patient=bill.patient,
        payer=bill.payer or cover.payer,
        outcome=outcome,
        use=bill.use,
        currency=bill.currency or plan.currency,
        lines=lines,
        submitted=bill.total,
        allowed=sum(decision.allowed or 0 for decision in lines) if is_decided else None,
        paid=paid if is_decided else None,
        payment=paid if is_decided and bill.use == "claim" else None,
        reasons=reason_codes,
    )


# --- one line ---------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Case:
    """The adjudication of one valid claim. `spent` is updated after each line."""

    plan: Plan
    cover: CoverageDocument
    bill: ClaimDocument
    spent: PlanAccumulators
    prior_payments: Mapping[int, PriorPayment]
    evidence: str
    received_day: date | None
    reviewed: bool
    criteria: Mapping[int, Criterion]

    def answer(self, line: Line) -> Decided:
        """Adjudicate one line."""
        service_index = self.plan.entry_of(line)
        plan_service = None if service_index is None else self.plan.services[service_index]
        prior_payment = self.prior_payments[line.number]
        price = self._price(line, plan_service, prior_payment)
        unpaid_amount = max(price - prior_payment.paid, 0)
        if plan_service is None or not plan_service.pays_percent:
            return _denied(line, reasons.NOT_COVERED, unpaid_amount)
        denial = self._denial(line, plan_service) or self._limit(line, plan_service, service_index)
        if denial is not None:
            return _denied(line, denial, unpaid_amount)
        criterion = self.criteria.get(line.number)
        if self._is_request and plan_service.authorisation and not (self.reviewed or criterion):
            return Decided(number=line.number, submitted=line.net, reasons=(reasons.REVIEW.name,))
        decision = self._split_cost(line, plan_service, service_index, price, unpaid_amount)
        self.spent.add(_used(self.bill, line, self._day(line), decision))
        if criterion is None:
            return decision
        first_day = self._day(line)
        last_day = first_day + min(timedelta(days=criterion.valid_days - 1), date.max - first_day)
        return replace(decision, first_day=first_day, last_day=last_day)

    def _split_cost(
        self, line: Line, plan_service: Service, service_index: int | None, price: int, unpaid_amount: int
    ) -> Decided:
        """Split a line's price between payer and patient. `unpaid_amount` is the part that previous payers left
        unpaid.
        """
        units = min(line.units, self._units_left(line, plan_service, service_index))
        covered_amount = _prorate(price, units, line.units)
        shares, sharing_reasons = self._patient_pays(line, plan_service, covered_amount, units)
        paid = min(covered_amount - sum(shares), unpaid_amount)
        # What a previous payer has paid relieves the patient, and so does not count towards this plan's limits.
        shares = shares.limited_to(unpaid_amount - paid - (price - covered_amount))
        reason_flags = {
            reasons.PRICE: listed_price(plan_service, line.units) == price < line.net,
            reasons.PARTLY_USED_UP: units < line.units,
            **sharing_reasons,
            reasons.EARLIER_PAYER: unpaid_amount < price,
            reasons.NOT_NEEDED: self._is_request and not plan_service.authorisation,
        }
        return Decided(
            number=line.number,
            submitted=line.net,
            allowed=price,
            paid=paid,
            patient_pays=unpaid_amount - paid,
            reasons=tuple(reason.name for reason, applies in reason_flags.items() if applies),
            units=units if units < line.units else None,
            details=shares.as_details(),
        )

    def _price(self, line: Line, plan_service: Service | None, prior_payment: PriorPayment) -> int:
        """Return the allowed amount: the lowest of the charge, the plan's price and previous payers' allowed amounts.

        A request without amounts gets the plan's price.
        """
        plan_price = listed_price(plan_service, line.units)
        if plan_price is not None and not self.bill.currency:
            return plan_price
        return min(amount for amount in (plan_price, line.net, prior_payment.allowed) if amount is not None)

    @property
    def _is_request(self) -> bool:
        """Whether this is a prior authorisation request."""
        return self.bill.use != "claim"

    def _day(self, line: Line) -> date:
        return day_of(self.bill, line) or self.plan.from_day

    def _denial(self, line: Line, plan_service: Service) -> Reason | None:
        """Return the reason to deny a service that the plan covers, or None."""
        bill, cover = self.bill, self.cover
        day = self._day(line)
        last_day = line.last_day or day
        if bill.patient and cover.patient and not same(bill.patient, cover.patient):
            return reasons.ANOTHER_PERSON
        if bill.payer and cover.payer and not same(bill.payer, cover.payer):
            return reasons.ANOTHER_PAYER
        if not (covers(cover, day) and covers(cover, last_day)):
            return reasons.NOT_IN_FORCE
        if self._is_request:
            return None
        if self.received_day is not None and self.received_day > last_day_to_bill(self.plan, last_day):
            return reasons.TOO_LATE
        if plan_service.authorisation and not any(
            insurance.authorisations for insurance in bill.insurance if insurance.is_this
        ):
            return reasons.NO_AUTHORISATION
        if plan_service.evidence and self.evidence not in plan_service.evidence:
            return reasons.NO_EVIDENCE
        return None

    def _limit(self, line: Line, plan_service: Service, service_index: int | None) -> Reason | None:
        """Return the frequency or yearly limit that the line exceeds, or None."""
        day, earlier_days = self._day(line), self.spent.days[service_index]
        if plan_service.once_in_days and any(
            abs((earlier_day - day).days) < plan_service.once_in_days for earlier_day in earlier_days
        ):
            return reasons.TOO_SOON
        return reasons.USED_UP if self._units_left(line, plan_service, service_index) <= 0 else None

    def _units_left(self, line: Line, plan_service: Service, service_index: int | None) -> Decimal:
        """Return the units that remain this year, or the line's own units if the plan has no limit."""
        if plan_service.units_a_year is None:
            return line.units
        return plan_service.units_a_year - self.spent.units[service_index, self.plan.year_of(self._day(line))]

    def _patient_pays(
        self, line: Line, plan_service: Service, covered_amount: int, units: Decimal
    ) -> tuple[CostShares, dict[Reason, bool]]:
        """Return the patient's share of the covered amount, and which cost-sharing reasons apply."""
        plan, year = self.plan, self.plan.year_of(self._day(line))
        deductible_left = (
            0 if plan_service.before_deductible else max(plan.deductible - self.spent.deductible[year], 0)
        )
        full_shares = cost_sharing.split(
            covered_amount, deductible_left, _copayment(plan_service, units), plan_service.pays_percent
        )
        maximum = plan.patient_pays_at_most
        shares = full_shares if maximum is None else full_shares.limited_to(maximum - self.spent.paid[year])
        return shares, {
            reasons.DEDUCTIBLE: shares.deductible > 0,
            reasons.COPAY: shares.copayment > 0,
            reasons.SHARE: shares.coinsurance > 0,
            reasons.MOST_PAID: shares != full_shares,
        }


def _denied(line: Line, reason: Reason, price: int) -> Decided:
    return Decided(
        number=line.number,
        submitted=line.net,
        allowed=0,
        paid=0,
        patient_pays=price if reason.patient_owes else 0,
        denied=True,
        reasons=(reason.name,),
    )


def _used(bill: ClaimDocument, line: Line, day: date, decision: Decided) -> UsedService:
    """Return a line's contribution to the plan's accumulators, excluding the cost of units that were not covered."""
    price = decision.allowed or 0
    units = line.units if decision.units is None else min(decision.units, line.units)
    uncovered_cost = price - _prorate(price, units, line.units)
    patient_share = max((patient_pays(bill, decision) or 0) - uncovered_cost, 0)
    usage = UsedService(
        day, line.service, units, patient_share, modifiers=modifiers_of(line), place=place_of(line)
    )
    if (shares := cost_sharing.shares_of(decision)) is not None:
        return replace(usage, deductible=min(shares.deductible, patient_share))
    # An earlier release recorded no parts, but its reasons show which ones applied.
    applied = set(decision.reasons)
    if applied.isdisjoint((reasons.COPAY.name, reasons.SHARE.name)):
        return usage
    if reasons.DEDUCTIBLE.name not in applied:
        return replace(usage, deductible=0)
    is_reduced = not applied.isdisjoint((reasons.MOST_PAID.name, reasons.EARLIER_PAYER.name))
    return usage if is_reduced else replace(usage, covered_amount=price - uncovered_cost)


def _deductible_of(usage: UsedService, plan_service: Service | None) -> int:
    """Return how much of a service counts towards the deductible. If its parts are unknown, the whole share does."""
    if usage.deductible is not None:
        return usage.deductible
    if plan_service is not None and plan_service.before_deductible:
        return 0
    if plan_service is None or usage.covered_amount is None:
        return usage.patient_pays
    copayment = _copayment(plan_service, usage.units)
    return cost_sharing.deductible_in(
        usage.patient_pays, usage.covered_amount, copayment, plan_service.pays_percent
    )


def _copayment(plan_service: Service, units: Decimal) -> int:
    return plan_service.copay_per_line + _times(plan_service.copay_per_unit, units)


def _is_amount(units: Decimal) -> bool:
    exponent = units.as_tuple().exponent
    return isinstance(exponent, int) and exponent >= -UNIT_PLACES_MAX and 0 < units <= UNITS_MAX


def _times(price: int, units: Decimal) -> int:
    return int(price * Fraction(units))


def _prorate(price: int, units: Decimal, total_units: Decimal) -> int:
    """Prorate a line's price for some of its units."""
    return int(price * Fraction(units) / Fraction(total_units)) if _is_amount(total_units) else price
