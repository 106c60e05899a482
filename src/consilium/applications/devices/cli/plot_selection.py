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
    kept: Sequence[StoredReading],
    missing: Sequence[Gap],
    since_ms: int,
    until_ms: int,
    zone: tzinfo,
    target: Target | None = None,
) -> Iterator[tuple[str, Plot]]:
    """Yield a name and a plot for each measurement, using corrected times. `target` overrides the default range."""
    counted = [one for one in kept if one.counts]
    for group in (TOGETHER, *((one,) for one in measurements.KINDS if one not in TOGETHER)):
        own = [one for one in counted if any(kind_of(value.kind) in group for value in one.reading.values)]
        if not own:
            continue
        readings = [replace(one.reading, taken_ms=one.moment_ms, clock_known=True) for one in own]
        series = [series_of(readings, kind) for kind in group]
        devices = {one.device for one in own}
        yield (
            group[0].name if len(group) == 1 else "pressure",
            Plot(
                series=[one for one in series if one.readings],
                since_ms=since_ms,
                until_ms=until_ms,
                zone=zone,
                target=target or _in_unit(group[0], series[0].unit),
                missing=[(one.since_ms, one.until_ms) for one in missing if one.device in devices],
                late=[one.moment_ms for one in own if ReadingFlag.LATE in one.marks],
                corrected=[one.moment_ms for one in own if one.moved_ms],
            ),
        )


def _in_unit(kind: MeasurementType, unit: str) -> Target | None:
    """Return a measurement's default target range in the given unit."""
    if kind not in TARGETS:
        return None
    low, high = (kind.scale.told(one, kind.scale.usual, unit) for one in TARGETS[kind])
    return low, high
