"""Group a patient's readings into plots: one per measurement, with systolic and diastolic pressure together."""

from __future__ import annotations

from collections.abc import Iterator, Sequence
from datetime import tzinfo
from decimal import Decimal
from typing import Final

from msgspec.structs import replace

from consilium.applications.devices.cli.plot_descriptions import Plot, Target
from consilium.applications.devices.database.days import Gap, ReadingFlag, StoredReading
from consilium.applications.devices.model import measurements
from consilium.applications.devices.model.measurements import MeasurementType, kind_of
from consilium.applications.devices.model.series import series_of

TOGETHER: Final = (measurements.SYSTOLIC, measurements.DIASTOLIC)
TARGETS: Final[dict[MeasurementType, Target]] = {measurements.GLUCOSE: (Decimal(70), Decimal(180))}
"""Default target ranges. Source: the 2019 consensus on time in range."""


def plots(
    stored_readings: Sequence[StoredReading],
    gaps: Sequence[Gap],
    since_ms: int,
    until_ms: int,
    zone: tzinfo,
    target: Target | None = None,
) -> Iterator[tuple[str, Plot]]:
    """Yield a name and a plot for each measurement, using corrected times. `target` overrides the default range."""
    valid_readings = [stored for stored in stored_readings if stored.counts]
    for group in (
        TOGETHER,
        *((measurement_type,) for measurement_type in measurements.KINDS if measurement_type not in TOGETHER),
    ):
        group_readings = [
            stored
            for stored in valid_readings
            if any(kind_of(value.kind) in group for value in stored.reading.values)
        ]
        if not group_readings:
            continue
        readings = [
            replace(stored.reading, taken_ms=stored.moment_ms, clock_known=True) for stored in group_readings
        ]
        series = [series_of(readings, kind) for kind in group]
        devices = {stored.device for stored in group_readings}
        yield (
            group[0].name if len(group) == 1 else "pressure",
            Plot(
                series=[kind_series for kind_series in series if kind_series.readings],
                since_ms=since_ms,
                until_ms=until_ms,
                zone=zone,
                target=target or _in_unit(group[0], series[0].unit),
                missing=[(gap.since_ms, gap.until_ms) for gap in gaps if gap.device in devices],
                late=[stored.moment_ms for stored in group_readings if ReadingFlag.LATE in stored.marks],
                corrected=[stored.moment_ms for stored in group_readings if stored.moved_ms],
            ),
        )


def _in_unit(kind: MeasurementType, unit: str) -> Target | None:
    """Return a measurement's default target range in the given unit."""
    if kind not in TARGETS:
        return None
    low, high = (kind.scale.convert(bound, kind.scale.default_unit, unit) for bound in TARGETS[kind])
    return low, high
