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
    prescription_kind = rules.kind(prescription.category)
    if prescription_kind.forbidden:
        raise AGAINST_THE_RULES(
            prescription_kind.forbidden
            + (f" ({prescription_kind.sources[0].rule})" if prescription_kind.sources else "")
        )
    _require_products(prescription, rules)
    _require_refills(prescription, prescription_kind)
    first_day = prescription.first_day or prescription.written
    last_day = _last_day(prescription, prescription_kind, first_day)
    zone = ZoneInfo(rules.zone)
    until_ms = _day_start_ms(last_day + timedelta(days=1), zone)
    if now_ms is not None and now_ms >= until_ms:
        raise contract.PAST_ITS_END(f"its last day was {last_day}")
    amount = prescription.amount
    # Without a quantity, treat the prescription as a single unit.
    portion = Decimal(1) if amount is None else amount
    fill_count = 1 + prescription.repeats
    return Limits(
        total=portion * fill_count,
        portion=portion,
        unit="" if amount is None else prescription.unit,
        from_ms=_day_start_ms(first_day, zone),
        until_ms=until_ms,
        every_days=prescription.every_days,
        fills=contract.FILLS_MAX if prescription_kind.in_portions else min(fill_count, contract.FILLS_MAX),
        transfers=contract.TRANSFERS_MAX
        if prescription_kind.transfers is None
        else prescription_kind.transfers,
        rest_until_ms=None
        if prescription_kind.rest is None
        else _day_start_ms(_end_of(prescription_kind.rest, prescription.written) + timedelta(days=1), zone),
        may_substitute=prescription_kind.may_substitute
        and (prescription.may_substitute or rules.by_substance),
        zone=rules.zone,
        rules=_display_rules(prescription_kind),
    )


def _require_products(prescription: Prescription, rules: Rules) -> None:
    for product in prescription.products:
        system, _, number = product.rpartition("|")
        for number_format in rules.product_numbers:
            if system == number_format.system and not (
                len(number) == number_format.digits and number.isdecimal()
            ):
                raise BAD_PRODUCT_NUMBER(
                    f"{number_format.name} {number}: it must have {number_format.digits} digits"
                )


def _require_refills(prescription: Prescription, prescription_kind: Kind) -> None:
    refill_count = prescription.repeats
    if prescription_kind.refills is None or refill_count <= prescription_kind.refills:
        return
    if not prescription_kind.refills:
        raise NO_REFILLS(f"{refill_count} ordered, none allowed: {_cite_kind(prescription_kind)}")
    raise TOO_MANY_REFILLS(
        f"{refill_count} ordered, {prescription_kind.refills} allowed: {_cite_kind(prescription_kind)}"
    )


def _last_day(prescription: Prescription, prescription_kind: Kind, first_day: date) -> date:
    """Return the prescriber's expiry date, or the legal one if that is earlier or the prescriber gave none."""
    if prescription.last_day is not None and prescription.last_day < first_day:
        raise contract.BAD_LIMITS(
            f"the prescription ends on {prescription.last_day}, before it begins on {first_day}"
        )
    if prescription.last_day is not None and prescription.last_day < prescription.written:
        raise contract.BAD_LIMITS(
            f"the prescription ends on {prescription.last_day}, before {prescription.written}, when it was written"
        )
    start_day = (
        max(first_day, prescription.written)
        if prescription_kind.counts_from_first_day
        else prescription.written
    )
    last_day = prescription.last_day or _end_of(prescription_kind.valid, start_day)
    if prescription_kind.at_most is not None:
        last_day = min(last_day, _end_of(prescription_kind.at_most, start_day))
    last_day = min(last_day, prescription.written + timedelta(days=LIFETIME_DAYS))
    if last_day < first_day:
        raise contract.BAD_LIMITS(
            f"the prescription begins on {first_day}, but by law it expires on {last_day}: {prescription_kind.title}"
        )
    return last_day


def _end_of(period: Period, start_day: date) -> date:
    """Return the last day of a period. Adding months clamps to the end of a shorter month."""
    months = start_day.month - 1 + period.months
    year, month = start_day.year + months // 12, months % 12 + 1
    day = min(start_day.day, calendar.monthrange(year, month)[1])
    return date(year, month, day) + timedelta(days=period.days - period.begins_with_first_day)


def _day_start_ms(day: date, zone: tzinfo) -> int:
    return int(datetime.combine(day, time(), zone).timestamp() * 1000)


def _cite_kind(kind: Kind) -> str:
    """Return the title of a kind of prescription for an error message, with its first legal source, which states the
    prohibition.
    """
    return f"{kind.title} ({kind.sources[0].rule})" if kind.sources else kind.title


def _display_rules(prescription_kind: Kind) -> tuple[str, ...]:
    rule_texts = [
        *(source.rule for source in prescription_kind.sources),
        *([prescription_kind.to_know] if prescription_kind.to_know else []),
    ]
    return tuple(text[:WORD_CHARS_MAX] for text in rule_texts)[:NAMES_MAX]
