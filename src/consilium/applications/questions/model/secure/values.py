"""The rows of a secure table, as the institution stores them, and the conditions that aggregations test on them."""

from __future__ import annotations

from collections.abc import Mapping, Sequence
from typing import Final

import msgspec

from consilium.applications.questions.model import matching
from consilium.applications.questions.model.design import Design, Filter, Group
from consilium.applications.questions.model.patient_row import Row, Value

Values = Mapping[str, Value]
"""One patient's values, by column name."""

_PREFIXES: Final = {matching.Truth.YES: "", matching.Truth.UNKNOWN: matching.UNKNOWN}


class Missing(msgspec.Struct, frozen=True):
    """How many patients have no usable value in a column. In a result, None stands for a small, withheld number."""

    column: str
    absent: int | None
    out_of_range: int | None


def listed_terms(study: Design, place: int) -> list[str]:
    """Return the terms of a multi-valued column that its `values` or the study's questions name."""
    return sorted({*study.columns[place].values, *matching.terms_of(study.cells, place)})


def values_of(study: Design, row: Row) -> dict[str, Value]:
    """Return a row as it is stored. A multi-valued column keeps only the listed terms that apply or are unknown."""
    values = dict(zip((one.name for one in study.columns), row.values, strict=True))
    for place, column in enumerate(study.columns):
        if column.kind == "words":
            truths = {term: matching.has_term(row, place, term) for term in listed_terms(study, place)}
            values[column.name] = [_PREFIXES[one] + term for term, one in truths.items() if one in _PREFIXES]
    return values


def value_at(study: Design, place: int, values: Values) -> Value:
    """Return a patient's value in a column. A number outside the column's range is missing."""
    column = study.columns[place]
    value = values.get(column.name)
    if column.kind == "number":
        return value if isinstance(value, int) and column.low <= value <= column.high else None
    return value


def holds(study: Design, condition: Filter, values: Values) -> bool | None:
    """Return whether a patient meets a condition, or None if the data does not say."""
    value = value_at(study, condition.column, values)
    if value is None:
        return None
    if isinstance(value, int):
        low, high = condition.low, condition.high
        return (low is None or low <= value) and (high is None or value < high)
    if isinstance(value, str):
        return value in condition.words
    if any(term in value for term in condition.words):
        return True
    return None if any(matching.UNKNOWN + term in value for term in condition.words) else False


def is_member(study: Design, group: Group, values: Values) -> bool:
    """Return whether a patient is known to meet all the conditions of a group."""
    return all(holds(study, one, values) for one in group)


def count_missing(study: Design, conditions: Sequence[Filter], rows: Sequence[Values]) -> list[Missing]:
    """Count the absent and the out-of-range values in each column that the conditions use, in column order."""
    found = []
    for place in sorted({one.column for one in conditions}):
        name, used = study.columns[place].name, {one for one in conditions if one.column == place}
        unusable = [row for row in rows if any(holds(study, one, row) is None for one in used)]
        outside = sum(isinstance(row.get(name), int) for row in unusable)
        found.append(Missing(name, len(unusable) - outside, outside))
    return found
