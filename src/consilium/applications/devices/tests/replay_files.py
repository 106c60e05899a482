"""What is known of a file of readings, by the names that cases with known answers use."""

from __future__ import annotations

import json
import re
from collections.abc import Iterable, Mapping, Sequence
from datetime import UTC, date, datetime, timedelta, timezone, tzinfo
from decimal import Decimal
from pathlib import PurePosixPath
from typing import Any, Final

from consilium.applications.devices.formats import readers
from consilium.applications.devices.model import measurements, series
from consilium.applications.devices.model.alert_rules import ThresholdRule, read_rules
from consilium.applications.devices.model.billing_codes import payable_days
from consilium.applications.devices.model.measurements import MeasurementType
from consilium.applications.devices.model.readings import DeviceFileContents, Reading
from consilium.applications.devices.model.timestamps import QUARTER_MS, format_instant
from consilium.applications.devices.tests.pulse import pulse_of
from consilium.applications.devices.tests.series_fixtures import repeated_times
from consilium.formats.dates import day_of

MONTH: Final = timedelta(days=30)
PRESSURE_ALARM: Final = "systolic blood pressure above 180 mmHg or diastolic blood pressure above 120 mmHg"
GLUCOSE_ALARM: Final = "blood glucose below 54 mg/dL"
CHARTED: Final = (
    measurements.SYSTOLIC,
    measurements.SIGNAL,
    measurements.GLUCOSE,
    measurements.OXYGEN,
    *measurements.KINDS,
)
"""A file is about the first of these that it has."""
ZONES: Final = tuple(timezone(timedelta(minutes=15 * quarter)) for quarter in range(-48, 57))
"""All that there are: files write times in that of their patient."""

_OFFSET: Final = re.compile(rb"[0-9]{2}:[0-9]{2}(?::[0-9]{2}(?:\.[0-9]+)?)?([+-][0-9]{2}:[0-9]{2})")


def read(name: str, raw: bytes) -> Mapping[str, Any]:
    """What is known of a file. Raises Refused as `formats.read`."""
    said = _json(raw) if name.endswith(".json") else None
    if isinstance(said, dict) and "period" in said:
        return _days(said)
    folder = PurePosixPath(name).parts[-3:][
        0
    ]  # published examples lie in a folder that has their schema's name
    schema = folder if "-" in folder and not folder.startswith("data-point") else ""
    found = readers.read(raw, UTC, schema=schema if name.endswith(".json") else "")
    known = {**_counted(found), **_clocks(found)}
    if isinstance(said, dict) and isinstance(said.get("entry"), list):
        inside = [one.get("resource", {}) for one in said["entry"]]
        known["observations"] = sum(one.get("resourceType") == "Observation" for one in inside)
    of = next((kind for kind in CHARTED if series.series_of(found.readings, kind).numbers), None)
    if of is not None and not name.endswith(".json"):
        known |= _series(found.readings, of, _zone(raw))
    return known


def spelled(time_ms: int) -> frozenset[str]:
    """A time in every zone, as a file may write it."""
    plain = format_instant(time_ms)[:19]
    zones = (format_instant(time_ms, zone) for zone in ZONES)
    return frozenset({*zones, plain, plain.replace("T", " "), f"{plain}+00:00"})


def _json(raw: bytes) -> Any:
    """Nothing where it is none: then its reader says so."""
    try:
        return json.loads(raw)
    except ValueError:
        return None


def _zone(raw: bytes) -> tzinfo:
    """That of the patient, as the first time in the file has it."""
    found = _OFFSET.search(raw)
    return UTC if found is None else datetime.strptime(found[1].decode(), "%z").tzinfo or UTC


def _days(said: Mapping[str, Any]) -> Mapping[str, Any]:
    """A day is the one on the calendar of whoever wrote it down."""
    first, last = map(date.fromisoformat, said["period"])
    days = [datetime.fromisoformat(one).date() for one in said["readings"]]
    found = payable_days((one for one in days if one <= last), first)
    return {"days": len(found.days), "code": found.code}


def _counted(found: DeviceFileContents) -> dict[str, Any]:
    counted = [one for one in found.readings if one.counts]
    known: dict[str, Any] = {
        "readings": len(counted),
        "numbers": sum(len(one.values) for one in counted),
        "without_value": sum(value.number is None for one in found.readings for value in one.values),
    }
    for name, kind in (("oxygen_saturation", measurements.OXYGEN), ("pulse", measurements.PULSE)):
        one = series.series_of(found.readings, kind)
        if one.numbers:
            known[name] = {
                "readings": one.readings,
                "lowest": float(min(one.numbers)),
                "highest": float(max(one.numbers)),
                "first": spelled(one.times_ms[0]),
                "last": spelled(one.times_ms[-1]),
            }
    return known


def _clocks(found: DeviceFileContents) -> dict[str, Any]:
    moved = [one.gateway_ms - one.device_ms for one in found.clocks if one.device_ms is not None]
    return {"correct_readings_by_seconds": moved[0] / 1000} if moved else {}


def _series(readings: Sequence[Reading], kind: MeasurementType, zone: tzinfo) -> dict[str, Any]:
    one = series.series_of(readings, kind)
    said = series.overview(one, zone)
    known: dict[str, Any] = {
        "readings": said.readings,
        "days_with_readings": said.days,
        "mean": _number(said.mean),
        "lowest": _number(said.lowest),
        "highest": _number(said.highest),
        "trend": said.trend,
        "rows_with_the_time_of_an_earlier_row": repeated_times(one),
        "rows_with_the_time_before": repeated_times(one),
        "gaps_over_15_minutes": [
            [spelled(time_ms) for time_ms in gap] for gap in series.gaps(one, QUARTER_MS)
        ],
    }
    if kind is measurements.GLUCOSE:
        same = series.series_of(readings, kind, "mg/dL")
        part, low = series.shares(same, 70, 180), series.shares(same, 50, 180)
        known |= {
            "percent_70_to_180": _number(part.percent(part.within)),
            "percent_below_70": _number(part.percent(part.below)),
            "percent_above_180": _number(part.percent(part.above)),
            "percent_below_50": _number(low.percent(low.below)),
            "below_70": part.below,
            "alarm_below_54": "raised" if any(True for _ in _beyond(readings, GLUCOSE_ALARM)) else "none",
        }
    if kind is measurements.SYSTOLIC:
        known |= _months(one, zone)
        known["alarms"] = [spelled(one.taken_ms or 0) for one in _beyond(readings, PRESSURE_ALARM)]
    pulse = pulse_of(one)
    if pulse is not None:
        known["pulse_per_minute"] = _number(pulse.per_minute)
    return known


def _months(one: series.Series, zone: tzinfo) -> dict[str, Any]:
    """The first thirty days of the calendar, and the last."""
    days = [day_of(time_ms, zone) for time_ms in one.times_ms]
    first, last = days[0] + MONTH, days[-1] - MONTH
    parts = {
        "mean_systolic_days_1_to_30": [
            number for day, number in zip(days, one.numbers, strict=True) if day < first
        ],
        "mean_systolic_last_30_days": [
            number for day, number in zip(days, one.numbers, strict=True) if day > last
        ],
    }
    return {
        name: _number(series.rounded(sum(numbers, Decimal(0)) / len(numbers)))
        for name, numbers in parts.items()
    }


def _beyond(readings: Iterable[Reading], rule: str) -> Iterable[Reading]:
    limits = [one for one in read_rules([rule]) if isinstance(one, ThresholdRule)]
    return (one for one in readings if any(limit.is_met(one) for limit in limits))


def _number(number: Decimal | None) -> float | None:
    return None if number is None else float(number)
