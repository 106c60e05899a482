"""Compare FHIR dates and times of any precision, and compute their boundaries."""

from __future__ import annotations

import re
from calendar import monthrange
from datetime import datetime, timedelta
from decimal import Decimal
from typing import Final, NamedTuple

TYPES: Final = frozenset({"date", "dateTime", "instant", "time"})

_CLOCK: Final = r"([0-9]{2})(?::([0-9]{2})(?::([0-9]{2})(?:\.([0-9]{1,9}))?)?)?"
_TIME: Final = re.compile(_CLOCK)
_DATE_TIME: Final = re.compile(
    rf"([0-9]{{4}})(?:-([0-9]{{2}})(?:-([0-9]{{2}})(?:T{_CLOCK}(Z|[+-][01][0-9]:[0-5][0-9])?)?)?)?"
)
_LOWEST: Final = (1, 1, 1, 0, 0, 0)
_HIGHEST: Final = (9999, 12, 31, 23, 59, 60)
_DATE_FIELDS: Final = 3
_CHARS_BY_PRECISION: Final = {4: 4, 6: 7, 8: 10, 10: 13, 12: 16, 14: 19, 17: 23}
_TIME_CHARS_BY_PRECISION: Final = {2: 2, 4: 5, 6: 8, 9: 12}


class Moment(NamedTuple):
    """A parsed FHIR date or time, with only the fields that it states, from the year down to the second. A time of day
    has the date 0001-01-01.
    """

    fields: tuple[int, ...]
    fraction: str
    zone: str
    is_time: bool


def parse(text: object, type_name: str) -> Moment | None:
    """Parse a value of one of `TYPES`, or return None if it is invalid."""
    match = (_TIME if type_name == "time" else _DATE_TIME).fullmatch(text) if isinstance(text, str) else None
    if match is None:
        return None
    *numbers, fraction, zone = ("1", "1", "1", *match.groups(), "") if type_name == "time" else match.groups()
    fields = tuple(int(digits) for digits in numbers if digits is not None)
    if not all(low <= field <= high for low, field, high in zip(_LOWEST, fields, _HIGHEST, strict=False)):
        return None
    if len(fields) >= _DATE_FIELDS and fields[2] > monthrange(fields[0], fields[1])[1]:
        return None
    return Moment(fields, fraction or "", zone or "", type_name == "time")


def compare(left: Moment, right: Moment) -> int | None:
    """Return -1, 0 or 1, or None if the values differ in precision and agree in all the fields that both have.

    A time without a zone counts as UTC, so the result does not depend on the machine.
    """
    in_utc = min(len(left.fields), len(right.fields)) > _DATE_FIELDS
    left_fields, right_fields = _comparable(left, in_utc), _comparable(right, in_utc)
    for left_field, right_field in zip(left_fields, right_fields, strict=False):
        if left_field != right_field:
            return -1 if left_field < right_field else 1
    return 0 if len(left_fields) == len(right_fields) else None


def _comparable(moment: Moment, in_utc: bool) -> list[int | Decimal]:
    fields: list[int | Decimal] = list(moment.fields)
    if in_utc and moment.zone not in ("", "Z") and _LOWEST[0] < moment.fields[0] < _HIGHEST[0]:
        offset = timedelta(hours=int(moment.zone[1:3]), minutes=int(moment.zone[4:]))
        year, month, day, hour, minute = (*moment.fields, 0)[:5]
        local_time = datetime(year, month, day, hour, minute)
        utc_time = local_time - offset if moment.zone[0] == "+" else local_time + offset
        fields[:5] = utc_time.timetuple()[: min(5, len(fields))]
    if moment.fraction:
        fields[-1] += Decimal(f"0.{moment.fraction}")
    return fields


def boundary(moment: Moment, type_name: str, is_high: bool, precision: int | None) -> str | None:
    """Return the earliest or latest value that a moment can mean, or None if the precision is not valid for it."""
    filler = (0, 12, 0, 23, 59, 59) if is_high else _LOWEST
    year, month, day, hour, minute, second = (*moment.fields, *filler[len(moment.fields) :])
    fraction = moment.fraction.ljust(3, "9" if is_high else "0")[:3]
    clock = f"{hour:02}:{minute:02}:{second:02}.{fraction}"
    if type_name == "time":
        chars = _TIME_CHARS_BY_PRECISION.get(9 if precision is None else precision)
        return None if chars is None else clock[:chars]
    date = f"{year:04}-{month:02}-{day or monthrange(year, month)[1]:02}"
    chars = _CHARS_BY_PRECISION.get((8 if type_name == "date" else 17) if precision is None else precision)
    if chars is None or (type_name == "date" and chars > len(date)):
        return None
    zone = moment.zone or ("-12:00" if is_high else "+14:00")
    return f"{date}T{clock}"[:chars] + (zone if chars > len(date) else "")
