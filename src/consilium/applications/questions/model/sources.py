"""Parse a column's `source`, which says where a chart has the column's value."""

from __future__ import annotations

from typing import Final, NamedTuple

from consilium.applications.questions.errors import BAD_QUESTIONS
from consilium.applications.questions.model import view_columns
from consilium.applications.questions.model.design import Column
from consilium.formats import fhir_types, terminology

SEX: Final = "sex"
AGE: Final = "age"
_CURRENT: Final = "current "
_STANDARD_UNITS: Final = {
    code: unit
    for unit, codes in {
        "kg": ("29463-7", "3141-9"),
        "cm": ("8302-2", "8306-3", "9843-4"),
        "Cel": ("8310-5",),
        "mm[Hg]": ("8480-6", "8462-4"),
        "/min": ("8867-4", "9279-1"),
        "%": ("2708-6", "59408-5"),
        "kg/m2": ("39156-5",),
    }.items()
    for code in codes
}
"""The metric units that FHIR's vital signs profiles allow for these LOINC codes."""


class Source(NamedTuple):
    """A column's parsed source. `kinds` has FHIR resource types, or `sex` or `age`.

    If `code` is set, the column holds the latest value of the observations with that code.
    """

    kinds: tuple[str, ...]
    code: str = ""
    is_current: bool = False


def source_of(column: Column) -> Source:
    """Parse a column's source. Raises `questions.bad_questions` if it is missing or cannot fill the column."""
    if column.view:
        return Source((view_columns.parse_view(column.view).resource,))
    source_text = column.source or (column.name if column.name in (SEX, AGE) else "")
    if not source_text:
        raise BAD_QUESTIONS(f"column {column.name} cannot be read from charts: give it a `source`")
    if source_text.casefold() in (SEX, AGE):
        return Source((source_text.casefold(),))
    is_current = source_text.casefold().startswith(_CURRENT)
    type_text, _, code = source_text[len(_CURRENT) * is_current :].partition(" ")
    resource_type = next(
        (fhir_type for fhir_type in fhir_types() if fhir_type.casefold() == type_text.casefold()), None
    )
    if resource_type is None or (code and (resource_type != "Observation" or is_current)):
        raise BAD_QUESTIONS(
            f"column {column.name}: the source {source_text!r} is not sex, age, a FHIR resource type, or "
            "`Observation` and a code"
        )
    if not code and column.kind != "words":
        raise BAD_QUESTIONS(
            f'column {column.name}: a chart has several {resource_type} codes: add "several": true'
        )
    return Source(
        terminology.MEDICATIONS if resource_type == "Medication" else (resource_type,), code, is_current
    )


def standard_unit(code: str) -> str:
    """Return the standard unit of a vital sign, or an empty string for another code."""
    parsed_code = terminology.Code.parse(code)
    return _STANDARD_UNITS.get(parsed_code.code, "") if parsed_code.system in ("", terminology.LOINC) else ""
