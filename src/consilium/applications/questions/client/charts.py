"""Build patient rows from the charts that the institution may read for research.

A column's `source` is `sex`, `age`, a FHIR resource type whose codes are collected (`Condition`, `Procedure`,
`Medication`, …), or `Observation` and a code, for its latest value. Only records in the general category are read, so
sensitive data is never counted, and a term that asks about it is unknown. A view can fill columns too.
"""

from __future__ import annotations

import asyncio
from collections.abc import Iterable, Sequence
from dataclasses import replace
from datetime import UTC, date, datetime
from decimal import Decimal
from typing import Any

from consilium.applications.questions.errors import BAD_QUESTIONS
from consilium.applications.questions.model import matching, sources
from consilium.applications.questions.model.design import NUMBER_MAX, Column, Design
from consilium.applications.questions.model.rows import Row, row
from consilium.applications.questions.model.sources import AGE, SEX
from consilium.applications.questions.model.view_values import ViewValues
from consilium.client import RESEARCH, Session, chart_for, in_parts
from consilium.formats import Resource, age_in_years, codes_of, missing_data, strict, terminology


async def read(
    session: Session, patients: Sequence[bytes], design: Design, tables: terminology.Tables | None = None
) -> list[Row]:
    """Return a row for each patient who consents to research. `check` and `commit` verify consent again.

    Raises:
        Refused: `questions.bad_questions` if a column has no valid source or mixes units, or any error from reading a
            chart.
    """
    reader = ChartReader(design, datetime.fromtimestamp(await session.tip_ms() / 1000, UTC).date(), tables)
    await asyncio.to_thread(matching.report_sensitive_terms, design, tables)

    async def read_row(patient: bytes) -> Row | None:
        chart = await chart_for(session, RESEARCH, patient)
        return None if chart is None else await asyncio.to_thread(reader.row, patient, chart)

    return [patient_row for patient_row in await in_parts(patients, read_row) if patient_row is not None]


class ChartReader:
    """Extracts the columns of one study from charts, and keeps each number column in one unit."""

    def __init__(self, design: Design, today: date, tables: terminology.Tables | None = None) -> None:
        self._design, self._today, self._matcher = design, today, terminology.Matcher(tables)
        self._sources = [sources.source_of(column) for column in design.columns]
        self._kinds = {index: source.kinds for index, source in enumerate(self._sources) if not source.code}
        self._first_units: dict[int, str] = {}

    def row(self, patient: bytes, chart: Sequence[Resource]) -> Row:
        """Return a patient's row. A value that the chart does not determine is None."""
        values: dict[str, Any] = {}
        facts: dict[int, Sequence[terminology.Fact]] = {}
        view_values = ViewValues(chart, self._today.year)
        for index, (column, source) in enumerate(zip(self._design.columns, self._sources, strict=True)):
            if column.view and column.kind == "words":
                values[column.name], facts[index] = view_values.terms(column)
            elif column.view:
                values[column.name] = view_values.latest(column)
            elif source.kinds in ((SEX,), (AGE,)):
                values[column.name] = self._demographic(source.kinds[0], chart)
            elif not source.code:
                day = self._today if source.is_current else None
                facts[index] = terminology.facts_of(chart, source.kinds, self._matcher.tables, day)
                values[column.name] = _texts(facts[index])
            else:
                measurements = terminology.latest(chart, source.code, self._matcher) or []
                concepts = [
                    terminology.Fact(terminology.value_concept(measurement)) for measurement in measurements
                ]
                if column.kind == "number":
                    values[column.name] = self._latest_number(index, measurements)
                elif column.kind == "word":
                    values[column.name] = _unanimous_value(
                        _category(column, measurement) for measurement in measurements
                    )
                else:
                    facts[index] = concepts or [terminology.Fact(terminology.Concept())]
                    values[column.name] = _texts(concepts)
        try:
            return replace(
                row(self._design, patient, values), facts=facts, matcher=self._matcher, kinds=self._kinds
            )
        except ValueError as error:
            raise BAD_QUESTIONS(f"the chart of {patient.hex()}: {error}") from None

    def _demographic(self, source_kind: str, chart: Sequence[Resource]) -> Any:
        patient_resources = [resource for resource in chart if resource.get("resourceType") == "Patient"]
        if source_kind == SEX:
            return _unanimous_value(
                str(resource["gender"])
                for resource in patient_resources
                if resource.get("gender") and not missing_data.is_placeholder(resource, "gender")
            )
        birth_dates = [
            str(resource["birthDate"]) for resource in patient_resources if resource.get("birthDate")
        ]
        if any(birth_date.count("-") < 2 for birth_date in birth_dates):
            strict.note("Some birth dates have no day. Those ages may be one year too high.")
        if any(
            resource.get("deceasedBoolean") is True or resource.get("deceasedDateTime")
            for resource in patient_resources
        ):
            strict.note("Some patients have died. They are counted, with the age that they would have today.")
        return _unanimous_value(age_in_years(birth_date, self._today) for birth_date in birth_dates)

    def _latest_number(
        self, column_index: int, measurements: Sequence[terminology.Measurement]
    ) -> str | None:
        """Return the newest value of a number column, or None if it is unknown.

        For a bound such as `>400`, or several equally recent values, the result is None if a question's answer depends
        on the exact value.
        """
        column = self._design.columns[column_index]
        quantities = [
            quantity
            for measurement in measurements
            if (quantity := self._convert_quantity(column_index, measurement)) is not None
        ]
        if not measurements or len(quantities) < len(measurements):
            return None
        if any(abs(quantity.value.scaleb(column.digits)) >= NUMBER_MAX for quantity in quantities):
            return None
        possible_values = [number for quantity in quantities for number in _extremes(column, quantity)]
        if min(possible_values) == max(possible_values) or not _is_decisive(
            self._design, column_index, min(possible_values), max(possible_values)
        ):
            return column.written(possible_values[0])
        return None

    def _convert_quantity(
        self, column_index: int, measurement: terminology.Measurement
    ) -> terminology.Quantity | None:
        column, quantity = self._design.columns[column_index], measurement.quantity
        if quantity is None:
            return None
        unit = column.unit or sources.standard_unit(self._sources[column_index].code)
        if unit:
            if not column.unit:
                strict.note(
                    f"The column {column.name} has no `unit`, so its values were converted to {unit}."
                )
            return quantity.to(unit, terminology.analyte_of(measurement.concept.codes))
        first_unit = self._first_units.setdefault(column_index, quantity.unit)
        if first_unit != quantity.unit and terminology.convert(1, quantity.unit, first_unit) != 1:
            units = " and ".join(sorted(repr(unit_name[:40]) for unit_name in (first_unit, quantity.unit)))
            raise BAD_QUESTIONS(f"column {column.name}: the charts mix the units {units}: give it a `unit`")
        if first_unit:
            strict.note(
                f"The column {column.name} has no `unit`. It is in {first_unit} here, and may differ elsewhere."
            )
        return quantity


