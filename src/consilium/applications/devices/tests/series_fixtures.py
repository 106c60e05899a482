"""Fixtures and sample data that `test_series.py` shares with other test modules."""

from __future__ import annotations

from collections.abc import Iterable
from decimal import Decimal

from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.measurements import MeasurementType
from consilium.applications.devices.model.series import Series


def repeated_times(series: Series) -> int:
    """Count the readings that repeat an earlier reading's timestamp."""
    return len(series.times_ms) - len(set(series.times_ms))


MINUTE_MS = 60_000
DAY_MS = 86_400_000


def series(
    times_ms: Iterable[int], numbers: Iterable[float], kind: MeasurementType = measurements.SYSTOLIC
) -> Series:
    return Series(kind, kind.scale.default_unit, list(times_ms), [Decimal(f"{one:.3f}") for one in numbers])
