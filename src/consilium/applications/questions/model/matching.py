"""Evaluate a study's conditions on patients' rows as yes, no or unknown."""

from __future__ import annotations

from collections.abc import Sequence
from contextlib import suppress
from itertools import combinations
from typing import Final

from consilium.appkit import sensitive_terms
from consilium.applications.questions.model import sources
from consilium.applications.questions.model.design import Column, Design, Filter, Group
from consilium.applications.questions.model.patient_row import Row
from consilium.formats import terminology
from consilium.ledger.api import Refused

UNKNOWN: Final = "unknown:"
"""The prefix of a term that selects the patients for whom the rest of the term cannot be evaluated."""

Truth = terminology.Truth


def terms_of(cells: Sequence[Group], column_index: int) -> list[str]:
    """Return the distinct search terms, such as diagnosis codes, that these patient groups' filters use for
    one column.
    """
    return sorted(
        {
            term
            for cell in cells
            for condition in cell
            if condition.column == column_index
            for term in condition.words
        }
    )


def report_gaps(design: Design, tables: terminology.Tables) -> None:
    """Warn about the study's terms that the institution's terminology tables cannot fully evaluate."""
    for _, terms in _queried_terms(design):
        terminology.Matcher(tables).report_gaps(terms)


def report_sensitive_terms(design: Design, tables: terminology.Tables | None = None) -> None:
    """Tell the user about the terms that are not counted in charts because their records are sensitive."""
    for column, terms in _queried_terms(design):
        with suppress(Refused):  # A column without a valid source is not read from charts.
            source = sources.source_of(column)
            sensitive_terms.report(terms, source.kinds, tables or terminology.Tables())


def _queried_terms(design: Design) -> list[tuple[Column, list[str]]]:
    return [
        (column, [term.removeprefix(UNKNOWN).strip() for term in terms_of(design.cells, index)])
        for index, column in enumerate(design.columns)
        if column.kind == "words"
    ]


def has_term(row: Row, column_index: int, term: str) -> Truth:
    """Return whether a patient has a term in a multi-valued column. The answer is unknown if the patient's value is
    empty.
    """
    if term.startswith(UNKNOWN):
        inner_term = term[len(UNKNOWN) :].strip()
        return Truth.of(
            not inner_term.startswith(UNKNOWN) and has_term(row, column_index, inner_term) is Truth.UNKNOWN
        )
    if column_index in row.facts:
        truth = row.matcher.has(row.facts[column_index], [term])
        is_withheld = column_index in row.kinds and sensitive_terms.is_sensitive(
            term, row.kinds[column_index], row.matcher.tables
        )
        return truth | Truth.UNKNOWN if is_withheld else truth
    texts = row.values[column_index]
    if not isinstance(texts, list) or not texts:
        return Truth.UNKNOWN
    return Truth.YES if term in texts else row.matcher.has(map(terminology.Fact.of_text, texts), [term])


def unknown_counts(design: Design, rows: Sequence[Row]) -> list[int]:
    """Return, for each cell, the number of patients whose data does not show whether they belong to it."""
    cells = [
        (*cell, Filter(question.column)) if question.verb == "mean" and question.column is not None else cell
        for question in design.questions
        for cell in question.cells
    ]
    filters = {condition for cell in cells for condition in cell}
    counts = [0] * len(cells)
    for row in rows:
        truth_by_filter = {
            condition: _evaluate_condition(design.columns[condition.column], condition, row)
            for condition in filters
        }
        if Truth.UNKNOWN in truth_by_filter.values():
            for cell_index, cell in enumerate(cells):
                counts[cell_index] += (
                    Truth.all(truth_by_filter[condition] for condition in cell) is Truth.UNKNOWN
                )
    return counts


def has_related_terms(column: Column, terms: Sequence[str]) -> bool:
    """Return whether a requester may know that one of a column's terms implies or excludes another."""
    if column.kind != "words":
        return False
    is_medication = "medication" in column.source.casefold()
    return any(
        is_medication or any(term.startswith(UNKNOWN) for term in pair) or terminology.may_be_related(*pair)
        for pair in combinations(terms, 2)
    )


def _evaluate_condition(column: Column, condition: Filter, row: Row) -> Truth:
    value = row.values[condition.column]
    if column.kind == "words":
        return Truth.any(has_term(row, condition.column, term) for term in condition.words)
    if value is None:
        return Truth.UNKNOWN
    if not isinstance(value, int):
        return Truth.of(value in condition.words)
    low, high = condition.low, condition.high
    return Truth.of((low is None or low <= value) and (high is None or value < high))
