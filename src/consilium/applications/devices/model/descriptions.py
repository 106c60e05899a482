"""Describe readings in words."""

from __future__ import annotations

from consilium.applications.devices.model.measurements import DIASTOLIC, SYSTOLIC, kind_of
from consilium.applications.devices.model.readings import Reading, Value
from consilium.applications.devices.model.units import shown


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
    found = {kind_of(one.kind): one for one in values}
    if SYSTOLIC in found and DIASTOLIC in found:
        rest = [one for one in values if kind_of(one.kind) not in (SYSTOLIC, DIASTOLIC)]
        pressure = f"{number(found[SYSTOLIC])}/{number(found[DIASTOLIC])} {shown(found[SYSTOLIC].unit)}"
        return ", ".join([pressure, *map(_one, rest)])
    return ", ".join(map(_one, values))


def _one(value: Value) -> str:
    kind = kind_of(value.kind)
    name = kind.title.lower() if kind else next(iter(value.kind), "").rpartition("|")[2] or "unknown"
    unit = "" if value.number is None else shown(value.unit)
    return " ".join(f"{name} {number(value)} {unit}".split())
