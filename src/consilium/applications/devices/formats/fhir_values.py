"""Extract the values of a FHIR Observation: quantities, components, sampled data and non-numeric content."""

from __future__ import annotations

import re
from collections.abc import Iterator
from decimal import Decimal, InvalidOperation
from typing import Final

from consilium.applications.devices.errors import TOO_MANY
from consilium.applications.devices.formats.fhir_references import bounded, codes
from consilium.applications.devices.model import units
from consilium.applications.devices.model.measurements import is_measurable, kind_of, measured
from consilium.applications.devices.model.readings import READINGS_MAX, VALUES_MAX, Names, Value
from consilium.formats import Member, strict

DIGITS_MAX: Final = 40
EXPONENT_MAX: Final = 1_000
"""The limit for any stored number. `measured` applies a stricter limit to known measurement types."""
BOUNDS: Final = {"": "", "<": "<", "<=": "<", ">": ">", ">=": ">"}
OFF_SCALE: Final = {"<", ">"}
"""The `interpretation` codes for a value below or above the sensor's range, which has no number."""
ABSENT_BOUNDS: Final = {"negative-infinity": "<", "positive-infinity": ">"}
"""The reasons for an absent value with which IEEE 11073 devices report one outside their range."""
INTERVAL_MS: Final = {"h": 3_600_000, "min": 60_000, "ms": 1, "s": 1_000}
WORDS: Final = ("valueCodeableConcept", "valueString", "valueBoolean")


def numbers(said: Member, code: Names) -> tuple[Value, ...]:
    """Return the numeric values of an Observation and its components. A value that the sensor missed has no number.

    Raises:
        Refused: `devices.bad_member` or `devices.wrong_unit`.
    """
    found = [_number(said, code), *(_number(one, codes(one["code"])) for one in said["component"])]
    values = tuple(one for one in found if one is not None)
    if len(values) > VALUES_MAX:
        raise said["component"].refuse(f"{len(values)} numbers; a reading has at most {VALUES_MAX}")
    return values


def non_numeric_values(said: Member, code: Names) -> Iterator[tuple[Names, Names]]:
    """Yield the code and the coded or text value of each non-numeric part of an Observation."""
    for one, about in ((said, code), *((one, codes(one["code"])) for one in said["component"])):
        value = next((one[name] for name in WORDS if one[name]), None)
        if value is None or value.value is False:
            continue  # report only the events that occurred
        if isinstance(value.value, dict):
            yield about, codes(value)
        else:
            yield about, bounded([f"|{'true' if value.value is True else value.text()}"])


def samples(sampled: Member, code: Names) -> Iterator[tuple[int, tuple[Value, ...]]]:
    """Yield each sample of a SampledData as its offset in milliseconds and its values.

    Raises:
        Refused: `devices.bad_member`, `devices.too_many` or `devices.wrong_unit`.
    """
    interval = _interval(sampled)
    origin, factor = decimal(sampled["origin"]["value"]), decimal(sampled["factor"])
    factor = Decimal(1) if factor is None else factor
    first = measured(code, origin or Decimal(0), _unit(sampled["origin"]), where=sampled["origin"].path)
    ends = {"L": ("<", decimal(sampled["lowerLimit"])), "U": (">", decimal(sampled["upperLimit"]))}
    many = sampled["dimensions"].whole(VALUES_MAX) or 1
    data = str(sampled["data"].value or "")
    if data.count(" ") >= READINGS_MAX * many:
        raise TOO_MANY(f"{sampled.path}: more than {READINGS_MAX} samples")
    values: list[Value] = []
    for place, found in enumerate(re.finditer(r"\S+", data)):
        bound, number = ends.get(found[0], ("", None))
        if not bound and found[0] != "E":
            number = _decimal(found[0])
            if number is None:
                raise sampled["data"].refuse(f"{found[0][:40]!r} is not a number")
        if number is not None:
            number = number * factor + (first.number or 0)
            if not is_measurable(number):
                raise sampled["factor"].refuse(f"the sample value {number} is out of range")
        values.append(Value(kind=code, number=number, unit=first.unit, bound=bound))
        if len(values) == many:
            yield int(place // many * interval), tuple(values)
            values = []


def decimal(said: Member) -> Decimal | None:
    """Parse a number or numeric string, or return None if it is absent. Raises the element's error if invalid."""
    if not said:
        return None
    found = None if isinstance(said.value, bool) else _decimal(str(said.value).strip())
    if found is None:
        raise said.refuse(f"{said.text()[:40]!r} is not a number of at most {DIGITS_MAX} digits")
    return found


# --- internal ---------------------------------------------------------------------------------------------------------


def _number(said: Member, code: Names) -> Value | None:
    """Return the value of an Observation or component, or None if it has neither a number nor an absence reason."""
    bound = next((one for one in _words(said["interpretation"]) if one in OFF_SCALE), "")
    quantity = said["valueQuantity"]
    if any(one not in OFF_SCALE for one in _words(said["interpretation"])):
        strict.skipped(said["interpretation"].path)
    if quantity and quantity["value"]:
        bound = BOUNDS[quantity["comparator"].word(BOUNDS)] or bound
        number = decimal(quantity["value"])
        return measured(code, number, _unit(quantity), where=quantity.path, bound=bound)
    if said["valueInteger"]:
        return measured(code, decimal(said["valueInteger"]), "", where=said["valueInteger"].path)
    if quantity or said["dataAbsentReason"]:
        kind = kind_of(code)
        unit = units.ucum(_unit(quantity)) if quantity else ""
        bound = bound or BOUNDS[quantity["comparator"].word(BOUNDS)]
        reasons = [ABSENT_BOUNDS[one] for one in _words(said["dataAbsentReason"]) if one in ABSENT_BOUNDS]
        bound = bound or next(iter(reasons), "")
        return Value(kind=code, number=None, unit=unit or (kind.scale.usual if kind else ""), bound=bound)
    return None


def _unit(quantity: Member) -> str:
    """Return a Quantity's unit code, or its display text for systems that give only that."""
    code, text = quantity["code"].text(), quantity["unit"].text()
    return text if not code or (code == "1" and units.ucum(text) != text) else code


def _words(concept: Member) -> list[str]:
    return [one.rpartition("|")[2] for one in concept.names()]


def _interval(sampled: Member) -> Decimal:
    """Return the milliseconds between samples, from `period` in R4 or `interval` in later versions."""
    said = sampled["period"] or sampled["interval"]
    unit = sampled["intervalUnit"].text() if not sampled["period"] else "ms"
    length = decimal(said)
    if length is None or length <= 0 or unit not in INTERVAL_MS:
        raise said.refuse("the sampling interval must be a positive number of milliseconds")
    return length * INTERVAL_MS[unit]


def _decimal(text: str) -> Decimal | None:
    try:
        found = Decimal(text)
    except InvalidOperation:
        return None
    is_sound = (
        found.is_finite()
        and len(found.as_tuple().digits) <= DIGITS_MAX
        and abs(found.adjusted()) <= EXPONENT_MAX
    )
    return found if is_sound else None
