"""Deterministic adjudication of a claim under a published benefit plan.

    plan = read(raw)                                   # one version of the plan
    reply = decide(plan, cover, bill, before)          # before: `used` of the year's earlier claims

A provider or patient can run it for an estimate. A payer can send the result unchanged or edit it.

For each line the patient pays, in order: the remaining deductible, the copay, and coinsurance on the rest. The
price and the patient's share are rounded down to a minor unit and the payer pays the remainder, so the two shares
always add up to the price. A provider that bills under a plan accepts its prices, so there is no balance billing.

The patient's payments for covered services count towards the out-of-pocket maximum, and towards the deductible if
it applies to the service. The patient pays everything while any deductible remains, so it is never overcounted.
"""

from __future__ import annotations

import calendar
from collections import Counter, defaultdict
from collections.abc import Iterable, Sequence
from dataclasses import dataclass
from datetime import date, timedelta
from decimal import Decimal
from fractions import Fraction
from typing import Final, Literal

from consilium.applications.claims.model import reasons
from consilium.applications.claims.model.documents import (
    Bill,
    Cover,
    Decided,
    Line,
    Names,
    Reply,
    Sum,
    is_replaced,
    same,
)
from consilium.applications.claims.model.plan_terms import (
    Period as Period,
    Plan as Plan,
    Service as Service,
    read as read,
    version_for as version_for,
)
from consilium.applications.claims.model.reasons import Reason
from consilium.ledger.api import codec

UNITS_MAX: Final = 10**12
UNIT_PLACES_MAX: Final = 6
"""The maximum number of decimal places in a quantity."""


class Used(codec.Wire, frozen=True):
    """A covered service from an earlier claim, with the patient's share of its cost."""

    day: date
    service: Names
    units: Decimal
    patient_pays: Sum


class PlanAccumulators:
    """The accumulators for a plan's limits: out-of-pocket spending, deductible, units and dates of service."""

    def __init__(self, plan: Plan, before: Iterable[Used] = ()) -> None:
        self.paid: Counter[int] = Counter()
        """The patient's out-of-pocket spending, by plan year."""
        self.deductible: Counter[int] = Counter()
        """The spending that counts towards the deductible, by plan year."""
        self.units: defaultdict[tuple[int | None, int], Decimal] = defaultdict(Decimal)
        """The units used, by plan entry and year."""
        self.days: defaultdict[int | None, list[date]] = defaultdict(list)
        """The dates of service, by plan entry."""
        self._plan = plan
        for one in before:
            self.add(one)

    def add(self, one: Used) -> None:
        """Add one service to the accumulators."""
        entry, year = self._plan.entry_for(one.service), self._plan.year_of(one.day)
        self.paid[year] += one.patient_pays
        if entry is None or not self._plan.services[entry].before_deductible:
            self.deductible[year] += one.patient_pays
        self.units[entry, year] += one.units
        self.days[entry].append(one.day)


def covers(cover: Cover, day: date) -> bool:
    """Return whether the coverage is in force on a date, in the local calendar of the place of service."""
    begun = cover.first_day is None or cover.first_day <= day
    return not cover.cancelled and begun and (cover.last_day is None or day <= cover.last_day)


def last_day_to_bill(plan: Plan, day: date) -> date:
    """Return the filing deadline for a service on `day`. Adding months clamps to the end of a shorter month."""
    months = day.month - 1 + plan.bill_within.months
    year, month = day.year + months // 12, months % 12 + 1
    try:
        end = date(year, month, min(day.day, calendar.monthrange(year, month)[1]))
        return end + timedelta(days=plan.bill_within.days)
    except (ValueError, OverflowError):
        return date.max


def used(bill: Bill, reply: Reply) -> tuple[Used, ...]:
    """Return what an adjudicated claim adds to the accumulators. Callers must omit voided and replaced claims."""
    if bill.use != "claim" or reply.outcome != "granted":
        return ()
    answers = {one.number: one for one in reply.lines if not one.denied}
    found = [(day_of(bill, line), line, answers.get(line.number)) for line in bill.lines]
    return tuple(_used(bill, line, day, answer) for day, line, answer in found if day and answer)


def patient_pays(bill: Bill, answer: Decided) -> int | None:
    """Return the patient's share of a line: as stated, or else allowed minus paid. Return None if it is unknown."""
    if answer.patient_pays is not None:
        return answer.patient_pays
    # With several payers, each response covers only that payer's share.
    if answer.denied or answer.allowed is None or answer.paid is None or len(bill.insurance) > 1:
        return None
    return max(answer.allowed - answer.paid, 0)


def listed_price(entry: Service | None, units: Decimal) -> int | None:
    """Return the plan's price for a quantity, or None.

    It is at least 1, because an allowed amount of 0 is a denial.
    """
    if entry is None or entry.price_per_unit is None:
        return None
    return max(_times(entry.price_per_unit, units), 1)


def day_of(bill: Bill, line: Line) -> date | None:
    """Return a line's first date of service, falling back to its last date and then to the claim's date."""
    return line.first_day or line.last_day or bill.written


