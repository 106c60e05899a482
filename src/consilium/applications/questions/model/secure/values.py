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


def listed_terms(study: Design, column_index: int) -> list[str]:
    """Return the terms of a multi-valued column that its `values` or the study's questions name."""
    return sorted({*study.columns[column_index].values, *matching.terms_of(study.cells, column_index)})


def values_of(study: Design, row: Row) -> dict[str, Value]:
    """Return a row as it is stored. A multi-valued column keeps only the listed terms that apply or are unknown."""
    values = dict(zip((column.name for column in study.columns), row.values, strict=True))
    for index, column in enumerate(study.columns):
        if column.kind == "words":
            truths = {term: matching.has_term(row, index, term) for term in listed_terms(study, index)}
            values[column.name] = [
                _PREFIXES[truth] + term for term, truth in truths.items() if truth in _PREFIXES
            ]
    return values


def value_at(study: Design, column_index: int, values: Values) -> Value:
    """Return a patient's value in a column. A number outside the column's range is missing."""
    column = study.columns[column_index]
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
    return all(holds(study, condition, values) for condition in group)


def count_missing(study: Design, conditions: Sequence[Filter], rows: Sequence[Values]) -> list[Missing]:
    """Count the absent and the out-of-range values in each column that the conditions use, in column order."""
    missing_columns = []
    for column_index in sorted({condition.column for condition in conditions}):
        name, column_conditions = (
            study.columns[column_index].name,
            {condition for condition in conditions if condition.column == column_index},
        )
        unusable_rows = [
            row
            for row in rows
            if any(holds(study, condition, row) is None for condition in column_conditions)
        ]
        out_of_range_count = sum(isinstance(row.get(name), int) for row in unusable_rows)
        missing_columns.append(Missing(name, len(unusable_rows) - out_of_range_count, out_of_range_count))
    return missing_columns
