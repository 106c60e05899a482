"""Convert a result's value and unit (OBX-2, OBX-5, OBX-6) to `Observation.value[x]`.

A value that has no FHIR type becomes a string that includes its unit.
"""

from __future__ import annotations

import re
from typing import Final

from consilium.formats.file_types import RTF_START, is_encoded_file, is_whole_file
from consilium.ingest.classification.file_text import plain_text
from consilium.ingest.readers.converted import Json
from consilium.ingest.readers.hl7v2.syntax.datatypes import concept, joined, without_empty
from consilium.ingest.readers.hl7v2.syntax.parser import REPETITIONS_MAX
from consilium.ingest.readers.hl7v2.syntax.quantities import decimal, unit
from consilium.ingest.readers.hl7v2.syntax.segments import Segment
from consilium.ingest.readers.hl7v2.syntax.times import moment, time_of_day

NARRATIVE: Final = frozenset({"TX", "FT"})
_NUMERIC: Final = frozenset({"NM", "SN", "NR"})
_CODED: Final = frozenset({"CE", "CWE", "CNE", "CF", "IS", "ID"})
_DATES: Final = frozenset({"DT", "TS", "DTM"})
_NUMBER: Final = r"[+-]?[0-9.,]{1,40}(?:[eE][+-]?[0-9]{1,2})?"
_STRUCTURED: Final = re.compile(rf"(<=|>=|<|>|=|) ?({_NUMBER})(?: ?([-:/]) ?({_NUMBER}))?")
_LIKE_SN: Final = re.compile(rf"(?:[<>]?=?)\^{_NUMBER}(?:\^[-:/]\^{_NUMBER})?")
_COMPARATORS: Final = str.maketrans({"≤": "<=", "≥": ">="})
_SN_COMPONENTS: Final = 4
_ED_HEAD_CHARS: Final = 200


def kind_of(obx: Segment) -> str:
    """Return the value's data type from OBX-2. A value that looks like a structured numeric counts as SN, unless OBX-2
    declares a coded type or a range. A value that looks like an encapsulated file counts as ED.
    """
    data_type = obx.peek(2).upper()
    if data_type in NARRATIVE | {"ST", ""} and _is_encapsulated(obx):
        return "ED"
    return (
        "SN"
        if data_type not in _CODED and data_type != "NR" and _LIKE_SN.fullmatch(obx.source(5))
        else data_type
    )


def _is_encapsulated(obx: Segment) -> bool:
    """Return whether a value has the components of ED, or is a whole file. The lines of a file are joined later."""
    value = obx.source(5)
    *description, start = value[:_ED_HEAD_CHARS].split(obx.conventions.delimiters.component, 4)
    if len(description) > 2:
        return is_encoded_file(start) or obx.unescaped(start).startswith(RTF_START)
    return is_whole_file(value)


def values(obx: Segment) -> list[Json]:
    """Return a `value[x]` member for each value of a result. The repetitions of a text are its lines."""
    repetitions = obx.repetitions(5)
    is_typed = kind_of(obx) in _NUMERIC | _CODED | _DATES and obx.peek(5, 0)
    if len(repetitions) == 1 or (is_typed and len(repetitions) <= REPETITIONS_MAX):
        return [value_fields for repetition in repetitions if (value_fields := _value(obx, repetition))]
    value_fields = _string(obx, obx.lines(5).strip())
    return [value_fields] if value_fields else []


def as_text(obx: Segment) -> str:
    """Return a result as a line of a document. A value that is not text gets its name, unit, range and flags."""
    if kind_of(obx) in NARRATIVE | {"ST", ""} and not obx.peek(6, 0):
        return obx.lines(5)
    value = joined((_display_value(obx, repetition) for repetition in obx.repetitions(5)), ", ")
    if not value:
        return ""
    name = obx.text(3, 2) or obx.text(3)
    remarks = joined((obx.whole(7), *(obx.text(8, 1, repetition) for repetition in obx.repetitions(8))), ", ")
    return joined((name and f"{name}:", value, unit(obx, 6).get("unit"), remarks and f"({remarks})"), " ")


def _value(obx: Segment, repetition: int) -> Json:
    data_type = kind_of(obx)
    if not obx.has_content(obx.peek(5, 0, repetition)) and data_type not in NARRATIVE | {"ST"}:
        return {}
    if data_type in _CODED:
        return without_empty(valueCodeableConcept=concept(obx, 5, repetition))
    if data_type in _DATES and (date_time := moment(obx, 5, 1, repetition)):
        return {"valueDateTime": date_time}
    if data_type == "DR" and (period := without_empty(start=moment(obx, 5), end=moment(obx, 5, 2))):
        return {"valuePeriod": period}
    value_text = _display_value(obx, repetition)
    if data_type == "TM" and (time := time_of_day(value_text)):
        return {"valueTime": time}
    # Text is a measurement only if it has a unit: "0042" may be a code, and "3-4" a date.
    is_measured = data_type in _NUMERIC or bool(obx.peek(6, 0))
    return (is_measured and _numeric(obx, value_text)) or _string(obx, value_text)


def _display_value(obx: Segment, repetition: int) -> str:
    """Return a value as a person would write it, such as `>1:640` for a structured numeric."""
    data_type, value_text = kind_of(obx), obx.whole(5, repetition)
    pieces = (
        value_text.split(obx.conventions.delimiters.component, _SN_COMPONENTS)
        if data_type in ("SN", "NR")
        else []
    )
    if data_type == "NR" and len(pieces) == 2:
        low, high = pieces
        return f"{low}-{high}" if low and high else f">={low}" if low else f"<={high}"
    if data_type == "SN" and 1 < len(pieces) <= _SN_COMPONENTS:
        # Two numbers without a separator between them must not run together.
        is_ordered = not re.search(r"\d", pieces[0]) and (len(pieces) < 3 or not re.search(r"\d", pieces[2]))
        if is_ordered and (len(pieces) < _SN_COMPONENTS or pieces[2] or not pieces[3]):
            return "".join(piece.strip() for piece in pieces)
        return value_text.strip(obx.conventions.delimiters.component)
    return value_text


def _numeric(obx: Segment, text: str) -> Json:
    match = _STRUCTURED.fullmatch(text.translate(_COMPARATORS)) if len(text) < 100 else None
    if match is None:
        return {}
    comparator, first_number, separator = match[1].strip("=") and match[1], decimal(match[2]), match[3]
    second_number = decimal(match[4] or "")
    if first_number is None or (separator and second_number is None) or (separator == "-" and comparator):
        return {}
    if separator == "/" and kind_of(obx) != "SN":
        return {}  # A blood pressure of 120/80 is not a ratio.
    if (
        separator == "-"
        and second_number is not None
        and float(bytes(first_number)) > float(bytes(second_number))
    ):
        return {}
    unit_fields = unit(obx, 6)
    amount = without_empty(value=first_number, comparator=comparator, **unit_fields)
    if separator == "-":
        return {"valueRange": {"low": amount, "high": {"value": second_number, **unit_fields}}}
    if separator:
        return {"valueRatio": {"numerator": amount, "denominator": {"value": second_number, **unit_fields}}}
    return {"valueQuantity": amount}


def _string(obx: Segment, text: str) -> Json:
    return {"valueString": joined((plain_text(text), unit(obx, 6).get("unit")), " ")} if text else {}
