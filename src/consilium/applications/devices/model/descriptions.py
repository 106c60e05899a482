"""Describe readings in words."""

from __future__ import annotations

from consilium.applications.devices.model.measurements import DIASTOLIC, SYSTOLIC, kind_of
from consilium.applications.devices.model.readings import Reading, Value
from consilium.applications.devices.model.units import display_unit


def number(value: Value) -> str:
    """Format a value without its unit."""
    if value.number is None:
        return {"<": "below the measuring range", ">": "above the measuring range"}.get(
            value.bound, "without a value"
        )
    return f"{value.bound}{value.number}"


def measured(reading: Reading) -> str:
    """Format a reading's values, combining systolic and diastolic pressure."""
    values = reading.values
    values_by_kind = {kind_of(value.kind): value for value in values}
    if SYSTOLIC in values_by_kind and DIASTOLIC in values_by_kind:
        other_values = [value for value in values if kind_of(value.kind) not in (SYSTOLIC, DIASTOLIC)]
        pressure = (
            f"{number(values_by_kind[SYSTOLIC])}/{number(values_by_kind[DIASTOLIC])} "
            f"{display_unit(values_by_kind[SYSTOLIC].unit)}"
        )
        return ", ".join([pressure, *map(_format_value, other_values)])
    return ", ".join(map(_format_value, values))


def _format_value(value: Value) -> str:
    measurement_type = kind_of(value.kind)
    name = (
        measurement_type.title.lower()
        if measurement_type
        else next(iter(value.kind), "").rpartition("|")[2] or "unknown"
    )
    unit = "" if value.number is None else display_unit(value.unit)
    return " ".join(f"{name} {number(value)} {unit}".split())