def _extremes(column: Column, quantity: terminology.Quantity) -> tuple[int, int]:
    """Return the two ends of the range that a quantity allows, as scaled integers.

    An exact value is returned twice. For a bound such as `>400`, the nearest allowed value comes first.
    """
    scaled_value = quantity.value.scaleb(column.digits)
    if not quantity.comparator:
        return (int(scaled_value.to_integral_value()),) * 2
    step = Decimal("0.000001") * (len(quantity.comparator) == 1)
    if quantity.comparator[0] == "<":
        return int((scaled_value - step).to_integral_value("ROUND_FLOOR")), -NUMBER_MAX
    return int((scaled_value + step).to_integral_value("ROUND_FLOOR")), NUMBER_MAX


def _is_decisive(design: Design, column_index: int, low: int, high: int) -> bool:
    """Return whether any question's answer could change as the column's value varies between `low` and `high`."""
    if not design.questions or any(
        question.verb == "mean" and question.column == column_index for question in design.questions
    ):
        return True
    edges = [
        edge
        for cell in design.cells
        for condition in cell
        if condition.column == column_index
        for edge in (condition.low, condition.high)
    ]
    return any(edge is not None and low < edge <= high for edge in edges)


def _category(column: Column, measurement: terminology.Measurement) -> str | None:
    """Return the code or name of a measurement's value: the one that the column lists, or else the first."""
    concept = terminology.value_concept(measurement)
    texts = [
        *codes_of({"code": measurement.element.get("valueCodeableConcept")}),
        *_texts([terminology.Fact(concept)]),
    ]
    if not texts and measurement.quantity is not None and not measurement.quantity.comparator:
        texts = [str(measurement.quantity.value)]
    return next((label for label in texts if not column.values or label.casefold() in column.values), None)


def _texts(facts: Iterable[terminology.Fact]) -> list[str]:
    concepts = [fact.concept for fact in facts if fact.certainty is terminology.Truth.YES]
    return [
        text for concept in concepts for text in (*(code.printed() for code in concept.codes), *concept.names)
    ]


def _unanimous_value(values: Iterable[Any]) -> Any:
    """Return the value on which all sources agree, or None."""
    distinct_values = set(values)
    return distinct_values.pop() if len(distinct_values) == 1 else None
