"""Count the days with readings in a billing period and choose the US CPT code for remote monitoring.

Each day in the patient's time zone counts once. Cancelled readings and readings without a value do not count.

Source: AMA, CPT 2026. Code 99454 covers device supply with data on 16 to 30 days of a 30-day period, and 99445
(from 2026) covers 2 to 15 days. Only one of them is payable.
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
class BillablePeriod:
    """The days with readings in a billing period, and the resulting CPT code."""

    days: tuple[date, ...]
    code: Code


def payable(readings: Iterable[Reading], first_day: date, zone: tzinfo) -> BillablePeriod:
    """Return the billable days and CPT code for the 30 days from `first_day`, in the patient's time zone."""
    moments = (reading.moment_ms for reading in readings if reading.counts)
    return payable_days(
        (day_of(moment_ms, zone) for moment_ms in moments if moment_ms is not None), first_day
    )


def payable_days(days: Iterable[date], first_day: date) -> BillablePeriod:
    """Return the billable days and CPT code for the 30 days from `first_day`, given the days with readings."""
    period_days = tuple(sorted({day for day in days if first_day <= day < first_day + PERIOD}))
    if len(period_days) >= LONG_DAYS_MIN:
        return BillablePeriod(period_days, "99454")
    is_short = len(period_days) >= SHORT_DAYS_MIN and first_day >= SHORT_SINCE
    return BillablePeriod(period_days, "99445" if is_short else "none")
