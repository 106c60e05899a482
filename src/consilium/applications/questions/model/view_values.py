"""Reduce the rows that a view selects from a chart to one value per column, so that each patient counts once.

If a view fails on a chart, its columns are unknown for that patient. An error would tell the view's author that such a
patient exists.
"""

from __future__ import annotations

from collections.abc import Sequence
from typing import Any, Final

from consilium.applications.questions.model import view_columns
from consilium.applications.questions.model.design import CHARS_MAX, Column, word
from consilium.formats import Resource, dates, terminology, views
from consilium.ledger.api import Refused

_KEY: Final = "removed"
"""The placeholder that replaces every resource id, so that a SQL on FHIR view cannot tell resources apart by their ids.
"""
_TIME_ELEMENTS: Final = (
    *("effectiveDateTime", "effectiveInstant", "effectivePeriod", "performedDateTime", "performedPeriod"),
    *("occurrenceDateTime", "onsetDateTime", "period", "authoredOn", "authored", "recordedDate", "issued"),
)
_UNDATED: Final = -(2**63)


class ViewValues:
    """The values of one patient's chart. Each view runs once, on de-identified resources, within its own budget."""

    def __init__(self, chart: Sequence[Resource], year: int) -> None:
        self._chart, self._deidentifier = chart, views.Deidentifier(year, lambda _: _KEY)
        self._rows: dict[str, list[tuple[int, views.Row]] | None] = {}

    def terms(self, column: Column) -> tuple[list[str], list[terminology.Fact]]:
        """Return all values of a multi-valued column, both as texts and as `terminology.Fact` objects that can be
        matched against search terms.
        """
        cells = self._cells(column)
        if cells is None:
            return [], [terminology.Fact(terminology.Concept())]
        texts = list(dict.fromkeys(text for _, text in cells))
        return texts, [terminology.Fact.of_text(text) for text in texts]

    def latest(self, column: Column) -> str | None:
        """Return the column's value in the newest resource, or None if the newest values conflict or are invalid."""
        cells = self._cells(column) or []
        newest_ms = max((time_ms for time_ms, _ in cells), default=0)
        texts = {text for time_ms, text in cells if time_ms == newest_ms}
        if column.kind != "number":
            text = word(texts.pop()) if len(texts) == 1 else None
            return text if not column.values or text in column.values else None
        try:
            numbers = {column.number(text) for text in texts}
        except ValueError:
            return None
        return column.written(numbers.pop()) if len(numbers) == 1 else None

    def _cells(self, column: Column) -> list[tuple[int, str]] | None:
        """Return a column's values with the times of their resources, or None if the view fails."""
        view = view_columns.parse_view(column.view)
        if column.view not in self._rows:
            self._rows[column.view] = self._run(view)
        rows, position = self._rows[column.view], view.names.index(column.source)
        if rows is None:
            return None
        return [
            (time_ms, views.cell_text(value)[:CHARS_MAX])
            for time_ms, row in rows
            for value in (row[position] if isinstance(row[position], list) else [row[position]])
            if value is not None
        ]

    def _run(self, view: views.View) -> list[tuple[int, views.Row]] | None:
        budget, rows = views.Budget(), list[tuple[int, views.Row]]()
        medications = [resource for resource in self._chart if resource.get("resourceType") == "Medication"]
        try:
            for resource in self._chart:
                if resource.get("resourceType") == view.resource:
                    time_ms, deidentified_resource = (
                        _time_ms(resource),
                        self._deidentifier.resource(resource, medications),
                    )
                    rows += [(time_ms, row) for row in views.rows_of(view, deidentified_resource, budget)]
        except Refused:
            return None
        return rows


def _time_ms(resource: Resource) -> int:
    time_element: Any = next(
        (resource[element_name] for element_name in _TIME_ELEMENTS if element_name in resource), ""
    )
    try:
        return dates.parse(
            str(time_element.get("start") if isinstance(time_element, dict) else time_element)
        ).span_ms()[0]
    except ValueError:
        return _UNDATED
