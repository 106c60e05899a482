"""Derive a prescription's explicit limits from its country's rules, so that a pharmacy does not need the rules.

The prescriber's client calls this before signing, and rejects a prescription that no pharmacy could dispense. If
both the prescriber and the law set an expiry, the earlier one applies. Days end at midnight in the prescriber's
country.
"""

from __future__ import annotations

import calendar
from datetime import date, datetime, time, timedelta, tzinfo
from decimal import Decimal
from typing import Final
from zoneinfo import ZoneInfo

from consilium.applications.prescription import contract
from consilium.applications.prescription.errors import (
    AGAINST_THE_RULES,
    BAD_PRODUCT_NUMBER,
    NO_REFILLS,
    TOO_MANY_REFILLS,
)
from consilium.applications.prescription.model.document import NAMES_MAX, WORD_CHARS_MAX, Limits, Prescription
from consilium.applications.prescription.model.rules.adopted import rules_of as rules_of
from consilium.applications.prescription.model.rules.form import Kind, Period, Rules

LIFETIME_DAYS: Final = 730
"""The longest validity that the ledger supports."""


def limits_of(prescription: Prescription, rules: Rules, *, now_ms: int | None = None) -> Limits:
    """Return a prescription's limits. If `now_ms` is given, reject a prescription that has expired by then.

    Raises Refused `prescription.against_the_rules`, `prescription.bad_limits`, `prescription.bad_product_number`,
    `prescription.no_refills`, `prescription.past_its_end`, `prescription.too_many_refills`.
    """
    kind = rules.kind(prescription.category)
    if kind.forbidden:
        raise AGAINST_THE_RULES(kind.forbidden + (f" ({kind.sources[0].rule})" if kind.sources else ""))
    _require_products(prescription, rules)
    _require_refills(prescription, kind)
    first = prescription.first_day or prescription.written
    last = _last_day(prescription, kind, first)
    zone = ZoneInfo(rules.zone)
    until_ms = _begins_ms(last + timedelta(days=1), zone)
    if now_ms is not None and now_ms >= until_ms:
        raise contract.PAST_ITS_END(f"its last day was {last}")
    amount = prescription.amount
    # Without a quantity, treat the prescription as a single unit.
    portion = Decimal(1) if amount is None else amount
    times = 1 + prescription.repeats
    return Limits(
        total=portion * times,
        portion=portion,
        unit="" if amount is None else prescription.unit,
        from_ms=_begins_ms(first, zone),
        until_ms=until_ms,
        every_days=prescription.every_days,
        fills=contract.FILLS_MAX if kind.in_portions else min(times, contract.FILLS_MAX),
        transfers=contract.TRANSFERS_MAX if kind.transfers is None else kind.transfers,
        rest_until_ms=None
        if kind.rest is None
        else _begins_ms(_end_of(kind.rest, prescription.written) + timedelta(days=1), zone),
        may_substitute=kind.may_substitute and (prescription.may_substitute or rules.by_substance),
        zone=rules.zone,
        rules=_for_people(kind),
    )


def _require_products(prescription: Prescription, rules: Rules) -> None:
    for product in prescription.products:
        system, _, number = product.rpartition("|")
        for known in rules.product_numbers:
            if system == known.system and not (len(number) == known.digits and number.isdecimal()):
                raise BAD_PRODUCT_NUMBER(f"{known.name} {number}: it must have {known.digits} digits")


def _require_refills(prescription: Prescription, kind: Kind) -> None:
    ordered = prescription.repeats
    if kind.refills is None or ordered <= kind.refills:
        return
    if not kind.refills:
        raise NO_REFILLS(f"{ordered} ordered, none allowed: {_by(kind)}")
    raise TOO_MANY_REFILLS(f"{ordered} ordered, {kind.refills} allowed: {_by(kind)}")


def _last_day(prescription: Prescription, kind: Kind, first: date) -> date:
    """Return the prescriber's expiry date, or the legal one if that is earlier or the prescriber gave none."""
    if prescription.last_day is not None and prescription.last_day < first:
        raise contract.BAD_LIMITS(f"it ends on {prescription.last_day}, before it begins on {first}")
    if prescription.last_day is not None and prescription.last_day < prescription.written:
        raise contract.BAD_LIMITS(
            f"it ends on {prescription.last_day}, before {prescription.written}, when it was written"
        )
    begin = max(first, prescription.written) if kind.counts_from_first_day else prescription.written
    last = prescription.last_day or _end_of(kind.valid, begin)
    if kind.at_most is not None:
        last = min(last, _end_of(kind.at_most, begin))
    last = min(last, prescription.written + timedelta(days=LIFETIME_DAYS))
    if last < first:
        raise contract.BAD_LIMITS(f"it begins on {first}, but by law it expires on {last}: {kind.title}")
    return last


def _end_of(period: Period, begin: date) -> date:
    """Return the last day of a period. Adding months clamps to the end of a shorter month."""
    months = begin.month - 1 + period.months
    year, month = begin.year + months // 12, months % 12 + 1
    day = min(begin.day, calendar.monthrange(year, month)[1])
    return date(year, month, day) + timedelta(days=period.days - period.begins_with_first_day)


def _begins_ms(day: date, zone: tzinfo) -> int:
    return int(datetime.combine(day, time(), zone).timestamp() * 1000)


def _by(kind: Kind) -> str:
    """Return the kind's title and its first source, which is the one that states the prohibition, for an error."""
    return f"{kind.title} ({kind.sources[0].rule})" if kind.sources else kind.title


def _for_people(kind: Kind) -> tuple[str, ...]:
    told = [*(one.rule for one in kind.sources), *([kind.to_know] if kind.to_know else [])]
    return tuple(one[:WORD_CHARS_MAX] for one in told)[:NAMES_MAX]
