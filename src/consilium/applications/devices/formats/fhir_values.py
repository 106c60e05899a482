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


def numbers(observation: Member, code: Names) -> tuple[Value, ...]:
    """Return the numeric values of an Observation and its components. A value that the sensor missed has no number.

    Raises:
        Refused: `devices.bad_member` or `devices.wrong_unit`.
    """
    parsed_values = [
        _number(observation, code),
        *(_number(component, codes(component["code"])) for component in observation["component"]),
    ]
    values = tuple(value for value in parsed_values if value is not None)
    if len(values) > VALUES_MAX:
        raise observation["component"].refuse(f"{len(values)} numbers; a reading has at most {VALUES_MAX}")
    return values


def non_numeric_values(observation: Member, code: Names) -> Iterator[tuple[Names, Names]]:
    """Yield the code and the coded or text value of each non-numeric part of an Observation."""
    for part, part_code in (
        (observation, code),
        *((component, codes(component["code"])) for component in observation["component"]),
    ):
        value = next((part[name] for name in WORDS if part[name]), None)
        if value is None or value.value is False:
            continue  # report only the events that occurred
        if isinstance(value.value, dict):
            yield part_code, codes(value)
        else:
            yield part_code, bounded([f"|{'true' if value.value is True else value.text()}"])


def samples(sampled_data: Member, code: Names) -> Iterator[tuple[int, tuple[Value, ...]]]:
    """Yield each sample of a SampledData as its offset in milliseconds and its values.

    Raises:
        Refused: `devices.bad_member`, `devices.too_many` or `devices.wrong_unit`.
    """
    interval = _interval(sampled_data)
    origin, factor = decimal(sampled_data["origin"]["value"]), decimal(sampled_data["factor"])
    factor = Decimal(1) if factor is None else factor
    origin_value = measured(
        code, origin or Decimal(0), _unit(sampled_data["origin"]), where=sampled_data["origin"].path
    )
    limits_by_token = {
        "L": ("<", decimal(sampled_data["lowerLimit"])),
        "U": (">", decimal(sampled_data["upperLimit"])),
    }
    dimensions = sampled_data["dimensions"].whole(VALUES_MAX) or 1
    sample_text = str(sampled_data["data"].value or "")
    if sample_text.count(" ") >= READINGS_MAX * dimensions:
        raise TOO_MANY(f"{sampled_data.path}: more than {READINGS_MAX} samples")
    values: list[Value] = []
    for index, token in enumerate(re.finditer(r"\S+", sample_text)):
        bound, number = limits_by_token.get(token[0], ("", None))
        if not bound and token[0] != "E":
            number = _decimal(token[0])
            if number is None:
                raise sampled_data["data"].refuse(f"{token[0][:40]!r} is not a number")
        if number is not None:
            number = number * factor + (origin_value.number or 0)
            if not is_measurable(number):
                raise sampled_data["factor"].refuse(f"the sample value {number} is out of range")
        values.append(Value(kind=code, number=number, unit=origin_value.unit, bound=bound))
        if len(values) == dimensions:
            yield int(index // dimensions * interval), tuple(values)
            values = []


def decimal(element: Member) -> Decimal | None:
    """Parse a number or numeric string, or return None if it is absent. Raises the element's error if invalid."""
    if not element:
        return None
    number = None if isinstance(element.value, bool) else _decimal(str(element.value).strip())
    if number is None:
        raise element.refuse(f"{element.text()[:40]!r} is not a number of at most {DIGITS_MAX} digits")
    return number


# --- internal ---------------------------------------------------------------------------------------------------------


def _number(element: Member, code: Names) -> Value | None:
    """Return the value of an Observation or component, or None if it has neither a number nor an absence reason."""
    bound = next(
        (answer_code for answer_code in _bare_codes(element["interpretation"]) if answer_code in OFF_SCALE),
        "",
    )
    quantity = element["valueQuantity"]
    if any(answer_code not in OFF_SCALE for answer_code in _bare_codes(element["interpretation"])):
        strict.skipped(element["interpretation"].path)
    if quantity and quantity["value"]:
        bound = BOUNDS[quantity["comparator"].word(BOUNDS)] or bound
        number = decimal(quantity["value"])
        return measured(code, number, _unit(quantity), where=quantity.path, bound=bound)
    if element["valueInteger"]:
        return measured(code, decimal(element["valueInteger"]), "", where=element["valueInteger"].path)
    if quantity or element["dataAbsentReason"]:
        measurement_type = kind_of(code)
        unit = units.ucum(_unit(quantity)) if quantity else ""
        bound = bound or BOUNDS[quantity["comparator"].word(BOUNDS)]
        absent_bounds = [
            ABSENT_BOUNDS[answer_code]
            for answer_code in _bare_codes(element["dataAbsentReason"])
            if answer_code in ABSENT_BOUNDS
        ]
        bound = bound or next(iter(absent_bounds), "")
        return Value(
            kind=code,
            number=None,
            unit=unit or (measurement_type.scale.default_unit if measurement_type else ""),
            bound=bound,
        )
    return None


def _unit(quantity: Member) -> str:
    """Return a Quantity's unit code, or its display text for systems that give only that."""
    code, text = quantity["code"].text(), quantity["unit"].text()
    return text if not code or (code == "1" and units.ucum(text) != text) else code


def _bare_codes(concept: Member) -> list[str]:
    return [name.rpartition("|")[2] for name in concept.names()]


def _interval(sampled_data: Member) -> Decimal:
    """Return the milliseconds between samples, from `period` in R4 or `interval` in later versions."""
    element = sampled_data["period"] or sampled_data["interval"]
    unit = sampled_data["intervalUnit"].text() if not sampled_data["period"] else "ms"
    length = decimal(element)
    if length is None or length <= 0 or unit not in INTERVAL_MS:
        raise element.refuse("the sampling interval must be a positive number of milliseconds")
    return length * INTERVAL_MS[unit]


def _decimal(text: str) -> Decimal | None:
    try:
        number = Decimal(text)
    except InvalidOperation:
        return None
    is_valid = (
        number.is_finite()
        and len(number.as_tuple().digits) <= DIGITS_MAX
        and abs(number.adjusted()) <= EXPONENT_MAX
    )
    return number if is_valid else None