def decide(
    plan: Plan,
    cover: Cover,
    bill: Bill,
    before: Iterable[Used] = (),
    *,
    earlier: Sequence[Reply] = (),
    evidence: str = "",
    handed_in: date | None = None,
    reviewed: bool = False,
    held: Reason | None = None,
    is_other_patient: bool = False,
) -> Reply:
    """Adjudicate a claim under the plan version that applied on its dates of service.

    Args:
        before: The services on the patient's earlier claims.
        earlier: The previous payers' responses.
        evidence: The kind of attestation that supports the claim, such as `claims.confirmed`.
        handed_in: The day on which the ledger received the claim. Defaults to the claim's own date.
        reviewed: Whether the payer has reviewed the request and approves services that need authorisation.
        held: Why the claim needs manual review. It is then pended, unless the plan denies it anyway.
        is_other_patient: Whether the claim's document describes someone other than the covered person.
    """
    fault = _fault(plan, bill)
    if fault is not None:
        return _reply(plan, bill, cover, "failed", (), (fault.name,))
    if is_other_patient or is_replaced(cover):
        why = reasons.ANOTHER_PERSON if is_other_patient else reasons.CARD_REPLACED
        denied = tuple(_denied(line, why, 0) for line in bill.lines)
        return _reply(plan, bill, cover, "denied", denied)
    case = _Case(
        plan,
        cover,
        bill,
        PlanAccumulators(plan, before),
        earlier,
        evidence,
        handed_in or bill.written,
        reviewed,
    )
    lines = tuple(case.answer(line) for line in bill.lines)
    if all(one.denied for one in lines):
        return _reply(plan, bill, cover, "denied", lines)
    if held is not None:
        return _reply(plan, bill, cover, "pended", (), (held.name,))
    waits = any(reasons.REVIEW.name in one.reasons for one in lines)
    return _reply(plan, bill, cover, "pended" if waits else "granted", lines)


# --- the whole claim --------------------------------------------------------------------------------------------------


def _fault(plan: Plan, bill: Bill) -> Reason | None:
    """Return the reason why the claim cannot be adjudicated under this plan, or None."""
    days = [day_of(bill, line) for line in bill.lines]
    known = [day for day in days if day is not None]
    faults = {
        reasons.CANCELLED: bill.cancelled,
        reasons.NO_LINES: not bill.lines,
        reasons.OTHER_CURRENCY: bill.currency != plan.currency and (bill.currency or bill.use == "claim"),
        reasons.NO_AMOUNT: not all(line.net >= 0 and _is_amount(line.units) for line in bill.lines),
        reasons.SUMS_DIFFER: sum(line.net for line in bill.lines) != bill.total,
        reasons.NO_DAY: len(known) < len(days),
        reasons.OTHER_VERSION: any(day < plan.from_day for day in known),
    }
    return next((reason for reason, is_so in faults.items() if is_so), None)


def _reply(
    plan: Plan,
    bill: Bill,
    cover: Cover,
    outcome: Literal["denied", "failed", "granted", "pended"],
    lines: tuple[Decided, ...],
    why: Names = (),
) -> Reply:
    is_judged = outcome in ("denied", "granted")
    paid = sum(one.paid or 0 for one in lines)
    return Reply(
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
        allowed=sum(one.allowed or 0 for one in lines) if is_judged else None,
        paid=paid if is_judged else None,
        payment=paid if is_judged and bill.use == "claim" else None,
        reasons=why,
    )


