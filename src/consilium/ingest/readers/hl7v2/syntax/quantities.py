"""Convert HL7 v2 numbers and units to FHIR quantities, keeping every digit.

Sources: HL7 v2.5.1 chapter 2A (CQ, NM); the data type maps of HL7 Version 2 to FHIR.
"""

from __future__ import annotations

import re
from collections.abc import Sequence
from typing import Final

import msgspec

from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import UCUM, code_system, without_empty
from consilium.ingest.readers.hl7v2.syntax.segments import Segment

_NUMBER: Final = re.compile(r"([+-]?)([0-9]{0,30})(?:[.,]([0-9]{0,30}))?([eE][+-]?[0-9]{1,2})?")
_THOUSANDS: Final = re.compile(r"[+-]?[1-9][0-9]{0,2},[0-9]{3}")
"""`1,250` is 1.25 in one country and 1250 in another, so it is not read as a number."""
_EXPONENT: Final = re.compile(
    r"(?<=10)\^(?=[+-]?\d)|(?<=[ms])\^(?=[23](?![\d.*]))|(?<=[A-Za-z])\^(?=-[123]\b)"
)
"""A caret that belongs to a unit, as in `10^9/L` or `kg/m^2`."""
_COUNT: Final = re.compile(r"[0-9]{1,9}")


def decimal(text: str) -> msgspec.Raw | None:
    """Convert a number with a decimal point or comma to JSON, or return None if it is not one or is ambiguous."""
    match = _NUMBER.fullmatch(text)
    if match is None or not (match[2] or match[3]) or _THOUSANDS.fullmatch(text):
        return None
    fraction = f".{match[3]}" if match[3] else ""
    return msgspec.Raw(
        f"{match[1].strip('+')}{match[2].lstrip('0') or '0'}{fraction}{match[4] or ''}".encode()
    )


def count(segment: Segment, field: int, component: int = 1) -> int | None:
    """Convert a whole number. Anything else stays unconverted."""
    return int(segment.text(field, component)) if _COUNT.fullmatch(segment.peek(field, component)) else None


def unit(segment: Segment, field: int) -> Json:
    """Convert a unit (CE) to the members of a Quantity."""
    source_text = segment.source(field).partition(segment.conventions.delimiters.repetition)[0]
    if segment.conventions.delimiters.component == "^" and _EXPONENT.search(source_text):
        segment.use(field)
        pieces = _EXPONENT.sub("\r", source_text).split("^", 3)
        code, name, system = (
            segment.unescaped(piece.replace("\r", "^")).strip() for piece in [*pieces, "", ""][:3]
        )
        return _unit(code, name, system)
    return _coded_unit(segment, [(field, component) for component in (1, 2, 3)])


def quantity(segment: Segment, field: int, unit_field: int) -> Json | None:
    """Convert a number and the unit in another field. If the number is missing or invalid, both stay unconverted."""
    value = decimal(segment.peek(field, 0))
    if value is None:
        return None
    segment.use(field)
    return {"value": value, **unit(segment, unit_field)}


def composite_quantity(segment: Segment, field: int) -> Json | None:
    """Convert a CQ, which holds a number and its unit."""
    value = decimal(segment.peek(field))
    if value is None:
        return None
    segment.use(field, 1)
    return {"value": value, **_coded_unit(segment, [(field, 2, 1, part) for part in (1, 2, 3)])}


def _coded_unit(segment: Segment, positions: Sequence[tuple[int, ...]]) -> Json:
    """Convert the unit whose code, name and system are at `positions`. FHIR cannot hold both a local code and a
    name.
    """
    code_position, name_position, system_position = positions
    is_ucum = bool(segment.peek(*code_position)) and code_system(segment.peek(*system_position)) == UCUM
    is_code_needed = is_ucum or segment.peek(*name_position) in ("", segment.peek(*code_position))
    return _unit(
        segment.text(*code_position) if is_code_needed else "",
        segment.text(*name_position),
        segment.text(*system_position) if is_ucum else "",
    )


def _unit(code: str, name: str, system: str) -> Json:
    is_ucum = bool(code) and code_system(system) == UCUM
    return without_empty(unit=name or code, system=UCUM if is_ucum else None, code=code if is_ucum else None)
