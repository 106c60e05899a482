"""How many days of a month had readings, and which code remote monitoring is paid by in the United States.

A day counts once, however many readings it has, and it is the day on the patient's calendar. Readings that were
cancelled, or had no value, measured nothing.

Sources: AMA, CPT 2026: 99454, device supply with data on 16 to 30 days of a 30-day period; 99445, on 2 to 15 days, from
2026 on. One of them is paid, and not both.
"""

from __future__ import annotations

from collections.abc import Iterable
from dataclasses import dataclass
from datetime import date, timedelta, tzinfo
from typing import Final, Literal

from consilium.applications.devices.model.readings import Reading
from consilium.formats import day_of

PERIOD: Final = timedelta(days=30)
LONG_DAYS_MIN: Final = 16
SHORT_DAYS_MIN: Final = 2
SHORT_SINCE: Final = date(2026, 1, 1)

Code = Literal["99445", "99454", "none"]


@dataclass(frozen=True, slots=True)
class Payable:
    """The days with readings, and the code for them."""

    days: tuple[date, ...]
    code: Code


def payable(readings: Iterable[Reading], first: date, zone: tzinfo) -> Payable:
    """Of the 30 days that begin with `first`, by the calendar of the patient's place."""
    moments = (one.moment_ms for one in readings if one.counts)
    return payable_days((day_of(one, zone) for one in moments if one is not None), first)


def payable_days(days: Iterable[date], first: date) -> Payable:
    """The same for days that are known already."""
    found = tuple(sorted({day for day in days if first <= day < first + PERIOD}))
    if len(found) >= LONG_DAYS_MIN:
        return Payable(found, "99454")
    is_short = len(found) >= SHORT_DAYS_MIN and first >= SHORT_SINCE
    return Payable(found, "99445" if is_short else "none")