# --- one line ---------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Case:
    """The adjudication of one valid claim. `spent` is updated after each line."""

    plan: Plan
    cover: Cover
    bill: Bill
    spent: PlanAccumulators
    earlier: Sequence[Reply]
    evidence: str
    handed_in: date | None
    reviewed: bool

    def answer(self, line: Line) -> Decided:
        """Adjudicate one line."""
        place = self.plan.entry_for(line.service)
        entry = None if place is None else self.plan.services[place]
        before = [one for reply in self.earlier for one in reply.lines if one.number == line.number]
        price = self._price(line, entry, before)
        room = max(price - sum(max(one.paid or 0, 0) for one in before), 0)
        if entry is None or not entry.pays_percent:
            return _denied(line, reasons.NOT_COVERED, room)
        denial = self._denial(line, entry) or self._limit(line, entry, place)
        if denial is not None:
            return _denied(line, denial, room)
        if self._is_request and entry.authorisation and not self.reviewed:
            return Decided(number=line.number, submitted=line.net, reasons=(reasons.REVIEW.name,))
        answer = self._shared(line, entry, place, price, room)
        self.spent.add(_used(self.bill, line, self._day(line), answer))
        return answer

    def _shared(self, line: Line, entry: Service, place: int | None, price: int, room: int) -> Decided:
        """Split a line's price between payer and patient. `room` is the part that previous payers left unpaid."""
        units = min(line.units, self._units_left(line, entry, place))
        covered = _part(price, units, line.units)
        patient, parts = self._patient_pays(line, entry, covered, units)
        paid = min(covered - patient, room)
        why = {
            reasons.PRICE: listed_price(entry, line.units) == price < line.net,
            reasons.PARTLY_USED_UP: units < line.units,
            **parts,
            reasons.EARLIER_PAYER: room < price,
            reasons.NOT_NEEDED: self._is_request and not entry.authorisation,
        }
        return Decided(
            number=line.number,
            submitted=line.net,
            allowed=price,
            paid=paid,
            patient_pays=room - paid,
            reasons=tuple(reason.name for reason, is_so in why.items() if is_so),
            units=units if units < line.units else None,
        )

    def _price(self, line: Line, entry: Service | None, before: Sequence[Decided]) -> int:
        """Return the allowed amount: the lowest of the charge, the plan's price and previous payers' allowed amounts.

        A request without amounts gets the plan's price.
        """
        listed = listed_price(entry, line.units)
        billed = None if listed is not None and not self.bill.currency else line.net
        accepted = [one.allowed for one in before if one.allowed and not one.denied]
        return min(one for one in (listed, billed, *accepted) if one is not None)

    @property
    def _is_request(self) -> bool:
        """Whether this is a prior authorisation request."""
        return self.bill.use != "claim"

    def _day(self, line: Line) -> date:
        return day_of(self.bill, line) or self.plan.from_day

    def _denial(self, line: Line, entry: Service) -> Reason | None:
        """Return the reason to deny a service that the plan covers, or None."""
        bill, cover = self.bill, self.cover
        day = self._day(line)
        last = line.last_day or day
        if bill.patient and cover.patient and not same(bill.patient, cover.patient):
            return reasons.ANOTHER_PERSON
        if bill.payer and cover.payer and not same(bill.payer, cover.payer):
            return reasons.ANOTHER_PAYER
        if not (covers(cover, day) and covers(cover, last)):
            return reasons.NOT_IN_FORCE
        if self._is_request:
            return None
        if self.handed_in is not None and self.handed_in > last_day_to_bill(self.plan, last):
            return reasons.TOO_LATE
        if entry.authorisation and not any(one.authorisations for one in bill.insurance if one.is_this):
            return reasons.NO_AUTHORISATION
        if entry.evidence and self.evidence not in entry.evidence:
            return reasons.NO_EVIDENCE
        return None

    def _limit(self, line: Line, entry: Service, place: int | None) -> Reason | None:
        """Return the frequency or yearly limit that the line exceeds, or None."""
        day, days = self._day(line), self.spent.days[place]
        if entry.once_in_days and any(abs((one - day).days) < entry.once_in_days for one in days):
            return reasons.TOO_SOON
        return reasons.USED_UP if self._units_left(line, entry, place) <= 0 else None

    def _units_left(self, line: Line, entry: Service, place: int | None) -> Decimal:
        """Return the units that remain this year, or the line's own units if the plan has no limit."""
        if entry.units_a_year is None:
            return line.units
        return entry.units_a_year - self.spent.units[place, self.plan.year_of(self._day(line))]

    def _patient_pays(
        self, line: Line, entry: Service, covered: int, units: Decimal
    ) -> tuple[int, dict[Reason, bool]]:
        """Return the patient's share of the covered amount, and which cost-sharing reasons apply."""
        plan, year = self.plan, self.plan.year_of(self._day(line))
        left = 0 if entry.before_deductible else max(plan.deductible - self.spent.deductible[year], 0)
        deductible = min(covered, left)
        copay = min(covered - deductible, entry.copay_per_line + _times(entry.copay_per_unit, units))
        share = (covered - deductible - copay) * (100 - entry.pays_percent) // 100
        patient = deductible + copay + share
        most = (
            patient
            if plan.patient_pays_at_most is None
            else plan.patient_pays_at_most - self.spent.paid[year]
        )
        return min(patient, max(most, 0)), {
            reasons.DEDUCTIBLE: min(deductible, most) > 0,
            reasons.COPAY: min(copay, most) > 0,
            reasons.SHARE: min(share, most) > 0,
            reasons.MOST_PAID: most < patient,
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


def _used(bill: Bill, line: Line, day: date, answer: Decided) -> Used:
    """Return what a line adds to the accumulators, excluding the cost of units that were not covered."""
    price = answer.allowed or 0
    units = line.units if answer.units is None else min(answer.units, line.units)
    beyond = price - _part(price, units, line.units)
    return Used(day, line.service, units, max((patient_pays(bill, answer) or 0) - beyond, 0))


def _is_amount(units: Decimal) -> bool:
    exponent = units.as_tuple().exponent
    return isinstance(exponent, int) and exponent >= -UNIT_PLACES_MAX and 0 < units <= UNITS_MAX


def _times(price: int, units: Decimal) -> int:
    return int(price * Fraction(units))


def _part(price: int, units: Decimal, of: Decimal) -> int:
    """Prorate a line's price for some of its units."""
    return int(price * Fraction(units) / Fraction(of)) if _is_amount(of) else price
