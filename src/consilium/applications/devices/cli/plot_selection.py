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

BLOOD_PRESSURE_TYPES: Final = (measurements.SYSTOLIC, measurements.DIASTOLIC)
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
    valid_readings = [stored_reading for stored_reading in stored_readings if stored_reading.counts]
    for group in (
        BLOOD_PRESSURE_TYPES,
        *(
            (measurement_type,)
            for measurement_type in measurements.KINDS
            if measurement_type not in BLOOD_PRESSURE_TYPES
        ),
    ):
        group_readings = [
            stored_reading
            for stored_reading in valid_readings
            if any(kind_of(measurement.kind) in group for measurement in stored_reading.reading.values)
        ]
        if not group_readings:
            continue
        readings = [
            replace(stored_reading.reading, taken_ms=stored_reading.moment_ms, clock_known=True)
            for stored_reading in group_readings
        ]
        series = [series_of(readings, measurement_type) for measurement_type in group]
        device_ids = {stored_reading.device for stored_reading in group_readings}
        yield (
            group[0].name if len(group) == 1 else "pressure",
            Plot(
                series=[kind_series for kind_series in series if kind_series.readings],
                since_ms=since_ms,
                until_ms=until_ms,
                zone=zone,
                target=target or _default_target(group[0], series[0].unit),
                missing=[(gap.since_ms, gap.until_ms) for gap in gaps if gap.device in device_ids],
                late=[
                    stored_reading.moment_ms
                    for stored_reading in group_readings
                    if ReadingFlag.LATE in stored_reading.marks
                ],
                corrected=[
                    stored_reading.moment_ms for stored_reading in group_readings if stored_reading.moved_ms
                ],
            ),
        )


def _default_target(measurement_type: MeasurementType, unit: str) -> Target | None:
    """Return a measurement's default target range in the given unit."""
    if measurement_type not in TARGETS:
        return None
    low, high = (
        measurement_type.scale.convert(bound, measurement_type.scale.default_unit, unit)
        for bound in TARGETS[measurement_type]
    )
    return low, high
