"""What a payer answers to a claim by its published plan: the same, whoever works it out.

    plan = read(raw)                                   # a version of it, from its file
    reply = decide(plan, cover, bill, before)          # before: what `used` says of the claims of that year

A provider or a patient can ask before anything is sent. A payer sends the answer as it is, or changes it.

Of each line the patient pays, in this order: what is left of the year's deductible, the copay, a share of the rest. A
fraction of a minor unit is dropped from the price and from what the patient pays, and the payer pays what remains: so
the two always add up to the price. A provider who bills under a plan accepts its prices: nobody owes what is above.

What a patient paid for covered services counts for the most that anybody pays in a year, and for the deductible too
where that is asked for. While any of it is left the patient pays all, so it is never counted for too much.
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
from consilium.applications.claims.model.documents import Bill, Cover, Decided, Line, Names, Reply, Sum, same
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
"""Behind the point."""


class Used(codec.Wire, frozen=True):
    """A service that a payer covered, and what the patient pays of it."""

    day: date
    service: Names
    units: Decimal
    patient_pays: Sum


class Spent:
    """How much of a plan's limits is used up."""

    def __init__(self, plan: Plan, before: Iterable[Used] = ()) -> None:
        self.paid: Counter[int] = Counter()
        """What the patient paid, by year."""
        self.deductible: Counter[int] = Counter()
        """How much of it counts for the deductible."""
        self.units: defaultdict[tuple[int | None, int], Decimal] = defaultdict(Decimal)
        """By entry of the plan, and year."""
        self.days: defaultdict[int | None, list[date]] = defaultdict(list)
        """By entry, when it was given."""
        self._plan = plan
        for one in before:
            self.add(one)

    def add(self, one: Used) -> None:
        """Count one more."""
        entry, year = self._plan.entry_for(one.service), self._plan.year_of(one.day)
        self.paid[year] += one.patient_pays
        if entry is None or not self._plan.services[entry].before_deductible:
            self.deductible[year] += one.patient_pays
        self.units[entry, year] += one.units
        self.days[entry].append(one.day)


def covers(cover: Cover, day: date) -> bool:
    """Whether a coverage is in force on a day of the calendar where the service is given."""
    begun = cover.first_day is None or cover.first_day <= day
    return not cover.cancelled and begun and (cover.last_day is None or day <= cover.last_day)


def last_day_to_bill(plan: Plan, day: date) -> date:
    """The last day on which a service of this day can be billed: the same day of a later month, or the last one of a
    shorter month."""
    months = day.month - 1 + plan.bill_within.months
    year, month = day.year + months // 12, months % 12 + 1
    try:
        end = date(year, month, min(day.day, calendar.monthrange(year, month)[1]))
        return end + timedelta(days=plan.bill_within.days)
    except (ValueError, OverflowError):
        return date.max


def used(bill: Bill, reply: Reply) -> tuple[Used, ...]:
    """What an answered claim uses up. One that was voided or replaced uses up nothing: leave it out."""
    if bill.use != "claim" or reply.outcome != "granted":
        return ()
    answers = {one.number: one for one in reply.lines if not one.denied}
    found = [(day_of(bill, line), line, answers.get(line.number)) for line in bill.lines]
    return tuple(_used(bill, line, day, answer) for day, line, answer in found if day and answer)


def patient_pays(bill: Bill, answer: Decided) -> int | None:
    """The patient's part of a line: what the payer leaves of its price, where the answer does not say it. None where
    that is not known."""
    if answer.patient_pays is not None:
        return answer.patient_pays
    # Of several payers each speaks of its own part alone.
    if answer.denied or answer.allowed is None or answer.paid is None or len(bill.insurance) > 1:
        return None
    return max(answer.allowed - answer.paid, 0)


def listed_price(entry: Service | None, units: Decimal) -> int | None:
    """The plan's price of some units, if it has one. It is never nothing, or to accept it would be a denial."""
    if entry is None or entry.price_per_unit is None:
        return None
    return max(_times(entry.price_per_unit, units), 1)


def day_of(bill: Bill, line: Line) -> date | None:
    """When a service was given; the first day of several."""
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
) -> Reply:
    """The payer's answer, by the version of its plan that held on the days of the services.

    `earlier` are the answers of the payers before this one. `evidence` is the kind of the fact on which the claim
    rests, such as `claims.confirmed`. `handed_in` is the day on which the ledger had the claim; without it, the day
    that the claim bears counts. `reviewed`: the payer has looked at the request, and grants what needs its
    authorisation.
    """
    fault = _fault(plan, bill)
    if fault is not None:
        return _reply(plan, bill, cover, "failed", (), (fault.name,))
    case = _Case(
        plan, cover, bill, Spent(plan, before), earlier, evidence, handed_in or bill.written, reviewed
    )
    lines = tuple(case.answer(line) for line in bill.lines)
    if all(one.denied for one in lines):
        return _reply(plan, bill, cover, "denied", lines)
    waits = any(reasons.REVIEW.name in one.reasons for one in lines)
    return _reply(plan, bill, cover, "pended" if waits else "granted", lines)


# --- a claim as a whole ---------------------------------------------------------------------------------------------


def _fault(plan: Plan, bill: Bill) -> Reason | None:
    """Why a claim cannot be judged by this plan, if it cannot."""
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


# --- a line ---------------------------------------------------------------------------------------------------------


@dataclass(frozen=True, slots=True)
class _Case:
    """A claim that can be judged. `spent` grows with each line."""

    plan: Plan
    cover: Cover
    bill: Bill
    spent: Spent
    earlier: Sequence[Reply]
    evidence: str
    handed_in: date | None
    reviewed: bool

    def answer(self, line: Line) -> Decided:
        """What the payer says of a line."""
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
        """How payer and patient share a price, of which earlier payers left `room`."""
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
        """What a line may cost: no more than is billed, by the plan, or than the payers before this one accepted. Who
        asks without a sum is told the plan's."""
        listed = listed_price(entry, line.units)
        billed = None if listed is not None and not self.bill.currency else line.net
        accepted = [one.allowed for one in before if one.allowed and not one.denied]
        return min(one for one in (listed, billed, *accepted) if one is not None)

    @property
    def _is_request(self) -> bool:
        """Whether it asks for an authorisation."""
        return self.bill.use != "claim"

    def _day(self, line: Line) -> date:
        return day_of(self.bill, line) or self.plan.from_day

    def _denial(self, line: Line, entry: Service) -> Reason | None:
        """Why the payer does not pay for a service that its plan covers."""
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
        """The limit that is reached, if one is."""
        day, days = self._day(line), self.spent.days[place]
        if entry.once_in_days and any(abs((one - day).days) < entry.once_in_days for one in days):
            return reasons.TOO_SOON
        return reasons.USED_UP if self._units_left(line, entry, place) <= 0 else None

    def _units_left(self, line: Line, entry: Service, place: int | None) -> Decimal:
        """Of the year's units, or all of the line's where the plan has no limit."""
        if entry.units_a_year is None:
            return line.units
        return entry.units_a_year - self.spent.units[place, self.plan.year_of(self._day(line))]

    def _patient_pays(
        self, line: Line, entry: Service, covered: int, units: Decimal
    ) -> tuple[int, dict[Reason, bool]]:
        """The patient's part of what is covered, and what it is made of."""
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
    """What a line uses up. What it costs beyond the units that were covered counts for nothing."""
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
    """What some of a line's units cost."""
    return int(price * Fraction(units) / Fraction(of)) if _is_amount(of) else price
