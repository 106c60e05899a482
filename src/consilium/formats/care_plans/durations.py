"""The points in time of a care plan, and the arithmetic of FHIR durations."""

from __future__ import annotations

import calendar
from datetime import UTC, date, datetime, time, timedelta, tzinfo
from decimal import Decimal
from fractions import Fraction
from typing import Any, Final, Literal, NamedTuple

from consilium.formats import dates, errors  # noqa: F401 (declares `care_plan.unsupported`)
from consilium.formats.fhir import values
from consilium.formats.fhir.values import Resource
from consilium.ledger.errors import Refused

FOREVER: Final = datetime.max.replace(tzinfo=UTC)
DAY: Final = timedelta(days=1)
CLOCK_UNITS: Final = ("s", "min", "h")

_SECONDS: Final = {"s": 1, "min": 60, "h": 3_600, "d": 86_400, "wk": 604_800}
_MONTHS: Final = {"mo": 1, "a": 12}
_SECONDS_PER_MONTH: Final = 2_629_800
_UNIT_NAMES: Final = dict(
    zip(("second", "minute", "hour", "day", "week", "month", "year"), (*_SECONDS, *_MONTHS), strict=True)
)
_AMOUNT_MAX: Final = 10**12
_DECIMAL_PLACES: Final = 9
"""These two limits keep a number such as 1e-999999 from becoming a huge fraction."""

Clock = Literal["unknown", "known", "stated"]


def unsupported(reason: str) -> Refused:
    """Return the error for a definition that cannot be applied as its author intended."""
    return Refused("care_plan.unsupported", reason)


class Duration(NamedTuple):
    """An amount of time in a UCUM unit."""

    amount: Fraction
    unit: str

    @classmethod
    def of(cls, amount: Decimal | float | None, unit: str) -> Duration:
        """Check an amount and its unit, which may also be an English word. Raises Refused or OverflowError."""
        unit = _UNIT_NAMES.get(unit.lower().removesuffix("s"), unit)
        if amount is None or amount < 0 or unit not in (*_SECONDS, *_MONTHS):
            raise unsupported(
                "a duration needs a value of at least 0, and the code s, min, h, d, wk, mo or a"
            )
        if amount > _AMOUNT_MAX:
            raise OverflowError
        return cls(Fraction(round(Decimal(amount), _DECIMAL_PLACES)), unit)

    @classmethod
    def of_quantity(cls, quantity: Resource) -> Duration:
        """Read a FHIR Duration."""
        return cls.of(quantity.get("value"), quantity.get("code") or quantity.get("unit", ""))

    @property
    def days(self) -> Fraction:
        """The length in days, for which a month has its average length."""
        seconds = _SECONDS.get(self.unit) or _MONTHS[self.unit] * _SECONDS_PER_MONTH
        return self.amount * seconds / _SECONDS["d"]

    def times(self, factor: Fraction | int) -> Duration:
        """Return a multiple of this duration."""
        return Duration(self.amount * factor, self.unit)

    def after[Day: date](self, start: Day) -> Day:
        """Add this duration to a day or a time. Whole months follow the calendar, and hours follow the local clock."""
        months, fraction = divmod(self.amount * _MONTHS.get(self.unit, 0), 1)
        seconds = fraction * _SECONDS_PER_MONTH + self.amount * _SECONDS.get(self.unit, 0)
        year, month = divmod(start.year * 12 + start.month - 1 + int(months), 12)
        same_day = start.replace(year, month + 1, min(start.day, calendar.monthrange(year, month + 1)[1]))
        return same_day + timedelta(seconds=int(seconds))


def has_conflicting_unit(quantity: Resource) -> bool:
    """Return whether a Duration's `unit` is a word for another unit than its `code`."""
    named_unit = _UNIT_NAMES.get(values.text(quantity.get("unit")).lower().removesuffix("s"))
    return named_unit is not None and quantity.get("code", named_unit) != named_unit


class Due(NamedTuple):
    """A point in a plan.

    Attributes:
        clock: `stated` if the plan shows the time of day. `known` means that it shows only the day, but that an
            interval in hours can count from the time. If it is `unknown`, the time only orders the doses of a day.
    """

    moment: datetime
    clock: Clock = "unknown"

    @classmethod
    def on(cls, day: date, zone: tzinfo | None) -> Due:
        """Return the beginning of a day."""
        return cls(datetime.combine(day, time(), zone))

    @classmethod
    def parse(cls, text: Any, zone: tzinfo | None) -> Due | None:
        """Read a FHIR date or time. Return None if it names no single day."""
        try:
            timestamp = dates.parse(values.text(text))
        except ValueError:
            return None
        if timestamp.precision in ("year", "month"):
            return None
        moment = timestamp.start.replace(tzinfo=timestamp.start.tzinfo or zone)
        return cls(moment, "stated" if timestamp.has_time else "unknown")

    @property
    def day(self) -> date:
        """The day as it is written."""
        return self.moment.date()

    @property
    def text(self) -> str:
        """The FHIR dateTime."""
        return self.moment.isoformat(timespec="seconds") if self.clock == "stated" else self.day.isoformat()

    @property
    def as_limit(self) -> datetime:
        """The first moment that is later than this inclusive end of a period."""
        return self.moment + (timedelta(seconds=1) if self.clock == "stated" else DAY)

    def plus(self, duration: Duration) -> Due:
        """Return the point that is an offset later. Only an offset in hours or less gives it a time of day."""
        clock: Clock = "stated" if duration.unit in CLOCK_UNITS else "known"
        return Due(duration.after(self.moment), "unknown" if self.clock == "unknown" else clock)


def day_of(text: Any) -> date | None:
    """Return the day of a FHIR date or time as it was written, or None if it names no single day."""
    return None if (due := Due.parse(text, UTC)) is None else due.day
